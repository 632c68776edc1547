//! Shares one set of connections to the sentinels between the nodes of a manager and of its queues.

use std::any::Any;
use std::future::poll_fn;
use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker};

use futures_util::task::AtomicWaker;
use redlock_core::{Cause, Instant};
use tracing::warn;

use super::rules::primary::SentinelMachine;
use super::rules::{Primary, View};
use crate::log_target;
use crate::runtime::lock;

/// What the sentinels have said to one runtime. A task asks them for as long as the group has members.
pub(super) struct Group {
    pub(super) name: Arc<str>,
    /// Identifies the runtime, if that can be told from others.
    pub(super) runtime: Option<Box<dyn Any + Send + Sync>>,
    /// Wakes the task.
    pub(super) task: AtomicWaker,
    state: Mutex<GroupState>,
}

struct GroupState {
    machine: SentinelMachine,
    /// The view after the last input.
    view: View,
    /// Each with the time until which it needs evidence.
    members: Vec<(Arc<Signal>, Option<Instant>)>,
    /// The task has ended or is about to.
    is_over: bool,
    /// Why the primary refuses `WAIT`.
    wait_refusal: Option<Cause>,
    /// Set if the log says that a sentinel cannot be asked: whether it says that a permission is missing too.
    warned: Option<bool>,
    has_named_permission: bool,
}

/// Tells a member that the view has changed.
#[derive(Default)]
struct Signal {
    is_set: AtomicBool,
    waker: AtomicWaker,
}

/// Keeps the task of a group running, and gets its views.
pub(crate) struct Member {
    group: Arc<Group>,
    signal: Arc<Signal>,
}

