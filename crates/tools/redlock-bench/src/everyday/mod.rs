//! Counts the failures of small programs under ordinary faults, on servers with spare capacity.
//!
//! All libraries meet the same histories at the same time, through the same relays.

mod client;
mod history;
mod holders;
mod lateness;
mod network;
mod plain;
mod programs;
mod queue;
mod schedule;
mod tally;

use std::env;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use redlock_tests::harness::Server;
use tokio::task::{JoinSet, LocalSet};

use self::history::History;
use self::lateness::Lateness;
use self::network::Network;
use self::programs::{Program, Row};
use self::schedule::Schedule;
use crate::failure::Failure;
use crate::measure::open_files;
use crate::measure::runtime::in_one_thread;
use crate::measure::servers::servers;
use crate::options::{Group, Options};

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    for workload in Workload::ALL {
        if options.wants(Group::Everyday, workload.name, false) {
            open_files::allow(OPEN_FILES)?;
            in_one_thread(async { LocalSet::new().run_until(workload.run()).await })?;
        }
    }
    Ok(())
}

struct Workload {
    name: &'static str,
    nodes: usize,
    histories: u64,
    has_drops: bool,
}

impl Workload {
    const ALL: [Self; 4] = [
        Self {
            name: "one node, with drops",
            nodes: 1,
            histories: 100,
            has_drops: true,
        },
        Self {
            name: "one node, without drops",
            nodes: 1,
            histories: 100,
            has_drops: false,
        },
        Self {
            name: "three nodes, with drops",
            nodes: 3,
            histories: 50,
            has_drops: true,
        },
        Self {
            name: "three nodes, without drops",
            nodes: 3,
            histories: 50,
            has_drops: false,
        },
    ];

    async fn run(&self) -> Result<(), Failure> {
        let seeds = self.seeds()?;
        let servers: Rc<[Server]> = servers(self.nodes)?.into();
        let schedule = Schedule::starting_now();

        let mut networks = Vec::new();
        for seed in seeds.clone() {
            let mut history = History::draw(seed, schedule.span());
            if !self.has_drops {
                history.remove_drops();
            }
            networks.push(Rc::new(Network::new(history, &servers)));
        }

        let mut rows = Vec::new();
        for program in Program::ALL {
            for &kind in program.libraries(self.nodes) {
                let row = Row::new(program, kind, Rc::clone(&servers), networks.clone());
                rows.push(Rc::new(row));
            }
        }

        let (lateness, played) = tokio::join!(
            Lateness::measure_until(schedule.end(), &servers),
            play(&rows, &networks, schedule)
        );
        println!("\n{}; seeds {seeds:?}; {}", self.name, lateness?);
        played?;

        println!("{:<12}{:<10}{}", "program", "library", tally::HEAD);
        for row in rows {
            row.count_keys_left();
            row.print();
        }
        Ok(())
    }

    fn seeds(&self) -> Result<Range<u64>, Failure> {
        let first: u64 = match env::var("REDLOCK_FIRST_SEED") {
            Ok(text) => text.parse().map_err(|_| format!("not a seed: {text:?}"))?,
            Err(_) => 0,
        };
        Ok(first..first.saturating_add(self.histories))
    }
}

/// Runs the program of each row on each network, all at once.
async fn play(
    rows: &[Rc<Row>],
    networks: &[Rc<Network>],
    schedule: Schedule,
) -> Result<(), Failure> {
    let mut relays = JoinSet::new();
    let mut programs = JoinSet::new();
    for (index, network) in networks.iter().enumerate() {
        relays.spawn_local(Rc::clone(network).run());
        for row in rows {
            programs.spawn_local(Rc::clone(row).run(index, schedule));
        }
    }

    tokio::select! {
        Some(failed) = relays.join_next() => failed?,
        results = programs.join_all() => results.into_iter().collect(),
    }
}

/// The TTL of a leader, a contender and a claim.
const TTL: Duration = Duration::from_secs(10);

/// How long a call waits for a lease that is taken, or for an item.
const PATIENCE: Duration = Duration::from_secs(5);

/// The pause before a program asks again for a lease, an extension or an item. It is the default
/// retry delay of redlock and `rslock`.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Each connection takes three: one of its client, and two of its relay.
const OPEN_FILES: usize = 16_000;
