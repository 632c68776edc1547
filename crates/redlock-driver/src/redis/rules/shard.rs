//! Keeps the requests that one primary of a cluster passes on, and notices when that primary is
//! gone.
//!
//! A request moves as its [`Entry`], so it keeps its caller, its id, and what its earlier tries may
//! have done. Silence is measured at each tick of the cluster's monitor.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redlock_core::{Cause, Instant, Reply, ServerError};

use super::outbox::{Outbox, Output};
use super::pipeline::{ClusterContact, ContactQuery, EndedTry, Entry};
use super::requests::recent_releases::RecentRelease;
use super::requests::redirects::{Reroute, reroute};
use crate::redis::slot_rules::Redirect;
use crate::request::{Request, RequestId, Role};

/// What the machine of a primary in a cluster knows beyond that of another server.
///
/// - A request is rerouted only after a reply which says that this primary has not executed it.
/// - A replaced primary is gone only after [`MAX_SILENCE`] and [`MAX_SILENT_READS`], both counted
///   from its last reply or its replacement, whichever is later.
pub(crate) struct ShardState<S> {
    /// The id of the last request to any primary of the cluster.
    last_id: Arc<AtomicU64>,
    rerouted: Vec<Rerouted<S>>,
    silence: Option<ShardSilence>,
    /// The task has yet to report the read that it was asked for.
    awaits_read: bool,
    /// The primary was replaced at the last tick.
    was_replaced: bool,
    /// A reply since the last tick has said that slots have moved or have no primary.
    doubts_map: bool,
    /// When the last reply has come, or the last ping was sent.
    last_contact: Instant,
    /// When a ping has last got `MOVED`.
    ping_moved_at: Option<Instant>,
    /// The result of the last query for the other members.
    contact: Option<ClusterContact>,
    /// From when the next one may begin. `None` while one is running.
    next_contact_query: Option<Instant>,
}

/// The ticks in a row between which no reply has come, although one was expected.
struct ShardSilence {
    since: Instant,
    /// How often the task of the node was asked to read, while the primary was replaced.
    reads: u8,
}

/// A request for another primary.
pub(crate) struct Rerouted<S> {
    pub(crate) entry: Entry<S>,
    /// Without a redirect, the request goes to the primary of its slot.
    pub(crate) redirect: Option<Redirect>,
}

/// Which of the rerouted requests go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RerouteScope {
    /// Those that follow `MOVED` or `ASK`.
    Redirected,
    /// Also those that pause, as after `TRYAGAIN`.
    All,
}

/// What the cluster's map of slots says about a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PrimaryStatus {
    Current,
    /// The same server has another address. It will reply to the requests that it has.
    Renamed,
    /// Other servers have all its slots.
    Replaced,
}

/// What a tick has found out about the primary.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TickOutcome {
    /// The map may be outdated.
    pub(crate) doubts_map: bool,
    /// It is replaced and does not reply.
    pub(crate) is_gone: bool,
}

/// What the task that monitors the cluster learns from a tick.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardHealth {
    /// The map of slots may be outdated.
    pub(crate) doubts_map: bool,
    /// A connection or a reply is missing.
    pub(crate) is_waiting: bool,
    pub(crate) has_requests: bool,
    /// A failover could undo a release.
    pub(crate) is_watching: bool,
}

/// Requests for other primaries.
impl<S> ShardState<S> {
    pub(crate) const fn new(last_id: Arc<AtomicU64>) -> Self {
        Self {
            last_id,
            rerouted: Vec::new(),
            silence: None,
            awaits_read: false,
            was_replaced: false,
            doubts_map: false,
            last_contact: Instant::EPOCH,
            ping_moved_at: None,
            contact: None,
            next_contact_query: Some(Instant::EPOCH),
        }
    }

    /// Returns the id for a new request. All primaries of a cluster count together, so that a request
    /// can be cancelled wherever it is.
    #[inline]
    pub(crate) fn take_next_id(&self) -> RequestId {
        RequestId(self.last_id.fetch_add(1, Ordering::SeqCst) + 1)
    }

    /// Takes the result of a try. Returns where the request goes, if its reply asks for another.
    pub(crate) fn on_try_ended(&mut self, now: Instant, ended: &EndedTry<S>) -> Option<Reroute> {
        let reply = ended.reply().as_ref().ok()?;
        self.silence = None;
        self.last_contact = now;

        let Reply::Error(error) = reply else {
            return None;
        };
        self.on_error(now, ended.entry(), error);
        reroute(now, ended.entry(), error)
    }

    fn on_error(&mut self, now: Instant, entry: &Entry<S>, error: &ServerError) {
        if matches!(error.code(), "MOVED" | "CLUSTERDOWN") {
            self.doubts_map = true;
        }

        let is_ping = entry.request.role == Role::Other && !entry.is_wanted();
        if is_ping && error.code() == "MOVED" {
            self.ping_moved_at = Some(now);
        }
    }

