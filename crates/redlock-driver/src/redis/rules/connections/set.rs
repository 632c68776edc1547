//! Keeps the open connections of a node, and decides which of them are closed.
//!
//! - The *current* connection is in use, or being tested after it was idle.
//! - A *retired* one takes no new requests, and stays open for the replies that are missing.
//! - The *stalled* one is the retired connection that was in use last, as long as no other has
//!   taken its place. It is used again if it replies.
//! - The *kept* one is a retired connection that [`HostTrust`] prefers to the current one.
//!
//! A connection that was idle or has stalled is *untested* until it replies. It is *stale*, and
//! probably dead, if a newer one replies first. A release is *open* if it must be repeated when its
//! try fails.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use redlock_core::{Cause, Instant};

use super::host_name::HostTrust;
use crate::redis::codec::Capabilities;
use crate::redis::rules::outbox::{LeaveReason, Outbox, Output};
use crate::redis::rules::pipeline::{
    Batch, Entry, Hold, Liveness, Mode, Pipeline, PipelineOptions, ReplicaHistory,
};
use crate::request::{Request, RequestId};

/// The open connections of a node.
///
/// Each has a number, its *generation*, that is never used again. After
/// [`take_excess`](Self::take_excess), at most [`MAX_RETIRED`] are retired.
pub(crate) struct ConnectionSet<S> {
    current: Option<Pipeline<S>>,
    /// In the order in which they were retired.
    retired: Vec<Pipeline<S>>,
    options: PipelineOptions,
    /// What the next connection assumes about its server.
    capabilities: Capabilities,
    replica_history: ReplicaHistory,
    /// The generation of the connection that is current, or was so last.
    last_generation: u64,
    /// How many connections have been opened.
    opened: u64,
}

/// Opening, retiring and closing.
impl<S> ConnectionSet<S> {
    pub(crate) fn new(options: PipelineOptions) -> Self {
        Self {
            current: None,
            retired: Vec::new(),
            options,
            capabilities: Capabilities::default(),
            replica_history: ReplicaHistory::default(),
            last_generation: 0,
            opened: 0,
        }
    }

    /// Makes the set that has only a user's connection, with generation 0.
    pub(crate) fn unmanaged() -> Self {
        let options = PipelineOptions::default();
        let capabilities = Capabilities::of_several_servers();
        Self {
            current: Some(Pipeline::new(0, capabilities, Mode::Singly, options)),
            ..Self::new(options)
        }
    }

    /// Adds a new connection as the current one, and returns its generation.
    pub(crate) fn open(&mut self, mode: Mode) -> u64 {
        debug_assert!(self.current.is_none(), "the last connection was not left");

        self.opened += 1;
        self.last_generation = self.opened;

        let capabilities = mem::take(&mut self.capabilities);
        let mut connection = Pipeline::new(self.opened, capabilities, mode, self.options);
        let history = mem::take(&mut self.replica_history);
        connection.replicas_mut().continue_from(history);

        self.current = Some(connection);
        self.opened
    }

    /// Sets from when the connections may send `INFO` and `WAIT`, and whether their server can evict.
    pub(crate) fn set_queries(
        &mut self,
        info_from: Option<Instant>,
        wait_from: Instant,
        can_evict: bool,
    ) {
        self.options.info_from = info_from;
        self.options.wait_from = wait_from;
        self.options.can_evict = can_evict;
        self.pass_on_options();
    }

    /// Sets which executed writes wait, because the primary may have been replaced.
    pub(crate) fn set_hold(&mut self, hold: Hold) {
        self.options.hold = hold;
        self.pass_on_options();
    }

    #[inline]
    pub(crate) const fn hold(&self) -> Hold {
        self.options.hold
    }

    fn pass_on_options(&mut self) {
        let options = self.options;
        for connection in self.iter_mut() {
            connection.set_options(options);
        }
    }

