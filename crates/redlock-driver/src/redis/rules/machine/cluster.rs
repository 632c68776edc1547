//! The inputs that only a primary of a cluster gets: from the router, and from the monitor.

use redlock_core::{Cause, CauseKind, Fault, Instant, Token};

use super::NodeMachine;
use crate::redis::rules::kind::NodeKind;
use crate::redis::rules::phase::Phase;
use crate::redis::rules::pipeline::{Entry, Pipeline};
use crate::redis::rules::requests::repeated_releases::LastTry;
use crate::redis::rules::shard::{PrimaryStatus, RerouteScope, Rerouted, ShardHealth};
use crate::request::{Request, Role, SendOptions};

/// Requests that move between primaries.
impl<S> NodeMachine<S> {
    /// Takes out the requests for other primaries: the rerouted ones in `scope`, and those that
    /// wait here although `has_moved` is true for them.
    pub(crate) fn take_rerouted(
        &mut self,
        scope: RerouteScope,
        has_moved: impl Fn(&Request) -> bool,
    ) -> Vec<Rerouted<S>> {
        let NodeKind::Shard(shard) = &mut self.kind else {
            return Vec::new();
        };
        let mut rerouted = shard.take_rerouted(scope);

        let must_move = |entry: &Entry<S>| {
            // A ping, and a request that follows an `ASK`, are meant for this very server.
            let is_ping = !entry.is_wanted();
            !is_ping && !entry.asking && has_moved(&entry.request)
        };
        let releases = self.releases.take_moved(&self.phase, must_move);
        let waiting = self.waiting.take_if(must_move);

        for entry in releases.into_iter().chain(waiting) {
            rerouted.push(Rerouted {
                entry,
                redirect: None,
            });
        }
        rerouted
    }

    /// Fails the requests that are on their way to another primary.
    pub(crate) fn fail_rerouted(&mut self, cause: &Cause) {
        if let NodeKind::Shard(shard) = &mut self.kind {
            shard.give_up_all(cause, &mut self.out);
        }
    }

    /// Notes that the release of a token is on its way to any primary. If the acquire paused or
    /// moved after that, it would lock the resource for a caller that has given up.
    pub(crate) fn on_release_sent(&mut self, token: Token) {
        let NodeKind::Shard(shard) = &mut self.kind else {
            return;
        };
        let rerouted = shard.entries_mut();
        let written = self.connections.iter_mut().flat_map(Pipeline::entries_mut);

        for entry in rerouted.chain(written).chain(self.waiting.entries_mut()) {
            if entry.request.token_of(Role::Acquire) == Some(token) {
                entry.is_behind_release = true;
            }
        }
    }

    /// Takes a request from the machine of another primary.
    pub(crate) fn adopt(&mut self, now: Instant, mut entry: Entry<S>) {
        if self.is_closed() {
            self.out.give_up(entry, Cause::new(CauseKind::Closed));
            return;
        }

        // Behind its own release, an acquire would leave a key without a holder.
        if entry.is_behind_release && entry.request.role == Role::Acquire {
            self.out.give_up(entry, Cause::new(CauseKind::Timeout));
            return;
        }

        // A release that is being repeated becomes pending here, and does not wait with the others.
        if entry.repeat.is_some() {
            // It can be repeated, so it need not wait for the test of an idle connection.
            let options = SendOptions {
                urgent: true,
                ..SendOptions::default()
            };
            self.prepare_connection(now, &entry.request, options);

            // Its acquire may have come here first. Pending releases are written before one that waits.
            let token = entry.request.token;
            let is_its_acquire = |it: &Entry<S>| it.is_behind_release && it.request.token == token;
            for acquire in self.waiting.take_if(is_its_acquire) {
                self.out.give_up(acquire, Cause::new(CauseKind::Timeout));
            }

            // One that is written may still be executed on a retired connection.
            for retired in self.connections.retired_mut() {
                self.releases.follow_acquire(retired, &mut entry);
            }
            self.repeat_release(now, entry, LastTry::Rerouted);
            return;
        }

        // The request was cancelled on its way.
        if !entry.is_wanted() {
            return;
        }

        let options = SendOptions {
            reply_timeout: entry.reply_timeout,
            ..SendOptions::default()
        };
        match self.accept(now, &mut entry, options) {
            Ok(()) => self.waiting.insert(entry),
            Err(cause) => self.finish(now, entry.end_try(Err(Fault::NotExecuted(cause)))),
        }
    }
}

/// Ticks of the monitor.
impl<S> NodeMachine<S> {
    /// Takes what the map says about this primary, and returns its state. If it is replaced and
    /// stays silent, its connections are closed. Only with `has_manager` is an idle one pinged.
    pub(crate) fn on_tick(
        &mut self,
        now: Instant,
        status: PrimaryStatus,
        has_manager: bool,
    ) -> ShardHealth {
        // The last releases go to the new address, because a promoted replica may lack them.
        if status != PrimaryStatus::Current {
            self.releases.repeat_recent(now);
        }

        let may_watch = has_manager && status == PrimaryStatus::Current;
        let is_watching = may_watch && self.watch_releases(now);

        // A ping that was just sent counts here.
        let is_waiting = self.lacks_connection() || self.unanswered() > 0;
        let NodeKind::Shard(shard) = &mut self.kind else {
            return ShardHealth::default();
        };
        let outcome = shard.on_tick(now, is_waiting, status, &mut self.out);

        if outcome.is_gone {
            self.leave_replaced_primary(now);
        }

        ShardHealth {
            doubts_map: outcome.doubts_map,
            is_waiting,
            is_watching,
            has_requests: self.unanswered() > 0 || self.has_pending_releases(),
        }
    }

    /// Notes that the task has read the replies that had arrived, as it was asked to.
    pub(crate) fn on_read(&mut self) {
        if let NodeKind::Shard(shard) = &mut self.kind {
            shard.on_read();
        }
    }

    /// Returns whether the node is in use, and has no connection that is known to work.
    fn lacks_connection(&self) -> bool {
        match self.phase {
            Phase::Idle => false,
            Phase::Up if self.connections.replied_at().is_some() => false,
            // The replacement of an old connection has no reply until its first request, seconds
            // later. That is suspect only after a failure, or while a retired one lacks replies.
            Phase::Up => self.backoff.has_failed() || !self.connections.retired().is_empty(),
            _ => true,
        }
    }

    /// Closes all connections, so that callers go on at the new primary before their deadlines.
    fn leave_replaced_primary(&mut self, now: Instant) {
        let cause = Cause::described(
            CauseKind::Disconnected,
            "the cluster has replaced this primary",
        );
        // `on_broken` removes the connection, so the loop ends.
        while let Some(generation) = self.connections.oldest() {
            self.on_broken(now, generation, cause.clone());
        }
        self.releases.forget_asks();
    }

    /// Sends a ping if one is due, and a key that the server has released would still exist.
    /// Returns whether further ticks are needed for that.
    ///
    /// If the server fails, its replica may have the key and not the release. Without a request,
    /// the node would not learn of the failover, and not repeat the release.
    fn watch_releases(&mut self, now: Instant) -> bool {
        let NodeKind::Shard(shard) = &mut self.kind else {
            return false;
        };
        let Some(release) = self.releases.last_recent(now) else {
            return false;
        };
        // After a ping has got `MOVED`, the cluster is asked for its map, so pings can stop.
        if !shard.watches(release) {
            return false;
        }

        if let Some(ping) = shard.poll_ping(now, &release.request) {
            self.ping(now, &ping);
        }
        true
    }
}