    /// Keeps a request until the router takes it to another primary.
    pub(crate) fn add_rerouted(&mut self, ended: EndedTry<S>, route: Reroute, out: &mut Outbox<S>) {
        let mut entry = ended.retry_elsewhere();
        // The connection has replied, so it does not matter any more that it was idle before.
        entry.written_untested = false;

        // `redirects` counts those in a row. Too many lead to a pause, which begins a new count.
        let redirect = match route {
            Reroute::Follow(redirect) => {
                entry.redirects += 1;
                Some(redirect)
            }
            Reroute::Pause => {
                entry.redirects = 0;
                None
            }
        };

        self.rerouted.push(Rerouted { entry, redirect });
        out.push_unless_repeated(Output::Reroute);
    }

    /// Takes out the requests for the router.
    pub(crate) fn take_rerouted(&mut self, scope: RerouteScope) -> Vec<Rerouted<S>> {
        self.rerouted
            .extract_if(.., |it| scope == RerouteScope::All || it.redirect.is_some())
            .collect()
    }

    /// Fails all requests, and expects no more from the task.
    pub(crate) fn stop(&mut self, cause: &Cause, out: &mut Outbox<S>) {
        self.give_up_all(cause, out);
        self.awaits_read = false;
        self.next_contact_query = Some(Instant::EPOCH);
    }

    pub(crate) fn give_up_all(&mut self, cause: &Cause, out: &mut Outbox<S>) {
        for rerouted in mem::take(&mut self.rerouted) {
            out.give_up(rerouted.entry, cause.clone());
        }
    }

    /// Takes the sink out of a request that its caller does not wait for any more.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        self.entries_mut()
            .filter(|entry| entry.id == id)
            .find_map(|entry| entry.sink.take())
    }

    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = &Entry<S>> {
        self.rerouted.iter().map(|rerouted| &rerouted.entry)
    }

    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry<S>> {
        self.rerouted.iter_mut().map(|rerouted| &mut rerouted.entry)
    }
}

/// Partitions.
impl<S> ShardState<S> {
    pub(crate) const fn contact(&self) -> Option<ClusterContact> {
        self.contact
    }

    /// Lets the task try to reach other members, unless it has just done that.
    pub(crate) fn ask_for_contact(
        &mut self,
        now: Instant,
        query: ContactQuery,
        out: &mut Outbox<S>,
    ) {
        let due = self.next_contact_query.take_if(|at| now >= *at);
        if due.is_some() {
            out.push(Output::AskCluster(query));
        }
    }

    pub(crate) const fn on_contact(&mut self, now: Instant, contact: Option<ClusterContact>) {
        self.contact = contact;
        self.next_contact_query = Some(now.saturating_add(CONTACT_PAUSE));
    }
}

/// Failovers.
impl<S> ShardState<S> {
    /// Measures for how long the primary has been silent, and returns what follows from that.
    /// `is_waiting` says that the node lacks a connection or a reply.
    pub(crate) fn on_tick(
        &mut self,
        now: Instant,
        is_waiting: bool,
        status: PrimaryStatus,
        out: &mut Outbox<S>,
    ) -> TickOutcome {
        let is_replaced = status == PrimaryStatus::Replaced;

        // `CLUSTER FAILOVER` pauses a primary until it hears of the new primary, which other members
        // may do first. Its redirects are then about to come, so the pause does not count.
        if is_replaced && !self.was_replaced {
            self.silence = None;
        }
        self.was_replaced = is_replaced;

        let mut outcome = TickOutcome {
            doubts_map: mem::take(&mut self.doubts_map),
            is_gone: false,
        };
        // Silence means nothing if no reply is expected. That of a replaced primary is measured
        // anyway, so that its connections get closed.
        if !is_waiting && !is_replaced {
            self.silence = None;
            return outcome;
        }

        let silence = self.silence.get_or_insert(ShardSilence {
            since: now,
            reads: 0,
        });
        let is_too_long = now.saturating_since(silence.since) >= MAX_SILENCE;
        // A silent primary that is still in the map may have been replaced.
        if !is_replaced {
            outcome.doubts_map |= is_too_long;
            return outcome;
        }

        // On a busy runtime, redirects may arrive long before the task reads them. So time alone
        // does not show that the primary is gone: the task must also have read several times.
        if self.awaits_read {
            return outcome;
        }

        if silence.reads < MAX_SILENT_READS {
            silence.reads += 1;
            self.awaits_read = true;
            out.push(Output::ReportRead);
        } else {
            outcome.is_gone = is_too_long;
        }
        outcome
    }

