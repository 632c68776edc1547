//! Plays the routine operations of `docs/operations.md` on real servers, under one load and with one judge.
//!
//! `REDLOCK_LONG` chooses their [long form](form). `--nocapture` prints the time of each step.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod access;
mod evidence;
mod form;
mod load;
mod paused;
mod planned;
mod repeated;
mod shared;
mod steps;

use std::collections::BTreeSet;

use redlock_tests::harness::may_own_servers;
use redlock_tests::manual;

/// Makes a test of each function in `steps`, and lists them in `DRILLS`.
macro_rules! drills {
    ($($deployment:ident: $($operation:ident),+;)+) => {
        const DRILLS: &[(&str, &str)] = &[$($((stringify!($deployment), stringify!($operation))),+),+];
        $(mod $deployment {
            $(#[test]
            fn $operation() {
                for _ in 0..crate::rounds(1) {
                    crate::steps::$deployment::$operation();
                }
            })+
        })+
    };
}

drills! {
    one_redis: replace_a_client, restart_a_server, add_and_remove_a_replica, change_a_password,
        replace_a_certificate, move_a_name;
    several_nodes: replace_a_client, restart_a_server, add_and_remove_a_replica, rolling_maintenance,
        change_a_password, replace_a_certificate, move_a_name;
    sentinel: replace_a_client, restart_a_server, planned_failover, add_and_remove_a_replica,
        add_and_remove_a_sentinel, rolling_maintenance, change_a_password, replace_a_certificate, move_a_name;
    cluster: replace_a_client, restart_a_server, planned_failover, resharding, add_and_remove_a_replica,
        add_and_remove_a_shard, rolling_maintenance, change_a_password, replace_a_certificate, move_a_name;
    etcd: replace_a_client, restart_a_server, planned_failover, add_and_remove_a_replica, rolling_maintenance,
        change_a_password, replace_a_certificate, move_a_name;
}

const MANUAL: &str = include_str!("../../docs/operations.md");

/// Returns how often a test plays its steps. Returns 0, and reports the test as not run, if it may not start servers.
fn rounds(long: usize) -> usize {
    match (may_own_servers(), form::is_long()) {
        (false, _) => 0,
        (true, false) => 1,
        (true, true) => {
            std::env::var("REDLOCK_ROUNDS").map_or(long, |most| long.min(most.parse().unwrap()))
        }
    }
}

#[test]
fn table_and_drills_have_the_same_cells() {
    let name = |text: &str| {
        text.trim()
            .replace("DNS ", "")
            .to_lowercase()
            .replace(' ', "_")
    };
    let deployments: BTreeSet<_> = DRILLS
        .iter()
        .map(|(deployment, _)| (*deployment).to_owned())
        .collect();
    let (mut cells, mut played, mut operation) = (BTreeSet::new(), BTreeSet::new(), String::new());
    for row in &manual::table(MANUAL.split_once("## Routine operations").unwrap().1)[1..] {
        if !row[0].is_empty() {
            operation = name(&row[0]);
        }
        let named = if row[1] == "all" {
            deployments.clone()
        } else {
            row[1].split(',').map(name).collect()
        };
        for deployment in named {
            assert!(deployments.contains(&deployment), "{row:?}");
            let cell = (deployment, operation.clone());
            assert!(cells.insert(cell.clone()), "{cell:?} has two rows");
            if !["Does not apply", "Not safe: "]
                .iter()
                .any(|start| row[2].starts_with(start))
            {
                played.insert(cell);
            }
        }
    }
    let drills = DRILLS
        .iter()
        .map(|&(deployment, operation)| (deployment.to_owned(), operation.to_owned()));
    assert_eq!(played, drills.collect());
    let operations: BTreeSet<_> = cells.iter().map(|(_, operation)| operation).collect();
    assert_eq!(
        cells.len(),
        operations.len() * deployments.len(),
        "an operation lacks a deployment"
    );
}
