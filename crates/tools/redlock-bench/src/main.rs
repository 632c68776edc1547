//! `cargo xtask bench`: measures what a lease costs, beside the bare commands and other libraries.
//!
//! The baseline, printed as `floor`, is the `redis` crate sending the same commands to all nodes in parallel, on one
//! multiplexed connection each, and waiting for a quorum. All subjects are measured in turn in the same run, on the
//! same servers. Each figure is given as a ratio to the baseline's, or to a round trip.

#![forbid(unsafe_code)]

mod blocking;
mod cluster;
mod core_rounds;
mod cycles;
mod failure;
mod fencing;
mod held;
mod holder_change;
mod instructions;
mod measure;
mod options;
mod plots;
mod semaphore;
mod subject;
mod waiting;
mod workers;

use blocking::Blocking;
use clap::Parser as _;
use cycles::workload::Workload;
use failure::Failure;
use fencing::Fencing;
use holder_change::HolderChange;
use measure::comparison;
use measure::cpu_latency::CpuWakeLock;
use measure::servers::servers;
use options::{Group, Options};
use workers::worker_process;

fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.split_first() {
        Some((role, arguments)) if role == worker_process::ROLE => worker_process::main(arguments),
        Some((role, arguments)) if role == instructions::ROLE => instructions::main(arguments),
        Some((role, arguments)) if role == core_rounds::ROLE => core_rounds::main(arguments),
        _ => run(&Options::parse()),
    }
}

fn run(options: &Options) -> Result<(), Failure> {
    if options.instructions {
        return instructions::count(options.check);
    }
    let wake_lock = CpuWakeLock::acquire();
    if let Err(error) = &wake_lock {
        println!("processors may sleep between commands, which moves the ratios: {error}");
    }
    for group in Group::ALL {
        match group {
            Group::Cycles => cycles(options)?,
            Group::Connections => cycles::connections::run(options)?,
            Group::HolderChange => holder_changes(options)?,
            Group::Waiting => waiting::growth::run(options)?,
            Group::Semaphore => semaphore::run(options)?,
            Group::Etcd => waiting::etcd::run(options)?,
            Group::Cluster => cluster::run(options)?,
            Group::Fencing => fencing(options)?,
            Group::Blocking => blocking(options)?,
            Group::Held => held_leases(options)?,
        }
    }

    // This comes last, because its subscriber cannot be removed.
    if options.wants(Group::Cycles, Workload::IN_SPAN.name) {
        println!("\n{}", comparison::head());
        cycles::compare(&Workload::IN_SPAN, &servers(1)?, options.rounds())?;
    }
    Ok(())
}

fn cycles(options: &Options) -> Result<(), Failure> {
    let wanted = |workload: &Workload| options.wants(Group::Cycles, workload.name);
    let rounds = options.rounds();
    let mut head = Head::new(comparison::head());
    let mut rows = Vec::new();
    for workload in Workload::ALL.iter().filter(|workload| wanted(workload)) {
        head.print();
        rows.push((
            workload.name,
            cycles::compare(workload, &servers(workload.nodes)?, rounds)?,
        ));
    }
    if rows.len() == Workload::ALL.len() {
        plots::svg::save("cycles.svg", &plots::cycles::draw(&rows)?)?;
    }
    Ok(())
}

fn held_leases(options: &Options) -> Result<(), Failure> {
    if options.wants(Group::Held, held::NAME) {
        println!("\n{}", held::HEAD);
        let [server] = &servers(1)?[..] else {
            return Err("one node".into());
        };
        held::run(server)?;
    }

    if options.wants(Group::Held, held::restart::NAME) {
        println!("\n{}", held::restart::HEAD);
        held::restart::run()?;
    }
    Ok(())
}

fn holder_changes(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(holder_change::HEAD.to_owned());
    for workload in HolderChange::ALL {
        if options.wants(Group::HolderChange, workload.name) {
            head.print();
            workload.run(&servers(workload.nodes)?)?;
        }
    }
    Ok(())
}

fn fencing(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(fencing::HEAD.to_owned());
    for workload in Fencing::ALL {
        if options.wants(Group::Fencing, workload.name) {
            head.print();
            workload.run(&servers(workload.nodes)?)?;
        }
    }
    Ok(())
}

fn blocking(options: &Options) -> Result<(), Failure> {
    let mut head = Head::new(blocking::head());
    for workload in Blocking::ALL {
        if options.wants(Group::Blocking, workload.name) {
            head.print();
            workload.run(&servers(workload.nodes)?, options.rounds())?;
        }
    }
    Ok(())
}

/// The head of a table, printed before the table's first line.
struct Head(Option<String>);

impl Head {
    const fn new(text: String) -> Self {
        Self(Some(text))
    }

    fn print(&mut self) {
        if let Some(text) = self.0.take() {
            println!("\n{text}");
        }
    }
}
