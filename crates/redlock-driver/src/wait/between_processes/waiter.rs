//! Tells a caller when to ask for a key that another manager holds. It keeps the caller's place in
//! the line at a node, and watches the key.
//!
//! A *hint* names a node at which the key may have been released. With hints from enough nodes, a
//! lease ends its pause and makes the next attempt.
//!
//! The callers of one manager take turns for a key, and the one whose turn it is has the *permit*.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::StreamExt as _;
use redlock_core::{Config, Instant, NodeId};

use super::attempt_rules::{Votes, WaitMachine, WaitStage, WaitStep, Watches};
use super::fairness_rules::{Contention, Start};
use super::line::{Lines, Place};
use super::node_watch::Trigger;
use super::release_watch::ReleaseWatch;
use crate::node::Node;
use crate::runtime::{KeptSleep, Runtime, random_seed};
use crate::wait::times::MOMENT;

/// Carries out the steps of a [`WaitMachine`]. It must be polled within a task of the runtime.
pub(crate) struct Waiter<R> {
    runtime: R,
    lines: Arc<Lines>,
    operation_timeout: Duration,
    machine: WaitMachine,
    place: Option<Place>,
    watch: ReleaseWatch,
    sleep: KeptSleep,
    /// The node of the line.
    line_node: Option<NodeId>,
    /// The other nodes, if a minority was slow when the line last moved.
    quick_majority: Option<Vec<NodeId>>,
    repeat: Option<RepeatedHint>,
    /// What the caller was told last.
    skip_until: Option<Instant>,
    /// Counts this waiter in [`Lines::waiter_count`].
    _counted: Arc<()>,
}

/// The schedule of the hints for a key that stays free.
#[derive(Clone, Copy)]
struct RepeatedHint {
    /// When the key was first reported as free since the last attempt.
    first_at: Instant,
    next_at: Instant,
}

const MIN_HINT_INTERVAL: Duration = MOMENT.saturating_mul(2);
const MAX_HINT_INTERVAL: Duration = MOMENT.saturating_mul(32);

/// What a caller is to do.
#[derive(Debug)]
pub(crate) struct Advice {
    /// The scheduled attempts before this instant are left out.
    pub(crate) skip_until: Instant,
    /// The nodes at which the key may have been released.
    pub(crate) hints: Vec<NodeId>,
    /// Whether the key is still taken. `None` if nothing new is known.
    pub(crate) is_taken: Option<bool>,
}

impl<R: Runtime> Waiter<R> {
    /// Prepares to wait for a key. Only the caller with the manager's permit joins the line.
    pub(crate) fn new(
        runtime: &R,
        lines: &Arc<Lines>,
        key: &Arc<str>,
        config: &Config,
        trigger: Trigger,
        has_permit: bool,
    ) -> Self {
        let seed = random_seed(runtime).unwrap_or_default();
        let may_join = has_permit && config.wake_on_release();
        let trigger = config.wake_on_release().then_some(trigger);

        Self {
            runtime: runtime.clone(),
            lines: Arc::clone(lines),
            operation_timeout: config.operation_timeout(),
            machine: WaitMachine::new(may_join, config, seed),
            place: None,
            watch: ReleaseWatch::new(Arc::clone(lines.nodes()), Arc::clone(key), trigger),
            sleep: KeptSleep::default(),
            line_node: None,
            quick_majority: None,
            repeat: None,
            skip_until: None,
            _counted: lines.add_waiter(),
        }
    }

    pub(crate) const fn key(&self) -> &Arc<str> {
        self.watch.key()
    }

    pub(super) const fn runtime(&self) -> &R {
        &self.runtime
    }

    pub(super) const fn has_place(&self) -> bool {
        self.place.is_some()
    }

    pub(super) const fn is_behind_others(&self) -> bool {
        matches!(self.machine.stage(), WaitStage::Behind(_))
    }

    /// Lets others go first, before the first attempt.
    pub(crate) fn start(&mut self, start: &Start) {
        self.machine.start(self.runtime.now(), start);
    }

    /// Notes that the callers of the same manager have released the key.
    pub(crate) fn on_turn(&mut self) {
        self.machine.on_turn();
    }

