//! Decides whether a release has to be sent again, when, and for how long.
//!
//! A release whose connection breaks, or that has no reply, would leave its key until the key
//! expires. It names the token of one attempt, so it can be executed twice without harm. While it
//! waits for its next try, it is *pending*.
//!
//! Other requests whose execution is uncertain are not repeated. A second acquire would report our
//! own key as taken, or store a token that no lease counts on. Of two copies of an extension, one
//! may arrive after the other's reply, and shorten what a later extension has granted.
//!
//! A *repair* is an acquire that stores the token of a held lease at a node that lacks it.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Reply, Token};

use super::recent_releases::{RecentRelease, RecentReleases};
use crate::redis::codec::is_transient;
use crate::redis::connect::backoff;
use crate::redis::rules::jitter::Jitter;
use crate::redis::rules::outbox::Outbox;
use crate::redis::rules::phase::Phase;
use crate::redis::rules::pipeline::{EndedTry, Entry, Pipeline, Repeat};
use crate::redis::socket::{MAX_UNANSWERED, ROOM_FOR_ACQUIRES};
use crate::request::{Request, RequestId, Role};

/// The releases of a node that are to be sent again.
///
/// At most [`MAX_PENDING`] are pending, each with its [`Repeat`]. None is put on a connection
/// during its pause, or after its key must have expired.
pub(crate) struct PendingReleases<S> {
    /// The oldest first.
    pending: VecDeque<PendingRelease<S>>,
    /// Some pending releases are due, and wait for room or for a reply on the connection.
    lacks_room: bool,
    /// How many releases the server has replied to.
    confirmed: u64,
    /// The tokens whose only acquire the node has certainly not executed. A lease sends its
    /// releases to every node, but these leave nothing behind if they fail.
    refused: BTreeMap<Token, Refusal>,
    /// The longest ttl of all acquires and extensions so far.
    max_ttl: Duration,
    /// Set if a replica may take the place of the server.
    recent: Option<RecentReleases>,
}

struct PendingRelease<S> {
    /// The end of its pause.
    due_at: Instant,
    give_up_at: Instant,
    entry: Entry<S>,
}

/// Why an acquire was not executed.
#[derive(PartialEq, Eq)]
enum Refusal {
    Unsent,
    ByServer,
}

/// What follows one try of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterTry {
    Done,
    /// It is a release that may have left its key.
    Repeat(LastTry),
}

/// How the last try of a release has ended. The pauses are shorter if the server replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastTry {
    Replied,
    NoReply,
    /// Another primary of the cluster has passed it on. That does not lengthen its pauses.
    Rerouted,
}

/// Which releases are repeated.
impl<S> PendingReleases<S> {
    /// Makes an empty set. With `may_fail_over`, it also remembers the last releases.
    pub(crate) fn new(may_fail_over: bool) -> Self {
        Self {
            pending: VecDeque::new(),
            lacks_room: false,
            confirmed: 0,
            refused: BTreeMap::new(),
            max_ttl: Duration::ZERO,
            recent: may_fail_over.then(RecentReleases::default),
        }
    }

    /// Learns from a new request which tokens may be stored, and for how long.
    #[inline]
    pub(crate) fn on_request(&mut self, request: &Request) {
        if request.role != Role::Release
            && let Some(ttl) = request.ttl
        {
            self.max_ttl = self.max_ttl.max(ttl.as_duration());
        }

        // A repair may store a token that was refused before.
        if let Some(token) = request.token_of(Role::Acquire) {
            self.refused.remove(&token);
        }
    }

    /// Takes the result of a try of any request, and returns what follows.
    #[inline]
    pub(crate) fn on_try_ended(&mut self, now: Instant, ended: &EndedTry<S>) -> AfterTry {
        match ended.entry().request.role {
            Role::Release => self.on_release_ended(now, ended),
            Role::Acquire => {
                self.on_acquire_ended(ended);
                AfterTry::Done
            }
            Role::Extend | Role::Other => AfterTry::Done,
        }
    }

