//! Shares one set of connections to the sentinels between the nodes of a manager and of its queues.
//!
//! Each node is a *member* of the group. It reads the *view*, which is what all sentinels say
//! together, and is woken when that changes.
//!
//! A *report* is what one sentinel says. It *covers* a reply of the primary if it is recent enough
//! to show that this sentinel has promoted no replica before that reply.

use std::any::Any;
use std::future::poll_fn;
use std::mem;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker};

use futures_util::task::AtomicWaker;
use redlock_core::{Cause, Instant};

use super::rules::primary::SentinelMachine;
use super::rules::{Primary, SentinelQuery, View};
use super::warnings::Warnings;
use crate::runtime::{ChangeSignal, lock};

/// What the sentinels have said to one runtime. A task asks them for as long as the group has
/// members.
pub(super) struct Group {
    name: Arc<str>,
    /// Identifies the runtime, if that can be told from others.
    runtime: Option<Box<dyn Any + Send + Sync>>,
    /// Wakes the task.
    task: AtomicWaker,
    state: Mutex<GroupState>,
}

#[derive(Default)]
struct GroupState {
    machine: SentinelMachine,
    /// The view after the last input.
    view: View,
    members: Vec<MemberState>,
    /// The task has ended or is about to.
    is_over: bool,
    warnings: Warnings,
}

/// What the group knows of one member.
struct MemberState {
    /// Tells the member that the view has changed.
    signal: Arc<ChangeSignal>,
    /// The time of the latest reply of the primary for which the member awaits reports.
    uncovered_reply_at: Option<Instant>,
}

/// Keeps the task of a group running, and gets its views.
pub(crate) struct Member {
    group: Arc<Group>,
    signal: Arc<ChangeSignal>,
}

impl Group {
    /// Makes a group, and returns it with its first member.
    pub(super) fn start(
        name: Arc<str>,
        runtime: Option<Box<dyn Any + Send + Sync>>,
        machine: SentinelMachine,
    ) -> (Arc<Self>, Member) {
        let signal = Arc::<ChangeSignal>::default();
        let state = GroupState {
            machine,
            members: vec![MemberState::new(&signal)],
            ..GroupState::default()
        };

        let group = Arc::new(Self {
            name,
            runtime,
            task: AtomicWaker::new(),
            state: Mutex::new(state),
        });
        (Arc::clone(&group), Member { group, signal })
    }

    /// Adds a member, unless the task is over.
    pub(super) fn join(self: Arc<Self>) -> Option<Member> {
        let mut state = lock(&self.state);
        if state.is_over {
            return None;
        }

        // The group has a view already, which the new member has yet to read.
        let signal = Arc::<ChangeSignal>::default();
        signal.set();
        state.members.push(MemberState::new(&signal));
        drop(state);

        Some(Member {
            group: self,
            signal,
        })
    }

    /// Returns those of `groups` that exist.
    pub(super) fn all(groups: &[Weak<Self>]) -> impl Iterator<Item = Arc<Self>> {
        groups.iter().filter_map(Weak::upgrade)
    }

    /// Returns the name of the node, for logs.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Returns what identifies the runtime of the group, if that has this type.
    pub(super) fn runtime<T: Any>(&self) -> Option<&T> {
        self.runtime.as_ref()?.downcast_ref()
    }

    /// Registers the waker of the group's task.
    pub(super) fn register_task(&self, waker: &Waker) {
        self.task.register(waker);
    }

    /// Reads from the machine, under the lock.
    pub(super) fn read<T>(&self, read: impl FnOnce(&SentinelMachine) -> T) -> T {
        read(&lock(&self.state).machine)
    }

    /// Notes that a query is being sent to a sentinel, and returns what it asks for.
    pub(super) fn begin_query(&self, now: Instant, key: usize) -> SentinelQuery {
        lock(&self.state).machine.begin_query(now, key)
    }

    /// Makes the task ask a sentinel that has published an event.
    pub(super) fn on_event(&self, key: usize) {
        lock(&self.state).machine.on_event(key);
        self.task.wake();
    }

    /// Updates the view and the warnings without an input to the machine.
    pub(super) fn refresh(&self, now: Instant) {
        self.input(now, |_| ());
    }

    /// Passes an input to the machine, and wakes the task and the members that it concerns.
    pub(super) fn input(&self, now: Instant, input: impl FnOnce(&mut SentinelMachine)) {
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        input(&mut state.machine);
        let concerned = state.update_view(now);
        let warnings = state.warnings.update(state.machine.roster());
        drop(guard);

        // Subscribers and wakers run foreign code, so they are called without the lock.
        for warning in warnings {
            warning.log(&self.name);
        }
        for signal in &concerned {
            signal.set();
        }
        self.task.wake();
    }

