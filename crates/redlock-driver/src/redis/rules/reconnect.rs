//! Changes the phase of a node: opens, tests, retires and closes its connections.

use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, ErrorClass, Fault, Instant, Problem, Reply};

use super::machine::{Dial, NodeMachine, Output, Phase, Reason};
use super::pipeline::{Liveness, Mode, Pipeline};
use crate::redis::connect::{Progress, Resolved, Uptime, backoff};
use crate::redis::sentinel::Verdict;
use crate::request::{HealthEvent, Request};

/// Inputs.
impl<S> NodeMachine<S> {
    /// Takes a new connection. Returns its generation, or `None` if it is not needed any more.
    pub(crate) fn on_dialled(
        &mut self,
        now: Instant,
        uptime: Option<Uptime>,
        resolved: Resolved,
    ) -> Option<u64> {
        if self.dial != Dial::Running {
            return None;
        }
        if let Some(cause) = &resolved.failure {
            if self.has_working_connection() {
                // The attempt has begun during a test that has passed since. The next dial waits for the answer of DNS.
                self.dial_at(now, now);
                return None;
            }
            self.report_down(now, cause.clone());
        }

        self.dial = Dial::None;
        self.host.on_opened(resolved, self.late_connection());
        self.leave(now, Reason::Replaced);
        self.opened += 1;
        self.last_generation = self.opened;
        self.close_finished();

        if let Some(patience) = &mut self.patience {
            patience.note(now, now.saturating_since(self.dialled_at));
        }
        let mode = if self.failures > 0 {
            Mode::Trial
        } else {
            Mode::Batches
        };
        let mut connection = Pipeline::new(
            self.last_generation,
            mem::take(&mut self.capabilities),
            mode,
        );
        // On a cluster, deletes are not joined, because the keys of a script must share a slot.
        connection.may_join &= self.shard.is_none();
        self.current.insert(connection).replicas = self.replicas;
        self.race_untested(now);
        self.plan_replacement(now);
        if let Some(uptime) = uptime {
            self.on_uptime(now, self.last_generation, uptime);
        }
        self.resume(now);
        Some(self.last_generation)
    }

    /// Takes the failure of a dial. A connection that works stays in use, unless its name has moved.
    pub(crate) fn on_dial_failed(&mut self, now: Instant, cause: Cause) {
        if self.dial != Dial::Running {
            return;
        }
        self.dial = Dial::None;
        let is_old = now >= self.replace_at;
        if is_old {
            self.plan_replacement(now);
        }
        self.leave_if_moved(now);
        match self.phase {
            Phase::Up if self.host.is_fallback() => self.redial_fallback(now, cause),
            Phase::Up if is_old => self.outputs.push_back(Output::NotReplaced(cause)),
            Phase::Up => {}
            Phase::Testing {
                until, has_probe, ..
            } if now < until => {
                self.phase = Phase::Testing {
                    until,
                    dial_failure: Some(cause),
                    has_probe,
                };
                self.wake_at(until);
            }
            _ => self.go_down(now, self.host.explain(cause), Duration::ZERO),
        }
    }

    /// Takes what the server of a connection says about its last restart.
    pub(crate) fn on_uptime(&mut self, now: Instant, generation: u64, uptime: Uptime) {
        // A fallback may lead to another server, whose uptime says nothing about the kept one.
        if self.kept().is_some() {
            return;
        }

        match (self.is_current(generation), &mut self.quarantine, uptime) {
            (true, Some(quarantine), Uptime::Known(run_id, uptime)) => {
                quarantine.observe(now, &run_id, uptime);
            }
            (true, Some(quarantine), Uptime::Unknown(reason)) => quarantine.observe_unknown(reason),
            _ => return,
        }
        self.quarantine
            .iter()
            .for_each(|quarantine| self.health.set_quarantine(now, quarantine));
    }

    /// Ends the pause of a node that is down, and makes the pauses after it short again.
    pub(crate) fn dial_now(&mut self, now: Instant) {
        if self.is_down() {
            self.failures = 1;
        }
        if self.is_down() && self.dial != Dial::Running {
            self.dial_at(now, now);
        }
    }

