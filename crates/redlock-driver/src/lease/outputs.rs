//! Passes inputs to the state machine of a lease, and carries out its outputs.

use std::sync::{Arc, MutexGuard};

use redlock_core::{
    Command, CommandId, Event, Fault, Instant, Intent, LeaseState, NodeId, NotAcquiredReason,
    Output, Problem, Reply,
};

use super::inner::{InFlight, LeaseInner, LockedLease, Traced};
use super::observe::log;
use super::observe::refusals::Asked;
use super::wait_task::{self, WaitTask};
use crate::node::{Node, explain_timeouts};
use crate::request::{ReplySink, Request, RequestId, Role, SendOptions};
use crate::runtime::{Runtime, TimerKey, TimerTarget, fork};
use crate::wait::{Permit, Votes};

impl<R: Runtime> LeaseInner<R> {
    /// Passes an input to the machine, with one reading of the clock, and carries out its outputs.
    pub(super) fn input<T>(
        self: &Arc<Self>,
        input: impl FnOnce(&mut LockedLease, Instant) -> T,
    ) -> T {
        let state = self.lock();
        let now = self.runtime().now();
        self.input_locked(state, now, input).0
    }

    pub(super) fn input_unless_settled(
        self: &Arc<Self>,
        input: impl FnOnce(&mut LockedLease, Instant),
    ) {
        let state = self.lock();
        if !state.settled {
            let now = self.runtime().now();
            self.input_locked(state, now, input);
        }
    }