    /// Begins the pause after a failed attempt.
    pub(crate) fn on_attempt_failed(&mut self, votes: Votes) {
        let waiters = self.lines.waiter_count();
        self.machine
            .on_attempt_failed(self.runtime.now(), votes, waiters);
        self.watch.retry_unavailable();
        self.repeat = None;

        // The lease may have followed the waiter of another resource meanwhile, so the next advice
        // is sent even if it is unchanged.
        self.skip_until = None;
    }

    /// Notes that the caller's attempt waits for the end of the pause after a lost replica.
    pub(crate) fn on_paused(&mut self) {
        if self.machine.is_paused() {
            return;
        }
        self.machine.on_paused(self.line_node);

        // The open watches may have reported a release already. New ones read the key again.
        self.watch.pause();
    }

    /// Returns what is known of other clients.
    pub(crate) fn contention(&self) -> Option<Contention> {
        if !self.machine.has_met_others() {
            return None;
        }

        if self.machine.stage() == WaitStage::Outside {
            return Some(Contention::NoLine);
        }

        let key = Arc::clone(self.key());
        Some(match self.quick_majority {
            Some(_) => Contention::DistantLine(key),
            None => Contention::Line(key),
        })
    }

    /// Whether the key is known to have no expiry, so that it is no lease.
    pub(crate) fn never_expires(&self) -> bool {
        self.watch.never_expires()
    }

