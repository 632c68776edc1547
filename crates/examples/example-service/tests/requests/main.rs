//! Sends requests to processes of the service that share a real server.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a test fails by panicking"
)]

mod alerts;
mod blocking_work;
mod database;
mod deploys;
mod guide;
mod log;
mod outages;
mod outliving;
mod own_error;
mod payments;
mod prometheus;
mod service;

use std::assert_matches;
use std::process::Command;
use std::thread;
use std::time::Duration;

use log::Log;
use prometheus::Scrapes;
use redlock_tests::harness::{HANG_LIMIT, Relay, own_servers, unused_address, wait_until};
use rustix::process::Signal;
use service::{Service, key_of};

const JOB_KEY: &str = "lock:reminders";
const LEADER_KEY: &str = "lock:importer";

#[test]
fn order_is_shipped_by_one_request_at_a_time() {
    let Some(nodes) = own_servers(1) else { return };
    // Both processes write to one pipe, so the order of their lines is known.
    let log = Log::new();
    let services = [(); 2].map(|()| Service::start(&nodes[0].url(), &log));
    let statuses = thread::scope(|scope| {
        let requests = services
            .each_ref()
            .map(|service| scope.spawn(|| service.ship(42).status));
        requests.map(|request| request.join().unwrap())
    });

    // On a slow machine, the second request may begin after the first one has ended.
    assert_matches!(statuses, [200, 409] | [409, 200] | [200, 200]);
    assert!(log.next("order=42").contains("packing"));
    assert!(log.next("order=42").contains("shipped"));
    assert!(!log.so_far().contains("packing"));
}

#[test]
fn locked_order_is_a_conflict() {
    let Some(nodes) = own_servers(1) else { return };
    nodes[0].set_px(&key_of(42), "another client", HANG_LIMIT * 2);
    let service = Service::start(&nodes[0].url(), &Log::new());

    let reply = service.ship(42);
    assert_eq!(
        (reply.status, reply.header("retry-after")),
        (409, Some("5")),
        "{reply:?}"
    );
    assert_eq!(service.ship(43).status, 200);
}

#[test]
fn committed_order_is_shipped_although_its_lease_was_lost() {
    let Some(nodes) = own_servers(1) else { return };
    let service = Service::start(&nodes[0].url(), &Log::new());
    let ship_and_replace_key = |order| {
        let key = key_of(order);
        thread::scope(|scope| {
            let request = scope.spawn(|| service.ship(order));
            wait_until("the order is locked", HANG_LIMIT, || {
                nodes[0].get(&key).is_some()
            });

            // The work takes 2 s. The pause keeps the service from noticing before it ends.
            thread::sleep(Duration::from_millis(1_700));
            nodes[0].set(&key, "another client");
            nodes[0].pause_all(Duration::from_millis(500));
            request.join().unwrap()
        })
    };
    let losses =
        || service.metric("redlock_already_expired_total") + service.metric("redlock_lost_total");

    // On a slow machine, the key may be replaced too early or too late.
    let order = (1..10).find(|&order| {
        let losses_before = losses();
        let is_shipped = ship_and_replace_key(order).status == 200;
        is_shipped && losses() > losses_before
    });
    assert_eq!(
        database::query(&format!(
            "SELECT state FROM orders WHERE id = {}",
            order.unwrap()
        )),
        ["shipped"]
    );
}

#[test]
fn job_runs_in_one_process() {
    let Some(nodes) = own_servers(1) else { return };
    let logs = [Log::new(), Log::new()];
    let [first, second] = logs
        .each_ref()
        .map(|log| (Service::start(&nodes[0].url(), log), log));
    let has_lease = |service: &Service| service.metric("redlock_acquired_total") > 0.0;
    wait_until("one has the lease", HANG_LIMIT, || {
        has_lease(&first.0) || has_lease(&second.0)
    });
    let (active, standby) = if has_lease(&first.0) {
        (first, second)
    } else {
        (second, first)
    };
    active.1.next("reminded");
    active.0.signal(Signal::TERM);
    active.0.finish();
    assert!(!standby.1.so_far().contains("reminded"));

    // The lock outlasts its process. Deleting it stands for the end of the interval.
    assert!(nodes[0].del(JOB_KEY));
    standby.1.next("reminded");
}

#[test]
fn metrics_can_be_parsed() {
    let Some(nodes) = own_servers(1) else { return };
    // Keeps the job's lease out of the metrics.
    nodes[0].set_px(JOB_KEY, "another client", HANG_LIMIT * 2);
    let service = Service::start(&nodes[0].url(), &Log::new());
    assert_eq!(service.ship(42).status, 200);

    let reply = service.request("GET /metrics");
    assert_eq!(
        reply.header("content-type"),
        Some("text/plain; version=0.0.4")
    );
    prometheus::check_metrics(&reply.body);
    let count = service.metric("redlock_hold_seconds_count");
    assert_eq!(
        service.metric("redlock_hold_seconds_bucket{le=\"+Inf\"}"),
        count
    );
    // The work takes 2 s.
    assert_eq!(service.metric("redlock_hold_seconds_bucket{le=\"1\"}"), 0.0);
    assert!(service.metric("redlock_hold_seconds_sum") >= 2.0);
    assert!(service.metric("redlock_wait_seconds_count") >= 1.0);
    assert_eq!(service.metric("redlock_released_total"), 1.0);
}

