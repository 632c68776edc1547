//! Lets clients with `Config::default()` contend on stock servers, through one fault at a time.
//!
//! Each test fails if two clients work under one lock at once, or if locking does not go on. It
//! prints how many leases were held and lost, by fault and reason.
//!
//! The short form has a few fixed faults. With `REDLOCK_LONG`, each deployment gets all of them for
//! 10 minutes, or for `REDLOCK_SOAK_MINUTES`:
//!
//! ```sh
//! REDLOCK_SOAK_MINUTES=30 cargo xtask test --long soak
//! ```
//!
//! `REDLOCK_FIRST_SEED` decides the order of the faults, and the lengths of holds and pauses. It
//! does not decide the timing of the servers, so a failure may take several runs to repeat.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod cache;
mod clients;
mod deployments;
mod fault;
mod record;
mod schedule;
mod tally;
mod waiting;

use std::{env, thread};

use redlock_tests::harness::{Random, may_own_servers};

use crate::clients::Clients;
use crate::deployments::{Deployment, OneServer, Sentinel, Shard};
use crate::fault::Fault;
use crate::record::Record;
use crate::schedule::Schedule;
use crate::waiting::poll;

#[test]
fn one_server_has_no_overlap_and_makes_progress() {
    soak::<OneServer>(&[Fault::CrashWithOldSnapshot]);
}

#[test]
fn sentinel_has_no_overlap_and_makes_progress() {
    soak::<Sentinel>(&[Fault::PlannedFailover, Fault::FrozenReplica]);
}

#[test]
fn cluster_has_no_overlap_and_makes_progress() {
    soak::<Shard>(&[Fault::FullCache]);
}

/// Runs the soak on a new deployment. `short_form` has the faults of the short form.
fn soak<D: Deployment>(short_form: &[Fault]) {
    if !may_own_servers() {
        return;
    }

    let seed = env::var("REDLOCK_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut random = Random::new(seed);
    println!("REDLOCK_FIRST_SEED={seed}");

    let deployment = D::start();
    deployment.wait_until_healthy();
    cache::stock(deployment.primary());

    let record = Record::new();
    let clients = Clients::start(&deployment.url(), &record, &mut random);
    wait_for_progress(&record);

    for (pause, fault) in Schedule::new(short_form, random.number()) {
        thread::sleep(pause);

        record.begin_fault(fault);
        fault.inject(&deployment, &mut random);
        deployment.wait_until_healthy();

        wait_for_progress(&record);
        record.check();
    }

    clients.stop();
    record.check();
    record.check_each_lock_was_held();
}

/// Waits until each long-running client has acquired another lease.
fn wait_for_progress(record: &Record) {
    let before = record.leases_by_client();

    poll("each client acquires a lease", || {
        let after = record.leases_by_client();
        before
            .iter()
            .zip(after)
            .all(|(before, after)| after > *before)
    });
}
