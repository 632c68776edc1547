//! Hands requests from the machine of one primary of a cluster to that of another.
//!
//! A request moves as its [`Entry`], so it keeps its caller, its id, and what its earlier tries may have done. It moves
//! only if this primary has certainly not executed it, or if it is a release that is to be repeated.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Reply, Token};

use super::machine::{NodeMachine, Output, Phase};
use super::pipeline::{Answer, Entry, Pipeline};
use crate::redis::cluster::Redirect;
use crate::request::{Request, RequestId, Role, SendOptions};

/// What the machine of a primary in a cluster knows beyond that of another server.
pub(super) struct ShardState<S> {
    /// The last id of a request. All shards share it, so that a request can be cancelled wherever it is.
    pub(super) last_id: Arc<AtomicU64>,
    /// Without a redirect, a request pauses until the next check and then goes to the primary of its slot.
    leaving: Vec<Leaving<S>>,
    /// The first check since the last reply at which a reply was missing.
    silent_since: Option<Instant>,
    /// How often the task of the node was asked to read since then, while the map did not have this primary.
    silent_reads: u8,
    /// At the last check, the map did not have this primary.
    was_replaced: bool,
    /// A reply since the last check has said that slots have moved or have no primary.
    doubts_map: bool,
    /// When the last reply has come, or the last probe was sent.
    heard_at: Instant,
    /// When a probe was last redirected. The map is asked for once then, and shows whether this primary is replaced.
    probe_moved_at: Option<Instant>,
}

/// A request for another primary: the one of the redirect, or else the one of its slot.
pub(crate) type Leaving<S> = (Entry<S>, Option<Redirect>);

/// The result of [`NodeMachine::check_shard`].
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

impl<S> ShardState<S> {
    pub(super) fn next_id(&self) -> RequestId {
        RequestId(self.last_id.fetch_add(1, Ordering::SeqCst) + 1)
    }

    pub(super) fn entries(&self) -> impl ExactSizeIterator<Item = &Entry<S>> {
        self.leaving.iter().map(|(entry, _)| entry)
    }

    pub(super) fn cancel(&mut self, id: RequestId) -> Option<S> {
        self.leaving
            .iter_mut()
            .filter(|(entry, _)| entry.id == id)
            .find_map(|(entry, _)| entry.sink.take())
    }
}

impl<S> NodeMachine<S> {
    /// Makes this the machine of a primary in a cluster.
    pub(crate) fn join_cluster(&mut self, last_id: Arc<AtomicU64>) {
        self.releases.keep_recent();
        self.shard = Some(Box::new(ShardState {
            last_id,
            leaving: Vec::new(),
            silent_since: None,
            silent_reads: 0,
            was_replaced: false,
            doubts_map: false,
            heard_at: Instant::EPOCH,
            probe_moved_at: None,
        }));
    }

    /// Keeps a request for another try if its reply asks for one. Otherwise returns the answer.
    pub(super) fn redirect(&mut self, now: Instant, answer: Answer<S>) -> Option<Answer<S>> {
        let (Some(shard), Ok(reply)) = (&mut self.shard, answer.reply()) else {
            return Some(answer);
        };
        (shard.silent_since, shard.heard_at) = (None, now);
        let Reply::Error(error) = reply else {
            return Some(answer);
        };
        shard.doubts_map |= matches!(error.code(), "MOVED" | "CLUSTERDOWN");
        let (entry, redirect) = (
            answer.entry(),
            Redirect::parse(error.code(), error.message()),
        );
        if error.code() == "MOVED" && entry.request.role == Role::Other && !entry.is_wanted() {
            shard.probe_moved_at = Some(now);
        }
        let left = entry.request.deadline.saturating_since(now);
        let follows = redirect.is_some()
            && entry.redirects < MOST_REDIRECTS
            && (entry.request.role == Role::Release || !left.is_zero());
        // After `CLUSTER FAILOVER`, the old primary can for a time know no successor, while other members do.
        let is_unknown =
            error.code() == "CLUSTERDOWN" && error.message().starts_with("Hash slot not served");
        // The request pauses if only some of its keys have moved, or if the servers disagree. Near its deadline the
        // caller gets the error instead, which explains more than a timeout. A repeated release has pauses of its own.
        let pauses = (redirect.is_some() || is_unknown || error.code() == "TRYAGAIN")
            && entry.repeat.is_none()
            && left > 3 * CHECK_INTERVAL;
        if !entry.is_wanted() || !(follows || pauses) {
            return Some(answer);
        }
        let mut entry = answer.retry_elsewhere();
        entry.after_silence = false;
        entry.redirects = if follows { entry.redirects + 1 } else { 0 };
        shard.leaving.push((entry, redirect.filter(|_| follows)));
        if self.outputs.back() != Some(&Output::Redirected) {
            self.outputs.push_back(Output::Redirected);
        }
        None
    }

