//! Applies the core's [`RestartGuard`] to one server.
//!
//! Two kinds of requests are *parked* here, and never written: a held lease leaves a *watch* that
//! ends when the server may have forgotten its key, and a call waits for the end of the guard. While
//! there are watches, a quiet server gets a *probe*, so that a restart is noticed within the guard.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, ConnectStep, Fault, Instant, Party, Problem, Reply, RestartGuard, RunChange,
};

use crate::redis::codec::{Mark, RunReply};
use crate::redis::rules::outbox::{GuardQuery, Outbox, Output, RestoreCount};
use crate::redis::rules::pipeline::{EndedTry, Entry};
use crate::request::{Request, RequestId, RequestKind};

/// What a node knows of the run of its server, and the requests that wait for a change of it.
pub(crate) struct RestartState<S> {
    guard: RestartGuard,
    run: RunState,
    /// The current connection has not replaced one that still worked.
    follows_outage: bool,
    /// When the node last found that the server may have forgotten keys.
    changed_at: Option<Instant>,
    /// Set from a restart until it is logged, at the end of its guard.
    restores: Option<RestoreCount>,
    /// The key of a recent request.
    key: Option<Arc<str>>,

    watches: BTreeMap<RequestId, Entry<S>>,
    waiting_calls: BTreeMap<RequestId, Entry<S>>,
    /// When the server has last replied, or was sent a probe.
    contact_at: Instant,
}

/// What the current connection has shown.
enum RunState {
    /// The user has turned the guard off.
    Off,
    /// There was no connection yet.
    Unknown,
    Known(Mark),
    /// The server cannot be asked about its run yet.
    Unavailable(Cause),
    /// The server has no guard.
    Unsupported,
}

/// The run of the server.
impl<S> RestartState<S> {
    pub(crate) fn new(is_on: bool) -> Self {
        Self {
            guard: RestartGuard::default(),
            run: if is_on {
                RunState::Unknown
            } else {
                RunState::Off
            },
            follows_outage: false,
            changed_at: None,
            restores: None,
            key: None,
            watches: BTreeMap::new(),
            waiting_calls: BTreeMap::new(),
            contact_at: Instant::EPOCH,
        }
    }

    pub(crate) const fn is_on(&self) -> bool {
        !matches!(self.run, RunState::Off)
    }

    /// Remembers the key of a request that causes a dial. If that fails, so does the request, and a
    /// later dial may have none.
    pub(crate) fn remember_key(&mut self, request: &Request) {
        self.key = Some(Arc::clone(&request.key));
    }

    /// Returns the key of a current or recent request, which the user may therefore access.
    pub(crate) fn any_key(&self, waiting: Option<&Entry<S>>) -> Option<Arc<str>> {
        match waiting.or_else(|| self.watches.values().next()) {
            Some(entry) => Some(Arc::clone(&entry.request.key)),
            None => self.key.clone(),
        }
    }

    pub(crate) const fn on_dialled(&mut self, follows_outage: bool) {
        // A connection to a server that is loading does not end an outage.
        self.follows_outage = follows_outage || matches!(self.run, RunState::Unavailable(_));
    }

    /// Takes the failure of a dial, which may show that the server was not serving.
    pub(crate) fn on_dial_failed(&mut self, now: Instant, cause: &Cause) {
        let is_of_server = matches!(cause.party(), Party::Server | Party::Primary | Party::Shard);
        let is_turned_away = match cause.problem() {
            Problem::Refused | Problem::Reset | Problem::HandshakeEof | Problem::NoSocket => true,
            // A load balancer without a back end accepts the connection, and closes it.
            Problem::Other => cause.step() == Some(ConnectStep::Reply) && !cause.is_timeout(),
            _ => false,
        };

        if is_of_server && is_turned_away {
            self.guard.on_not_serving(now);
        }
    }

