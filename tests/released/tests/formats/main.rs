//! Each stored format opens with the current crates, and these store the current format.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

mod entry;
mod fixture;
mod leases;
mod queues;
mod stores;
#[allow(dead_code, reason = "other tests share this helper")]
#[path = "../support/mod.rs"]
mod support;
mod written;

use redlock_tests::harness::may_shift_clocks;

use self::fixture::Loaded;

const CURRENT_FORMAT: u32 = 5;

#[tokio::test(flavor = "multi_thread")]
async fn format_1_opens() {
    opens(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_2_opens() {
    opens(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_3_opens() {
    opens(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_4_opens() {
    opens(4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn format_5_opens() {
    opens(5).await;
}

/// Stores the fixture of a format, and uses all that this format and the earlier ones have.
async fn opens(format: u32) {
    if !may_shift_clocks() {
        return;
    }
    let stored = Loaded::start(format);

    leases::owner_tokens_exclude(&stored).await;
    leases::counter_goes_on(&stored, "fenced").await;

    if format >= 2 {
        leases::counter_goes_on(&stored, "clocked").await;
        queues::items_are_counted_and_listed(&stored).await;
    }
    if format >= 3 {
        leases::labels_are_read(&stored).await;
        leases::tickets_are_taken_over(&stored).await;
        leases::waiter_joins_the_line_on_redis(&stored);
        leases::waiter_joins_the_line_on_etcd(&stored);
        queues::ready_and_due_items_take_turns(&stored).await;
    }
    if format >= 4 {
        queues::reason_is_read(&stored, "reasons", "too large", false).await;
        queues::suspect_waits_for_the_claim_of_another(&stored).await;
    }
    if format >= 5 {
        queues::reason_is_read(&stored, "long-reasons", &"x".repeat(512), true).await;
        queues::suspect_lets_an_item_pass(&stored).await;
        queues::update_keeps_the_sequence_number(&stored).await;
        leases::probe_uses_the_stored_key(&stored).await;
    }

    // These come last, because they let all claims expire.
    if format >= 2 {
        queues::each_item_is_completed(&stored).await;
    }
    if format >= 3 {
        queues::updated_item_begins_again(&stored).await;
    }
}