    /// Takes out the requests that were redirected, and those that wait here although `has_moved` is true for them.
    /// With `ends_pauses`, also those that pause.
    pub(crate) fn take_leaving(
        &mut self,
        ends_pauses: bool,
        has_moved: impl Fn(&Request) -> bool,
    ) -> Vec<Leaving<S>> {
        let Some(shard) = &mut self.shard else {
            return Vec::new();
        };
        let mut leaving: Vec<_> = shard
            .leaving
            .extract_if(.., |(_, redirect)| ends_pauses || redirect.is_some())
            .collect();
        // A request without a caller is a probe of this server.
        let stays =
            |entry: &Entry<S>| entry.asking || !entry.is_wanted() || !has_moved(&entry.request);
        for (not_before, mut entry) in mem::take(&mut self.releases.waiting) {
            if stays(&entry) {
                self.releases.waiting.push_back((not_before, entry));
                continue;
            }
            if let Some(repeat) = entry.repeat.as_mut().filter(|_| !self.is_up()) {
                // The release leaves a server that is down. Its `failures` here must not delay it at the new primary.
                repeat.failures = 0;
            }
            leaving.push((entry, None));
        }
        let (staying, moved) = mem::take(&mut self.waiting).into_iter().partition(stays);
        self.waiting = staying;
        leaving.extend(moved.into_iter().map(|entry| (entry, None)));
        leaving
    }

    /// Notes that the release of a token is on its way to any primary. If the acquire paused or moved after that, it would
    /// lock the resource for a caller that has given up.
    pub(crate) fn on_release_sent(&mut self, token: Token) {
        let leaving = self
            .shard
            .iter_mut()
            .flat_map(|shard| &mut shard.leaving)
            .map(|(entry, _)| entry);
        let written = self
            .current
            .iter_mut()
            .chain(&mut self.retired)
            .flat_map(Pipeline::entries_mut);
        for entry in leaving.chain(written).chain(&mut self.waiting) {
            entry.overtaken |= entry.request.token_of(Role::Acquire) == Some(token);
        }
    }

    /// Takes a request from the machine of another primary.
    pub(crate) fn adopt(&mut self, now: Instant, mut entry: Entry<S>) {
        if self.is_closed() {
            self.give_up(entry, Cause::new(CauseKind::Closed));
        } else if entry.overtaken && entry.request.role == Role::Acquire {
            self.give_up(entry, Cause::new(CauseKind::Timeout));
        } else if let Some(repeat) = &mut entry.repeat {
            // `repeat_later` counts a failure, but this release has only moved to another primary.
            repeat.failures = repeat.failures.saturating_sub(1);
            self.on_use(now, &entry.request, true);
            self.repeat_later(now, entry, true);
        } else if entry.is_wanted() {
            let options = SendOptions {
                reply_timeout: entry.reply_timeout,
                ..SendOptions::default()
            };
            match self.admit(now, &mut entry, options) {
                Ok(()) => {
                    self.waiting.insert(
                        self.waiting.partition_point(|other| other.id < entry.id),
                        entry,
                    );
                }
                Err(cause) => self.finish(now, entry.answer(Err(Fault::NotExecuted(cause)))),
            }
        }
    }

    /// Looks whether the server replies. If it does not and `is_replaced`, its connections are closed, so that callers
    /// go on at its successor without waiting for their deadlines.
    pub(crate) fn check_shard(&mut self, now: Instant, is_replaced: bool) -> ShardHealth {
        // A connection that has replaced a working one because of its age has no reply until its first request, which
        // may come seconds later. Only after a failure, or while a retired connection lacks replies, is that a silence.
        let has_no_doubt = self.failures == 0 && self.retired.is_empty();
        let works = self.is_up()
            && self
                .current
                .as_ref()
                .is_some_and(|it| it.replied_at.is_some() || has_no_doubt);
        let is_waiting = (!works && self.phase != Phase::Idle) || self.unanswered() > 0;
        let Some(shard) = &mut self.shard else {
            return ShardHealth::default();
        };
        // `CLUSTER FAILOVER` pauses a primary until it hears of its successor, which other members may do first. Its
        // redirects are then about to come, so the silence of the pause does not count.
        if !mem::replace(&mut shard.was_replaced, is_replaced) && is_replaced {
            shard.silent_since = None;
        }
        shard.silent_reads = shard.silent_since.map_or(0, |_| shard.silent_reads);
        shard.silent_since = (is_waiting || is_replaced).then(|| shard.silent_since.unwrap_or(now));
        let is_silent = shard
            .silent_since
            .is_some_and(|since| now.saturating_since(since) >= SILENCE);
        let doubts_map = mem::take(&mut shard.doubts_map) || (is_silent && !is_replaced);
        // On a busy runtime, the redirects may have arrived long before the task reads them. So time alone shows no silence.
        let has_read = !self.outputs.contains(&Output::Read);
        let has_read_enough = has_read && shard.silent_reads == SILENT_READS;
        if is_replaced && has_read && !has_read_enough {
            shard.silent_reads += 1;
            self.outputs.push_back(Output::Read);
        }
        if is_replaced {
            self.releases.repeat_recent(now);
        }
        if is_silent && is_replaced && has_read_enough {
            let cause = Cause::described(
                CauseKind::Disconnected,
                "the cluster has replaced this primary",
            );
            while let Some(generation) = self
                .retired
                .first()
                .or(self.current.as_ref())
                .map(|it| it.generation)
            {
                self.on_broken(now, generation, cause.clone());
            }
            // A waiting release with `asking` came here because this primary imported its slot. Without the flag it goes
            // to the owner of the slot, whose redirect names the primary that imports the slot in place of this one.
            self.releases
                .waiting
                .iter_mut()
                .for_each(|(_, entry)| entry.asking = false);
        }
        ShardHealth {
            doubts_map,
            is_waiting,
            is_watching: false,
            has_requests: self.unanswered() > 0 || self.has_pending_releases(),
        }
    }