    /// Takes what the server of the current connection says about its run.
    pub(crate) fn on_run(
        &mut self,
        now: Instant,
        asked_at: Instant,
        reply: RunReply,
        out: &mut Outbox<S>,
    ) {
        self.contact_at = now;

        match reply {
            RunReply::Known(report, mark) => {
                self.run = RunState::Known(mark);
                let follows_outage = mem::take(&mut self.follows_outage);
                let change = self.guard.observe(now, &report, follows_outage);
                self.on_change(now, change, out);
            }
            RunReply::Unavailable(cause) => {
                if matches!(cause.code(), Some("LOADING" | "CLUSTERDOWN")) {
                    self.guard.on_not_serving(asked_at);
                }
                self.run = RunState::Unavailable(cause);
            }
            RunReply::Unsupported => self.run = RunState::Unsupported,
        }

        self.end_guard_if_over(out);
    }

    /// Notes that the server has the mark.
    pub(crate) fn on_marked(&mut self, out: &mut Outbox<S>) {
        self.guard.on_marked();
        self.end_guard_if_over(out);
    }

    /// Notes a reply on the current connection, to a command that was sent at `sent_at`.
    #[inline]
    pub(crate) const fn on_reply(&mut self, now: Instant, sent_at: Instant) {
        self.contact_at = now;

        // Before its run is known, the server may be another one than the guard knows.
        if matches!(self.run, RunState::Known(_)) {
            self.guard.on_served(sent_at);
        }
    }

    /// Returns the next query, unless acquires may be sent. `lacks_age` says that a long guard
    /// waits for the age of the server.
    pub(crate) fn next_query(&self, now: Instant, lacks_age: bool) -> Option<GuardQuery> {
        let next_poll = now.saturating_add(QUERY_INTERVAL);

        match (&self.run, self.guard.mark_at()) {
            (RunState::Unavailable(_), _) => Some(GuardQuery::Run(next_poll)),
            (RunState::Known(mark), Some(at)) if at <= next_poll => {
                Some(GuardQuery::LeaveMark(at, mark.clone()))
            }
            (RunState::Known(mark), Some(_)) => Some(GuardQuery::ReadMark(next_poll, mark.clone())),
            _ => lacks_age.then(|| GuardQuery::Run(now.saturating_add(AGE_INTERVAL))),
        }
    }

    pub(crate) const fn mark(&self) -> Option<&Mark> {
        match &self.run {
            RunState::Known(mark) => Some(mark),
            _ => None,
        }
    }

    /// Tells the held leases if the server may have forgotten their keys.
    fn on_change(&mut self, now: Instant, change: RunChange, out: &mut Outbox<S>) {
        if change == RunChange::None {
            return;
        }

        self.log_restart(out);
        if change == RunChange::Restart {
            self.restores = Some(RestoreCount::default());
        }

        self.changed_at = Some(now);
        for watch in mem::take(&mut self.watches).into_values() {
            out.deliver(watch.end_try(Ok(Reply::Ok)));
        }
    }

    fn end_guard_if_over(&mut self, out: &mut Outbox<S>) {
        if !self.is_guarded() {
            self.log_restart(out);
            self.wake_calls(out);
        }
    }

    fn log_restart(&mut self, out: &mut Outbox<S>) {
        if let Some(count) = self.restores.take() {
            out.push(Output::Restarted(count));
        }
    }

    const fn is_guarded(&self) -> bool {
        matches!(self.run, RunState::Known(_)) && self.guard.mark_at().is_some()
    }
}

/// Acquires and restores.
impl<S> RestartState<S> {
    /// Returns whether [`refusal`](Self::refusal) refuses any request but a restore.
    #[inline]
    pub(crate) const fn may_refuse(&self) -> bool {
        self.is_guarded() || matches!(self.run, RunState::Unavailable(_))
    }

    /// Returns why a request must not be written.
    pub(crate) fn refusal(&self, request: &Request) -> Option<Fault> {
        let cause = match &self.run {
            // An extension could find its key missing before its lease has heard of the restart.
            RunState::Unavailable(cause) if request.extends_lease() => cause.clone(),
            _ if !request.needs_open_server() => return None,
            RunState::Unavailable(cause) => cause.clone(),
            _ if self.is_guarded() => Problem::Starting.cause(),
            _ => return None,
        };
        Some(Fault::NotExecuted(cause))
    }

    /// Returns whether a key that is restored now can get its proof.
    pub(crate) fn may_restore(&self, now: Instant) -> bool {
        self.is_guarded() && self.guard.may_restore(now)
    }

