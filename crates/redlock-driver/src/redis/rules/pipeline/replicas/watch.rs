//! Decides what a connection asks to get its writes confirmed, and which of them are. This is the
//! default, without the setting `replicas`. [`ReplicaHistory`] says which replicas must confirm.
//!
//! - A *list* is the primary's reply to `INFO` or `ROLE`, with the offset of each replica.
//! - The candidates are *late* if they have not confirmed within a `WAIT`.
//!
//! While the candidates are prompt, one `WAIT` behind each batch confirms it. While they are late,
//! that would hold up releases and reads too. So batches then end with a list, their writes are
//! unacknowledged, and short `WAIT`s with further lists follow until the candidates have reached their
//! offset. If the primary tells no offsets, only the number in the reply to a `WAIT` confirms.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Problem, Reply, Ttl};

use super::history::{Awaited, ContactQuery, ReplicaHistory, Supervisor};
use super::recount::Recount;
use super::wait_timeout;
use crate::redis::codec::{ListSource, OnlineReplica, Replication};
use crate::redis::rules::pipeline::query::{Query, QueryReply, Topics, Wait};

/// What one connection knows of the replicas of its server.
#[derive(Default)]
pub(crate) struct ReplicaWatch {
    state: State,
    /// The command that lists the replicas, and whether the server's reply to it does.
    list: Topics,
    has_list: bool,
    /// The last batch whose writes need nothing more.
    settled_batch: u64,
    /// The time of the quickest query.
    round_trip: Option<Duration>,
    history: ReplicaHistory,
    /// The addresses of the online replicas without which writes go on.
    left_out: Vec<Arc<str>>,
    recount: Recount,
    /// How many `WAIT`s in a row have also waited for replicas that are no candidates.
    waits_with_others: u8,
}

#[derive(Default)]
enum State {
    /// No candidate is known, all are ruled out, or the server refuses `WAIT`.
    #[default]
    Alone,
    Confirming(Candidates),
}

/// The replicas for which writes wait.
struct Candidates {
    addresses: Vec<Arc<str>>,
    /// How many of them must confirm.
    needed: usize,
    /// For how many further replicas a `WAIT` waits, because it counts those that are no candidates.
    quick_others: usize,
    /// There may be such replicas, so only a list shows which have confirmed.
    needs_list: bool,
    are_late: bool,
}

/// What the reply to a query means for the unacknowledged writes of its connection, and for the log.
#[derive(Default)]
pub(crate) struct Findings {
    /// The offset of the primary and that which its candidates have reached, if the reply has a list.
    pub(super) offsets: Option<(u64, u64)>,
    /// Set if no unacknowledged write can be confirmed any more.
    pub(super) failure: Option<Cause>,
    pub(crate) contact_query: Option<ContactQuery>,
    pub(crate) event: Option<ReplicaEvent>,
}

/// A change that the log reports.
#[derive(Debug, PartialEq)]
pub(crate) enum ReplicaEvent {
    /// Writes go on without the replicas at these addresses.
    RuledOut(Vec<Arc<str>>),
    /// The replicas confirm writes. That is news only after `RuledOut`.
    Back,
    WaitRefused(Cause),
}

/// Queries.
impl ReplicaWatch {
    pub(crate) fn new(list: Topics) -> Self {
        Self {
            list,
            has_list: true,
            ..Self::default()
        }
    }

    pub(crate) fn continue_from(&mut self, history: ReplicaHistory) {
        self.history = history;
    }

    /// Takes over which replicas an earlier connection has ruled out, if it has the same server.
    pub(crate) fn follow(&mut self, earlier: &Self) {
        if !self.history.has_stream_of(&earlier.history) {
            return;
        }

        self.history.clone_from(&earlier.history);
        self.left_out.clone_from(&earlier.left_out);
        if !earlier.is_confirming() {
            self.state = State::Alone;
        }
    }

    pub(crate) const fn history(&self) -> &ReplicaHistory {
        &self.history
    }

    /// Returns whether a replica must confirm the writes of this connection.
    #[inline]
    pub(crate) const fn is_confirming(&self) -> bool {
        matches!(self.state, State::Confirming(_))
    }

    /// Returns whether the writes of this batch lack a confirmation that they need.
    #[inline]
    pub(crate) const fn is_unacknowledged(&self, batch: u64) -> bool {
        self.is_confirming() && batch > self.settled_batch
    }

    /// Returns whether the replicas have missed a `WAIT`, and have not been prompt since.
    pub(crate) const fn are_late(&self) -> bool {
        matches!(&self.state, State::Confirming(candidates) if candidates.are_late)
    }

