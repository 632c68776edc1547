//! `/health` and the alerts while Redis is stopped, frozen, full, failed over and started again.
//!
//! Prometheus is told that scrapes are 35 s apart. So an alert that waits for one minute fires at the third scrape, one
//! that waits for two at the fifth, and one that waits for ten at the nineteenth. One that looks back for
//! five minutes ends after eight.
//!
//! These tests run alone, because `/health` must be right within a second, and each probe has 500 ms.

use std::assert_matches;
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{
    HANG_LIMIT, SentinelDeployment, Server, Stopwatch, may_own_servers, own_servers, wait_until,
};

use crate::log::Log;
use crate::prometheus::{Scrapes, check_metrics};
use crate::service::{Service, key_of};

type Step = fn(&Server);

#[test]
fn serial_one_redis_is_busy_stopped_frozen_and_full() {
    if !may_own_servers() {
        return;
    }
    let (server, log) = (Server::builder().start(), Log::new());
    let (service, mut scrapes) = start(&server.url(), &log);
    server.set(&key_of(1), "another client");
    for _ in 0..5 {
        assert_eq!(service.ship(1).status, 409);
        scrapes.take(&service, 1, &[]);
    }
    assert_eq!(
        ["taken", "unreachable"].map(|it| service.metric(&format!("redlock_{it}_total"))),
        [5.0, 0.0]
    );

    let outages: [(_, Step, Step, _); 2] = [
        (
            "stopped",
            Server::shut_down,
            Server::restart,
            "connection refused",
        ),
        ("frozen", Server::freeze, Server::thaw, "answer"),
    ];
    for (outage, begin, end, cause) in outages {
        begin(&server);
        expect_health(&service, outage, 503, &["down for", cause]);
        scrapes.take(&service, 2, &[]);
        assert_eq!(service.ship(2).status, 503);
        scrapes.take(&service, 2, &["RedlockUnusable"]);
        end(&server);
        expect_health(
            &service,
            &format!("{outage}, and back"),
            200,
            &[": connected"],
        );
        scrapes.take(&service, 5, &[]);
    }
    // The outages follow each other so closely that the log has them as one.
    assert!(log.next("node is down").contains("WARN"));
    assert!(log.next("node is back").contains("WARN"));
    assert_eq!(
        ["taken", "unreachable"].map(|it| service.metric(&format!("redlock_{it}_total"))),
        [5.0, 2.0]
    );

    // Fifteen minutes later, the earlier outages count in no rule.
    scrapes.take(&service, 27, &[]);
    server.config_set("maxmemory", "1");
    expect_health(&service, "full", 503, &["down for", "OOM"]);
    assert!(log.next("node is refusing leases").contains("OOM"));
    assert_eq!(service.ship(2).status, 503);
    scrapes.take(&service, 2, &[]);
    scrapes.take(&service, 2, &["RedlockUnusable"]);
    server.config_set("maxmemory", "0");
    expect_health(&service, "with room again", 200, &[": connected"]);
    assert!(log.next("node is granting leases again").contains("WARN"));
    scrapes.take(&service, 1, &[]);

    thread::scope(|scope| {
        let request = scope.spawn(|| service.ship(3));
        wait_until("the order is locked", HANG_LIMIT, || server.del(&key_of(3)));
        // On a slow machine, the order may be shipped before the service notices.
        assert_matches!(request.join().unwrap().status, 503 | 200);
    });
    scrapes.take(&service, 8, &["RedlockLeaseLost"]);
    scrapes.take(&service, 1, &[]);
    scrapes.check_alerts();
}

#[test]
fn serial_three_nodes_lose_one_and_then_their_majority() {
    let Some(nodes) = own_servers(3) else { return };
    let urls: Vec<_> = nodes.iter().map(|node| node.url()).collect();
    let (service, mut scrapes) = start(&urls.join(","), &Log::new());
    let [first, second] = [0, 1].map(|index| nodes[index].public_address());

    nodes[0].freeze();
    expect_health(
        &service,
        "one of three frozen",
        200,
        &[&format!("{first}: down")],
    );
    scrapes.take(&service, 4, &[]);
    scrapes.take(&service, 2, &["RedlockNodeDown"]);
    nodes[1].kill();
    expect_health(
        &service,
        "a second killed",
        503,
        &[&format!("{first}: down"), &format!("{second}: down")],
    );
    scrapes.take(&service, 2, &[]);
    scrapes.take(&service, 1, &["RedlockUnusable"]);
    nodes[1].restart();
    nodes[0].thaw();
    expect_health(
        &service,
        "both back",
        200,
        &[
            &format!("{first}: connected"),
            &format!("{second}: connected"),
        ],
    );
    scrapes.take(&service, 5, &[]);
    scrapes.check_alerts();
}

#[test]
fn serial_one_of_three_nodes_is_full_beside_an_idle_service() {
    let Some(nodes) = own_servers(3) else { return };
    let urls: Vec<_> = nodes.iter().map(|node| node.url()).collect();
    let (service, mut scrapes) = start(&urls.join(","), &Log::new());
    let full = nodes[0].public_address();

    nodes[0].config_set("maxmemory", "1");
    expect_health(
        &service,
        "one of three full",
        200,
        &[&format!("{full}: down"), "OOM"],
    );
    assert_eq!(
        service.metric(&format!(
            r#"redlock_node_down_info{{node="{full}",reason="OOM"}}"#
        )),
        1.0
    );
    check_metrics(&service.request("GET /metrics").body);
    scrapes.take(&service, 4, &[]);
    scrapes.take(&service, 2, &["RedlockNodeDown"]);
    nodes[0].config_set("maxmemory", "0");
    expect_health(
        &service,
        "with room again",
        200,
        &[&format!("{full}: connected")],
    );
    scrapes.take(&service, 2, &[]);
    scrapes.check_alerts();
}