    /// Fails all requests, also later ones, and closes all connections.
    pub(crate) fn close(&mut self, now: Instant) {
        self.phase = Phase::Closed;
        self.stop(now, &Cause::new(CauseKind::Closed));
    }

    /// Fails all requests and forgets all connections and outputs. A later request dials again.
    pub(crate) fn stop(&mut self, now: Instant, cause: &Cause) {
        if !self.is_closed() {
            self.phase = Phase::Idle;
        }
        self.fail_held(now, cause);
        for connection in mem::take(&mut self.retired)
            .into_iter()
            .chain(self.current.take())
        {
            self.close_connection(now, connection, cause);
        }
        self.fail_waiting(now, |_| Some(Fault::NotExecuted(cause.clone())));
        for (_, entry) in mem::take(&mut self.releases.waiting) {
            self.give_up(entry, cause.clone());
        }
        self.fail_leaving(cause);
        (self.dial, self.timer, self.reply_due) = (Dial::None, None, None);
        self.outputs.clear();
    }
}

impl<S> NodeMachine<S> {
    /// Notes that a request needs a connection.
    #[inline]
    pub(super) fn on_use(&mut self, now: Instant, request: &Request, urgent: bool) {
        self.is_used = true;
        let is_refused = self.host.refusal(request).is_some();
        match (&self.phase, &mut self.current) {
            _ if self.is_unmanaged => {}
            (Phase::Up, _) if is_refused => {}
            (Phase::Idle | Phase::Down(_), _) if self.dial == Dial::None => {
                if self.verdict() == Some(&Verdict::Failover) {
                    self.phase = Phase::Failover;
                } else {
                    self.phase = Phase::Connecting;
                    self.dial_at(now, now);
                }
            }
            (Phase::Up, Some(connection))
                if now >= self.idle_at && self.waiting.is_empty() && connection.is_idle() =>
            {
                self.begin_test(now, request);
                self.probe_for(request, urgent);
            }
            (Phase::Testing { .. }, _) => self.probe_for(request, urgent),
            (Phase::Up, _) => self.mark_used(now),
            _ => {}
        }
    }

    /// Sets from when the current connection is to be replaced. That is random, so that clients which have connected
    /// together after a restart do not repeat their handshakes together.
    fn plan_replacement(&mut self, now: Instant) {
        let lifetime = LIFETIME.saturating_sub(self.pause(u32::MAX, JITTER));
        self.replace_at = if self.host.is_fallback() {
            now
        } else {
            now.saturating_add(lifetime)
        };
    }

    #[inline]
    fn mark_used(&mut self, now: Instant) {
        self.idle_at = self.idle_at.max(now.saturating_add(IDLE));
        if now >= self.replace_at && self.dial == Dial::None {
            self.dial_at(now, now);
        }
    }

    /// Uses the current connection, which is new or has passed its test: for the pending releases, and then for the
    /// requests that wait.
    pub(super) fn resume(&mut self, now: Instant) {
        // A dial that replaces an old connection goes on. It may take longer than from one test to the next.
        if now < self.replace_at || self.dial != Dial::Running {
            self.set_dial(Dial::None);
        }
        self.expire_waiting(now);
        self.phase = Phase::Up;
        self.mark_used(now);
        for entry in &mut self.waiting {
            // The timeout begins again, so that the wait for a connection does not make the new one count as stalled.
            entry.timeout = Some(now.saturating_add(entry.reply_timeout));
        }
        self.send_pending_releases(now);
    }

    /// Dials if a reply on the current connection shows that the server is a replica or wants a login.
    ///
    /// The connection stays in use until the new one is open: its replies are right, and its server may yet be
    /// promoted. If the server stays a replica, the pauses grow, and there are dials only while requests are sent.
    #[inline]
    pub(super) fn on_server_reply(&mut self, now: Instant, reply: &Reply) {
        (self.failures, self.reply_due) = (0, None);
        // A fallback grants no leases, so its node stays down.
        if !self.host.is_fallback() {
            self.report(self.health.on_reply(now, reply));
        }
        match reply {
            Reply::Error(error) if self.is_up() && self.dial == Dial::None => {
                let class @ (ErrorClass::Replica | ErrorClass::NoLogin) =
                    ErrorClass::of(error.code())
                else {
                    return;
                };
                let pause = self.pause(self.redials, backoff::NEEDED);
                self.redials = self.redials.saturating_add(1);
                self.outputs.push_back(Output::Redial {
                    class,
                    count: self.redials,
                });
                self.dial_at(now, now.saturating_add(pause));
            }
            // These replies count as those of a primary. 0 does not, because a replica replies it too when a script finds
            // nothing to write.
            Reply::Ok | Reply::Nil | Reply::Text(_) | Reply::Int(1..) => self.redials = 0,
            _ => {}
        }
    }