    /// Returns whether writes go on without replicas whose return only a list would show.
    pub(crate) const fn awaits_return_in_list(&self) -> bool {
        !self.left_out.is_empty() && self.history.has_offsets()
    }

    /// Returns the addresses of the online replicas without which writes go on.
    #[inline]
    pub(crate) fn left_out(&self) -> &[Arc<str>] {
        &self.left_out
    }

    /// Adds what a batch with writes needs to its query. `time_left` is the least of its requests.
    /// Without `may_block`, a `WAIT` follows only after the reply.
    pub(crate) fn ask_behind_writes(
        &self,
        time_left: Duration,
        may_block: bool,
        query: &mut Query,
    ) {
        let State::Confirming(candidates) = &self.state else {
            return;
        };

        let has_wait = may_block && !candidates.are_late;
        if has_wait {
            query.add_wait(self.wait_behind_writes(candidates.counted(), time_left));
        }
        if self.history.has_offsets() && (!has_wait || candidates.needs_list) {
            query.ask(self.list);
        }
    }

    /// Adds a `WAIT` for a replica that is ruled out, if no list would show that it has caught up.
    pub(crate) fn ask_for_return(&self, time_left: Duration, query: &mut Query) {
        if self.left_out.is_empty() || self.history.has_offsets() {
            return;
        }

        let needed = match &self.state {
            State::Alone => 0,
            State::Confirming(candidates) => candidates.needed,
        };
        query.add_wait(self.wait_behind_writes(needed + 1, time_left));
    }

    fn wait_behind_writes(&self, replicas: usize, time_left: Duration) -> Wait {
        let round_trip = self.round_trip.unwrap_or_default();
        Wait {
            replicas,
            timeout: wait_timeout::for_candidate(time_left, round_trip),
        }
    }

    /// Returns the next query for unacknowledged writes. `has_offset` says whether a list has followed the
    /// oldest of them.
    pub(crate) fn query_for_unacknowledged(&self, has_offset: bool) -> Option<Query> {
        let State::Confirming(candidates) = &self.state else {
            return None;
        };

        let mut query = Query::default();
        if self.has_list {
            query.ask(self.list);
        } else if self.recount.uses_role() {
            query.ask(Topics::COUNT);
        }

        let timeout = if !self.history.has_offsets() {
            // Each `WAIT` may cover more of the stream than the last, so it must outlast the lag.
            wait_timeout::MAX_FOR_CANDIDATE
        } else if candidates.are_late && !has_offset {
            // A `WAIT` has just failed, perhaps because the replica is gone. Another would delay
            // that news.
            return Some(query);
        } else {
            wait_timeout::FOR_LATE_CANDIDATE
        };

        query.add_wait(Wait {
            replicas: candidates.counted(),
            timeout,
        });
        Some(query)
    }

    /// Returns whether a new connection must count the replicas, because writes wait for them.
    pub(crate) fn take_recount(&mut self, now: Instant) -> bool {
        self.are_late() && !self.has_list && self.recount.take_connection(now)
    }

    /// Takes the number of replicas that a new connection has counted.
    pub(crate) const fn on_recount(&mut self, count: usize) {
        self.recount.on_counted(count);
    }

    /// Returns the cause for a write that ends without its confirmation. It names the replicas.
    pub(crate) fn explain(&self) -> Cause {
        let detail = match &self.state {
            State::Confirming(candidates) => {
                let addresses = self.history.late(&candidates.addresses).join(" or ");
                format!("no confirmation in time from replica {addresses}")
            }
            State::Alone => "the primary has lost its replica".to_owned(),
        };
        Cause::described(CauseKind::NotReplicated, detail).with_problem(Problem::LateReplica)
    }
}