    /// Returns the next advice. `refused` are the nodes that refused the last attempt; none during
    /// an attempt.
    pub(crate) fn poll(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Advice> {
        self.poll_place(cx);
        if let Poll::Ready(hints) = self.poll_hints(refused, cx) {
            return Poll::Ready(self.on_hints(hints, refused));
        }

        // If the watches are unavailable, the machine has just left the line.
        if self.machine.stage() == WaitStage::Outside {
            self.place = None;
        }

        // Without hints, the caller needs advice only if the end of its pause has changed.
        let skip_until = self.machine.skip_until();
        if self.skip_until == Some(skip_until) {
            return Poll::Pending;
        }
        self.skip_until = Some(skip_until);
        Poll::Ready(Advice {
            skip_until,
            hints: Vec::new(),
            is_taken: self.machine.is_taken(),
        })
    }

    /// Ends the pause of the machine, and returns the advice that passes the hints on.
    fn on_hints(&mut self, hints: Vec<NodeId>, refused: &[NodeId]) -> Advice {
        let step = self.machine.step(self.runtime.now());
        // The callers that a release wakes compete for one lease. A queue may have items for all.
        let is_race = !self.watch.watches_queue();
        self.machine.on_woken(is_race);

        // The holder's renewal causes a hint too, so a hint for a key that was held proves nothing.
        // If it was a release, the next read of the key causes another hint.
        let was_held = self.watch.was_held(|node| match step {
            WaitStep::WatchRefusals => refused.contains(node),
            // The other steps do not choose their nodes by `refused`, so each watch counts.
            _ => true,
        });
        let is_taken = if was_held { None } else { Some(false) };

        let skip_until = self.machine.skip_until();
        self.skip_until = Some(skip_until);
        Advice {
            skip_until,
            hints,
            is_taken,
        }
    }

    /// Keeps a place in the line while the machine wants one, and tells the machine each position.
    fn poll_place(&mut self, cx: &mut Context<'_>) {
        while self.machine.stage() != WaitStage::Outside {
            let place = self.place.get_or_insert_with(|| {
                self.lines
                    .join(&self.runtime, self.watch.key(), self.operation_timeout)
            });
            let Poll::Ready(position) = place.poll_next_unpin(cx) else {
                return;
            };

            self.line_node = position.map(|position| position.node);
            self.quick_majority = self.lines.quick_majority();
            self.machine.on_position(self.runtime.now(), position);
        }

        self.place = None;
    }

    /// Carries out the steps of the machine until there are hints.
    ///
    /// To make the caller ask at once, it returns a hint for every node.
    fn poll_hints(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Vec<NodeId>> {
        loop {
            let step = self.machine.step(self.runtime.now());

            // A firewall may have dropped the tracking connection without closing it. So the caller
            // also asks when the renewal of its place finds the key free.
            let found_free = self.place.as_ref().is_some_and(Place::take_free);
            if found_free && self.awaits_release_at_line_node(step, refused) {
                return Poll::Ready(self.all_nodes());
            }

            match step {
                WaitStep::Wait => return Poll::Pending,
                WaitStep::Remember(node) => {
                    self.watch.remember(node, cx);
                    return Poll::Pending;
                }
                WaitStep::Sleep(end) => ready!(self.poll_backoff(end, cx)),
                WaitStep::WatchLine(node) => {
                    ready!(match &self.quick_majority {
                        Some(quick) => self.watch.poll_majority(quick, cx),
                        None => self.watch.poll_line(node, cx),
                    });
                    return Poll::Ready(self.all_nodes());
                }
                WaitStep::WatchRefusals => return self.poll_refusals(refused, cx),
                WaitStep::Ask => return Poll::Ready(self.all_nodes()),
            }
        }
    }

    /// Returns whether a missing key at the node of the line means a release. It does not if that
    /// node lacked the key at the last attempt too, nor for a queue, which has no such key.
    fn awaits_release_at_line_node(&self, step: WaitStep, refused: &[NodeId]) -> bool {
        let Some(line_node) = self.line_node else {
            return false;
        };
        if self.watch.watches_queue() {
            return false;
        }

        match step {
            // The line has just moved, so its node should have the key of the new holder, even if
            // it has not refused this caller.
            WaitStep::WatchLine(node) => node == line_node || refused.contains(&line_node),
            WaitStep::WatchRefusals => refused.contains(&line_node),
            _ => false,
        }
    }

    fn all_nodes(&self) -> Vec<NodeId> {
        (0..=u8::MAX)
            .take(self.lines.nodes().len())
            .map(NodeId::new)
            .collect()
    }

    fn poll_backoff(&mut self, end: Instant, cx: &mut Context<'_>) -> Poll<()> {
        // The caller cannot act on a change during the pause, and the key may change again by its
        // end.
        self.watch.pause();
        self.sleep.poll_until(&self.runtime, end, cx)
    }

    /// Watches the nodes that refused the last attempt, and returns hints for them.
    fn poll_refusals(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Vec<NodeId>> {
        if let Poll::Ready(node) = self.watch.poll_release(refused, cx) {
            return Poll::Ready(vec![node]);
        }

        match self.watch.summary(refused) {
            // The release may go unreported, so the caller keeps its scheduled attempts.
            Watches::Taken if !self.has_reliable_watches() => {}
            watches => self.machine.on_watches(watches),
        }

        self.poll_repeated_hints(refused, cx)
    }

    /// Returns whether the nodes report each change. A `Transport` of the user's may miss changes.
    /// A transport that keeps a line is that of `redlock-etcd`, which misses none.
    fn has_reliable_watches(&self) -> bool {
        let is_reliable = |node: &Node| node.abilities().acts_like_redis;
        self.has_place() || self.lines.nodes().iter().all(is_reliable)
    }

    /// Repeats the hints for a key that stays free, at intervals that double. After a split vote, a
    /// lease ignores hints for a random time, so one hint is not enough.
    fn poll_repeated_hints(
        &mut self,
        refused: &[NodeId],
        cx: &mut Context<'_>,
    ) -> Poll<Vec<NodeId>> {
        let free = self.watch.free(refused);
        let now = self.runtime.now();
        if free.is_empty() {
            self.repeat = None;
            return Poll::Pending;
        }

        let RepeatedHint { first_at, next_at } = *self.repeat.get_or_insert_with(|| RepeatedHint {
            first_at: now,
            next_at: now.saturating_add(MIN_HINT_INTERVAL),
        });
        ready!(self.sleep.poll_until(&self.runtime, next_at, cx));

        // Waiting again for as long as the key has been free doubles the interval.
        let interval = next_at.saturating_since(first_at).min(MAX_HINT_INTERVAL);
        self.repeat = Some(RepeatedHint {
            first_at,
            next_at: now.saturating_add(interval),
        });
        Poll::Ready(free)
    }
}
