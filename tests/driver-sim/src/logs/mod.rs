//! At INFO and above, the log has the first failure and each other cause, and does not grow with the
//! length of an outage.

mod protections;
mod recorder;
mod uses;

use std::assert_matches;

use futures_util::future::{join, join_all, join3};
use redlock_claims::Claims;
use redlock_driver::{Config, Locks, LossReason, Renewal};
use tracing::Level;

use self::recorder::Log;
use self::uses::{DAY, POOL, Use};
use crate::choices::{Millis, duration};
use crate::scenario::{NodeFault, Scenario};
use crate::seeds::size;
use crate::several::setup::{hold, names, simulate, simulate_with, timed};
use crate::world::cluster::events::ClusterEvent;
use crate::world::cluster::{MEMBERS, TAGS};
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::sentinel::{SENTINELS, SentinelAccess};

const SHORT: Millis = 15_000;
const LONG: Millis = 900_000;

/// The node refuses connections, is frozen, or refuses writes.
const FAULTS: [NodeFault; 3] = [NodeFault::Restart, NodeFault::Freeze, NodeFault::ReadOnly];

#[test]
#[ignore = "slow"]
fn long_outage_has_as_many_lines_as_a_short_one() {
    let spans = [SHORT, size(LONG / 6, LONG)];

    let mut floods = Vec::new();
    for (nodes, faulty) in [(1, 1), (3, 1), (3, 2)] {
        for used in Use::ALL {
            if used.needs_queue() && nodes > 1 {
                continue;
            }

            for fault in FAULTS {
                let [short, long] = spans.map(|span| {
                    simulate(nodes, 2, 1, async |world, managers| {
                        used.start(world, managers).await;
                        lines_of_outage(world, fault, faulty, span).await
                    })
                });

                let case = format!("{faulty} of {nodes} nodes, {used:?}, {fault:?}");
                println!("{case}: {} and {} lines", short.len(), long.len());
                if long.len() != short.len() {
                    let first = &long[..long.len().min(10)];
                    floods.push(format!("{case}: {short:#?} and {first:#?}"));
                }
            }
        }
    }
    assert!(floods.is_empty(), "{}", floods.join("\n"));
}