    /// Probes an idle server for as long as a key that it has released would exist. Returns whether that is so.
    ///
    /// If the server fails, its replica may have the key and not the release. Without a request, the node would not learn of
    /// the failover, and not repeat the release.
    pub(crate) fn watch_releases(&mut self, now: Instant) -> bool {
        let Some(shard) = &mut self.shard else {
            return false;
        };
        let Some((_, release)) = self
            .releases
            .last_recent(now)
            .filter(|it| Some(it.0) > shard.probe_moved_at)
        else {
            return false;
        };
        if now.saturating_since(shard.heard_at) >= PROBE_INTERVAL {
            shard.heard_at = now;
            let probe = Request {
                deadline: now.saturating_add(PROBE_INTERVAL),
                ..release.to_probe()
            };
            self.probe(now, &probe);
        }
        true
    }

    /// Makes the last releases pending, so that they go to the primary of their slot.
    pub(crate) fn repeat_recent_releases(&mut self, now: Instant) {
        self.releases.repeat_recent(now);
    }

    /// Fails the requests that are on their way to another primary.
    pub(crate) fn fail_leaving(&mut self, cause: &Cause) {
        for (entry, _) in self
            .shard
            .as_mut()
            .map(|shard| mem::take(&mut shard.leaving))
            .unwrap_or_default()
        {
            self.give_up(entry, cause.clone());
        }
    }

    /// Whether any request is not at its end.
    pub(crate) fn has_requests(&self) -> bool {
        self.unanswered() > 0
            || !self.releases.waiting.is_empty()
            || self.releases.has_recent()
            || !self.retired.iter().all(Pipeline::is_idle)
    }
}

/// How often the shards are checked while they have requests.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// After this long without a reply, the cluster is asked whether it has replaced the primary. If it has, the primary
/// gets this long again.
const SILENCE: Duration = Duration::from_millis(200);

/// How often the task must also have read nothing before a replaced primary is left: once for each check in [`SILENCE`].
const SILENT_READS: u8 = 4;

/// How long a server with recent releases may be idle until it is probed. A cluster takes far longer to replace it.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// How many redirects in a row a request follows without a pause.
pub(crate) const MOST_REDIRECTS: u8 = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::testing::{delete, set};

    #[test]
    fn acquire_does_not_move_to_another_primary_behind_its_release() {
        let ([mut old, mut new], now) = ([(); 2].map(|()| NodeMachine::new(None)), Instant::EPOCH);
        old.join_cluster(Arc::default());
        for token in [1, 2] {
            old.send(now, set(token, 10), token, SendOptions::default());
        }
        old.on_release_sent(delete(1, 10).token.unwrap());
        old.take_leaving(true, |_| true)
            .into_iter()
            .for_each(|(entry, _)| new.adopt(now, entry));
        assert_eq!(
            new.waiting
                .iter()
                .map(|entry| entry.sink)
                .collect::<Vec<_>>(),
            [Some(2)]
        );
        assert!(matches!(
            new.replies.pop_front().unwrap().into_parts(),
            (1, _, Err(Fault::NotExecuted(_)))
        ));
    }

    #[test]
    fn repeated_release_stays_at_the_target_of_an_ask_until_that_is_replaced() {
        let (mut machine, now) = (NodeMachine::<()>::new(None), Instant::EPOCH);
        machine.join_cluster(Arc::default());
        let mut entry = Entry::new(RequestId(1), delete(1, 10), None);
        (entry.repeat, entry.asking) = (Some(machine.releases.first_repeat(&entry.request)), true);
        machine.adopt(now, entry);
        let mut leaves = |check: u32, is_replaced, task_runs| {
            machine.check_shard(now.saturating_add(check * CHECK_INTERVAL), is_replaced);
            while task_runs && machine.poll_output().is_some() {}
            !machine.take_leaving(true, |_| true).is_empty()
        };
        assert!(!(0..8).any(|check| leaves(check, false, true)));
        // Checks do not count while the task of the node does not run.
        assert!(!(8..20).any(|check| leaves(check, true, false)));
        assert_eq!((20..30).find(|check| leaves(*check, true, true)), Some(24));
    }
}