    pub(super) fn on_broken(&mut self, now: Instant, generation: u64, cause: Cause) {
        match self
            .retired
            .iter()
            .position(|connection| connection.generation == generation)
        {
            Some(at) => {
                let was_awaited = self.stalled() == Some(at) && self.phase == Phase::Connecting;
                let connection = self.retired.remove(at);
                self.close_connection(now, connection, &cause);
                if was_awaited {
                    self.need_dial(now, Duration::ZERO);
                }
            }
            None => self.disconnect(now, Reason::Broken(cause)),
        }
    }

    /// Leaves the current connection. Requests wait for the next one, or for a reply on this one. If several
    /// connections in a row had no reply, the node is down.
    pub(super) fn disconnect(&mut self, now: Instant, reason: Reason) {
        let has_failed = self.is_up()
            && self
                .current
                .as_ref()
                .is_some_and(|connection| connection.replied_at.is_none());
        let outage = match &reason {
            Reason::Broken(cause) => cause.restated(CauseKind::Unreachable, cause.to_string()),
            Reason::Stalled | Reason::Replaced => Problem::NoReply.cause(),
        };
        // A server or a proxy may close a connection that has worked, without any outage.
        let failure = match &reason {
            Reason::Broken(cause) => has_failed.then(|| cause.clone()),
            Reason::Stalled | Reason::Replaced => Some(Cause::new(CauseKind::Timeout)),
        };
        self.phase = Phase::Connecting;
        self.leave(now, reason);
        let patience = if self.stalled().is_some() {
            self.patience(now)
        } else {
            Duration::ZERO
        };
        if has_failed && self.failures > 0 {
            return self.go_down(now, outage, patience);
        }
        self.failures += u32::from(has_failed);
        if let Some(cause) = failure {
            self.report_down(now, cause);
        }
        if let Some(deadline) = self
            .waiting
            .iter()
            .map(|entry| entry.request.deadline)
            .min()
        {
            self.wake_at(deadline);
        }
        self.need_dial(now, patience);
    }

    /// Fails the requests that wait, and later ones. Unless a dial is running, the next follows after a random pause, and not
    /// before `patience` is over.
    pub(super) fn go_down(&mut self, now: Instant, cause: Cause, patience: Duration) {
        self.phase = Phase::Down(cause.clone());
        self.leave(now, Reason::Replaced);
        self.fail_waiting(now, |_| Some(Fault::NotExecuted(cause.clone())));
        self.failures = self.failures.saturating_add(1);
        // Each failed dial is logged, even if its cause is the same.
        self.report(
            self.health
                .on_down(now, cause.clone())
                .or(Some(HealthEvent::StillDown(cause))),
        );
        let pause = self.pause(self.failures, backoff::NEEDED);
        self.need_dial(now, pause.max(patience));
    }

    /// Dials after a pause, unless a dial is running.
    fn need_dial(&mut self, now: Instant, pause: Duration) {
        if self.dial != Dial::Running {
            self.dial_at(now, now.saturating_add(pause));
        } else if !self.is_down() {
            self.dialled_at = now;
            self.wake_at(now.saturating_add(self.connect_timeout));
        }
    }

    /// Sets the time of the next dial, which takes the place of one in progress.
    pub(super) fn dial_at(&mut self, now: Instant, at: Instant) {
        let is_needed = !self.is_down() || self.is_used || !self.releases.waiting.is_empty();
        if now >= at && is_needed {
            (self.dial, self.dialled_at, self.is_used) = (Dial::Running, now, false);
            self.progress = Progress::default();
            self.outputs.push_back(Output::Dial);
            self.wake_at(now.saturating_add(self.connect_timeout));
        } else if now >= at {
            self.set_dial(Dial::None);
        } else {
            self.set_dial(Dial::At(at));
            self.wake_at(at);
        }
    }

