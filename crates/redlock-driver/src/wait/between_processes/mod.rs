//! Waiting between processes: tells a caller when to ask for a key that another manager holds. It keeps the caller's place in
//! the line at a node, and watches the key.

mod attempt_rules;
pub(super) mod fairness_rules;
mod idle_worker;
pub(super) mod line;
mod release_watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Config, Instant, NodeId};

pub(crate) use self::attempt_rules::Votes;
use self::attempt_rules::{WaitMachine, WaitStage, WaitStep, Watches};
use self::fairness_rules::{Contention, Start};
pub use self::idle_worker::IdleWaiter;
use self::line::{Lines, Place};
use self::release_watch::ReleaseWatch;
pub(crate) use self::release_watch::Trigger;
use super::times::MOMENT;
use crate::node::Node;
use crate::request::Request;
use crate::runtime::{Runtime, random_seed, timeout};
use crate::wait::times::{SHORTEST_REPLY, random_pause, reply_timeout};

/// Carries out the steps of a [`WaitMachine`]. It must be polled within a task of the runtime.
pub(crate) struct Waiter<R> {
    runtime: R,
    lines: Arc<Lines>,
    operation_timeout: Duration,
    machine: WaitMachine,
    place: Option<Place>,
    watch: ReleaseWatch,
    sleep: Option<(Instant, BoxFuture<'static, ()>)>,
    /// Ends a backoff after late replies.
    probe: Option<BoxFuture<'static, ()>>,
    /// The node of the line.
    line_node: Option<NodeId>,
    /// When a free key was first reported since the last attempt, and when it is reported again.
    repeat: Option<(Instant, Instant)>,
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
    /// The nodes at which the key may have been released.
    pub(crate) hints: Vec<NodeId>,
    /// Whether the key is still taken. `None` if nothing new is known.
    pub(crate) is_taken: Option<bool>,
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
        let (wakes, seed) = (
            config.wake_on_release(),
            random_seed(runtime).unwrap_or_default(),
        );
        Self {
            runtime: runtime.clone(),
            lines: Arc::clone(lines),
            operation_timeout: config.operation_timeout(),
            machine: WaitMachine::new(has_permit && wakes, config, seed),
            place: None,
            watch: ReleaseWatch {
                nodes: Arc::clone(nodes),
                key: Arc::clone(key),
                trigger: wakes.then_some(trigger),
                watches: BTreeMap::new(),
                remembered: None,
                earlier_holder: None,
            },
            sleep: None,
            probe: None,
            line_node: None,
            repeat: None,
            skip_until: None,
            _counted: Arc::clone(&lines.waiters),
        }
    }

    pub(crate) const fn key(&self) -> &Arc<str> {
        &self.watch.key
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
        self.machine
            .on_attempt_failed(self.runtime.now(), votes, waiters);
        // Nodes that reported nothing in the last pause are asked again.
        self.watch.watches.retain(|_, it| it.watch.is_some());
        // The lease may have followed the waiter of another resource meanwhile, so the next advice is sent even if it is
        // unchanged.
        (self.skip_until, self.repeat) = (None, None);
    }

    /// Returns what is known of other clients.
    pub(crate) fn contention(&self) -> Option<Contention> {
        self.machine
            .has_met_others()
            .then(|| match self.machine.stage() {
                WaitStage::Outside => Contention::NoLine,
                _ => Contention::Line(Arc::clone(self.key())),
            })
    }

    /// Whether the key is known to have no expiry, so that it is no lease.
    pub(crate) fn never_expires(&self) -> bool {
        self.watch.never_expires()
    }