    /// Notes the token of an acquire as refused, if the server certainly does not have it.
    #[inline]
    fn on_acquire_ended(&mut self, ended: &EndedTry<S>) {
        let request = &ended.entry().request;

        // The token may be stored if this acquire may have run, or if it is a repair, which follows
        // an earlier acquire.
        if request.is_repair || !ended.is_not_executed() {
            return;
        }
        let Some(token) = request.token else {
            return;
        };

        // After the set is cleared, some releases are sent again without need, which does no harm.
        if self.refused.len() >= MAX_REFUSED {
            self.refused.clear();
        }
        let refusal = match ended.reply() {
            Ok(_) => Refusal::ByServer,
            Err(_) => Refusal::Unsent,
        };
        self.refused.insert(token, refusal);
    }

    /// Records the result of a release, and returns whether it needs another try.
    #[inline]
    fn on_release_ended(&mut self, now: Instant, ended: &EndedTry<S>) -> AfterTry {
        self.remember(now, ended);
        if ended.reply().is_ok() {
            self.confirmed += 1;
        }

        // The release was cancelled, or a copy has taken its place.
        let entry = ended.entry();
        if !entry.is_open_release() {
            return AfterTry::Done;
        }

        let Some(token) = entry.request.token else {
            return AfterTry::Done;
        };
        let was_never_stored = self.refused.remove(&token).is_some();
        if was_never_stored {
            return AfterTry::Done;
        }

        match ended.reply() {
            Ok(Reply::Error(error)) if is_transient(error) => AfterTry::Repeat(LastTry::Replied),
            Ok(_) => AfterTry::Done,
            // The primary has executed the release, and its replicas get it when they catch up.
            Err(Fault::Unknown(cause)) if cause.kind() == CauseKind::NotReplicated => {
                AfterTry::Done
            }
            Err(_) => AfterTry::Repeat(LastTry::NoReply),
        }
    }

    /// Returns whether the node has certainly not stored the token of this release.
    #[inline]
    pub(crate) fn is_needless(&self, release: &Request) -> bool {
        release
            .token
            .is_some_and(|token| self.refused.contains_key(&token))
    }

    /// Returns whether this is a release whose acquire has never left the client.
    pub(crate) fn follows_unsent_acquire(&self, request: &Request) -> bool {
        let token = request.token_of(Role::Release);
        token.is_some_and(|token| self.refused.get(&token) == Some(&Refusal::Unsent))
    }

    /// Returns how many releases the server has replied to.
    pub(crate) const fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// Returns when the key of a request must have expired.
    pub(crate) fn key_expiry(&self, request: &Request) -> Instant {
        // The clock of the server may be a little slower than ours.
        let drift = self.max_ttl / 32;
        let lifetime = self
            .max_ttl
            .saturating_add(drift)
            .saturating_add(MAX_COMMAND_DELAY);
        request.deadline.saturating_add(lifetime)
    }

    /// Queues a copy of a release on a retired connection, if the acquire of its token is
    /// unanswered there. That acquire may reach the server after a release on another connection.
    pub(crate) fn follow_acquire(&self, retired: &mut Pipeline<S>, entry: &mut Entry<S>) {
        let Some(token) = entry.request.token_of(Role::Release) else {
            return;
        };
        if !retired.acquiring().contains(&token) {
            return;
        }

        // The copy keeps the connection open for as long as the key can exist.
        let key_expiry = self.key_expiry(&entry.request);
        let mut copy = entry.duplicate();
        copy.repeat = Some(Repeat::until(key_expiry));
        copy.timeout = Some(key_expiry);
        retired.push(copy);
    }

    /// Calls [`follow_acquire`](Self::follow_acquire) for each pending release.
    pub(crate) fn copy_pending_to(&mut self, retired: &mut Pipeline<S>) {
        let mut pending = mem::take(&mut self.pending);
        for release in &mut pending {
            self.follow_acquire(retired, &mut release.entry);
        }
        self.pending = pending;
    }
}