    /// Takes out the current connection. The next one begins with what it knows of the server.
    pub(crate) fn take_current(&mut self, reason: &LeaveReason) -> Option<Pipeline<S>> {
        let mut connection = self.current.take()?;
        if *reason == LeaveReason::Stalled {
            connection.mark_untested();
        }

        self.replica_history = connection.replicas().history().clone();
        if matches!(reason, LeaveReason::Broken(_)) {
            self.replica_history.on_connection_broken();
        }

        let is_silent = connection.liveness() == Liveness::Untested;
        self.capabilities = match reason {
            LeaveReason::Broken(_) => connection.capabilities().for_next_connection(),
            // The texts of scripts would more than double what a server gets that is behind.
            _ if is_silent => connection.capabilities().clone(),
            LeaveReason::Stalled | LeaveReason::Replaced => {
                connection.capabilities().for_replacement()
            }
        };
        Some(connection)
    }

    pub(crate) fn add_retired(&mut self, connection: Pipeline<S>) {
        self.retired.push(connection);
    }

    /// Takes out the retired connection that is needed least, if there are too many. `reason` is
    /// why the last one was retired.
    pub(crate) fn take_excess(
        &mut self,
        reason: &LeaveReason,
        host: &HostTrust,
    ) -> Option<Pipeline<S>> {
        if self.retired.len() <= MAX_RETIRED {
            return None;
        }

        let mut candidates = self.retired.iter();
        if *reason == LeaveReason::Replaced {
            // The one that was just retired still works and is about to reply, so it is spared.
            candidates.next_back();
        }
        let candidates = candidates.filter(|it| !host.keeps(it.generation()));

        // A stale connection goes first, then one without unanswered acquires: a connection with
        // such an acquire is needed to send the release behind it. Among equals, the oldest goes.
        let least_needed = candidates.min_by_key(|it| {
            let may_reply = it.liveness() != Liveness::Stale;
            let has_acquires = !it.acquiring().is_empty();
            (may_reply, has_acquires)
        })?;
        self.take_retired(least_needed.generation())
    }

    /// Takes out the connection of this generation, if it is retired.
    pub(crate) fn take_retired(&mut self, generation: u64) -> Option<Pipeline<S>> {
        let index = self
            .retired
            .iter()
            .position(|it| it.generation() == generation)?;
        Some(self.retired.remove(index))
    }

    pub(crate) fn take_all_retired(&mut self) -> Vec<Pipeline<S>> {
        mem::take(&mut self.retired)
    }

    /// Takes out all connections, the current one last.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Pipeline<S>> + use<S> {
        let retired = self.take_all_retired();
        retired.into_iter().chain(self.current.take())
    }

    /// Makes a connection the current one again that was taken out of the retired ones.
    pub(crate) fn revive(&mut self, mut connection: Pipeline<S>) {
        debug_assert!(self.current.is_none(), "the last connection was not left");

        connection.revive();
        self.last_generation = connection.generation();
        self.current = Some(connection);
    }

    /// Closes the retired connections whose replies are not awaited, except the stalled one and
    /// the generations for which `is_needed` is true.
    pub(crate) fn close_finished(&mut self, is_needed: impl Fn(u64) -> bool, out: &mut Outbox<S>) {
        let stalled = self.stalled();
        let is_finished = |connection: &mut Pipeline<S>| {
            let generation = connection.generation();
            connection.is_idle() && stalled != Some(generation) && !is_needed(generation)
        };

        for connection in self.retired.extract_if(.., is_finished) {
            out.push(Output::Close(connection.generation()));
        }
    }
}

/// Finding connections.
impl<S> ConnectionSet<S> {
    pub(crate) const fn current(&self) -> Option<&Pipeline<S>> {
        self.current.as_ref()
    }

    pub(crate) const fn current_mut(&mut self) -> Option<&mut Pipeline<S>> {
        self.current.as_mut()
    }

    pub(crate) fn retired(&self) -> &[Pipeline<S>] {
        &self.retired
    }

    pub(crate) fn retired_mut(&mut self) -> impl Iterator<Item = &mut Pipeline<S>> {
        self.retired.iter_mut()
    }

