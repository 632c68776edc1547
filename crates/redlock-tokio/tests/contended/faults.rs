//! Five nodes, and random faults of up to two of them at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redlock_tests::harness::{Cut, Random, Relay, Server};

/// Five servers, of which two are behind relays.
pub(crate) struct Nodes {
    nodes: Vec<Server>,
    relays: Vec<Option<Relay>>,
    /// How long a node without persistence stays down, in milliseconds.
    downtime: usize,
}

/// Each group has one thread, which causes one fault at a time. So there are never faults on more than two nodes.
const GROUPS: [&[usize]; 2] = [&[0, 1, 2], &[3, 4]];
/// Nodes without persistence.
const NOT_PERSISTENT: [usize; 2] = [2, 3];
/// Nodes behind relays.
const RELAYED: [usize; 2] = [1, 4];

impl Nodes {
    pub(crate) fn start(ttl: Duration) -> Self {
        let nodes: Vec<_> = (0..5)
            .map(|node| {
                Server::builder()
                    .appendonly(!NOT_PERSISTENT.contains(&node))
                    .start()
            })
            .collect();
        let relay = |(number, node): (usize, &Server)| {
            RELAYED
                .contains(&number)
                .then(|| Relay::start(node.address()))
        };
        let relays = nodes.iter().enumerate().map(relay).collect();
        let downtime = ttl + Duration::from_millis(200);
        Self {
            nodes,
            relays,
            downtime: usize::try_from(downtime.as_millis()).unwrap(),
        }
    }

    pub(crate) fn nodes(&self) -> &[Server] {
        &self.nodes
    }

    pub(crate) fn urls(&self) -> Vec<String> {
        let url = |(node, relay): (&Server, &Option<Relay>)| {
            relay.as_ref().map_or_else(|| node.url(), Relay::url)
        };
        self.nodes.iter().zip(&self.relays).map(url).collect()
    }
}

/// A fault of a node or of its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    Freeze,
    Kill,
    PauseClients,
    KillClients,
    FlushScripts,
    // Faults of the network.
    Delay,
    Close,
    Reset,
    BlackHole,
    DropReplies,
    Refuse,
}

use Fault::{
    BlackHole, Close, Delay, DropReplies, FlushScripts, Freeze, Kill, KillClients, PauseClients,
    Refuse, Reset,
};

const NODE_FAULTS: [Fault; 5] = [Freeze, Kill, PauseClients, KillClients, FlushScripts];
const NETWORK_FAULTS: [Fault; 6] = [Delay, Close, Reset, BlackHole, DropReplies, Refuse];

impl Fault {
    /// Starts the threads, which cause faults until `stop` is set. They return how often each fault occurred.
    pub(crate) fn start(
        nodes: &Arc<Nodes>,
        seed: u64,
        stop: &Arc<AtomicBool>,
    ) -> Vec<JoinHandle<Vec<(Self, usize)>>> {
        println!("faults are chosen with seed {seed}");
        let start_thread = |(number, group): (u64, &'static [usize])| {
            let (nodes, stop) = (Arc::clone(nodes), Arc::clone(stop));
            let mut random = Random::new(seed + number);
            thread::spawn(move || {
                let mut counts: Vec<_> = NODE_FAULTS
                    .iter()
                    .chain(&NETWORK_FAULTS)
                    .map(|&kind| (kind, 0))
                    .collect();
                while !stop.load(Ordering::Relaxed) {
                    let node = *random.one_of(group);
                    let relayed = nodes.relays[node].is_some() && random.below(2) == 0;
                    let kind = *random.one_of(if relayed {
                        &NETWORK_FAULTS[..]
                    } else {
                        &NODE_FAULTS[..]
                    });
                    kind.inject(&nodes, node, &mut random);
                    counts
                        .iter_mut()
                        .filter(|(other, _)| *other == kind)
                        .for_each(|(_, times)| *times += 1);
                    sleep(20 + random.below(200));
                }
                counts
            })
        };
        (0..).zip(GROUPS).map(start_thread).collect()
    }

    /// Causes this fault on a node, and returns when it is over.
    fn inject(self, nodes: &Nodes, number: usize, random: &mut Random) {
        let node = &nodes.nodes[number];
        let ask = |words: &[&str]| {
            redis::cmd(words[0])
                .arg(&words[1..])
                .exec(&mut node.connection())
                .unwrap();
        };
        let span = 50 + random.below(500);
        match self {
            Self::Freeze => {
                node.freeze();
                sleep(span);
                node.thaw();
            }
            Self::Kill => {
                node.kill();
                sleep(if NOT_PERSISTENT.contains(&number) {
                    nodes.downtime
                } else {
                    span
                });
                node.restart();
            }
            Self::PauseClients => {
                node.pause_all(Duration::from_millis(span as u64));
                sleep(span);
            }
            Self::KillClients => ask(&["CLIENT", "KILL", "TYPE", "normal"]),
            Self::FlushScripts => ask(&["SCRIPT", "FLUSH"]),
            Self::Delay
            | Self::Close
            | Self::Reset
            | Self::BlackHole
            | Self::DropReplies
            | Self::Refuse => {
                if let Some(relay) = &nodes.relays[number] {
                    self.inject_on_network(relay, span, random);
                }
            }
        }
    }

    fn inject_on_network(self, relay: &Relay, span: usize, random: &mut Random) {
        match self {
            Self::Delay => {
                let delay = Duration::from_millis(random.below(120) as u64);
                relay.delay_requests(delay);
                relay.delay_replies(delay);
                sleep(span);
                relay.delay_requests(Duration::ZERO);
                relay.delay_replies(Duration::ZERO);
            }
            Self::Close => relay.reset_all(),
            Self::Reset => relay.cut_replies_after(random.below(12), Cut::Reset),
            Self::BlackHole => relay.black_hole_existing(),
            Self::DropReplies => {
                relay.drop_replies(true);
                sleep(span);
                relay.drop_replies(false);
            }
            Self::Refuse => {
                relay.refuse(true);
                relay.reset_all();
                sleep(span);
                relay.refuse(false);
            }
            Self::Freeze
            | Self::Kill
            | Self::PauseClients
            | Self::KillClients
            | Self::FlushScripts => {}
        }
    }
}

fn sleep(millis: usize) {
    thread::sleep(Duration::from_millis(millis as u64));
}