/// When they are repeated.
impl<S> PendingReleases<S> {
    /// Makes a release pending. Its first two repetitions follow at once, and later ones after
    /// growing pauses, because the release itself may make the server close the connection.
    pub(crate) fn repeat(
        &mut self,
        now: Instant,
        mut entry: Entry<S>,
        last_try: LastTry,
        phase: &Phase,
        jitter: &mut Jitter,
        out: &mut Outbox<S>,
    ) {
        let key_expiry = self.key_expiry(&entry.request);
        let repeat = entry
            .repeat
            .get_or_insert_with(|| Repeat::until(key_expiry));

        repeat.failures = match last_try {
            LastTry::Replied | LastTry::NoReply => repeat.failures.saturating_add(1),
            // Only the failure that has made it pending counts.
            LastTry::Rerouted => repeat.failures.max(1),
        };

        let max_pause = match last_try {
            LastTry::Replied | LastTry::Rerouted => backoff::NEEDED,
            LastTry::NoReply => backoff::BACKGROUND,
        };
        let pause = jitter.draw_pause(Repeat::pauses_after(repeat.failures), max_pause);
        let due_at = now.saturating_add(pause);

        // Without a connection, the release is sent when there is one again. Until then, a timeout
        // serves only to give it up when its key has expired.
        if phase.is_up() {
            out.wake_at(due_at);
        } else {
            out.wake_at(now.saturating_add(SCAN_INTERVAL));
        }
        self.pending.push_back(PendingRelease {
            due_at,
            give_up_at: repeat.give_up_at,
            entry,
        });

        // If too many are pending, the oldest is given up: its key is the nearest to its expiry.
        if self.pending.len() > MAX_PENDING
            && let Some(oldest) = self.pending.pop_front()
        {
            out.give_up(oldest.entry, Cause::new(CauseKind::Overloaded));
        }
    }

    /// Puts up to `room` releases that are due on the connection in use, if there is one. Gives up
    /// those whose keys must have expired, and asks for a timeout for the others.
    ///
    /// A silent server may have all earlier copies in its backlog, so it gets a ping instead.
    pub(crate) fn send_due(
        &mut self,
        now: Instant,
        mut connection: Option<&mut Pipeline<S>>,
        mut room: usize,
        is_server_silent: bool,
        out: &mut Outbox<S>,
    ) {
        let next_scan = now.saturating_add(SCAN_INTERVAL);
        self.lacks_room = false;

        for release in mem::take(&mut self.pending) {
            if now >= release.give_up_at {
                out.give_up(release.entry, Cause::new(CauseKind::Timeout));
                continue;
            }

            let Some(connection) = &mut connection else {
                out.wake_at(release.give_up_at.max(next_scan));
                self.pending.push_back(release);
                continue;
            };

            let failures = release.entry.repeat.as_ref().map_or(0, |it| it.failures);
            let awaits_server = is_server_silent && failures >= MAX_TRIES_IN_SILENCE;
            if awaits_server && connection.len() == 0 {
                let mut ping = Entry::ping_for(&release.entry.request);
                ping.reply_timeout = release.entry.reply_timeout;
                send(now, ping, connection, out);
            }

            if now < release.due_at {
                out.wake_at(release.due_at);
                self.pending.push_back(release);
            } else if room == 0 || awaits_server {
                self.lacks_room = true;
                out.wake_at(next_scan);
                self.pending.push_back(release);
            } else {
                room -= 1;
                send(now, release.entry, connection, out);
            }
        }
    }

    /// Returns whether releases are due that had no room on the connection.
    pub(crate) const fn lacks_room(&self) -> bool {
        self.lacks_room
    }

    pub(crate) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry<S>> {
        self.pending.iter().map(|release| &release.entry)
    }

    /// Takes the sink out of a pending release. The release is still sent.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        let mut copies = self.pending.iter_mut().filter(|it| it.entry.id == id);
        copies.find_map(|release| release.entry.sink.take())
    }

    pub(crate) fn give_up_all(&mut self, cause: &Cause, out: &mut Outbox<S>) {
        for release in mem::take(&mut self.pending) {
            out.give_up(release.entry, cause.clone());
        }
    }
}