    /// Returns all connections, the current one first.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Pipeline<S>> {
        self.current.iter_mut().chain(&mut self.retired)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, generation: u64) -> Option<&mut Pipeline<S>> {
        self.iter_mut().find(|it| it.generation() == generation)
    }

    pub(crate) fn is_current(&self, generation: u64) -> bool {
        self.current()
            .is_some_and(|it| it.generation() == generation)
    }

    /// Lets the current connection go on without the replicas that this retired one has ruled out.
    pub(crate) fn follow_replicas_of(&mut self, generation: u64) {
        let earlier = self.retired.iter().find(|it| it.generation() == generation);
        if let (Some(current), Some(earlier)) = (&mut self.current, earlier) {
            current.replicas_mut().follow(earlier.replicas());
        }
    }

    /// Returns whether the server of this connection has last said that it is a replica.
    #[inline]
    pub(crate) fn is_replica(&self, generation: u64) -> bool {
        let mut all = self.current().into_iter().chain(self.retired());
        all.any(|it| it.generation() == generation && it.is_replica())
    }

    /// Returns the generation of the connection that is current, or was so last.
    pub(crate) const fn last_generation(&self) -> u64 {
        self.last_generation
    }

    /// Returns when the server has last replied on the current connection.
    pub(crate) fn replied_at(&self) -> Option<Instant> {
        self.current()?.replied_at()
    }

    /// Returns the generation of the stalled connection.
    pub(crate) fn stalled(&self) -> Option<u64> {
        if self.current.is_some() {
            return None;
        }

        let last = self.retired.last()?;
        let is_stalled = last.generation() == self.last_generation && last.expects_reply();
        is_stalled.then_some(self.last_generation)
    }

    /// Returns the generation of the current or stalled connection, if a reply is missing on it.
    pub(crate) fn late(&self) -> Option<u64> {
        match &self.current {
            Some(connection) if connection.expects_reply() => Some(connection.generation()),
            Some(_) => None,
            None => self.stalled(),
        }
    }

    /// Returns the generation of the first retired connection, or else of the current one.
    pub(crate) fn oldest(&self) -> Option<u64> {
        let oldest = self.retired.first().or(self.current.as_ref())?;
        Some(oldest.generation())
    }

    /// Returns whether a kept connection is open.
    pub(crate) fn has_kept(&self, host: &HostTrust) -> bool {
        self.retired.iter().any(|it| host.keeps(it.generation()))
    }
}

/// The requests on the connections.
impl<S> ConnectionSet<S> {
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Entry<S>> {
        let all = self.current.iter().chain(&self.retired);
        all.flat_map(Pipeline::entries)
    }

    /// Returns the writes that wait for a replica.
    pub(crate) fn unacknowledged_entries(&self) -> impl Iterator<Item = &Entry<S>> {
        let all = self.current.iter().chain(&self.retired);
        all.flat_map(|it| it.unacknowledged().entries())
    }

    /// Returns when these need a review.
    pub(crate) fn next_unacknowledged_timeout(&self, now: Instant) -> Option<Instant> {
        let all = self.current.iter().chain(&self.retired);
        all.filter_map(|it| it.next_unacknowledged_timeout(now))
            .min()
    }

    /// Returns the requests on the connections that may still reply.
    pub(crate) fn live_entries(&self) -> impl Iterator<Item = &Entry<S>> {
        let retired = self
            .retired
            .iter()
            .filter(|it| it.liveness() != Liveness::Stale);
        self.current
            .iter()
            .chain(retired)
            .flat_map(Pipeline::entries)
    }

