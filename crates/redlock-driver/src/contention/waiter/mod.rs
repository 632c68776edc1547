//! Tells a caller that waits for a key when to ask: it has its ticket, and watches the key.

mod kept_places;
mod machine;
mod node_watch;
mod release_watch;

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, Instant, NodeId, Token};

use self::kept_places::KeptPlaces;
pub(crate) use self::machine::Votes;
use self::machine::{Stage, WaitMachine};
use self::release_watch::ReleaseWatch;
use super::line::{LineTicket, Lines};
use super::pace::Pace;
use super::recent::Contention;
use crate::node::Node;
use crate::runtime::{Runtime, timeout};

/// Runs a [`WaitMachine`]. It must be used within a task of the runtime.
pub(crate) struct Waiter<R> {
    runtime: R,
    lines: Arc<Lines>,
    operation_timeout: Duration,
    machine: WaitMachine,
    ticket: Option<LineTicket>,
    kept: KeptPlaces,
    pace: Pace,
    /// Attempts before this instant are left out because so many callers wait.
    paced_until: Instant,
    watch: ReleaseWatch<R>,
    backoff: Option<BoxFuture<'static, ()>>,
    /// The first attempt waits for the answer of the line.
    defers_first_attempt: bool,
    /// What the caller was told last.
    skip_until: Option<Instant>,
}

/// What a caller is to do.
#[derive(Debug)]
pub(crate) enum Advice {
    /// Leave out the attempts before this instant.
    SkipUntil(Instant),
    /// Ask the nodes.
    Ask,
    /// The key may have been released at this node.
    Released(NodeId),
}

impl<R: Runtime> Waiter<R> {
    /// Prepares to wait for a key. Only the caller with the manager's permit joins the line.
    pub(crate) fn new(
        runtime: &R,
        nodes: &Arc<[Node]>,
        lines: &Arc<Lines>,
        key: &Arc<str>,
        config: &Config,
        token: Token,
        has_permit: bool,
    ) -> Self {
        let (wakes, seed) = (config.wake_on_release(), runtime.random_seed().unwrap_or_default());
        Self {
            runtime: runtime.clone(),
            lines: Arc::clone(lines),
            operation_timeout: config.operation_timeout(),
            machine: WaitMachine::new(has_permit && wakes, config.retry_delay(), seed),
            ticket: None,
            pace: lines.pace.clone(),
            paced_until: Instant::EPOCH,
            kept: KeptPlaces::new(config.retry_delay()),
            watch: ReleaseWatch::new(runtime.clone(), Arc::clone(nodes), key, wakes, token),
            backoff: None,
            defers_first_attempt: false,
            skip_until: None,
        }
    }

    pub(crate) const fn key(&self) -> &Arc<str> {
        self.watch.key()
    }

    /// Goes on as `next`, which waits for another resource of the same lease.
    pub(crate) fn move_to(mut self, next: Self) -> Self {
        self.kept.on_move(&self.runtime, [self.watch.key(), next.key()], self.ticket);
        Self { kept: self.kept, ..next }
    }

    /// Joins the line before the first attempt.
    pub(crate) fn join(&mut self) {
        self.machine.join();
        self.defers_first_attempt = true;
    }

    pub(crate) fn on_attempt_failed(&mut self, votes: Votes) {
        self.machine.on_attempt_failed(self.runtime.now(), votes);
        if let Some(pause) = self.pace.pause() {
            self.paced_until = self.runtime.now().saturating_add(pause);
        }
        self.watch.on_attempt();
        (self.defers_first_attempt, self.backoff) = (false, None);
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
        self.kept.poll(cx);
        self.poll_ticket(cx);
        let skip_until = self.machine.skip_until();
        let until = skip_until.max(self.paced_until);
        if self.skip_until.replace(until) != Some(until) {
            return Poll::Ready(Advice::SkipUntil(until));
        }
        let advice = match self.machine.stage() {
            Stage::Joining | Stage::Behind => return Poll::Pending,
            Stage::Next(node) => {
                // If the node reports nothing, only an attempt can tell.
                ready!(self.watch.poll(node, cx).unwrap_or(Poll::Ready(())));
                Advice::Ask
            }
            Stage::Outside | Stage::First if self.defers_first_attempt => Advice::Ask,
            Stage::Outside | Stage::First => {
                ready!(self.poll_backoff(skip_until, cx));
                match refused.iter().find(|node| self.watch.poll(**node, cx) == Some(Poll::Ready(()))) {
                    Some(node) => Advice::Released(*node),
                    None => return Poll::Pending,
                }
            }
        };
        self.machine.on_woken();
        // At the end of a pause, the attempt that is due takes the place of this one.
        self.paced_until = Instant::EPOCH;
        self.defers_first_attempt = false;
        Poll::Ready(advice)
    }

    fn poll_ticket(&mut self, cx: &mut Context<'_>) {
        while self.machine.stage() != Stage::Outside {
            let join = || self.lines.join(&self.runtime, self.watch.key(), self.operation_timeout);
            let Poll::Ready(place) = self.ticket.get_or_insert_with(join).poll_next_unpin(cx) else { return };
            self.machine.on_place(self.runtime.now(), place);
            if self.machine.stage() == Stage::Behind {
                self.watch.stop();
            }
        }
        self.ticket = None;
    }

    fn poll_backoff(&mut self, end: Instant, cx: &mut Context<'_>) -> Poll<()> {
        if self.runtime.now() < end {
            // A change from this time would be old news at its end.
            self.watch.stop();
            let runtime = self.runtime.clone();
            let sleep = || async move { timeout::sleep_until(&runtime, end).await }.boxed();
            ready!(self.backoff.get_or_insert_with(sleep).poll_unpin(cx));
        }
        self.backoff = None;
        Poll::Ready(())
    }
}