/// Failovers, and slots that move.
impl<S> PendingReleases<S> {
    /// Remembers a release that may have removed a key, for [`repeat_recent`](Self::repeat_recent).
    #[inline]
    pub(crate) fn remember(&mut self, now: Instant, ended: &EndedTry<S>) {
        if let Some(recent) = &mut self.recent
            && ended.may_have_removed_key()
        {
            recent.push(now, ended.entry().request.clone());
        }
    }

    /// Remembers the last releases from here on, because the server has a replica.
    pub(crate) fn keep_recent(&mut self) {
        self.recent.get_or_insert_default();
    }

    /// Makes the last releases pending again, because a promoted replica may still have their keys.
    pub(crate) fn repeat_recent(&mut self, now: Instant) {
        let Some(recent) = &mut self.recent else {
            return;
        };

        for RecentRelease { request, .. } in recent.take_all() {
            let give_up_at = self.key_expiry(&request);
            // These releases are only a precaution, so they get a small part of the node's room.
            let has_room = self.pending.len() < ROOM_FOR_ACQUIRES;
            if now >= give_up_at || !has_room {
                continue;
            }

            let mut entry = Entry::new(RequestId::default(), request, None);
            entry.reply_timeout = RELEASE_TIMEOUT;
            entry.repeat = Some(Repeat::until(give_up_at));
            self.pending.push_back(PendingRelease {
                due_at: now,
                give_up_at,
                entry,
            });
        }
    }

    /// Returns the last release that has removed a key, unless that key would have expired by now.
    pub(crate) fn last_recent(&self, now: Instant) -> Option<&RecentRelease> {
        self.recent.as_ref()?.last(now, self.max_ttl)
    }

    /// Returns whether any release is remembered.
    pub(crate) fn has_recent(&self) -> bool {
        self.recent
            .as_ref()
            .is_some_and(|recent| !recent.is_empty())
    }

    /// Takes out the pending releases that belong to another primary of the cluster.
    pub(crate) fn take_moved(
        &mut self,
        phase: &Phase,
        has_moved: impl Fn(&Entry<S>) -> bool,
    ) -> Vec<Entry<S>> {
        let mut moved = Vec::new();
        for mut release in mem::take(&mut self.pending) {
            if !has_moved(&release.entry) {
                self.pending.push_back(release);
                continue;
            }

            // The failures at a server that is down must not delay the release at the new primary.
            if !phase.is_up()
                && let Some(repeat) = &mut release.entry.repeat
            {
                repeat.failures = 0;
            }
            moved.push(release.entry);
        }
        moved
    }

    /// Lets the releases that an `ASK` has sent here go back to the owners of their slots, because
    /// this primary is replaced. An owner's next `ASK` names the primary that imports in its place.
    pub(crate) fn forget_asks(&mut self) {
        for release in &mut self.pending {
            release.entry.asking = false;
        }
    }
}

/// Queues a release on a connection, with a new timeout.
fn send<S>(now: Instant, mut entry: Entry<S>, connection: &mut Pipeline<S>, out: &mut Outbox<S>) {
    let timeout = now.saturating_add(entry.reply_timeout.max(RELEASE_TIMEOUT));
    entry.timeout = Some(timeout);
    connection.push(entry);
    out.wake_at(timeout);
}

/// How many releases are pending at most. A manager that is closed releases all its leases at once.
pub(crate) const MAX_PENDING: usize = 8 * MAX_UNANSWERED;

/// How many tries of a release may fail until it waits for a reply from a silent server.
const MAX_TRIES_IN_SILENCE: u32 = 2;

/// How many refused tokens are remembered: as many as acquires can be in flight.
const MAX_REFUSED: usize = ROOM_FOR_ACQUIRES;

/// How long the reply to a release may take that is sent after its deadline.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// How late a command may reach the server. The ttl of its key counts from then.
const MAX_COMMAND_DELAY: Duration = Duration::from_secs(60);

/// The shortest timeout that a release asks for while it cannot be sent. Each timeout visits all
/// pending releases, so there must not be one for each that expires.
const SCAN_INTERVAL: Duration = backoff::NEEDED;

#[cfg(test)]
#[path = "repeated_releases_tests.rs"]
mod tests;