    /// Takes the sink out of a request that its caller does not wait for any more.
    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        self.iter_mut().find_map(|connection| connection.cancel(id))
    }

    /// Returns whether there is a batch to write, if the current connection may also take
    /// `waiting` requests of the node.
    pub(crate) fn can_write(&self, waiting: usize) -> bool {
        self.current().is_some_and(|it| it.can_write(waiting))
            || self.retired.iter().any(|it| it.can_write(0))
    }

    /// Returns the next batch of a retired connection.
    pub(crate) fn write_retired(&mut self, now: Instant) -> Option<Batch> {
        self.retired_mut()
            .find_map(|connection| connection.write(now, &mut VecDeque::new()))
    }

    /// Returns whether a request on the current connection has had no reply in time.
    pub(crate) fn has_late_request(&self, now: Instant) -> bool {
        let mut entries = self.current.iter().flat_map(Pipeline::entries);
        entries.any(|entry| entry.is_late(now))
    }

    /// Clears the timeouts that have passed. Returns a copy of each late release, to be sent again.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Entry<S>> {
        let oldest_first = self.retired.iter_mut().chain(&mut self.current);
        let entries = oldest_first.flat_map(Pipeline::entries_mut);

        let mut copies = Vec::new();
        for entry in entries.filter(|entry| entry.is_late(now)) {
            entry.timeout = None;
            if entry.is_open_release() {
                copies.push(entry.copy_after_timeout());
            }
        }
        copies
    }
}

/// The race between the current connection and the untested ones.
impl<S> ConnectionSet<S> {
    /// Returns whether an attempt waits on any connection, and will not end with its timeout.
    pub(crate) fn has_open_attempt(&self, now: Instant) -> bool {
        self.entries().any(|entry| entry.stays_open(now))
    }

    /// Returns the longest timeout of the attempts that wait on the current connection, or zero.
    pub(crate) fn attempt_timeout(&self, now: Instant) -> Duration {
        let entries = self.current.iter().flat_map(Pipeline::entries);
        let attempts = entries.filter(|entry| entry.can_begin_again(now));
        let timeouts = attempts.map(|entry| entry.reply_timeout);
        timeouts.max().unwrap_or_default()
    }

    /// Marks the retired connections as untested on which an open attempt is late. One that was
    /// replaced for its age may have died just before.
    pub(crate) fn suspect_retired(&mut self, now: Instant) {
        for connection in &mut self.retired {
            let is_overdue = |entry: &Entry<S>| entry.is_late(now) && entry.stays_open(now);
            if connection.entries().any(is_overdue) {
                connection.mark_untested();
            }
        }
    }

    /// Returns a copy of each awaited release that was written untested, to be sent again.
    pub(crate) fn copy_untested_releases(&mut self) -> Vec<Entry<S>> {
        self.untested_mut()
            .flat_map(Pipeline::entries_mut)
            .filter(|it| it.written_untested && it.sink.is_some() && it.is_open_release())
            .map(Entry::copy_after_timeout)
            .collect()
    }

    /// Copies the reads on the untested connections to the current one. The caller of each gets the
    /// reply that comes first.
    pub(crate) fn copy_untested_reads(&mut self, now: Instant) {
        let Some(current) = &mut self.current else {
            return;
        };

        for entry in untested_entries(&self.retired) {
            if entry.request.is_read() && entry.is_awaited(now) {
                let mut copy = Entry::new(entry.id, entry.request.clone(), None);
                copy.reply_timeout = entry.reply_timeout;
                copy.timeout = Some(now.saturating_add(entry.reply_timeout));
                current.push(copy);
            }
        }
    }

    /// Gives the current connection a ping if attempts wait on untested ones, and it has nothing
    /// else to reply to. Only a reply shows that those are dead: a slow server accepts connections.
    pub(crate) fn ping_for_untested(&mut self, now: Instant, out: &mut Outbox<S>) {
        let Some(current) = self.current.as_mut().filter(|it| it.len() == 0) else {
            return;
        };
        let attempts = untested_entries(&self.retired).filter(|it| it.can_begin_again(now));
        let Some(last) = attempts.max_by_key(|it| it.awaited_until()) else {
            return;
        };

        let mut ping = Entry::ping_for(&last.request);
        if last.stays_open(now) {
            // This connection may be dead too, and no further attempt would show that.
            let timeout = now.saturating_add(last.reply_timeout);
            ping.reply_timeout = last.reply_timeout;
            ping.timeout = Some(timeout);
            out.wake_at(timeout);
        }
        current.push(ping);
    }

