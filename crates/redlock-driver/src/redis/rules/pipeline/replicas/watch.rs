//! Decides whether one replica must confirm the writes of a connection, and which it has confirmed.
//! This is the default, without the setting `replicas`.
//!
//! - A *successor* is a replica that is online, and that a failover would promote first.
//! - A *list* is the primary's reply to `INFO` or `ROLE`, with the offset of each replica.
//! - The successors are *late* if none has confirmed within a `WAIT`. They are *ruled out* if
//!   writes go on without them.
//!
//! While the successors are prompt, one `WAIT` behind each batch confirms it. While they are late,
//! that would hold up releases and reads too. So batches then end with a list, their writes are
//! deferred, and short `WAIT`s with further lists follow until a successor has reached their offset.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Reply};

use super::wait_timeout;
use crate::redis::codec::{OnlineReplica, Replication};
use crate::redis::rules::pipeline::query::{Query, QueryReply, Topics, Wait};

/// What one connection knows of the replicas of its server.
pub(crate) struct ReplicaWatch {
    state: State,
    /// The command that lists the replicas.
    list: Topics,
    /// The last batch whose writes need nothing more.
    settled_batch: u64,
    /// The time of the quickest query.
    round_trip: Option<Duration>,
    history: ReplicaHistory,
}

/// What a connection passes on to the next one. It counts only if that has the same server.
#[derive(Clone, Default)]
pub(crate) struct ReplicaHistory {
    /// The id and the offset of the replication stream in the last list.
    stream: Option<Arc<str>>,
    offset: u64,
    /// Since when writes have waited, and none was confirmed.
    waiting_since: Option<Instant>,
    is_ruled_out: bool,
}

enum State {
    /// No successor is known, all are ruled out, or the server refuses `WAIT`.
    Alone,
    Confirming(Successors),
}

/// The replicas of which one must confirm.
struct Successors {
    addresses: Vec<Arc<str>>,
    /// For how many replicas a `WAIT` waits, because it counts those that are no successors too.
    awaited: usize,
    /// There may be such replicas, so only a list shows which have confirmed.
    needs_list: bool,
    are_late: bool,
}

/// Who decides which replica is promoted, and therefore when one is ruled out.
#[derive(Clone, Copy)]
pub(crate) enum Supervisor<'a> {
    /// The client cannot ask, so it waits for [`MAX_SILENCE`].
    Unknown,
    Cluster {
        /// The reply lists no working replica for the primary.
        has_ruled_out: bool,
    },
    Sentinels(&'a dyn PromotionOrder),
}

/// The order in which sentinels would promote replicas.
pub(crate) trait PromotionOrder {
    /// Returns the rank of the replica at this address, or `None` if it would not be promoted. The
    /// lowest comes first.
    fn rank(&self, address: &Arc<str>) -> Option<u32>;

    /// Returns whether each replica could be the first.
    fn are_all_first(&self) -> bool;
}

/// What the reply to a query means for the deferred writes of its connection, and for the log.
#[derive(Default)]
pub(crate) struct Findings {
    /// The offsets of the primary and of its furthest successor, if the reply has a list.
    pub(super) offsets: Option<(u64, u64)>,
    /// Set if no deferred write can be confirmed any more.
    pub(super) failure: Option<Cause>,
    pub(crate) event: Option<ReplicaEvent>,
}

/// A change that the log reports.
#[derive(Debug, PartialEq)]
pub(crate) enum ReplicaEvent {
    /// Writes go on without the replicas at these addresses.
    RuledOut(Vec<Arc<str>>),
    /// A replica confirms writes. That is news only after `RuledOut`.
    Back,
    WaitRefused(Cause),
}

/// Queries.
impl ReplicaWatch {
    pub(crate) fn new(list: Topics) -> Self {
        Self {
            state: State::Alone,
            list,
            settled_batch: 0,
            round_trip: None,
            history: ReplicaHistory::default(),
        }
    }

    pub(crate) fn continue_from(&mut self, history: ReplicaHistory) {
        self.history = history;
    }

    pub(crate) const fn history(&self) -> &ReplicaHistory {
        &self.history
    }

    #[inline]
    pub(crate) const fn is_confirming(&self) -> bool {
        matches!(self.state, State::Confirming(_))
    }

    /// Returns whether the writes of this batch lack a confirmation that they need.
    #[inline]
    pub(crate) const fn is_unconfirmed(&self, batch: u64) -> bool {
        self.is_confirming() && batch > self.settled_batch
    }

    pub(crate) const fn are_late(&self) -> bool {
        matches!(&self.state, State::Confirming(successors) if successors.are_late)
    }