#[test]
fn serial_planned_failover_under_requests_fires_no_critical_alert() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    let (service, mut scrapes) = start(&deployment.url(), &Log::new());
    deployment.begin_failover(0);
    // A request may fail, which with so little traffic is a large share.
    println!(
        "a request during the failover gets {}",
        service.ship(1).status
    );
    let new = deployment.all_servers()[deployment.wait_for_another_primary(0)].address();
    expect_health(
        &service,
        "failed over",
        200,
        &[&format!("(primary {new}): connected")],
    );
    scrapes.take(&service, 8, &["RedlockPrimaryChanged"]);
    // The scrapes stand for minutes, in which the replicas follow the new primary.
    wait_until("the node is protected", HANG_LIMIT, || {
        let metrics = service.request("GET /metrics").body;
        let is_off =
            |line: &str| line.starts_with("redlock_node_unprotected") && line.ends_with(" 1");
        !metrics.lines().any(is_off)
    });
    scrapes.take(&service, 20, &[]);
    scrapes.check_alerts();
}

#[test]
fn serial_primary_is_killed_and_failed_over() {
    if !may_own_servers() {
        return;
    }
    let deployment =
        SentinelDeployment::builder().down_after(SentinelDeployment::SHORTEST_DOWN_AFTER);
    // After a split vote of the sentinels, the next one must come before the test gives up.
    let deployment = deployment.failover_timeout(Duration::from_secs(2)).start();
    let (service, mut scrapes) = start(&deployment.url(), &Log::new());
    let primary =
        |index: usize| format!("(primary {}): ", deployment.all_servers()[index].address());
    expect_health(
        &service,
        "behind sentinels",
        200,
        &[&(primary(0) + "connected")],
    );

    deployment.all_servers()[0].kill();
    expect_health(&service, "primary killed", 503, &[&(primary(0) + "down")]);
    scrapes.take(&service, 1, &[]);
    let new = deployment.wait_for_another_primary(0);
    expect_health(
        &service,
        "failed over",
        200,
        &[&(primary(new) + "connected")],
    );
    check_metrics(&service.request("GET /metrics").body);
    scrapes.take(&service, 8, &["RedlockPrimaryChanged"]);

    deployment.all_servers()[0].restart();
    expect_health(
        &service,
        "old primary started again",
        200,
        &[&(primary(new) + "connected")],
    );
    scrapes.take(&service, 2, &[]);
    scrapes.check_alerts();
}

#[test]
fn serial_server_needs_no_replica_until_it_has_had_one() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = [(); 2].map(|()| Server::builder().direct().start());
    let (service, mut scrapes) = start(&primary.url(), &Log::new());
    let is_in_state = |hazard: &str, state: &str| {
        let node = primary.public_address();
        let labels = format!(r#"node="{node}",hazard="{hazard}",state="{state}""#);
        service.metric(&format!("redlock_node_protection{{{labels}}}")) == 1.0
    };
    let ship_until_failover_is = |state| {
        wait_until(state, HANG_LIMIT, || {
            service.ship(1);
            is_in_state("failover", state)
        });
    };

    assert!(is_in_state("restart", "in-force"));
    assert!(is_in_state("failover", "not-needed"));
    assert!(is_in_state("eviction", "not-needed"));
    scrapes.take(&service, 20, &[]);

    replica.follow(&primary);
    ship_until_failover_is("in-force");
    scrapes.take(&service, 2, &[]);

    replica.kill();
    ship_until_failover_is("off");
    check_metrics(&service.request("GET /metrics").body);
    scrapes.take(&service, 18, &[]);
    scrapes.take(&service, 2, &["RedlockProtectionOff"]);

    replica.restart();
    replica.follow(&primary);
    ship_until_failover_is("in-force");
    scrapes.take(&service, 2, &[]);
    scrapes.check_alerts();
}

/// Starts a process, and waits until its job has run. From then on it is idle.
fn start(urls: &str, log: &Log) -> (Service, Scrapes) {
    let (service, mut scrapes) = (Service::start(urls, log), Scrapes::default());
    wait_until("the job has run", HANG_LIMIT, || {
        service.metric("redlock_released_total") > 0.0
    });
    scrapes.take(&service, 2, &[]);
    (service, scrapes)
}

/// Asks until `/health` has this status and these texts, which must be within a second. Then it must keep the status.
#[track_caller]
fn expect_health(service: &Service, event: &str, status: u16, texts: &[&str]) {
    let watch = Stopwatch::start();
    loop {
        let reply = service.request("GET /health");
        assert!(
            watch.elapsed() < Duration::from_secs(1),
            "{event}: {reply:?}"
        );
        if reply.status == status && texts.iter().all(|text| reply.body.contains(text)) {
            break;
        }
        thread::sleep(Duration::from_millis(20));
    }
    println!("{event}: /health is right after {:?}", watch.elapsed());
    assert_eq!(service.request("GET /health").status, status, "{event}");
}
