//! Decides whether a release has to be sent again, and for how long.
//!
//! A release whose connection breaks, or that has no reply, would leave its key until the key expires. It names the
//! token of one attempt, so it can be executed twice without harm.
//!
//! That is not so for other requests whose execution is uncertain. A second acquire would report our own key as taken,
//! or store a token that no lease counts on. Of two copies of an extension, one may arrive after the other's reply,
//! and shorten what a later extension has granted.

use std::collections::{BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use redlock_core::{CauseKind, Fault, Instant, Reply, Token};

use super::pipeline::{Answer, Entry, Pipeline, Repeat};
use crate::redis::codec::is_transient;
use crate::redis::socket::{MAX_UNANSWERED, ROOM_FOR_ACQUIRES};
use crate::request::{Request, RequestId, Role};

/// The releases of a node that are to be sent again.
pub(super) struct PendingReleases<S> {
    /// Each with the end of its pause.
    pub(super) waiting: VecDeque<(Instant, Entry<S>)>,
    /// Some are due, and wait for room on the connection.
    pub(super) lack_room: bool,
    /// How many releases the server has replied to.
    pub(super) confirmed: u64,
    /// The tokens whose only acquire the node has certainly not executed. A lease sends its releases to every node, but
    /// these leave nothing behind if they fail.
    refused: BTreeSet<Token>,
    longest_ttl: Duration,
    /// The last releases that have removed a key, with their times. Set if a replica may take the place of the server.
    recent: Option<VecDeque<(Instant, Request)>>,
}

impl<S> PendingReleases<S> {
    pub(super) const fn new() -> Self {
        Self {
            waiting: VecDeque::new(),
            lack_room: false,
            confirmed: 0,
            refused: BTreeSet::new(),
            longest_ttl: Duration::ZERO,
            recent: None,
        }
    }

    /// Keeps the last releases from here on, for [`repeat_recent`](Self::repeat_recent).
    pub(super) fn keep_recent(&mut self) {
        self.recent.get_or_insert_default();
    }

    /// Keeps a release that may have removed a key.
    #[inline]
    pub(super) fn remember(&mut self, now: Instant, answer: &Answer<S>) {
        let (Some(recent), request) = (&mut self.recent, &answer.entry().request) else {
            return;
        };
        if answer.may_have_removed_key() {
            while recent.len() >= MOST_RECENT
                || recent
                    .front()
                    .is_some_and(|it| now.saturating_since(it.0) > RECENT)
            {
                recent.pop_front();
            }
            recent.push_back((now, request.clone()));
        }
    }

    /// Makes the last releases pending again. A replica may have got a key and not its release, and if it is promoted, the
    /// resource is locked without a holder until the key expires.
    pub(super) fn repeat_recent(&mut self, now: Instant) {
        for (_, request) in self.recent.as_mut().map(mem::take).unwrap_or_default() {
            let mut entry = Entry::new(RequestId::default(), request, None);
            let repeat = self.first_repeat(&entry.request);
            if now < repeat.give_up_at && self.waiting.len() < ROOM_FOR_ACQUIRES {
                entry.repeat = Some(repeat);
                self.waiting.push_back((now, entry));
            }
        }
    }

    /// Returns the last release that has removed a key, with its time, unless that key would have expired by now.
    pub(super) fn last_recent(&self, now: Instant) -> Option<&(Instant, Request)> {
        self.recent
            .as_ref()?
            .back()
            .filter(|(at, _)| now.saturating_since(*at) < self.longest_ttl.min(RECENT))
    }

    /// Whether [`repeat_recent`](Self::repeat_recent) has releases to look at.
    pub(super) fn has_recent(&self) -> bool {
        self.recent
            .as_ref()
            .is_some_and(|recent| !recent.is_empty())
    }

    /// Learns from a request how long a token can stay.
    #[inline]
    pub(super) fn on_request(&mut self, request: &Request) {
        if let Some(ttl) = request.ttl.filter(|_| request.role != Role::Release) {
            self.longest_ttl = self.longest_ttl.max(ttl.as_duration());
        }
        // A repair may store a token that was refused before.
        if let Some(token) = request.token_of(Role::Acquire) {
            self.refused.remove(&token);
        }
    }

    /// Whether the node has certainly not stored the token of this release.
    #[inline]
    pub(super) fn is_needless(&self, release: &Request) -> bool {
        release
            .token
            .is_some_and(|token| self.refused.contains(&token))
    }

    /// Learns from the result of a try. Returns whether it is that of a release which has to be sent again.
    #[inline]
    pub(super) fn needs_repeat(&mut self, answer: &Answer<S>) -> bool {
        let entry = answer.entry();
        let Some(token) = entry.request.token else {
            return false;
        };
        if entry.request.role == Role::Acquire
            && !entry.request.is_repair
            && answer.is_not_executed()
        {
            if self.refused.len() >= ROOM_FOR_ACQUIRES {
                // The set is bounded. After it is cleared, some releases are sent again without need, which does no harm.
                self.refused.clear();
            }
            self.refused.insert(token);
        }
        let may_be_left = match answer.reply() {
            Ok(Reply::Error(error)) => is_transient(error),
            Ok(_) => false,
            // The primary has executed the release, and its replicas get it when they catch up.
            Err(Fault::Unknown(cause)) if cause.kind() == CauseKind::NotReplicated => false,
            Err(_) => true,
        };
        entry.is_open_release() && !self.refused.remove(&token) && may_be_left
    }

    /// Returns the state with which the repetitions of a release begin.
    pub(super) fn first_repeat(&self, release: &Request) -> Box<Repeat> {
        // The clock of the server may be a little slower than ours.
        let life = self
            .longest_ttl
            .saturating_add(self.longest_ttl / 32)
            .saturating_add(MARGIN);
        Box::new(Repeat {
            give_up_at: release.deadline.saturating_add(life),
            failures: 0,
        })
    }

    /// Queues a copy of a release on a retired connection, if the acquire of its token is unanswered there. The
    /// connection is kept for as long as the key can exist.
    pub(super) fn follow_acquire(&self, retired: &mut Pipeline<S>, release: &mut Entry<S>) {
        if release
            .request
            .token_of(Role::Release)
            .is_some_and(|token| retired.acquiring().contains(&token))
        {
            let mut copy = release.duplicate();
            copy.timeout = Some(
                copy.repeat
                    .insert(self.first_repeat(&release.request))
                    .give_up_at,
            );
            retired.push(copy);
        }
    }
}

/// How many releases wait at most. When a manager is closed, all its leases are released at once.
pub(super) const MOST_PENDING: usize = 8 * MAX_UNANSWERED;

/// How much longer than its ttl a key can exist: a command may reach the server late, and the ttl counts from then.
const MARGIN: Duration = Duration::from_secs(60);

/// How long before the last release the others are kept. Sentinels replace a primary 30 s after its replicas have lost it,
/// and a cluster after 15 s, unless they are set up otherwise.
const RECENT: Duration = Duration::from_secs(60);

/// How many releases are kept. All clients send theirs at the same time, ahead of their renewals.
const MOST_RECENT: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::codec::NOT_EXECUTED;
    use crate::redis::testing::{delete, set};

    #[test]
    fn release_is_repeated_after_a_refused_repair_but_not_after_a_refused_acquire() {
        let refused =
            |request| Entry::new(Default::default(), request, Some(())).answer(Err(NOT_EXECUTED));
        for is_repair in [false, true] {
            let mut releases = PendingReleases::new();
            assert!(!releases.needs_repeat(&refused(Request {
                is_repair,
                ..set(1, 10)
            })));
            assert_eq!(releases.needs_repeat(&refused(delete(1, 10))), is_repair);
        }
    }

    /// The first try has removed the key on the old primary, and its reply is lost. The promoted replica may still have it.
    #[test]
    fn release_is_repeated_after_a_failover_if_only_its_copy_has_found_no_key() {
        for is_copy in [false, true] {
            let (mut releases, mut first) = (
                PendingReleases::new(),
                Entry::new(Default::default(), delete(1, 10), Some(())),
            );
            releases.keep_recent();
            let entry = if is_copy {
                first.copy_after_timeout()
            } else {
                first
            };
            releases.remember(Instant::EPOCH, &entry.answer(Ok(Reply::Int(0))));
            releases.repeat_recent(Instant::EPOCH);
            assert_eq!(releases.waiting.len(), usize::from(is_copy));
        }
    }
}