    /// Adds what a batch with writes needs to its query. `time_left` is the least of its requests.
    /// Without `may_block`, a `WAIT` follows only after the reply.
    pub(crate) fn ask_behind_writes(
        &self,
        time_left: Duration,
        may_block: bool,
        query: &mut Query,
    ) {
        let State::Confirming(successors) = &self.state else {
            return;
        };

        let has_wait = may_block && !successors.are_late;
        if has_wait {
            query.add_wait(self.wait(successors, time_left));
        }
        if !has_wait || successors.needs_list {
            query.ask(self.list);
        }
    }

    /// Adds what deferred writes need to a query. `has_offset` says whether a list has followed the
    /// oldest of them.
    pub(crate) fn ask_for_deferred(
        &self,
        time_left: Duration,
        has_offset: bool,
        query: &mut Query,
    ) {
        let State::Confirming(successors) = &self.state else {
            return;
        };
        query.ask(self.list);

        // A `WAIT` has just failed, perhaps because the replica is gone. Another would delay that news.
        let needs_list_first = successors.are_late && !has_offset;
        if !needs_list_first {
            query.add_wait(self.wait(successors, time_left));
        }
    }

    fn wait(&self, successors: &Successors, time_left: Duration) -> Wait {
        let timeout = if successors.are_late {
            wait_timeout::FOR_LATE_SUCCESSOR
        } else {
            wait_timeout::for_successor(time_left, self.round_trip.unwrap_or_default())
        };

        Wait {
            replicas: successors.awaited,
            timeout,
        }
    }

    /// Says which replicas have not confirmed a write.
    pub(crate) fn explain(&self) -> String {
        match &self.state {
            State::Confirming(successors) => {
                let addresses = successors.addresses.join(" or ");
                format!("no confirmation in time from replica {addresses}")
            }
            State::Alone => "no confirmation in time".to_owned(),
        }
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

        match &reply.server.replication {
            Some(list) if list.is_primary => self.on_list(now, batch, list, reply, supervisor),
            // Its writes are lost when it synchronizes with the new primary.
            Some(_) => Findings::failure("the server is not a primary any more"),
            None if reply.server.info.refusal().is_some() && self.list != Topics::ROLE => {
                self.state = State::Alone;
                Findings::default()
            }
            None if reply.asked.asks(self.list) => Findings::failure("the replicas are not listed"),
            None => self.on_count(batch, reply),
        }
    }

    /// Notes that a write which was sent at this time is deferred.
    pub(crate) fn on_deferred(&mut self, written_at: Instant) {
        self.history.waiting_since.get_or_insert(written_at);
    }