    /// Says which sentinels cannot be asked.
    pub(super) fn missing(&self) -> Option<Cause> {
        let state = lock(&self.state);
        if state.is_over {
            return None;
        }
        state.warnings.missing(state.machine.roster())
    }

    /// Says which permission is missing to ask the replicas.
    pub(super) fn refusal(&self) -> Option<Cause> {
        let state = lock(&self.state);
        state.warnings.refusal(state.machine.roster())
    }

    pub(super) fn is_over(&self) -> bool {
        lock(&self.state).is_over
    }

    /// Notes that the task has ended. If members are left, its runtime has stopped.
    pub(super) fn end(&self) {
        let mut state = lock(&self.state);
        state.is_over = true;
        let members = mem::take(&mut state.members);
        drop(state);

        for member in &members {
            member.signal.set();
        }
    }
}

impl Member {
    /// Returns `Ready` once for each change of the view that concerns this member.
    pub(crate) fn poll_change(&self, waker: &Waker) -> Poll<()> {
        if self.signal.take(waker) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    pub(super) async fn changed(&self) {
        poll_fn(|cx| self.poll_change(cx.waker())).await;
    }

    /// Returns the present view, or `None` if the runtime of the group has stopped. Once a view
    /// covers all replies of this member, further reports do not wake it.
    pub(crate) fn view(&self, now: Instant) -> Option<View> {
        let mut state = lock(&self.group.state);
        if state.is_over {
            return None;
        }

        let view = state.machine.update_view(now);
        if let Some(until) = view.covered_until
            && let Some(member) = state.member_mut(&self.signal)
        {
            member.uncovered_reply_at.take_if(|at| *at <= until);
        }
        Some(view)
    }

    /// Asks for reports that cover a reply of the primary that was read at this time, or is
    /// expected then. The view changes when they have come.
    pub(crate) fn cover(&self, now: Instant, reply_at: Instant) {
        let mut state = lock(&self.group.state);
        state.machine.cover(now, reply_at);
        if let Some(member) = state.member_mut(&self.signal) {
            member.uncovered_reply_at = member.uncovered_reply_at.max(Some(reply_at));
        }
        drop(state);

        self.group.task.wake();
    }

    /// Notes whether a connection to this primary was opened.
    pub(crate) fn on_dialled(&self, now: Instant, primary: &Primary, is_open: bool) {
        self.group
            .input(now, |machine| machine.on_dialled(now, primary, is_open));
    }

    /// Notes that the primary refuses `WAIT`, or accepts it again.
    pub(crate) fn set_wait_refusal(&self, now: Instant, refusal: Option<Cause>) {
        lock(&self.group.state).warnings.set_wait_refusal(refusal);
        self.group.refresh(now);
    }

    /// Notes that the primary has this replica online.
    pub(crate) fn on_replica_online(&self, now: Instant, name: &str) {
        self.group
            .input(now, |machine| machine.on_replica_online(name));
    }

    /// Notes that writes wait for late replicas.
    pub(crate) fn on_late_replicas(&self, now: Instant) {
        self.group
            .input(now, |machine| machine.on_late_replicas(now));
    }

    pub(super) fn group(&self) -> &Group {
        &self.group
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let mut state = lock(&self.group.state);
        state
            .members
            .retain(|member| !Arc::ptr_eq(&member.signal, &self.signal));
        if state.members.is_empty() {
            state.is_over = true;
        }
        drop(state);

        self.group.task.wake();
    }
}

impl GroupState {
    /// Stores the next view, and returns the signals of the members that it concerns.
    fn update_view(&mut self, now: Instant) -> Vec<Arc<ChangeSignal>> {
        let next = self.machine.update_view(now);
        let concerns_all = concerns_all_members(&self.view, &next);
        let has_cover_changed = next.covered_until != self.view.covered_until;
        self.view = next;

        // Idle members are not woken for the queries of busy ones.
        let mut concerned = Vec::new();
        for member in &self.members {
            let awaits_cover = member.uncovered_reply_at.is_some();
            if concerns_all || (awaits_cover && has_cover_changed) {
                concerned.push(Arc::clone(&member.signal));
            }
        }
        concerned
    }

    fn member_mut(&mut self, signal: &Arc<ChangeSignal>) -> Option<&mut MemberState> {
        self.members
            .iter_mut()
            .find(|member| Arc::ptr_eq(&member.signal, signal))
    }
}

impl MemberState {
    fn new(signal: &Arc<ChangeSignal>) -> Self {
        Self {
            signal: Arc::clone(signal),
            uncovered_reply_at: None,
        }
    }
}

/// Returns whether a view has changed in a way that idle members must know too.
fn concerns_all_members(last: &View, next: &View) -> bool {
    let is_other_term = next.verdict != last.verdict || next.term != last.term;
    let needs_other_evidence =
        next.is_complete != last.is_complete || next.replicas != last.replicas;
    is_other_term || needs_other_evidence || next.is_reconfiguring != last.is_reconfiguring
}