    /// Cancels the dial in progress, and sets what follows.
    pub(super) fn set_dial(&mut self, next: Dial) {
        if mem::replace(&mut self.dial, next) == Dial::Running {
            self.outputs.push_back(Output::CancelDial);
        }
    }

    /// Closes the current connection if it is broken, and otherwise keeps it for the replies that are missing.
    pub(super) fn leave(&mut self, now: Instant, reason: Reason) {
        let Some(mut connection) = self.current.take() else {
            return;
        };
        self.capabilities = match reason {
            Reason::Broken(_) => connection.capabilities.for_next_connection(),
            _ => connection.capabilities.for_replacement(),
        };
        self.outputs
            .push_back(Output::Left(connection.generation, reason.clone()));
        if let Reason::Broken(cause) = &reason {
            return self.close_connection(now, connection, cause);
        }
        connection.retire();
        let mut pending = mem::take(&mut self.releases.waiting);
        for entry in self
            .waiting
            .iter_mut()
            .chain(pending.iter_mut().map(|(_, entry)| entry))
        {
            self.releases.follow_acquire(&mut connection, entry);
        }
        self.releases.waiting = pending;
        self.retired.push(connection);
        self.close_finished();
        if self.retired.len() > MOST_RETIRED {
            let given_up = self.retired.remove(self.least_needed(&reason));
            let cause =
                Cause::described(CauseKind::Disconnected, "closed before its reply arrived");
            self.close_connection(now, given_up, &cause);
        }
    }

    /// Returns the place of the retired connection to give up, after one was left for this reason.
    fn least_needed(&self, reason: &Reason) -> usize {
        // A connection that was just retired as `Replaced` still works, and is about to reply.
        let count = self.retired.len() - usize::from(*reason == Reason::Replaced);
        let mut candidates = (0..count).filter(|at| Some(*at) != self.kept());

        let stale = candidates
            .clone()
            .find(|at| self.retired[*at].liveness == Liveness::Stale);
        let without_acquires = candidates
            .clone()
            .find(|at| self.retired[*at].acquiring().is_empty());
        let oldest = candidates.next();

        stale.or(without_acquires).or(oldest).unwrap_or(0)
    }

    /// Closes all connections, because their server has been replaced. Requests in flight have an unknown result.
    pub(super) fn close_all(&mut self, now: Instant, cause: &Cause) {
        for connection in mem::take(&mut self.retired) {
            self.close_connection(now, connection, cause);
        }
        self.leave(now, Reason::Broken(cause.clone()));
    }

    /// Closes the retired connections on which no reply or confirmation is missing, except those that may be used again.
    pub(super) fn close_finished(&mut self) {
        let generations = self.retired.iter().map(|it| it.generation);
        let held: Vec<_> = generations
            .filter(|it| self.held().any(|(generation, _)| generation == *it))
            .collect();
        let is_finished = |it: &mut Pipeline<S>| {
            it.is_idle() && !held.contains(&it.generation) && !self.host.keeps(it.generation)
        };
        for connection in self
            .retired
            .extract_if(..self.stalled().unwrap_or(self.retired.len()), is_finished)
        {
            self.outputs.push_back(Output::Close(connection.generation));
        }
    }

    fn close_connection(&mut self, now: Instant, connection: Pipeline<S>, cause: &Cause) {
        self.outputs.push_back(Output::Close(connection.generation));
        for answer in connection.close(cause) {
            self.finish(now, answer);
        }
    }
}

/// How many replaced connections are kept for missing replies.
pub(crate) const MOST_RETIRED: usize = 4;

/// Load balancers, firewalls and address translators drop connections that carry nothing: most after minutes, some
/// after seconds.
const IDLE: Duration = Duration::from_secs(1);

/// A connection in use is replaced after this time at most, because its address may lead to another server by then, and its
/// credentials may expire.
pub(super) const LIFETIME: Duration = Duration::from_secs(30);

/// How much earlier it may be replaced.
const JITTER: Duration = Duration::from_secs(5);