    /// Notes that a successor has reached the offset of a write after this time.
    pub(crate) fn on_reached(&mut self, after: Duration) {
        self.history.waiting_since = None;

        if let State::Confirming(successors) = &mut self.state {
            successors.are_late = after > wait_timeout::MAX_FOR_SUCCESSOR;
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

    /// Takes a reply without a list.
    fn on_count(&mut self, batch: u64, reply: &QueryReply) -> Findings {
        if let State::Confirming(successors) = &mut self.state
            && reply.wait.is_some()
        {
            successors.are_late = reply.confirming() == 0;

            if !successors.are_late && !successors.needs_list {
                self.settle(batch);
            }
        }
        Findings::default()
    }

    fn on_list(
        &mut self,
        now: Instant,
        batch: u64,
        list: &Replication,
        reply: &QueryReply,
        supervisor: Supervisor<'_>,
    ) -> Findings {
        let first = successors_in(list, supervisor);
        let reached = first.first().map_or(0, |replica| replica.offset);
        let silence = first.iter().map(|it| it.silence).min().unwrap_or_default();

        let was_ruled_out = self.history.is_ruled_out;
        self.history.on_list(list, reached);
        if first.is_empty() || self.history.rules_out(now, silence, supervisor) {
            return self.go_on_alone(list, was_ruled_out);
        }

        let count = WaitCount::new(reply, list, &first);
        let may_have_others =
            matches!(supervisor, Supervisor::Sentinels(order) if !order.are_all_first());
        let others = list.online.len() - first.len();

        // A `WAIT` that has ended early has counted other replicas, and says nothing of a successor.
        let seem_late = self.are_late() || count.has_timed_out || silence >= MISSED_ACK;
        let awaited = match &self.state {
            State::Confirming(successors) if reply.wait.is_none() => successors.awaited,
            _ => count.quick_others + 1,
        };
        self.state = State::Confirming(Successors {
            addresses: first.iter().map(|it| Arc::clone(&it.address)).collect(),
            awaited: awaited.min(others + 1),
            needs_list: may_have_others || others > 0,
            are_late: seem_late && !count.exceeds_others,
        });

        let is_confirmed = count.has_successor || reached >= list.offset;
        if is_confirmed {
            self.settle(batch);
        }
        self.history.is_ruled_out = false;
        Findings {
            offsets: Some((list.offset, reached)),
            failure: None,
            event: (was_ruled_out || is_confirmed).then_some(ReplicaEvent::Back),
        }
    }

    /// Stops waiting for replicas, until a later list has a successor.
    fn go_on_alone(&mut self, list: &Replication, was_ruled_out: bool) -> Findings {
        self.state = State::Alone;
        self.history.waiting_since = None;

        let replicas = list.online.iter().filter(|it| !it.is_backup());
        let addresses: Vec<_> = replicas.map(|it| Arc::clone(&it.address)).collect();
        self.history.is_ruled_out = !addresses.is_empty();

        let is_new = self.history.is_ruled_out && !was_ruled_out;
        Findings {
            event: is_new.then_some(ReplicaEvent::RuledOut(addresses)),
            ..Findings::default()
        }
    }

    fn settle(&mut self, batch: u64) {
        self.settled_batch = self.settled_batch.max(batch);
        self.history.waiting_since = None;
    }
}

impl ReplicaHistory {
    /// Returns whether replicas are online, and writes go on without them.
    pub(crate) const fn is_ruled_out(&self) -> bool {
        self.is_ruled_out
    }

    /// Takes a list, in which the furthest successor has `reached` this offset.
    fn on_list(&mut self, list: &Replication, reached: u64) {
        let is_other_server = list.id.is_some() && list.id != self.stream;
        let has_caught_up = reached >= self.offset;
        if is_other_server || has_caught_up {
            self.waiting_since = None;
            self.is_ruled_out = false;
        }

        if is_other_server {
            self.stream.clone_from(&list.id);
        }
        self.offset = list.offset;
    }

    /// Returns whether writes may go on without successors that have been silent for so long.
    fn rules_out(&self, now: Instant, silence: Duration, supervisor: Supervisor<'_>) -> bool {
        match supervisor {
            Supervisor::Unknown => {
                let waited = self.waiting_since.map(|since| now.saturating_since(since));
                // The server counts whole seconds, so its number may be almost one too high.
                let is_silent = silence > MAX_SILENCE || waited >= Some(MAX_SILENCE);
                self.is_ruled_out || is_silent
            }
            Supervisor::Cluster { has_ruled_out } => self.is_ruled_out || has_ruled_out,
            // A replica that the sentinels rule out is no successor.
            Supervisor::Sentinels(_) => false,
        }
    }
}

/// What the number in the reply to a `WAIT` says, together with the list behind it.
struct WaitCount {
    has_timed_out: bool,
    /// A listed successor is among the replicas that have confirmed.
    has_successor: bool,
    /// More replicas have confirmed than the listed ones that are no successors.
    exceeds_others: bool,
    /// How many replicas that are no successors have confirmed. The next `WAIT` waits for one more,
    /// or these would end it before a successor has replied.
    quick_others: usize,
}

impl WaitCount {
    fn new(reply: &QueryReply, list: &Replication, successors: &[&OnlineReplica]) -> Self {
        let confirming = reply.confirming();
        let is_successor =
            |replica: &&OnlineReplica| successors.iter().any(|it| it.address == replica.address);

        // Offsets only grow, so the replicas that `WAIT` has counted are those with the highest.
        let counted = list.online.iter().take(confirming);
        let listed_others = counted.clone().filter(|it| !is_successor(it)).count();
        let beyond_successors = confirming.saturating_sub(successors.len());

        Self {
            has_timed_out: reply
                .asked
                .wait()
                .is_some_and(|it| confirming < it.replicas),
            has_successor: counted.count() > listed_others,
            exceeds_others: confirming > listed_others,
            quick_others: listed_others.max(beyond_successors),
        }
    }
}

impl Findings {
    fn failure(detail: &str) -> Self {
        Self {
            failure: Some(Cause::with_detail(CauseKind::NotReplicated, detail)),
            ..Self::default()
        }
    }
}

/// Returns the successors, the one with the highest offset first.
fn successors_in<'a>(list: &'a Replication, supervisor: Supervisor<'_>) -> Vec<&'a OnlineReplica> {
    let rank = |replica: &OnlineReplica| match supervisor {
        _ if replica.is_backup() => None,
        Supervisor::Sentinels(order) => order.rank(&replica.address),
        Supervisor::Unknown | Supervisor::Cluster { .. } => Some(0),
    };

    let Some(first) = list.online.iter().filter_map(rank).min() else {
        return Vec::new();
    };
    list.online
        .iter()
        .filter(|it| rank(it) == Some(first))
        .collect()
}

/// For how long writes wait for silent replicas, if the node can ask neither sentinels nor a
/// cluster. Sentinels take about as long. A lease with the default ttl outlasts it.
const MAX_SILENCE: Duration = Duration::from_secs(7);

/// A replica that works acknowledges each second.
const MISSED_ACK: Duration = Duration::from_secs(2);

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