    /// Returns the next advice. `refused` are the nodes that refused the last attempt; none during an attempt.
    pub(crate) fn poll(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Advice> {
        self.poll_place(cx);
        let Poll::Ready(hints) = self.poll_hints(refused, cx) else {
            self.place
                .take_if(|_| self.machine.stage() == WaitStage::Outside);
            let skip_until = self.machine.skip_until();
            let is_new = self.skip_until.replace(skip_until) != Some(skip_until);
            return if is_new {
                Poll::Ready(Advice {
                    skip_until,
                    hints: Vec::new(),
                    is_taken: self.machine.is_taken(),
                })
            } else {
                Poll::Pending
            };
        };
        let polls_refusals = self.machine.step(self.runtime.now()) == WaitStep::WatchRefusals;
        self.machine
            .on_woken(self.watch.trigger != Some(Trigger::Change));
        // A renewal causes a hint too. If it was a release, the next read of the key causes another one.
        let is_taken = (!self
            .watch
            .was_held(|node| !polls_refusals || refused.contains(node)))
        .then_some(false);
        Poll::Ready(Advice {
            skip_until: *self.skip_until.insert(self.machine.skip_until()),
            hints,
            is_taken,
        })
    }

    fn poll_place(&mut self, cx: &mut Context<'_>) {
        while self.machine.stage() != WaitStage::Outside {
            let join = || {
                self.lines
                    .join(&self.runtime, &self.watch.key, self.operation_timeout)
            };
            let Poll::Ready(position) = self.place.get_or_insert_with(join).poll_next_unpin(cx)
            else {
                return;
            };
            self.line_node = position.map(|position| position.node);
            self.machine.on_position(self.runtime.now(), position);
        }
        self.place = None;
    }

    fn poll_hints(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Vec<NodeId>> {
        let step = self.machine.step(self.runtime.now());
        self.probe.take_if(|_| !matches!(step, WaitStep::Probe(_)));
        // A firewall may have dropped the tracking connection without closing it. So the caller also asks when the
        // renewal of its place finds the key free. That does not apply if the node lacked the key at the last attempt
        // too, nor to a queue, which has no such key.
        let is_free = self.place.as_ref().is_some_and(Place::take_free)
            && self.watch.trigger != Some(Trigger::Change)
            && self
                .line_node
                .is_some_and(|node| refused.contains(&node) || step == WaitStep::WatchLine(node));
        match step {
            WaitStep::WatchLine(_) | WaitStep::WatchRefusals if is_free => {
                return Poll::Ready(self.all_nodes());
            }
            WaitStep::Wait => {}
            WaitStep::Remember(node) => self.watch.remember(node, cx),
            WaitStep::Probe(_) if self.poll_probe(cx).is_ready() => {
                self.machine.on_replies_back();
                return self.poll_hints(refused, cx);
            }
            WaitStep::Sleep(end) | WaitStep::Probe(end) => {
                // The caller cannot act on a change during the pause, and the key may change again by its end.
                self.watch.pause();
                ready!(self.poll_sleep(end, cx));
                return self.poll_hints(refused, cx);
            }
            WaitStep::WatchLine(node) if !self.watch.poll_line(node, cx) => {}
            WaitStep::WatchLine(_) | WaitStep::Ask => return Poll::Ready(self.all_nodes()),
            WaitStep::WatchRefusals => return self.poll_refusals(refused, cx),
        }
        Poll::Pending
    }

    fn all_nodes(&self) -> Vec<NodeId> {
        (0..=u8::MAX)
            .take(self.watch.nodes.len())
            .map(NodeId::new)
            .collect()
    }

    fn poll_probe(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let ReleaseWatch { nodes, key, .. } = &self.watch;
        // A `Transport` of the user's has no reads.
        if !nodes.iter().all(|node| node.abilities().supports_holders) {
            return Poll::Pending;
        }
        let (runtime, limit) = (&self.runtime, self.operation_timeout);
        let probe =
            || replies_are_back(runtime.clone(), Arc::clone(nodes), Arc::clone(key), limit).boxed();
        self.probe.get_or_insert_with(probe).poll_unpin(cx)
    }

    fn poll_refusals(&mut self, refused: &[NodeId], cx: &mut Context<'_>) -> Poll<Vec<NodeId>> {
        // A `Transport` of the user's may miss changes. A transport that keeps a line is that of `redlock-etcd`, which
        // misses none.
        let is_reliable = self.place.is_some()
            || self
                .watch
                .nodes
                .iter()
                .all(|it| it.abilities().has_reliable_watches);
        match self.watch.poll(refused, cx) {
            Ok(node) => return Poll::Ready(vec![node]),
            Err(Watches::Taken) if !is_reliable => {}
            Err(watches) => self.machine.on_watches(watches),
        }
        let (free, now) = (self.watch.free(refused), self.runtime.now());
        if free.is_empty() {
            self.repeat = None;
            return Poll::Pending;
        }
        // After a split vote, a lease ignores hints for a random time. So a free key is reported again and again.
        let (since, at) = *self
            .repeat
            .get_or_insert_with(|| (now, now.saturating_add(2 * MOMENT)));
        ready!(self.poll_sleep(at, cx));
        self.repeat = Some((
            since,
            now.saturating_add(at.saturating_since(since).min(32 * MOMENT)),
        ));
        Poll::Ready(free)
    }

    fn poll_sleep(&mut self, end: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let sleep = || {
            let runtime = self.runtime.clone();
            (
                end,
                async move { timeout::sleep_until(&runtime, end).await }.boxed(),
            )
        };
        self.sleep.take_if(|(known, _)| *known != end);
        ready!(self.sleep.get_or_insert_with(sleep).1.poll_unpin(cx));
        self.sleep = None;
        Poll::Ready(())
    }
}

/// Reads `key` at one node after the other, and resolves when a reply takes less than half of `operation_timeout`.
///
/// Each read follows a random pause. If the waiters are the cause of the late replies, the first to come back slow the
/// nodes down again, and the others go on waiting.
async fn replies_are_back<R: Runtime>(
    runtime: R,
    nodes: Arc<[Node]>,
    key: Arc<str>,
    operation_timeout: Duration,
) {
    let seed = random_seed(&runtime).unwrap_or_default();
    for node in nodes
        .iter()
        .cycle()
        .skip(seed as usize % nodes.len().max(1))
    {
        // A node that is down fails the read at once. Without a minimum for the pause, a paused clock would never advance.
        let pause = SHORTEST_REPLY / 8 + random_pause(seed, runtime.now(), SHORTEST_REPLY * 3 / 8);
        timeout::sleep(&runtime, pause).await;
        let sent_at = runtime.now();
        let read = Request::read(
            Arc::clone(&key),
            sent_at.saturating_add(reply_timeout(operation_timeout)),
        );
        let reply = timeout::timeout_at(&runtime, read.deadline, node.send_and_wait(&read)).await;
        if matches!(reply, Some(Ok(_)))
            && runtime.now().saturating_since(sent_at) < operation_timeout / 2
        {
            return;
        }
    }
}