    /// Passes an input to the machine, with a time that the caller has read. Also returns whether this woke a caller.
    pub(super) fn input_locked<'a, T>(
        self: &'a Arc<Self>,
        mut state: MutexGuard<'a, LockedLease>,
        now: Instant,
        input: impl FnOnce(&mut LockedLease, Instant) -> T,
    ) -> (T, bool) {
        // Another thread may have passed a later time to the machine already, and its time must not go back.
        let now = now.max(state.now);
        let output = input(&mut state, now);
        state.now = now;
        (output, self.drive(state))
    }

    /// Carries out the outputs of the machine one by one. If another thread is doing that, it takes over these too, so that
    /// commands keep their order. Returns whether this woke a caller.
    pub(super) fn drive<'a>(self: &'a Arc<Self>, mut state: MutexGuard<'a, LockedLease>) -> bool {
        let mut woke = false;
        if state.driving {
            return woke;
        }
        if state.machine.has_output() {
            state.driving = true;
            let guard = DriveGuard(self);
            let mut more_follows = None;
            loop {
                match state.machine.poll_output() {
                    Output::Send(command) => state = self.send(state, command, &mut more_follows),
                    Output::Event(mut event) => {
                        explain_timeouts(&self.context.nodes, self.spec.resource(), &mut event);
                        if let Event::AcquireFailed(failure) = &mut event {
                            state
                                .waiting
                                .explain(failure, state.stopwatch.elapsed(state.now));
                        }
                        state = self.dispatch_event(state, &event, &mut woke);
                    }
                    Output::Wait(_) => break,
                }
            }
            state.driving = false;
            std::mem::forget(guard);
        }
        self.after_outputs(state);
        woke
    }

    /// Sends a command. `more_follows` remembers whether another caller waits for the permit: its first command shares a
    /// packet with the deletes of this lease. Without that, a change of the holder takes 0.4 round trips more on one node,
    /// and 1.4 more on five.
    fn send<'a>(
        self: &'a Arc<Self>,
        mut state: MutexGuard<'a, LockedLease>,
        command: Command,
        more_follows: &mut Option<bool>,
    ) -> MutexGuard<'a, LockedLease> {
        let now = state.now;
        let Command { id, node, .. } = command;
        if state.is_needless(&command) {
            state.machine.handle_reply(now, id, Ok(Reply::Int(0)));
            return state;
        }
        let traced = log::logs_replies().then(|| {
            Box::new(Traced {
                node,
                intent: command.intent.name(),
                sent: now,
            })
        });
        let (extras, delayed) = (
            state.machine.extras(&command),
            state.machine.delayed_release(&command),
        );
        let overridden = state.machine.override_of(&command);
        let mut request = Request::new(command, extras, delayed);
        if let Some(overridden) = overridden {
            request.set_override(overridden);
        }
        request.is_repair = self.spec.config().repair()
            && request.role == Role::Acquire
            && state.machine.state() != LeaseState::Acquiring;
        request.is_abandoned = state.completions.abandoned;
        let is_plain = overridden.is_none() && state.machine.state() == LeaseState::Acquiring;
        let acquires = request.token_of(Role::Acquire).filter(|_| is_plain);
        let follows_unanswered = state.in_flight.iter().any(|it| it.node == node);
        state
            .in_flight
            .iter_mut()
            .filter(|it| it.node == node)
            .for_each(|it| it.acquires = None);
        let asked = Asked::of(&request);
        state.in_flight.push(InFlight {
            id,
            node,
            asked,
            request: None,
            acquires,
            traced,
        });
        if let LockedLease {
            labels: Some(labels),
            machine,
            in_flight,
            ..
        } = &mut *state
        {
            labels.apply(self.runtime(), &mut request);
            if !machine.has_output() {
                labels.forget_answered(in_flight);
            }
        }
        // A delete must not overtake its acquire.
        if state.unsent.iter().any(|unsent| unsent.node == node) {
            state.unsent.push(request);
            return state;
        }
        let more_follows = state.has_ended()
            && *more_follows.get_or_insert_with(|| {
                state
                    .waiting
                    .turn
                    .permit
                    .as_ref()
                    .is_some_and(Permit::has_waiters)
            });
        let urgent = state.completions.abandoned && !self.context.leases.is_closed();
        drop(state);
        let reply_timeout = self.spec.config().operation_timeout();
        let options = SendOptions {
            follows_unanswered,
            more_follows,
            urgent,
            reply_timeout,
        };
        let sent = self.send_to_node(now, request, options);
        let mut state = self.lock();
        match sent {
            Ok(request) => state.on_sent(id, request),
            Err(request) => state.unsent.push(*request),
        }
        state
    }

    /// Whether this reply to an acquire shows that the node has not stored its token. A connection of the user's may have
    /// repeated the acquire, whose second reply is a refusal.
    fn is_clean_refusal(&self, node: NodeId, reply: &Result<Reply, Fault>) -> bool {
        reply.as_ref().is_ok_and(|reply| {
            matches!(reply, Reply::Nil | Reply::Int(0)) || reply.taken_key().is_some()
        }) && self
            .context
            .nodes
            .get(node.index())
            .is_some_and(|node| node.abilities().is_managed)
    }

    /// Gives a request to its node. Returns it if the node can take it only within a task of the runtime.
    fn send_to_node(
        self: &Arc<Self>,
        now: Instant,
        request: Request,
        options: SendOptions,
    ) -> Result<RequestId, Box<Request>> {
        let Some(node) = self.context.nodes.get(request.node.index()) else {
            return Err(request.into());
        };
        node.send(now, request, Arc::<Self>::clone(self), options)
    }

    fn dispatch_event<'a>(
        self: &'a Arc<Self>,
        mut state: MutexGuard<'a, LockedLease>,
        event: &Event,
        woke: &mut bool,
    ) -> MutexGuard<'a, LockedLease> {
        let mut last_attempt = None;
        match event {
            Event::AttemptFailed { cause, .. } => {
                state.waiting.failed = Some(Votes::of(&cause.quorum))
            }
            Event::Acquired { .. } => {
                (last_attempt, state.waiting.was_held) =
                    (state.waiting.turn.last_attempt.take(), true);
                state.refused.clear();
            }
            Event::AcquireFailed(failure) => {
                last_attempt = state.waiting.turn.last_attempt.take();
                if let Some(attempt) = last_attempt
                    .as_mut()
                    .filter(|_| failure.reason != NotAcquiredReason::Cancelled)
                {
                    attempt.set_failure(failure.clone());
                }
            }
            _ => {}
        }
        self.context.counters.count(event, state.stopwatch);
        let now = state.now;
        let time = state
            .stopwatch
            .on_event(now, event, &self.context.counters.times);
        let notification = state.completions.on_event(event);
        let events = &self.context.events;
        state.reporter.report(events, self.spec.resource(), event);

        let is_reported = log::is_enabled() || events.has_listener();
        if notification.is_none() && last_attempt.is_none() && !is_reported {
            return state;
        }

        drop(state);
        drop(last_attempt);
        self.context.log(&self.spec, event, time);
        self.timer.wake_for_events();
        if let Some(notification) = notification {
            notification.send();
            *woke = true;
        }
        self.lock()
    }

    /// Sets the next deadline, starts the task that waits if the lease has to wait, and passes the permit on if it has ended.
    fn after_outputs(self: &Arc<Self>, mut state: MutexGuard<'_, LockedLease>) {
        let (lease_state, now) = (state.machine.state(), state.now);
        if lease_state != LeaseState::Held
            && state.waiting.was_held
            && let Some(series) = state.waiting.series.take()
        {
            self.context.recent.leave(series, Some(now));
        }
        if state.settled || state.machine.is_settled() {
            return self.settle(state);
        }
        let LockedLease {
            waiting, machine, ..
        } = &mut *state;
        let notifies_watcher = waiting.on_outputs(machine);
        let needs_runtime = state.needs_runtime();
        let asks_timer =
            needs_runtime && !std::mem::replace(&mut state.needs_runtime, needs_runtime);
        let deadline = state.next_deadline();
        let permit = state.permit_to_pass_on();
        drop(state);
        // Outside the lock, because this runs wakers.
        if let (Some(deadline), Some(key)) = (deadline, self.timer_key.get()) {
            self.timer.set(*key, deadline);
        }
        if asks_timer {
            self.timer.run_here(Arc::<Self>::clone(self));
        }
        if notifies_watcher {
            self.notify_watcher();
        }
        drop(permit);
    }

    /// Sends the next of the commands that had to wait for a task of the runtime.
    fn send_unsent(self: &Arc<Self>, now: Instant, command: Request) {
        let id = command.id;
        let sent = self.send_to_node(now, command, SendOptions::default());
        // The command stays in `unsent` until it is sent, so that later commands for its node cannot overtake it.
        let mut state = self.lock();
        if let Ok(request) = sent {
            state.on_sent(id, request);
        }
        state.unsent.retain(|command| command.id != id);
        let permit = state.permit_to_pass_on();
        drop(state);
        drop(permit);
        if sent.is_err() {
            Arc::clone(self).on_reply(now, id, Err(Fault::NotExecuted(Problem::NoRuntime.cause())));
        }
    }
}