#[test]
fn handler_that_hangs_fires_an_alert_and_the_leader_beside_it_does_not() {
    let Some(nodes) = own_servers(1) else { return };
    // Keeps the job's lease out of the metrics.
    nodes[0].set_px(JOB_KEY, "another client", HANG_LIMIT * 4);
    let (log, mut scrapes) = (Log::new(), Scrapes::default());
    let mut command = Command::new(env!("CARGO_BIN_EXE_example-service"));
    command.env("IMPORT", "1");
    let service = Service::start_command(command, &nodes[0].url(), &log);
    log.next("imports new orders");
    let age = || service.metric("redlock_oldest_lease_seconds");
    assert_eq!(age(), 0.0);

    let blocker = database::Blocker::start("TRIGGER slow BEFORE UPDATE ON orders");
    let _request = service.send("POST /orders/42/ship");
    wait_until("the lease is old", HANG_LIMIT, || age() >= 10.0);
    let name = format!("redlock_oldest_lease_info{{resource=\"{}\"}}", key_of(42));
    assert_eq!(service.metric(&name), 1.0);
    prometheus::check_metrics(&service.request("GET /metrics").body);
    scrapes.take(&service, 2, &["RedlockLeaseHeldLong"]);

    drop(blocker);
    wait_until("the lease has ended", HANG_LIMIT, || age() == 0.0);
    assert!(!service.request("GET /metrics").body.contains(&name));
    scrapes.take(&service, 2, &[]);
    scrapes.turn_seconds_into_minutes("redlock_oldest_lease_seconds");
    scrapes.check_alerts();

    assert!(nodes[0].get(LEADER_KEY).is_some());
    service.signal(Signal::TERM);
    service.finish();
    assert_eq!(nodes[0].get(LEADER_KEY), None);
}

#[test]
fn name_of_a_node_is_escaped_in_metrics() {
    let service = Service::start("redis+unix:///no/such/a%22b%5Cc", &Log::new());
    prometheus::check_metrics(&service.request("GET /metrics").body);
    assert_eq!(
        service.metric(r#"redlock_node_state{node="unix:/no/such/a\"b\\c",state="down"}"#),
        1.0
    );
}

#[test]
fn slow_node_shows_in_its_reply_time() {
    let Some(nodes) = own_servers(3) else { return };
    let relay = Relay::start(nodes[0].address());
    let urls = [relay.url(), nodes[1].url(), nodes[2].url()];
    let service = Service::start(&urls.join(","), &Log::new());

    let series = format!("redlock_node_reply_seconds{{node=\"{}\"}}", relay.address());
    wait_until("the node has replied", HANG_LIMIT, || {
        service.request("GET /metrics").body.contains(&series)
    });
    prometheus::check_metrics(&service.request("GET /metrics").body);

    relay.delay_replies(Duration::from_millis(150));
    wait_until("the node is slow", HANG_LIMIT, || {
        service.metric(&series) >= 0.15
    });

    relay.delay_replies(Duration::ZERO);
    wait_until("the node is quick", HANG_LIMIT, || {
        service.metric(&series) < 0.15
    });
}

#[test]
fn running_request_ends_before_the_process() {
    let Some(nodes) = own_servers(1) else { return };
    for signal in [Signal::TERM, Signal::INT] {
        database::query("UPDATE orders SET state = 'paid'");
        let service = Service::start(&nodes[0].url(), &Log::new());
        thread::scope(|scope| {
            let request = scope.spawn(|| service.ship(42));
            wait_until("the order is locked", HANG_LIMIT, || {
                nodes[0].get(&key_of(42)).is_some()
            });
            service.begin_stop(signal);
            assert_eq!(request.join().unwrap().status, 200);
        });
        service.finish();
        nodes[0].del(JOB_KEY);
        assert_eq!(nodes[0].keys_matching("*"), ["lock:{orders}:fence"]);
    }
}

#[test]
fn missing_redis_is_named() {
    let service = Service::start(&format!("redis://{}", unused_address()), &Log::new());
    let reply = service.ship(42);
    assert_eq!(
        (reply.status, reply.header("retry-after")),
        (503, Some("5")),
        "{reply:?}"
    );
    assert_eq!(reply.body, "Redis is not available\n");
    service.signal(Signal::TERM);
    service.finish();
}