/// Replies.
impl ReplicaWatch {
    /// Takes the reply to the query at the end of this batch, which has taken the time `took`.
    pub(crate) fn on_reply(
        &mut self,
        now: Instant,
        (batch, took): (u64, Duration),
        reply: &QueryReply,
        supervisor: Supervisor<'_>,
    ) -> Findings {
        self.round_trip = Some(self.round_trip.map_or(took, |least| least.min(took)));

        if let Some(cause) = reply.server.wait.refusal() {
            return self.on_wait_refused(cause);
        }
        if let Some(Reply::Error(error)) = &reply.wait {
            let code = error.code();
            let message = error.message();
            return Findings::failure(&format!("WAIT has failed: {code} {message}"));
        }

        // The reply may have been unread for long, while this process was stopped.
        let asked_at = now.saturating_sub(took);
        let is_list_refused = reply.server.info.refusal().is_some() && self.list != Topics::ROLE;
        let recounted = self.recount.on_reply(reply);

        let list = match reply.server.replication.as_ref().or(recounted.as_ref()) {
            // Its writes are lost when it synchronizes with the new primary.
            Some(list) if !list.is_primary => {
                return Findings::failure("the server is not a primary any more");
            }
            Some(list) if list.source != ListSource::Hidden => {
                self.has_list = list.source == ListSource::Listed;
                self.history.on_list(asked_at, list, supervisor);
                Some(list)
            }
            None if is_list_refused => {
                self.has_list = false;
                self.history.forget_offsets();
                None
            }
            None if reply.asked.asks(self.list) => {
                return Findings::failure("the replicas are not listed");
            }
            Some(_) | None => None,
        };

        let has_offsets = self.history.has_offsets();
        if has_offsets && list.is_none() {
            return self.on_count_beside_offsets(batch, reply);
        }
        if !has_offsets && reply.wait.is_some() {
            self.history.on_count(reply.confirming());
        }

        let contact_query = self.history.rule_out(asked_at, supervisor);
        let Some(awaited) = self.history.awaited(supervisor) else {
            return self.go_on_alone(supervisor);
        };

        let offsets = list.and_then(|it| it.offset).zip(Some(awaited.reached));
        let has_reached = offsets.is_some_and(|(written, reached)| reached >= written);
        let are_counted = match list {
            Some(list) if has_offsets => self.on_offsets(list, reply, awaited, supervisor),
            Some(_) | None => self.on_count_alone(reply, awaited),
        };

        let is_confirmed = are_counted || has_reached;
        if is_confirmed {
            self.settle(batch);
        }

        Findings {
            offsets,
            failure: None,
            contact_query,
            event: self.review_left_out(is_confirmed, supervisor),
        }
    }

    /// Notes that a write which was sent at this time is unacknowledged.
    pub(crate) fn on_unacknowledged(&mut self, written_at: Instant, ttl: Option<Ttl>) {
        self.history.on_waiting(written_at, ttl);
    }

    /// Notes that an unacknowledged write needs nothing more after this time.
    pub(crate) fn on_settled(&mut self, after: Duration) {
        self.history.on_settled();

        if let State::Confirming(candidates) = &mut self.state {
            candidates.are_late = after > wait_timeout::MAX_FOR_CANDIDATE;
        }
    }

    fn on_wait_refused(&mut self, cause: &Cause) -> Findings {
        let has_replicas = self.is_confirming();
        self.state = State::Alone;
        Findings {
            event: has_replicas.then(|| ReplicaEvent::WaitRefused(cause.clone())),
            ..Findings::default()
        }
    }

    /// Takes a reply without a list, from a primary whose lists have offsets.
    fn on_count_beside_offsets(&mut self, batch: u64, reply: &QueryReply) -> Findings {
        if let State::Confirming(candidates) = &mut self.state
            && reply.wait.is_some()
        {
            candidates.are_late = reply.confirming() < candidates.needed;

            if !candidates.are_late && !candidates.needs_list {
                self.settle(batch);
            }
        }
        Findings::default()
    }

    /// Takes any reply of a primary that tells no offsets. Returns whether its `WAIT` has counted
    /// enough replicas.
    fn on_count_alone(&mut self, reply: &QueryReply, awaited: Awaited) -> bool {
        let has_count = reply.wait.is_some();
        let is_confirmed = reply.confirming() >= awaited.needed;
        self.state = State::Confirming(Candidates {
            addresses: awaited.addresses,
            needed: awaited.needed,
            quick_others: 0,
            needs_list: false,
            are_late: !is_confirmed && (has_count || self.are_late()),
        });

        is_confirmed
    }

