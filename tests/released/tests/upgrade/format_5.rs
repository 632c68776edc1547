//! A released program and a current one read what the other has written of the additions of format 5.

use redlock_tests::harness::{HANG_LIMIT, shared_primaries, unique, wait_until};

use crate::shared_queue::Shared;
use crate::support::Program;
use crate::{clean, programs};

/// Runs a test with the released worker first, and on another queue with the current one first.
fn in_both_orders(test: impl Fn(&Shared, &mut [Program; 2])) {
    for first in 0..2 {
        let shared = Shared::new();
        let new = Program::start(
            env!("CARGO_BIN_EXE_worker"),
            &[shared.node.url(), shared.name.clone()],
        );
        let mut workers = [shared.old_worker(), new];
        workers.swap(0, first);
        test(&shared, &mut workers);
        for worker in workers {
            worker.finish();
        }
    }
}

fn add_many(worker: &mut Program, ids: std::ops::Range<u32>) -> String {
    worker.ask(&format!(
        "add_many {}",
        Vec::from_iter(ids.map(|id| id.to_string())).join(" ")
    ))
}

/// The lists are too long for a search, so only the sequence numbers tell which items are lost.
#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn items_of_a_deleted_list_are_added_again() {
    in_both_orders(|shared, [first, second]| {
        assert_eq!(
            [add_many(first, 0..300), add_many(second, 0..300)],
            ["300", "0"]
        );
        shared.node.del(&format!("{{{}}}:ready", shared.name));
        assert_eq!(add_many(first, 300..600), "300");
        assert_eq!(
            [add_many(second, 0..600), add_many(first, 0..600)],
            ["300", "0"]
        );
        assert_eq!(first.ask("counts"), "600 0 0 0 0");
    });
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn suspects_go_one_at_a_time_and_delay_no_other_item() {
    in_both_orders(|shared, [first, second]| {
        add_many(first, 0..10);
        first.ask("drop 10");
        assert!(first.ask("claim").contains(" payload 2 "));
        wait_until("the suspects are put off", HANG_LIMIT, || {
            assert_eq!([first.ask("try"), second.ask("try")], ["none"; 2]);
            second.ask("counts") == "0 9 1 0 0"
        });
        first.ask("add delayed payload 1");
        assert!(second.ask("claim").starts_with("delayed "));
        second.ask("complete");
        first.ask("complete");
        for _ in 0..9 {
            assert!(second.ask("claim").contains(" payload 2 "));
            second.ask("complete");
        }
        shared.assert_empty();
    });
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn reason_that_is_cut_is_marked() {
    in_both_orders(|shared, [first, second]| {
        add_many(first, 0..1);
        first.ask("claim");
        first.ask(&format!("set_aside {}", "x".repeat(513)));
        let item = shared.new_worker().failed(1).unwrap().remove(0);
        assert_eq!(
            (item.reason, item.is_reason_cut),
            (Some("x".repeat(512).into()), true)
        );
        assert_eq!(
            [second.ask("failed"), second.ask("remove 0")],
            ["0 1", "true"]
        );
        shared.assert_empty();
    });
}

#[test]
#[ignore = "needs the released program: cargo xtask upgrade"]
fn probe_leaves_the_lease_of_the_other_program_alone() {
    let (nodes, resource) = (shared_primaries(1), unique("probed"));
    let (mut holder, mut other) = programs(&nodes);
    for token in ["held 1", "held 2"] {
        assert_eq!(holder.ask(&format!("try {resource}")), token);
        wait_until("the node is usable", HANG_LIMIT, || {
            other.ask(&format!("probe {resource}")) == "true"
        });
        assert_eq!(holder.ask("release"), "released");
        (holder, other) = (other, holder);
    }
    holder.finish();
    other.finish();
    clean(&nodes, &[resource]);
}