impl Group {
    /// Makes a group, and returns its first member.
    pub(super) fn start(
        name: Arc<str>,
        runtime: Option<Box<dyn Any + Send + Sync>>,
        machine: SentinelMachine,
    ) -> (Arc<Self>, Member) {
        let signal = Arc::<Signal>::default();
        let members = vec![(Arc::clone(&signal), None)];
        let state = GroupState {
            machine,
            view: View::default(),
            members,
            is_over: false,
            wait_refusal: None,
            warned: None,
            has_named_permission: false,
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
        let signal = Arc::new(Signal {
            is_set: AtomicBool::new(true),
            ..Signal::default()
        });
        Some(lock(&self.state))
            .filter(|state| !state.is_over)?
            .members
            .push((Arc::clone(&signal), None));
        Some(Member {
            group: self,
            signal,
        })
    }

    /// Returns those of `groups` that exist.
    pub(super) fn all(groups: &[Weak<Self>]) -> impl Iterator<Item = Arc<Self>> {
        groups.iter().filter_map(Weak::upgrade)
    }

    /// Uses the machine in a way that does not change the view.
    pub(super) fn with<T>(&self, read: impl FnOnce(&mut SentinelMachine) -> T) -> T {
        read(&mut lock(&self.state).machine)
    }

    /// Passes an input to the machine, and wakes the task and the members that it concerns. Idle members are not woken for
    /// the queries of busy ones.
    pub(super) fn input(&self, now: Instant, input: impl FnOnce(&mut SentinelMachine)) {
        let mut guard = lock(&self.state);
        let GroupState {
            machine,
            view,
            members,
            ..
        } = &mut *guard;
        input(machine);
        let next = machine.view(now);
        let is_news = (
            &next.verdict,
            next.term,
            next.is_reconfiguring,
            next.is_complete,
            &next.fallback,
        ) != (
            &view.verdict,
            view.term,
            view.is_reconfiguring,
            view.is_complete,
            &view.fallback,
        );
        let mut woken = Vec::new();
        for (signal, needed) in members.iter() {
            if is_news || (needed.is_some() && next.vouched_until != view.vouched_until) {
                woken.push(Arc::clone(signal));
            }
        }
        *view = next;
        let is_unsafe = guard.wait_refusal.is_some() || guard.machine.roster.refusal().is_some();
        let warned = guard
            .machine
            .roster
            .lacks_sentinels()
            .map_or(guard.warned, |it| it.then_some(is_unsafe));
        let missing = (mem::replace(&mut guard.warned, warned) != warned).then(|| guard.missing());
        let is_first = is_unsafe && !mem::replace(&mut guard.has_named_permission, true);
        let refusal = (is_first && warned != Some(true))
            .then(|| guard.refusal())
            .flatten();
        drop(guard);
        if let Some(cause) = refusal {
            warn!(
                target: log_target::SENTINELS, node = %self.name, %cause,
                "cannot ask the replicas, so a planned failover is safe only while all sentinels reply"
            );
        }
        match missing {
            Some(Some(cause)) if is_unsafe => {
                warn!(
                    target: log_target::SENTINELS, node = %self.name, %cause,
                    "cannot ask all sentinels, so a planned failover can give two holders"
                );
            }
            Some(Some(cause)) => warn!(
                target: log_target::SENTINELS, node = %self.name, %cause,
                "cannot ask all sentinels, so the replicas must confirm each call"
            ),
            Some(None) => {
                warn!(target: log_target::SENTINELS, node = %self.name, "all sentinels can be asked again");
            }
            None => {}
        }
        woken.iter().for_each(|signal| signal.set());
        self.task.wake();
    }

    /// Says which sentinels cannot be asked.
    pub(super) fn missing(&self) -> Option<Cause> {
        Some(lock(&self.state))
            .filter(|state| !state.is_over)?
            .missing()
    }

    /// Says which permission is missing to ask the replicas.
    pub(super) fn refusal(&self) -> Option<Cause> {
        lock(&self.state).refusal()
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
        members.iter().for_each(|(signal, _)| signal.set());
    }
}

impl Member {
    /// Returns `Ready` once for each change of the view that concerns this member.
    pub(crate) fn poll_change(&self, waker: &Waker) -> Poll<()> {
        self.signal.waker.register(waker);
        if self.signal.is_set.swap(false, Ordering::AcqRel) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    pub(super) async fn changed(&self) {
        poll_fn(|cx| self.poll_change(cx.waker())).await;
    }

    /// Returns the present view, or `None` if the runtime of the group has stopped.
    pub(crate) fn view(&self, now: Instant) -> Option<View> {
        let mut state = Some(lock(&self.group.state)).filter(|state| !state.is_over)?;
        let view = state.machine.view(now);
        if let Some(needed) = state.needed_by(&self.signal) {
            needed.take_if(|needed| Some(*needed) <= view.vouched_until);
        }
        Some(view)
    }

    /// Asks for evidence for a reply of the primary that was read at this time, or is expected then. The view changes when
    /// that has come.
    pub(crate) fn cover(&self, now: Instant, reply_at: Instant) {
        let mut state = lock(&self.group.state);
        state.machine.cover(now, reply_at);
        if let Some(needed) = state.needed_by(&self.signal) {
            *needed = Some(reply_at).max(*needed);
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
    pub(crate) fn on_wait_refused(&self, now: Instant, refusal: Option<Cause>) {
        lock(&self.group.state).wait_refusal = refusal;
        self.group.input(now, |_| ());
    }

    /// Notes that the primary has this replica online.
    pub(crate) fn on_replica_online(&self, now: Instant, name: &str) {
        self.group
            .input(now, |machine| machine.on_replica_online(name));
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
            .retain(|(signal, _)| !Arc::ptr_eq(signal, &self.signal));
        state.is_over |= state.members.is_empty();
        drop(state);
        self.group.task.wake();
    }
}

impl GroupState {
    /// Says which sentinels cannot be asked. If the replicas cannot be asked either, the cause has that problem.
    fn missing(&self) -> Option<Cause> {
        let missing = self.machine.roster.missing()?;
        Some(match self.refusal() {
            Some(refusal) => missing
                .and(format!("; {}", refusal.brief()))
                .with_problem(refusal.problem()),
            None => missing,
        })
    }

    fn refusal(&self) -> Option<Cause> {
        let refusal = self
            .machine
            .roster
            .refusal()
            .or(self.wait_refusal.as_ref())?;
        Some(
            refusal.clone().and(
                ": the user needs +wait on the servers, and +sentinel|replicas on the sentinels",
            ),
        )
    }

    fn needed_by(&mut self, member: &Arc<Signal>) -> Option<&mut Option<Instant>> {
        self.members
            .iter_mut()
            .find(|(signal, _)| Arc::ptr_eq(signal, member))
            .map(|(_, needed)| needed)
    }
}

impl Signal {
    fn set(&self) {
        self.is_set.store(true, Ordering::Release);
        self.waker.wake();
    }
}