    /// Takes the untested connections for dead, and fails the attempts there for which `fails` is
    /// true. `key_expiry` returns when the key of such an attempt must have expired.
    pub(crate) fn fail_untested(
        &mut self,
        cause: &Cause,
        fails: impl Fn(&Entry<S>) -> bool,
        key_expiry: impl Fn(&Request) -> Instant,
        out: &mut Outbox<S>,
    ) {
        for connection in self.untested_mut() {
            for ended in connection.mark_stale(cause, &fails, &key_expiry) {
                out.deliver(ended);
            }
            out.wake_at_earliest(connection.entries().filter_map(|entry| entry.timeout));
        }
    }

    fn untested_mut(&mut self) -> impl Iterator<Item = &mut Pipeline<S>> {
        self.retired_mut()
            .filter(|it| it.liveness() == Liveness::Untested)
    }
}

fn untested_entries<S>(retired: &[Pipeline<S>]) -> impl Iterator<Item = &Entry<S>> {
    retired
        .iter()
        .filter(|it| it.liveness() == Liveness::Untested)
        .flat_map(Pipeline::entries)
}

/// How many replaced connections stay open for missing replies.
pub(crate) const MAX_RETIRED: usize = 4;

#[cfg(test)]
mod tests {
    use redlock_core::{CauseKind, Fault};

    use super::*;
    use crate::redis::rules::testing::{at, entry, outputs, results};
    use crate::redis::testing::{delete, extend, set};

    /// Makes a set with one retired connection for each request. Ids and generations count from 1.
    fn retired_with(requests: impl IntoIterator<Item = Request>) -> ConnectionSet<()> {
        let mut all = ConnectionSet::new(PipelineOptions::default());
        for request in requests {
            let generation = all.open(Mode::Batches);
            let mut connection = all.take_current(&LeaveReason::Stalled).unwrap();
            connection.write(at(0), &mut [entry(generation, request)].into());
            connection.retire();
            all.add_retired(connection);
        }
        all
    }

    #[test]
    fn retired_connection_is_closed_unless_it_is_awaited_needed_or_stalled() {
        let mut all = retired_with(vec![extend(1, 1); 4]);
        let out = &mut Outbox::new();
        for id in 2..=4 {
            all.cancel(RequestId(id)).unwrap();
        }

        all.close_finished(|generation| generation == 2, out);
        assert_eq!(outputs(out), [Output::Close(3)]);

        all.open(Mode::Batches);
        all.close_finished(|_| false, out);
        assert_eq!(outputs(out), [2, 4].map(Output::Close));
    }

    #[test]
    fn excess_connection_is_one_without_acquires_unless_that_is_about_to_reply() {
        let host = HostTrust::default();
        for (reason, expected) in [(LeaveReason::Stalled, 5), (LeaveReason::Replaced, 1)] {
            let mut requests = vec![set(1, 1); MAX_RETIRED];
            requests.push(extend(1, 1));
            let mut all = retired_with(requests);

            let excess = all.take_excess(&reason, &host).unwrap();
            assert_eq!(excess.generation(), expected);
            assert!(all.take_excess(&reason, &host).is_none());
        }
    }

    #[test]
    fn generation_is_not_used_again_after_an_older_connection_was_revived() {
        let mut all = retired_with([set(1, 1), set(2, 1)]);
        let first = all.take_retired(1).unwrap();
        all.revive(first);
        assert_eq!(all.last_generation(), 1);

        all.take_current(&LeaveReason::Replaced);
        assert_eq!(all.open(Mode::Batches), 3);
    }

    #[test]
    fn untested_connections_pass_on_their_releases_and_fail_their_acquires() {
        let mut all = retired_with([set(1, 1), delete(2, 1)]);
        let out = &mut Outbox::new();
        all.open(Mode::Batches);

        assert_eq!(all.copy_untested_releases().len(), 1);
        all.ping_for_untested(at(0), out);
        assert_eq!(all.current().unwrap().len(), 1, "the ping");

        let cause = Cause::new(CauseKind::Stale);
        all.fail_untested(&cause, |it| it.can_begin_again(at(0)), |_| at(70), out);
        let stale = Fault::Unknown(cause);
        assert_eq!(results(out), [Err(stale)]);
        assert_eq!(out.timeout(), Some(at(70)));
    }
}
