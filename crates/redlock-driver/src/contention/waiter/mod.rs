//! Tells a caller that waits for a key when to ask: keeps its place in the line, and watches the key.

mod idle;
mod machine;
mod node_watch;
mod release_watch;
mod votes;

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, Instant, NodeId};

pub use self::idle::IdleWaiter;
use self::machine::{Stage, Step, WaitMachine, Watches};
pub(crate) use self::node_watch::Trigger;
use self::release_watch::ReleaseWatch;
pub(crate) use self::votes::Votes;
use super::line::{Lines, Place};
use super::recent::{Contention, Start};
use crate::node::Node;
use crate::runtime::{Runtime, timeout};

/// Carries out the steps of a [`WaitMachine`]. It must be polled within a task of the runtime.
pub(crate) struct Waiter<R> {
    runtime: R,
    lines: Arc<Lines>,
    operation_timeout: Duration,
    machine: WaitMachine,
    place: Option<Place>,
    watch: ReleaseWatch<R>,
    sleep: Option<(Instant, BoxFuture<'static, ()>)>,
    /// What the caller was told last.
    skip_until: Option<Instant>,
    /// Counts this waiter in [`Lines::waiters`].
    _counted: Arc<()>,
}

/// What a caller is to do.
#[derive(Debug)]
pub(crate) struct Advice {
    /// The scheduled attempts before this instant are left out.
    pub(crate) skip_until: Instant,
    pub(crate) hint: Option<Hint>,
}

/// Where the key may have been released.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Hint {
    At(NodeId),
    Everywhere,
}

impl<R: Runtime> Waiter<R> {
    /// Prepares to wait for a key. Only the caller with the manager's permit joins the line.
    pub(crate) fn new(
        runtime: &R,
        nodes: &Arc<[Node]>,
        lines: &Arc<Lines>,
        key: &Arc<str>,
        config: &Config,
        trigger: Trigger,
        has_permit: bool,
    ) -> Self {
        let (wakes, seed) = (config.wake_on_release(), runtime.random_seed().unwrap_or_default());
        Self {
            runtime: runtime.clone(),
            lines: Arc::clone(lines),
            operation_timeout: config.operation_timeout(),
            machine: WaitMachine::new(has_permit && wakes, config, seed),
            place: None,
            watch: ReleaseWatch::new(runtime.clone(), Arc::clone(nodes), key, wakes, trigger),
            sleep: None,
            skip_until: None,
            _counted: Arc::clone(&lines.waiters),
        }
    }

    pub(crate) const fn key(&self) -> &Arc<str> {
        self.watch.key()
    }

    /// Lets others go first, before the first attempt.
    pub(crate) fn start(&mut self, start: &Start) {
        self.machine.start(self.runtime.now(), start);
    }

    /// Notes that the callers of the same manager have released the key.
    pub(crate) fn on_turn(&mut self) {
        self.machine.on_turn();
    }

    pub(crate) fn on_attempt_failed(&mut self, votes: Votes) {
        let waiters = u32::try_from(Arc::strong_count(&self.lines.waiters)).unwrap_or(u32::MAX);
        self.machine.on_attempt_failed(self.runtime.now(), votes, waiters);
        self.watch.on_attempt();
        // Another waiter of the same lease may have given advice since.
        self.skip_until = None;
    }

    /// Returns what is known of other clients.
    pub(crate) fn contention(&self) -> Option<Contention> {
        self.machine.has_met_others().then(|| match self.machine.stage() {
            Stage::Outside => Contention::NoLine,
            _ => Contention::Line(Arc::clone(self.key())),
        })
    }

    /// Returns the next advice. `refused` are the nodes that refused the last attempt; none during an attempt.
    pub(crate) fn poll(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Advice> {
        self.poll_place(cx);
        let hint = match self.poll_hint(refused, cx) {
            Poll::Ready(hint) => Some(hint),
            Poll::Pending => None,
        };
        if hint.is_some() {
            self.machine.on_woken(self.watch.is_race());
        }
        self.place.take_if(|_| self.machine.stage() == Stage::Outside);
        let skip_until = self.machine.skip_until();
        if self.skip_until.replace(skip_until) == Some(skip_until) && hint.is_none() {
            return Poll::Pending;
        }
        Poll::Ready(Advice { skip_until, hint })
    }

    fn poll_place(&mut self, cx: &mut Context<'_>) {
        while self.machine.stage() != Stage::Outside {
            let join = || self.lines.join(&self.runtime, self.watch.key(), self.operation_timeout);
            let Poll::Ready(position) = self.place.get_or_insert_with(join).poll_next_unpin(cx) else {
                return;
            };
            self.machine.on_position(self.runtime.now(), position);
        }
    }

    fn poll_hint(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Hint> {
        loop {
            match self.machine.step(self.runtime.now()) {
                Step::Wait => return Poll::Pending,
                Step::Remember(node) => {
                    self.watch.remember(node, cx);
                    return Poll::Pending;
                }
                Step::Sleep(end) => {
                    // A change from this time would be old news at its end.
                    self.watch.stop();
                    let runtime = self.runtime.clone();
                    let sleep = || (end, async move { timeout::sleep_until(&runtime, end).await }.boxed());
                    self.sleep.take_if(|(known, _)| *known != end);
                    ready!(self.sleep.get_or_insert_with(sleep).1.poll_unpin(cx));
                    self.sleep = None;
                }
                Step::WatchLine(node) => return self.watch.poll_line(node, cx).map(|()| Hint::Everywhere),
                Step::WatchRefusals => match self.watch.poll(refused, cx) {
                    Ok(node) => return Poll::Ready(Hint::At(node)),
                    // A transport of the user's may miss changes. One that keeps a line is our own.
                    Err(Watches::Taken) if self.place.is_none() && self.watch.may_miss_changes() => {
                        return Poll::Pending;
                    }
                    Err(watches) => {
                        self.machine.on_watches(watches);
                        return Poll::Pending;
                    }
                },
                Step::Ask => return Poll::Ready(Hint::Everywhere),
            }
        }
    }
}
