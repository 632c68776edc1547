//! Calls that arrive while the only replica is frozen wait for it, and none fails.

use std::fs;
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch, may_own_servers, wait_until};
use redlock_tokio::{Config, Error, Manager};
use tokio::task::JoinSet;
use tokio::time::interval;

/// The pause takes 7 s.
const CALLS: usize = 10_000;

/// What a waiting call may take, with its task.
const KIB_PER_CALLER: usize = 16;

/// What buffers may take, however many calls wait.
const FIXED_KIB: usize = 16 * 1_024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn serial_1000_calls_a_second_outlast_a_pause_in_memory_for_their_number() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = [(); 2].map(|()| Server::builder().direct().start());
    replica.follow(&primary);
    primary.wait_for_confirmation(1);

    let manager = Manager::single(primary.url(), Config::default()).unwrap();
    let first = manager.lock("first").acquire_within(HANG_LIMIT).await;
    first.unwrap().release().await.unwrap();
    let memory_before = memory_in_kib();

    replica.freeze();
    let (mut calls, mut results) = (JoinSet::new(), Vec::with_capacity(CALLS));
    let (mut most_callers, mut most_memory) = (0, memory_before);
    let mut ticks = interval(Duration::from_millis(1));
    for number in 0..CALLS {
        ticks.tick().await;
        calls.spawn(cycle(manager.clone(), number));

        while let Some(result) = calls.try_join_next() {
            results.push(result.unwrap());
        }
        most_callers = most_callers.max(calls.len());
        if number % 100 == 0 {
            most_memory = most_memory.max(memory_in_kib());
        }
    }
    results.extend(calls.join_all().await);

    let (times, errors): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
    let longest = times.into_iter().flatten().max().unwrap();
    let growth = most_memory - memory_before;
    println!("{most_callers} callers at once took {growth} KiB, and up to {longest:.1?}");

    assert!(errors.is_empty(), "{}: {:?}", errors.len(), errors[0]);
    assert!(longest > Duration::from_secs(6), "no call has waited");
    assert!(growth <= FIXED_KIB + most_callers * KIB_PER_CALLER);

    wait_until("nothing runs", HANG_LIMIT, || manager.stats().running == 0);
    assert_eq!(primary.keys(), [""; 0]);
}

/// Acquires and releases a lease, and returns how long that took.
async fn cycle(manager: Manager, number: usize) -> Result<Duration, Error> {
    let watch = Stopwatch::start();
    let lease = manager.lock(format!("call-{number}")).try_acquire().await?;
    lease.release().await?;
    Ok(watch.elapsed())
}

/// Returns the memory of this process, or 0 if the system does not report it.
fn memory_in_kib() -> usize {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    field.map_or(0, |it| it.trim().trim_end_matches(" kB").parse().unwrap())
}
