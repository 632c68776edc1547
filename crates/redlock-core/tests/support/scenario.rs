//! Generates the steps of a world, as values that proptest can shrink.
//!
//! A fuzzer learns which bytes lead somewhere. Here weights do that: most replies say yes, and little time passes.

use std::iter::repeat_n;

use proptest::array::uniform;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::lease_events::choices::bytes::Bytes;
use crate::lease_events::choices::setup::{self, Setup};
use crate::lease_events::choices::step::{self, Kind};
use crate::lease_events::settle::settle;
use crate::lease_events::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nodes {
    /// Honest, and messages are late or reordered.
    BehindDelays,
    /// Honest, and messages may also be lost.
    BehindLosses,
    /// Any reply may come.
    Arbitrary,
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    nodes: Nodes,
    setup: [u8; 32],
    steps: Vec<Step>,
}

/// The bytes that choose these replies.
const YES: u8 = 0;
const NO: u8 = 4;

/// A kind, and the bytes for its client, its first detail and its replies.
type Step = (Kind, [u8; 2], [u8; 10]);

impl Scenario {
    /// Plays the scenario with all checks, and calls `observe` after each step.
    pub(crate) fn play(&self, mut observe: impl FnMut(Kind, &World)) {
        let setup = setup::decode(&mut Bytes::new(&self.setup));
        let setup_nodes = setup.nodes.len() as u8;
        let mut world = World::new(&Setup {
            honest: self.nodes != Nodes::Arbitrary,
            ..setup
        });
        // Different counters make it more likely that the nodes give different numbers.
        for (honest, counter) in world
            .nodes
            .iter_mut()
            .flatten()
            .zip(["1", "2", "3", "4", "5"])
        {
            honest.node.set(world.now, "fence", counter, None);
        }
        // If there is a node with this bit, its commands pile up, so that they can overtake each other.
        let slow_node = 2 << (self.setup[31] % 3);
        for &(kind, [client, detail], replies) in &self.steps {
            let (mask, most_nodes) = (replies[9], 0xe0 | ((replies[8] | replies[9]) & !slow_node));
            let replies = replies.map(|byte| if byte < 176 { byte % 2 } else { byte });
            let mut run = |kind, client: u8, detail| {
                // Most requests and hints get their replies at once, from most nodes.
                let asks = matches!(
                    kind,
                    Kind::Acquire
                        | Kind::Extend
                        | Kind::Release
                        | Kind::Hint
                        | Kind::HintWithFullTimeout
                        | Kind::TakeOver
                        | Kind::Restart
                        | Kind::MissingKey
                );
                let sweeps = repeat_n(
                    (Kind::ReplyToOldest, most_nodes),
                    if asks && client >= 64 { 3 } else { 0 },
                );
                let admission = (client >= 32).then_some((Kind::Admit, 0));
                for (kind, detail) in [(kind, detail)].into_iter().chain(admission).chain(sweeps) {
                    step::run(
                        &mut world,
                        kind,
                        &mut Bytes::new(&[&[client, detail][..], &replies].concat()),
                    );
                    observe(kind, &world);
                }
            };
            match kind {
                // The check gets the reply that the key is missing, if replies are arbitrary.
                Kind::Restart | Kind::MissingKey if detail >= 64 => {
                    let node = 1 << (detail % setup_nodes);
                    let bytes = [client, detail];
                    step::run(&mut world, kind, &mut Bytes::new(&bytes));
                    observe(kind, &world);
                    for reply in [NO, YES] {
                        let bytes = [client, node, reply];
                        step::run(&mut world, Kind::ReplyToOldest, &mut Bytes::new(&bytes));
                        observe(Kind::ReplyToOldest, &world);
                    }
                }
                Kind::LoseRequest | Kind::LoseReply if self.nodes == Nodes::BehindDelays => {}
                Kind::ReplyToOldest | Kind::Hint | Kind::HintWithFullTimeout => {
                    run(kind, client, detail | mask);
                }
                Kind::PassMillis if detail < 240 => run(kind, client, detail % 8),
                Kind::Release if detail >= 128 => {
                    run(kind, client, detail);
                    (1..3).for_each(|other| run(Kind::Hint, client.wrapping_add(other), u8::MAX));
                }
                _ => run(kind, client, detail),
            }
        }
        settle(world);
    }
}

pub(crate) fn scenario(nodes: Nodes) -> impl Strategy<Value = Scenario> {
    // Each kind is as frequent as for the fuzzer, and these come on top.
    let frequent = [
        (Kind::Acquire, 4),
        (Kind::Extend, 3),
        (Kind::Release, 1),
        (Kind::Hint, 4),
        (Kind::ReplyToOldest, 1),
        (Kind::ReplyToOne, 3),
        (Kind::PassToTimer, 1),
        (Kind::Restart, 1),
        (Kind::MissingKey, 1),
        (Kind::ExecuteAndDefer, 1),
    ];
    let frequent: Vec<_> = frequent
        .into_iter()
        .flat_map(|(kind, weight)| repeat_n(kind, weight))
        .collect();
    let usual = any::<u8>().prop_map(|byte| Kind::decode(&mut Bytes::new(&[byte])).unwrap());
    let kind = prop_oneof![4 => usual, 8 => select(frequent), 1 => select(&Kind::OF_DRIVER[..])];
    let steps = vec((kind, uniform(any::<u8>()), uniform(any::<u8>())), 20..200);
    (uniform(any::<u8>()), steps).prop_map(move |(setup, steps)| Scenario {
        nodes,
        setup,
        steps,
    })
}
