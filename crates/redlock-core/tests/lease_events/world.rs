//! The clients, the nodes and the time, with the checks between two steps.

use std::time::Duration;

use redlock_core::{
    Event, FencingToken, Instant, LeaseMachine, MemoryNode, Pttl, ReleaseOutcome, Ticket, Token,
};

use super::choices::setup::{Drift, NodeClock, Setup};
use super::client::Client;
use super::promises::Span;

#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) now: Instant,
    pub(crate) clients: Vec<Client>,
    /// The honest nodes; `None` if replies are arbitrary.
    pub(crate) nodes: Option<Vec<HonestNode>>,
    /// Whether any command or reply was lost.
    pub(crate) lossy: bool,
    /// The ticket of the last hand-over.
    pub(crate) ticket: Option<Ticket>,
    /// The fencing token of the last lease that had one.
    last_token: Option<FencingToken>,
}

/// A real node in memory.
#[derive(Clone, Debug)]
pub(crate) struct HonestNode {
    pub(crate) node: MemoryNode,
    pub(crate) parts_per_million: i32,
}

impl World {
    pub(crate) fn new(setup: &Setup) -> Self {
        let client = |(settings, number)| Client::new(settings, number, setup.drift, setup.twins);
        let nodes = setup.honest.then(|| {
            setup
                .nodes
                .iter()
                .map(|clock| node(*clock, setup.drift))
                .collect()
        });
        Self {
            now: Instant::EPOCH,
            clients: setup.clients.iter().zip(1..).map(client).collect(),
            nodes,
            lossy: false,
            ticket: None,
            last_token: None,
        }
    }

    /// Advances the time, up to [`LAST`].
    pub(crate) fn advance(&mut self, span: Duration) {
        self.now = self.now.saturating_add(span).min(LAST);
    }

    /// Checks all that must hold between two steps.
    pub(crate) fn check(&mut self) {
        self.clients
            .iter()
            .for_each(|client| client.check(self.now));
        self.check_events();
        if self.nodes.is_some() {
            self.check_holder();
            self.check_spans();
        }
    }
}

impl World {
    /// Checks new events against what honest nodes have.
    pub(crate) fn check_events(&mut self) {
        let Some(nodes) = &self.nodes else { return };
        for client in &mut self.clients {
            let first = std::mem::replace(&mut client.checked, client.events.len());
            for (event, token) in &client.events[first..] {
                match event {
                    Event::Acquired {
                        fencing: fencing @ Some(_),
                        ..
                    } => {
                        assert!(
                            *fencing > self.last_token,
                            "{fencing:?} after {:?}",
                            self.last_token
                        );
                        self.last_token = *fencing;
                    }
                    Event::Released(ReleaseOutcome::Released) => {
                        let may_get = |index| {
                            let mut here = client
                                .sent
                                .on_the_way()
                                .filter(|command| command.node.index() == index);
                            here.any(|command| {
                                command.intent.acquires() && command.intent.token() == *token
                            })
                        };
                        let is_free = |index: &usize| {
                            !nodes[*index].keeps(*token, self.now, self.now) && !may_get(*index)
                        };
                        let free = (0..nodes.len()).filter(is_free).count();
                        assert!(
                            2 * free > nodes.len(),
                            "released, but only {free} nodes are free for good"
                        );
                    }
                    _ => {}
                }
            }
        }
    }

    /// Checks that there is at most one holder, and that a quorum holds its token until the lease ends.
    pub(crate) fn check_holder(&self) {
        let now = self.now;
        let mut holders = self
            .clients
            .iter()
            .filter(|client| client.machine().is_held(now));
        let Some(holder) = holders.next() else { return };
        assert!(holders.next().is_none(), "two holders");

        let machine = holder.machine();
        let end = machine
            .valid_until()
            .expect("the end of a lease that is held");
        let nodes = self.nodes.as_deref().unwrap_or_default();
        let backing = nodes
            .iter()
            .filter(|node| node.keeps(machine.token(), now, end))
            .count();
        assert!(
            backing >= machine.spec().quorum(),
            "held until {end:?}, by {backing} nodes"
        );
    }

    /// Checks that a quorum keeps each span that a release has promised. A node with a fast clock ends it sooner.
    fn check_spans(&self) {
        let nodes = self.nodes.as_deref().unwrap_or_default();
        for span in self.spans().filter(|span| span.is_promised) {
            let replacement = span.replacement.expect("a delayed release");
            let keeps = |node: &&HonestNode| {
                let length = node.to_our_clock(span.end.saturating_since(span.begin));
                let end = span
                    .begin
                    .saturating_add(length)
                    .min(span.end)
                    .saturating_sub(ROUNDING);
                self.now >= end || node.keeps(replacement, self.now, end)
            };
            assert!(
                2 * nodes.iter().filter(keeps).count() > nodes.len(),
                "not kept: {span:?}"
            );
        }
    }

    fn spans(&self) -> impl Iterator<Item = &Span> {
        self.clients
            .iter()
            .flat_map(|client| client.promises().spans())
    }

    /// Checks that no key is left but those of delayed releases, if no message was lost.
    pub(crate) fn check_clean(&self) {
        let forgotten = |machine: &LeaseMachine| machine.stats().forgotten_cleanups > 0;
        if self.lossy
            || self
                .clients
                .iter()
                .any(|client| forgotten(client.machine()))
        {
            return;
        }
        for node in self.nodes.iter().flatten() {
            let Some(value) = node.node.get(self.now, "lock") else {
                continue;
            };
            let mut replacements = self.spans().filter_map(|span| span.replacement);
            assert!(
                replacements.any(|token| token.to_hex().as_str() == value),
                "a key was left"
            );
        }
    }
}

impl HonestNode {
    /// Returns whether the node holds the token from `now` until `end`.
    fn keeps(&self, token: Token, now: Instant, end: Instant) -> bool {
        if self.node.get(now, "lock") != Some(token.to_hex().as_str()) {
            return false;
        }
        match self.node.pttl(now, "lock") {
            Pttl::NoKey => false,
            Pttl::NoExpiry => true,
            Pttl::Expires(left) => self.to_our_clock(left) >= end.saturating_since(now),
        }
    }

    /// Converts a span on the node's clock to one on ours, with 2 ns more for the rounding.
    fn to_our_clock(&self, span: Duration) -> Duration {
        let speed = u128::from(1_000_000_u32.saturating_add_signed(self.parts_per_million));
        let nanos = span.as_nanos() * 1_000_000 / speed + 2;
        u64::try_from(nanos).map_or(Duration::MAX, Duration::from_nanos)
    }
}

fn node(clock: NodeClock, drift: Drift) -> HonestNode {
    let parts_per_million = match clock {
        NodeClock::Exact => 0,
        NodeClock::Fast => drift.parts_per_million(),
        NodeClock::Slow => -drift.parts_per_million(),
    };
    let mut node = MemoryNode::new();
    node.set_clock_drift(Instant::EPOCH, parts_per_million);
    HonestNode {
        node,
        parts_per_million,
    }
}

/// The error of conversions between the clocks.
const ROUNDING: Duration = Duration::from_nanos(10);

/// A hundred million years. Later instants saturate, and then no deadline lies after now.
const LAST: Instant = Instant::from_epoch(Duration::from_secs(3_000_000_000_000_000));