#[test]
#[ignore = "slow"]
fn second_outage_is_logged_like_the_first() {
    let mut differences = Vec::new();
    // That worker has got its item after the first outage.
    for used in Use::ALL.into_iter().filter(|it| *it != Use::WorkerWithItem) {
        for fault in FAULTS {
            // These two get no reply between the outages that shows that the server takes writes.
            let misses_end = matches!(used, Use::IdleWorker | Use::LockAll);
            if fault == NodeFault::ReadOnly && misses_end {
                continue;
            }

            simulate(1, 2, 1, async |world, managers| {
                used.start(world, managers).await;
                let first = lines_of_outage(world, fault, 1, SHORT).await;
                let second = lines_of_outage(world, fault, 1, SHORT).await;

                if messages(&first) != messages(&second) {
                    differences.push(format!("{used:?}, {fault:?}: {first:#?} and {second:#?}"));
                }
            });
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn second_outage_is_logged_if_several_callers_share_a_search() {
    simulate(1, 2, 1, async |world, managers| {
        let _held = hold(&managers[0], &names(POOL)).await;
        for _ in 0..5 {
            let any = managers[1].lock_any(names(POOL));
            world.spawn(async move { drop(any.acquire_within(DAY).await) });
        }
        pause(2_000).await;

        for _ in 0..4 {
            let lines = lines_of_outage(world, NodeFault::Restart, 1, SHORT).await;
            let failures = count(&lines, "INFO not acquired");
            assert!((1..=5).contains(&failures), "{lines:#?}");
        }
    });
}

#[test]
fn restart_has_one_warning_for_each_lease() {
    simulate(1, 1, 1, async |world, managers| {
        let acquire = async |name| {
            let lock = managers[0].lock(name).auto_renew(Renewal::ThirdOfTtl);
            lock.acquire().await.unwrap()
        };
        let leases = join_all(names(200).into_iter().map(acquire)).await;
        pause(9_000).await;

        let log = Log::record(Level::DEBUG);
        begin(world, NodeFault::Restart, 1, 12_000);
        pause(20_000).await;
        assert!(leases.iter().all(|lease| lease.check().is_ok()));

        let lines = log.take();
        let failures = managers[0].stats().renewals_failed;
        assert_eq!(count(&lines, "WARN renewal failed"), 200);
        assert_eq!(count(&lines, "DEBUG renewal failed") as u64, failures - 200);
    });
}

#[test]
fn warnings_have_each_cause_of_an_expiry() {
    simulate(1, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a").auto_renew(Renewal::ThirdOfTtl);
        let lease = lock.acquire().await.unwrap();

        let log = Log::record(Level::WARN);
        begin(world, NodeFault::Restart, 1, SHORT);
        world.state().servers[0].forbidden = &["EVAL", "EVALSHA"];
        assert_eq!(lease.lost().await, LossReason::Expired);

        let mut lines = log.take();
        lines.retain(|line| line.contains(r#"resource="a""#));
        let [refused, forbidden, lost] = &lines[..] else {
            panic!("{lines:#?}");
        };
        assert!(refused.starts_with("WARN renewal failed") && refused.contains("refused"));
        assert!(forbidden.starts_with("WARN renewal failed") && forbidden.contains("NOPERM"));
        assert!(lost.starts_with("WARN lost"));
    });
}

#[test]
fn node_that_comes_back_without_the_key_is_another_cause() {
    let unrestored = Config::builder().restart_guard(duration(0)).repair(false);
    let configure = |it: &mut Scenario| it.clients[0].config = unrestored.build().unwrap();

    simulate_with(configure, 3, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a").auto_renew(Renewal::ThirdOfTtl);
        let lease = lock.acquire().await.unwrap();
        pause(100).await;

        let log = Log::record(Level::WARN);
        begin(world, NodeFault::RestartEmpty, 1, SHORT);
        world.state().begin_fault(NodeFault::Restart, 1, LONG);
        assert_eq!(lease.lost().await, LossReason::Expired);

        let lines = log.take();
        assert_eq!(count(&lines, "WARN renewal failed"), 2, "{lines:#?}");
    });
}

#[test]
fn node_without_an_uptime_has_one_warning() {
    let with_guard = |scenario: &mut Scenario| {
        let settings = Config::builder().restart_guard(duration(60_000));
        scenario.clients[0].config = settings.build().unwrap();
    };
    simulate_with(with_guard, 3, 1, 1, async |world, managers| {
        world.state().servers[0].forbidden = &["INFO"];

        let log = Log::record(Level::DEBUG);
        let lock = managers[0].lock("a").auto_renew(duration(500));
        let _lease = lock.acquire().await.unwrap();
        pause(100_000).await;

        let lines = log.take();
        assert_eq!(count(&lines, "WARN does not say how long"), 1);
        assert!(count(&lines, "DEBUG does not say how long") > 0);
    });
}

#[test]
fn frozen_node_of_a_busy_manager_has_one_warning_of_its_silence() {
    simulate(3, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a");
        world.spawn(async move {
            loop {
                lock.acquire().await.unwrap().release().await.unwrap();
                pause(200).await;
            }
        });
        pause(2_000).await;

        for span in [SHORT, 4 * SHORT] {
            let lines = lines_of_outage(world, NodeFault::Freeze, 1, span).await;
            assert_eq!(count(&lines, "WARN no reply in time"), 1, "{lines:#?}");
            assert_eq!(lines.len(), 3, "{lines:#?}");
        }
    });
}

#[test]
fn node_that_refuses_only_new_connections_has_one_warning() {
    simulate(1, 1, 1, async |world, managers| {
        let lock = managers[0].lock("a").auto_renew(duration(500));
        let _lease = lock.acquire().await.unwrap();

        for _ in 0..2 {
            let lines = lines_of_outage(world, NodeFault::DropConnects, 1, 200_000).await;
            assert_eq!(count(&lines, "WARN cannot open a new connection"), 1);
            assert_eq!(lines.len(), 1, "{lines:#?}");
        }
    });
}

#[test]
fn each_call_that_fails_has_one_line() {
    simulate(1, 1, 1, async |world, managers| {
        let queue = Claims::new(&managers[0], NAME).unwrap();
        let any = managers[0].lock_any(names(POOL));
        let lock = managers[0].lock("a");
        let patience = duration(10_000);

        let log = Log::record(Level::INFO);
        let lines = || count(&log.take(), "INFO not acquired");
        begin(world, NodeFault::Restart, 1, LONG);

        for _ in 0..2 {
            queue.try_claim().await.unwrap_err();
            assert_eq!(lines(), 1);
            queue.claim_within(patience).await.unwrap_err();
            assert_eq!(lines(), 1);
            any.acquire_within(patience).await.unwrap_err();
            assert_eq!(lines(), 1);
            lock.acquire_within(patience).await.unwrap_err();
            assert_eq!(lines(), 1);

            let claims = join(queue.claim_within(patience), queue.claim_within(patience)).await;
            assert!(claims.0.is_err() && claims.1.is_err());
            assert_eq!(lines(), 2);
        }
    });
}

#[test]
fn call_that_ends_in_its_second_outage_logs_both() {
    simulate(1, 2, 1, async |world, managers| {
        let _held = hold(&managers[0], &names(3)).await;
        let any = managers[1].lock_any(names(3));

        let log = Log::record(Level::INFO);
        let outages = async {
            begin(world, NodeFault::Restart, 1, SHORT);
            pause(2 * SHORT).await;
            begin(world, NodeFault::Restart, 1, LONG);
        };
        let ((), acquired) = join(outages, any.acquire_within(duration(3 * SHORT))).await;
        acquired.unwrap_err();

        let lines = log.take();
        assert_eq!(count(&lines, "INFO not acquired"), 2, "{lines:#?}");
    });
}

#[test]
fn waiting_worker_logs_another_cause() {
    simulate(1, 1, 1, async |world, managers| {
        let queue = Claims::new(&managers[0], NAME).unwrap();

        let log = Log::record(Level::INFO);
        begin(world, NodeFault::Restart, 1, SHORT);
        begin(world, NodeFault::Loading, 1, 3 * SHORT);
        queue.claim_within(duration(2 * SHORT)).await.unwrap_err();

        let mut lines = log.take();
        lines.retain(|line| line.starts_with("INFO not acquired"));
        let [refused, loading] = &lines[..] else {
            panic!("{lines:#?}");
        };
        assert!(refused.contains("refused") && loading.contains("LOADING"));
    });
}

#[test]
fn failed_end_of_a_claim_is_logged_with_the_cause_of_its_error() {
    simulate(1, 1, 1, async |world, managers| {
        let queue = Claims::new(&managers[0], NAME).unwrap();
        queue.add("a", "").await.unwrap();
        let claim = queue.claim_within(DAY).await.unwrap().unwrap();

        let log = Log::record(Level::WARN);
        begin(world, NodeFault::Restart, 1, SHORT);
        pause(100).await;
        let error = claim.complete().await.unwrap_err().to_string();
        let cause = error.strip_prefix("not known to be released: ").unwrap();
        assert!(cause.contains("refused"), "{cause}");

        let mut lines = log.take();
        lines.retain(|line| line.starts_with("WARN not known to be released"));
        assert_matches!(&lines[..], [line] if line.contains(cause), "{lines:#?}");
    });
}

#[test]
fn cause_does_not_repeat_its_message() {
    for nodes in [1, 3] {
        simulate(nodes, 1, 1, async |world, managers| {
            let lease = managers[0].lock("a").acquire().await.unwrap();
            let lock = managers[0].lock("b");

            let log = Log::record(Level::INFO);
            begin(world, NodeFault::Restart, nodes, SHORT);
            pause(100).await;
            lock.try_acquire().await.unwrap_err();
            lock.acquire_within(duration(1_000)).await.unwrap_err();
            lease.extend(duration(SHORT)).await.unwrap_err();

            let lines = log.take();
            for (message, calls) in [("not acquired", 2), ("not extended", 1)] {
                let lines = Vec::from_iter(lines.iter().filter(|line| line.contains(message)));
                assert_eq!(lines.len(), calls, "{lines:#?}");

                for line in lines {
                    assert_eq!(line.matches(message).count(), 1, "{line}");
                    assert!(line.contains("refused"), "{line}");
                }
            }
        });
    }
}

#[test]
fn search_on_a_cluster_has_one_line_for_each_outage_of_a_shard() {
    let on_cluster = |scenario: &mut Scenario| {
        scenario.is_cluster = true;
        for client in &mut scenario.clients {
            client.distances = vec![1; 2 * MEMBERS];
        }
    };
    simulate_with(on_cluster, 1, 2, 1, async |world, managers| {
        let name = |(number, (tag, _))| format!("{tag}{number}");
        let names = Vec::from_iter((0..POOL).zip(TAGS.iter().copied().cycle()).map(name));
        let _held = hold(&managers[0], &names).await;
        let any = managers[1].lock_any(names);
        world.spawn(async move { drop(any.acquire_within(DAY).await) });
        pause(2_000).await;

        for _ in 0..2 {
            let log = Log::record(Level::INFO);
            let end = world.now() + SHORT;
            world.state().fail_member(2, ClusterEvent::Killed, end);
            pause(2 * SHORT).await;

            let lines = log.take();
            assert_eq!(count(&lines, "INFO not acquired"), 1, "{lines:#?}");
        }
    });
}

#[test]
fn call_that_waits_for_a_failover_has_one_line() {
    let behind_sentinels = |scenario: &mut Scenario| {
        scenario.sentinels = Some(SentinelAccess::AllSentinels);
        scenario.clients[0].distances = vec![1; SENTINELS.end];
    };
    simulate_with(behind_sentinels, 1, 1, 1, async |world, managers| {
        let manager = &managers[0];
        drop(manager.lock("a").acquire().await.unwrap());
        world.state().sentinel(SENTINELS.start).failover = Some("wait_promotion");
        world.state().publish(SENTINELS.start, "+elected-leader");
        pause(100).await;

        let log = Log::record(Level::INFO);
        let lock = manager.lock("a");
        let any = manager.lock_any(["b", "c"]);
        let locks = Locks::new([manager.lock("d"), manager.lock("e")]);
        let calls = join3(lock.acquire(), any.acquire(), locks.acquire());
        let (took, results) = timed(world, calls).await;
        assert!(took >= 30_000, "{took} ms: {results:?}");

        let lines = log.take();
        assert_eq!(count(&lines, "INFO not acquired"), 3, "{lines:#?}");
    });
}

/// Begins a fault of the first `faulty` nodes.
fn begin(world: &World, fault: NodeFault, faulty: usize, span: Millis) {
    let mut state = world.state();
    // No node is listed as faulty, so this allows no other faults.
    state.has_faults = true;
    for node in 0..faulty {
        state.begin_fault(fault, node, span);
    }
}

/// Causes a fault, and returns the lines at INFO and above until a minute after its end.
async fn lines_of_outage(
    world: &World,
    fault: NodeFault,
    faulty: usize,
    span: Millis,
) -> Vec<String> {
    let log = Log::record(Level::INFO);
    begin(world, fault, faulty, span);
    pause(span + 60_000).await;
    log.take()
}

fn count(lines: &[String], start: &str) -> usize {
    lines.iter().filter(|line| line.starts_with(start)).count()
}

/// Returns the lines without their fields, in alphabetical order.
fn messages(lines: &[String]) -> Vec<&str> {
    let until_first_value = lines.iter().filter_map(|line| line.split('=').next());
    let mut messages = Vec::from_iter(until_first_value);
    messages.sort_unstable();
    messages
}