    /// Notes that the task has carried out [`Output::ReportRead`].
    pub(crate) const fn on_read(&mut self) {
        self.awaits_read = false;
    }

    /// Returns whether the primary is to be pinged because of this release. That ends when a ping
    /// gets `MOVED`: the map is asked for then, and shows whether this primary is replaced.
    pub(crate) fn watches(&self, release: &RecentRelease) -> bool {
        self.ping_moved_at
            .is_none_or(|moved_at| release.replied_at > moved_at)
    }

    /// Returns a ping for the key of this release if one is due, and notes it as sent.
    pub(crate) fn poll_ping(&mut self, now: Instant, release: &Request) -> Option<Request> {
        if now.saturating_since(self.last_contact) < PING_INTERVAL {
            return None;
        }

        self.last_contact = now;
        Some(Request {
            deadline: now.saturating_add(PING_INTERVAL),
            ..release.to_ping()
        })
    }
}

/// After this long without a reply, the cluster is asked whether it has replaced the primary. If it
/// has, the primary gets this long again.
const MAX_SILENCE: Duration = Duration::from_millis(200);

/// How often the task must also have read nothing before a replaced primary is gone: once for each
/// tick in [`MAX_SILENCE`].
const MAX_SILENT_READS: u8 = 4;

/// The pause between two queries for the other members, each of which opens connections.
const CONTACT_PAUSE: Duration = Duration::from_secs(1);

/// How long a server with recent releases may be idle until it is pinged. A cluster takes far
/// longer to replace it.
const PING_INTERVAL: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, entry, outputs};
    use crate::redis::testing::{delete, set};

    #[test]
    fn paused_request_leaves_only_when_pauses_end() {
        let mut shard = ShardState::new(Arc::default());
        let error = Reply::Error(ServerError::new("TRYAGAIN", ""));
        let ended = entry(1, set(1, 1_000)).end_try(Ok(error));
        let route = shard.on_try_ended(at(0), &ended).unwrap();
        shard.add_rerouted(ended, route, &mut Outbox::new());

        assert_eq!(shard.take_rerouted(RerouteScope::Redirected).len(), 0);
        assert_eq!(shard.take_rerouted(RerouteScope::All).len(), 1);
    }

    #[test]
    fn map_is_doubted_after_a_silence_until_the_next_reply() {
        let mut shard = ShardState::new(Arc::default());
        let out = &mut Outbox::new();
        for (now, expected) in [(0, false), (199, false), (200, true)] {
            assert_eq!(
                shard
                    .on_tick(at(now), true, PrimaryStatus::Current, out)
                    .doubts_map,
                expected
            );
        }

        shard.on_try_ended(at(201), &entry(1, set(1, 1)).end_try(Ok(Reply::Ok)));
        assert!(
            !shard
                .on_tick(at(202), true, PrimaryStatus::Current, out)
                .doubts_map
        );
    }

    #[test]
    fn replaced_primary_is_gone_after_enough_time_and_enough_reads() {
        for (interval, expected) in [(10, 1_200), (500, 3_000)] {
            let mut shard = ShardState::new(Arc::default());
            let out = &mut Outbox::new();
            shard.on_tick(at(0), true, PrimaryStatus::Current, out);

            let gone_at = (1_000..9_000).step_by(interval).find(|now| {
                if outputs(out) == [Output::ReportRead] {
                    shard.on_read();
                }
                shard
                    .on_tick(at(*now), true, PrimaryStatus::Replaced, out)
                    .is_gone
            });
            assert_eq!(gone_at, Some(expected));
        }
    }

    #[test]
    fn next_task_is_asked_for_the_read_that_a_stopped_one_has_not_reported() {
        let mut shard = ShardState::new(Arc::default());
        let out = &mut Outbox::new();
        for now in [0, 50] {
            shard.on_tick(at(now), true, PrimaryStatus::Replaced, out);
        }
        assert_eq!(outputs(out), [Output::ReportRead]);

        shard.stop(&Cause::new(redlock_core::CauseKind::Closed), out);
        shard.on_tick(at(100), true, PrimaryStatus::Replaced, out);
        assert_eq!(outputs(out), [Output::ReportRead]);
    }

    #[test]
    fn idle_primary_is_pinged_until_a_ping_is_redirected() {
        let mut shard = ShardState::<()>::new(Arc::default());
        let release = RecentRelease {
            replied_at: at(0),
            request: delete(1, 1),
        };
        let ping = shard.poll_ping(at(2_000), &release.request).unwrap();
        assert!(shard.poll_ping(at(3_999), &release.request).is_none());
        assert!(shard.watches(&release));

        let moved = Reply::Error(ServerError::new("MOVED", "1 a:1"));
        shard.on_try_ended(at(4_000), &Entry::ping_for(&ping).end_try(Ok(moved)));
        assert!(!shard.watches(&release));
    }
}