    /// Takes a reply whose list has offsets. Returns whether its `WAIT` has counted enough candidates.
    fn on_offsets(
        &mut self,
        list: &Replication,
        reply: &QueryReply,
        awaited: Awaited,
        supervisor: Supervisor<'_>,
    ) -> bool {
        let count = WaitCount::new(reply, list, &awaited);
        let others = list.online.len().saturating_sub(awaited.addresses.len());
        let needs_list = match supervisor {
            // Any replica may be promoted, also one that is ruled out and has just caught up.
            Supervisor::Unknown => list.online.iter().any(|it| it.is_outsider),
            Supervisor::Cluster(_) => list.online.len() != awaited.needed || awaited.seem_silent,
            Supervisor::Sentinels(order) => others > 0 || !order.are_all_first(),
        };
        let quick_others = match &self.state {
            _ if !needs_list => 0,
            State::Confirming(candidates) if reply.wait.is_none() => candidates.quick_others,
            _ => self.others_of_next_wait(count.quick_others),
        };

        // A `WAIT` that has ended early has counted other replicas, and says nothing of a candidate.
        let seem_late = self.are_late() || count.has_timed_out || awaited.seem_silent;
        self.state = State::Confirming(Candidates {
            addresses: awaited.addresses,
            needed: awaited.needed,
            quick_others: quick_others.min(others),
            needs_list,
            are_late: seem_late && count.beyond_others < awaited.needed,
        });

        count.candidates >= awaited.needed
    }

    /// Returns for how many other replicas the next `WAIT` waits, if the last one has counted so many.
    ///
    /// A `WAIT` that waits for a slow replica also counts it. So after some of them, one goes without.
    const fn others_of_next_wait(&mut self, counted: usize) -> usize {
        if counted > 0 && self.waits_with_others < MAX_WAITS_WITH_OTHERS {
            self.waits_with_others += 1;
            return counted;
        }

        self.waits_with_others = 0;
        0
    }

    /// Stops waiting for replicas, until a later reply shows a candidate.
    fn go_on_alone(&mut self, supervisor: Supervisor<'_>) -> Findings {
        self.state = State::Alone;
        self.history.on_settled();

        let is_confirmed = false;
        Findings {
            event: self.review_left_out(is_confirmed, supervisor),
            ..Findings::default()
        }
    }

    /// Notes whether writes go on without replicas, and returns what the log may have to say.
    fn review_left_out(
        &mut self,
        is_confirmed: bool,
        supervisor: Supervisor<'_>,
    ) -> Option<ReplicaEvent> {
        let had_left_out = !self.left_out.is_empty();
        self.left_out = self.history.left_out(supervisor);

        if !self.left_out.is_empty() {
            // Sentinels leave out a replica with the priority 0, and one that has just joined. Neither
            // is a failure, and cron would mail each warning.
            let is_news = !had_left_out && !self.history.do_all_work();
            return is_news.then(|| ReplicaEvent::RuledOut(self.left_out.clone()));
        }
        let is_back = self.is_confirming() && (had_left_out || is_confirmed);
        is_back.then_some(ReplicaEvent::Back)
    }

    fn settle(&mut self, batch: u64) {
        self.settled_batch = self.settled_batch.max(batch);
        self.history.on_settled();
    }
}

impl Candidates {
    /// Returns for how many replicas a `WAIT` waits.
    const fn counted(&self) -> usize {
        self.needed + self.quick_others
    }
}

/// What the number in the reply to a `WAIT` says, together with the list behind it.
struct WaitCount {
    has_timed_out: bool,
    /// How many listed candidates are among the replicas that have confirmed.
    candidates: usize,
    /// How many more replicas have confirmed than the listed ones that are no candidates.
    beyond_others: usize,
    /// How many replicas that are no candidates have confirmed. The next `WAIT` waits for these too,
    /// or they would end it before the candidates have replied.
    quick_others: usize,
}

impl WaitCount {
    fn new(reply: &QueryReply, list: &Replication, awaited: &Awaited) -> Self {
        let confirming = reply.confirming();
        let is_other = |replica: &&OnlineReplica| !awaited.addresses.contains(&replica.address);

        // Offsets only grow, so the replicas that `WAIT` has counted are those with the highest.
        let counted = list.online.iter().take(confirming);
        let listed_others = counted.clone().filter(is_other).count();
        let beyond_candidates = confirming.saturating_sub(awaited.addresses.len());

        Self {
            has_timed_out: reply
                .asked
                .wait()
                .is_some_and(|it| confirming < it.replicas),
            candidates: counted.count() - listed_others,
            beyond_others: confirming - listed_others,
            quick_others: listed_others.max(beyond_candidates),
        }
    }
}

impl Findings {
    fn failure(detail: &str) -> Self {
        Self::of_failure(Cause::with_detail(CauseKind::NotReplicated, detail))
    }

    /// Returns findings that fail all unacknowledged writes with this cause.
    pub(crate) fn of_failure(cause: Cause) -> Self {
        Self {
            failure: Some(cause),
            ..Self::default()
        }
    }
}

const MAX_WAITS_WITH_OTHERS: u8 = 3;

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