/// Lets other threads drive the machine if this one panics.
struct DriveGuard<'a, R: Runtime>(&'a LeaseInner<R>);

impl<R: Runtime> Drop for DriveGuard<'_, R> {
    fn drop(&mut self) {
        // If this thread still holds the lock, `lock` would deadlock.
        if let Ok(mut state) = self.0.state.try_lock() {
            state.driving = false;
        }
    }
}

impl LockedLease {
    /// Notes that the node has taken a command, if that has no reply yet.
    fn on_sent(&mut self, id: CommandId, request: RequestId) {
        if let Some(command) = self.in_flight.iter_mut().rfind(|command| command.id == id) {
            command.request = Some(request);
        }
    }

    /// Whether this command deletes a token that its node has refused. Forgets the refusal in any case.
    fn is_needless(&mut self, command: &Command) -> bool {
        let Some(at) = self
            .refused
            .iter()
            .position(|(node, _)| *node == command.node)
        else {
            return false;
        };
        let (_, token) = self.refused.swap_remove(at);
        command.intent == Intent::CompareAndDelete { token }
    }

    /// Whether there is something that only a task of the runtime can do.
    fn needs_runtime(&self) -> bool {
        self.waiting.task == WaitTask::Requested || !self.unsent.is_empty()
    }

    /// When the timer has to call, if that is before the deadline that it knows.
    fn next_deadline(&mut self) -> Option<Instant> {
        let (next, _) = self.machine.next_timeout()?;
        if self.deadline.is_some_and(|deadline| deadline <= next) {
            return None;
        }
        self.deadline = Some(next);
        Some(next)
    }