    /// Turns the yes to a restore into a no, unless it has proof. `is_marked` was read behind it.
    #[cold]
    pub(crate) fn judge_restore(
        &mut self,
        now: Instant,
        ended: EndedTry<S>,
        is_marked: bool,
    ) -> EndedTry<S> {
        let is_stored = match ended.reply() {
            Ok(reply) => !matches!(reply, Reply::Nil | Reply::Error(_)),
            Err(fault) => fault.cause().kind() == CauseKind::NotReplicated,
        };
        let is_restored = is_stored && self.guard.has_proof(now, is_marked);

        if let Some(count) = &mut self.restores {
            count.restored += u64::from(is_restored);
            count.not_restored += u64::from(!is_restored);
        }

        if is_stored && !is_restored {
            ended.refuse()
        } else {
            ended
        }
    }

    /// Replies no to a restore that cannot get its proof, and is therefore not sent.
    #[cold]
    pub(crate) fn refuse_restore(&mut self, entry: Entry<S>, out: &mut Outbox<S>) {
        if let Some(count) = &mut self.restores {
            count.not_restored += 1;
        }
        out.deliver(entry.end_try(Ok(Reply::Nil)));
    }
}

/// Parked requests.
impl<S> RestartState<S> {
    /// Keeps a request until its event, or replies if that has happened.
    pub(crate) fn park(&mut self, entry: Entry<S>, has_connection: bool, out: &mut Outbox<S>) {
        if entry.request.kind == RequestKind::GuardEnd {
            // Without a connection, nothing would end the guard.
            if self.is_guarded() && has_connection {
                self.waiting_calls.insert(entry.id, entry);
            } else {
                out.deliver(entry.end_try(Ok(Reply::Ok)));
            }
            return;
        }

        let details = entry.request.details.as_ref();
        let since = details.map_or(Instant::EPOCH, |details| details.watches_since);
        if self.changed_at.is_some_and(|changed_at| changed_at > since) {
            out.deliver(entry.end_try(Ok(Reply::Ok)));
            return;
        }

        self.watches.insert(entry.id, entry);
        if let Some(at) = self.next_probe() {
            out.wake_at(at);
        }
    }

    pub(crate) fn cancel(&mut self, id: RequestId) -> Option<S> {
        let watch = self.watches.remove(&id);
        watch.or_else(|| self.waiting_calls.remove(&id))?.sink
    }

    /// Lets the calls go on that wait for the end of the guard.
    pub(crate) fn wake_calls(&mut self, out: &mut Outbox<S>) {
        for call in mem::take(&mut self.waiting_calls).into_values() {
            out.deliver(call.end_try(Ok(Reply::Ok)));
        }
    }

    /// Ends all parked requests, because the node stops.
    pub(crate) fn stop(&mut self, cause: &Cause, out: &mut Outbox<S>) {
        self.wake_calls(out);
        for watch in mem::take(&mut self.watches).into_values() {
            out.give_up(watch, cause.clone());
        }
    }

    /// Returns whether held leases depend on it that a restart is noticed.
    pub(crate) fn has_watches(&self) -> bool {
        !self.watches.is_empty() && !matches!(self.run, RunState::Unsupported)
    }

    /// Returns when the server needs a probe, unless it replies to another request before.
    pub(crate) fn next_probe(&self) -> Option<Instant> {
        let at = self.contact_at.saturating_add(PROBE_INTERVAL);
        self.has_watches().then_some(at)
    }

    /// Returns a probe, if one is due.
    pub(crate) fn poll_probe(&mut self, now: Instant) -> Option<Request> {
        if now < self.next_probe()? {
            return None;
        }
        self.contact_at = now;

        let (_, watch) = self.watches.last_key_value()?;
        let timeout = watch.request.details.as_ref()?.options.reply_timeout;
        let deadline = now.saturating_add(timeout.max(PROBE_INTERVAL));

        // A read costs the server least, and each user that may run the scripts may read.
        Some(Request::read(Arc::clone(&watch.request.key), deadline))
    }
}

/// The pause between two queries during the guard, and while the server is loading its data.
const QUERY_INTERVAL: Duration = Duration::from_millis(200);

/// The pause between two queries for the age of a server that has not told it.
const AGE_INTERVAL: Duration = Duration::from_secs(1);

/// For how long the server of a held lease may be quiet. The guard leaves time for that, a probe
/// without a reply, a dial and two round trips.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