    /// The permit, once the lease has ended and its deletes are sent, so that the commands of the next caller come behind
    /// them.
    fn permit_to_pass_on(&mut self) -> Option<Permit> {
        if self.has_ended() && self.unsent.is_empty() {
            self.waiting.turn.permit.take()
        } else {
            None
        }
    }

    fn has_ended(&self) -> bool {
        !matches!(
            self.machine.state(),
            LeaseState::Acquiring | LeaseState::Held
        )
    }
}

impl<R: Runtime> ReplySink for LeaseInner<R> {
    fn on_reply(
        self: Arc<Self>,
        now: Instant,
        id: CommandId,
        reply: Result<Reply, Fault>,
    ) -> usize {
        if log::logs_replies() {
            let sent = self
                .lock()
                .in_flight
                .iter()
                .find(|it| it.id == id)
                .and_then(|it| it.traced.as_deref().copied());
            if let Some(sent) = sent {
                log::reply(&self.spec, self.runtime().now(), id.get(), sent, &reply);
            }
        }
        // Before the machine gets the reply, so that `health` agrees with the result that a caller has got.
        if self.context.refusals.concern(&reply) {
            let sent = self
                .lock()
                .in_flight
                .iter()
                .find(|it| it.id == id)
                .map(|it| (it.node, it.asked));
            if let Some((node, asked)) = sent {
                self.context.refusals.on_reply(
                    now,
                    node.index(),
                    self.spec.resource(),
                    asked,
                    &reply,
                );
            }
        }
        let (_next_callers, woke) = self.input_locked(self.lock(), now, |state, now| {
            let mut taken = None;
            if let Some(at) = state.in_flight.iter().position(|command| command.id == id) {
                let InFlight { node, acquires, .. } = state.in_flight.swap_remove(at);
                let acquires = acquires.filter(|_| state.machine.state() == LeaseState::Acquiring);
                // A delete that finds no key of ours says nothing about the keys of others.
                if !matches!(reply, Ok(Reply::Int(0))) {
                    let named = reply.as_ref().ok().and_then(Reply::taken_key);
                    taken = state.waiting.on_reply(&state.machine, node, named);
                }
                state.refused.extend(
                    acquires
                        .filter(|_| self.is_clean_refusal(node, &reply))
                        .map(|it| (node, it)),
                );
            }
            state.machine.handle_reply(now, id, reply);
            let taken = taken.filter(|_| state.machine.state() == LeaseState::Acquiring)?;
            Some(state.waiting.turn.permit.as_ref()?.on_refused(taken))
        });
        if woke { self.context.nodes.len() } else { 0 }
    }
}

impl<R: Runtime> TimerTarget for LeaseInner<R> {
    fn on_registered(&self, key: TimerKey) {
        // The timer calls this once, so the key is not set yet.
        let _ = self.timer_key.set(key);
    }

    fn on_deadline(self: Arc<Self>) {
        let (now, mut state) = (self.runtime().now(), self.lock());
        state.deadline = None;
        let is_due = |state: &LockedLease| {
            state
                .machine
                .next_timeout()
                .is_some_and(|(at, _)| at <= now)
        };
        let misses_replies = is_due(&state) && !state.in_flight.is_empty();
        drop(state);
        if misses_replies {
            self.context.nodes.iter().for_each(Node::handle_timeout);
        }
        self.input_unless_settled(|state, now| {
            if is_due(state) {
                state.machine.handle_timeout(now);
            }
        });
    }

    fn on_runtime(self: Arc<Self>) {
        loop {
            let mut state = self.lock();
            if state.waiting.task == WaitTask::Requested {
                state.waiting.task = WaitTask::Running;
                drop(state);
                // If this fails there is no runtime, and the lease ends.
                let _ = fork::spawn(self.runtime(), wait_task::run(Arc::clone(&self)));
            } else if let Some(command) = state.unsent.first().cloned() {
                let now = state.now;
                drop(state);
                self.send_unsent(now, command);
            } else {
                state.needs_runtime = false;
                return;
            }
        }
    }

    fn abandon(self: Arc<Self>) {
        Self::abandon(&self);
    }

    fn on_runtime_stopped(self: Arc<Self>) {
        self.end();
    }
}
