//! Several resources: all of them, or one of them.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "a test fails by panicking"
)]

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redlock_tokio::{
    Config, ConfigError, Error, Leases, Locks, LocksRunError, LossReason, Manager, MemoryServer,
    NotAcquiredReason, Renewal, Tokio,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn server() -> MemoryServer {
    MemoryServer::new(Tokio::default())
}

fn manager(server: &MemoryServer) -> Manager {
    Manager::single(server, Config::default()).unwrap()
}

/// Waits until no manager has anything left to delete.
async fn settle() {
    sleep(ms(100)).await;
}

/// Each of two callers holds what the other one wants. One of them gives up after its pause.
#[tokio::test(start_paused = true)]
async fn deadlock_lasts_one_pause() {
    for round in 0..50 {
        let mut servers = [server(), server()];
        // The names of the servers decide the order of the locks.
        servers.rotate_left(round % 2);
        let acquire = || {
            let both = Locks::new(servers.each_ref().map(|server| manager(server).lock("r")));
            tokio::spawn(async move {
                let leases = both.acquire_within(ms(10_000)).await.unwrap();
                let acquired = Instant::now();
                leases.release().await.unwrap();
                acquired
            })
        };
        let start = Instant::now();
        // The first caller gets only the second key, and the other caller the first one.
        servers[0].set_request_delay(ms(10));
        let one = acquire();
        sleep(ms(1)).await;
        servers[0].set_request_delay(Duration::ZERO);
        let other = acquire();
        let mut acquired = [one.await.unwrap(), other.await.unwrap()].map(|at| at - start);
        acquired.sort();
        // The caller whose key is out of order keeps it for up to 37.5 ms.
        assert!(
            acquired[0] > ms(15) && acquired[1] < ms(300),
            "{acquired:?}"
        );
        settle().await;
        assert!(servers.iter().all(|server| server.keys().is_empty()));
    }
}

/// Eight processes, of which each gets another lock first.
#[tokio::test(start_paused = true)]
async fn eight_callers_all_get_the_locks() {
    let servers = [server(), server(), server()];
    let inside = Arc::new(AtomicBool::new(false));
    let start = Instant::now();
    let mut callers = JoinSet::new();
    for number in 0..8 {
        let all = Locks::new(servers.each_ref().map(|server| manager(server).lock("r")));
        let inside = Arc::clone(&inside);
        for (index, server) in servers.iter().enumerate() {
            server.set_request_delay(if index == number % 3 {
                Duration::ZERO
            } else {
                ms(10)
            });
        }
        callers.spawn(async move {
            for _ in 0..5 {
                let leases = all.acquire_within(ms(600_000)).await.unwrap();
                assert!(!inside.swap(true, Ordering::SeqCst), "two holders at once");
                leases.run(sleep(ms(10))).await.unwrap();
                inside.store(false, Ordering::SeqCst);
                leases.release().await.unwrap();
            }
        });
        sleep(ms(1)).await;
    }
    callers.join_all().await;
    assert!(start.elapsed() < ms(10_000), "{:?}", start.elapsed());
    settle().await;
    assert!(servers.iter().all(|server| server.keys().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn whole_ends_with_its_earliest_part() {
    let server = server();
    let manager = manager(&server);
    let parts = [
        manager
            .lock("long")
            .fencing("fence")
            .auto_renew(Renewal::Off),
        manager
            .lock("short")
            .ttl(ms(5_000))
            .auto_renew(Renewal::Off),
        manager.lock("renewed").auto_renew(Renewal::ThirdOfTtl),
    ];
    let leases = Locks::new(parts).acquire().await.unwrap();
    assert!(leases[0].fencing_token().is_some() && leases[1].fencing_token().is_none());
    assert_eq!(
        leases[0].require_fencing_token().ok(),
        leases[0].fencing_token()
    );
    assert_eq!(
        leases[1].require_fencing_token().unwrap_err().to_string(),
        "require_fencing_token cannot be used here: the lock has neither fencing nor shared_fencing"
    );
    assert_eq!(leases.valid_for(), leases[1].valid_for());

    // Too short for the drift, so no lease is extended.
    let refused = leases.extend(ms(2)).await.unwrap_err();
    assert_matches!(refused.error, Error::Config(_), "{refused}");
    leases.extend(ms(8_000)).await.unwrap();
    assert!(
        leases
            .iter()
            .all(|lease| lease.valid_for() > ms(7_900) && lease.valid_for() < ms(8_000))
    );

    let lost = leases.lost();
    let stopped = leases.run(std::future::pending::<()>()).await.unwrap_err();
    assert_eq!((stopped.part, lost.await), (0, stopped));
    assert!(!leases.is_valid() && leases.valid_for().is_zero());
    assert!(leases[2].is_valid(), "it is renewed");
    let parts: Vec<_> = leases.into_iter().collect();
    assert_eq!(parts[2].resource(), "renewed");
    drop(parts);
    settle().await;
    assert_eq!(server.keys(), ["fence"]);
}

#[tokio::test(start_paused = true)]
async fn part_that_ends_before_the_others_are_held_keeps_no_span() {
    let (near, far) = (server(), server());
    far.set_reply_delay(ms(50));
    let short = manager(&near)
        .lock("r")
        .configure(|settings| settings.max_hold(ms(10)));
    let all =
        Locks::new([short, manager(&far).lock("r")].map(|lock| lock.hold_at_least(ms(3_600_000))));
    all.try_acquire().await.unwrap_err();
    settle().await;
    assert_eq!((near.get("r"), far.get("r")), (None, None));
}

#[tokio::test(start_paused = true)]
async fn leases_that_are_won_but_not_returned_keep_no_span() {
    let server = server();
    server.set_reply_delay(ms(10));
    let manager = Manager::single(
        &server,
        Config::builder()
            .hold_at_least(ms(3_600_000))
            .build()
            .unwrap(),
    )
    .unwrap();
    let lock = manager.lock("cancelled");
    let mut acquire = Box::pin(lock.acquire());
    tokio::time::timeout(ms(1), &mut acquire).await.unwrap_err();
    settle().await;
    drop(acquire);

    // All are free at the same moment.
    let names = ["a", "b", "c"];
    for name in names {
        server.set(name, "another client", Some(ms(100)));
    }
    let lease = manager
        .lock_any(names)
        .acquire_within(ms(1_000))
        .await
        .unwrap();
    settle().await;
    assert_eq!(manager.stats().acquired, 4);
    assert_eq!(server.keys(), [lease.resource()]);
}

#[tokio::test(start_paused = true)]
async fn close_deletes_leases_that_no_caller_has_got() {
    let (near, far) = (server(), server());
    near.set_reply_delay(ms(10));
    far.hang();
    let closing = manager(&near);
    let [alone, part] =
        ["alone", "part"].map(|name| closing.lock(name).hold_at_least(ms(3_600_000)));
    let all = Locks::new([part, manager(&far).lock("part")]);
    let (mut alone, mut all) = (Box::pin(alone.acquire()), Box::pin(all.acquire()));
    tokio::time::timeout(ms(1), &mut alone).await.unwrap_err();
    tokio::time::timeout(ms(50), &mut all).await.unwrap_err();
    assert_eq!(closing.stats().acquired, 2);
    closing.close().await;
    assert_eq!(near.keys(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn lock_any_is_refused_if_one_resource_cannot_work() {
    let manager = manager(&server());
    for any in [
        manager.lock_any(["a", "b", "c"]).fencing("c"),
        manager.lock_any(["a", "b", ""]),
    ] {
        let refused = any.config().unwrap_err();
        // The resources are asked in random order.
        for _ in 0..10 {
            let all = [
                any.try_acquire().await,
                any.acquire().await,
                any.acquire_within(ms(9)).await,
            ];
            assert!(
                all.iter()
                    .all(|acquired| acquired.as_ref().err() == Some(&refused)),
                "{all:?}"
            );
        }
    }
    assert_eq!(manager.stats().acquired, 0);
}

#[tokio::test(start_paused = true)]
async fn counter_that_is_the_resource_of_another_part_is_refused() {
    let (server, elsewhere) = (server(), manager(&server()));
    let manager = manager(&server);
    let fenced = || manager.lock("x").fencing("y");
    for (parts, part) in [
        ([fenced(), manager.lock("y")], 0),
        ([manager.lock_all(["a", "y"]), fenced()], 1),
    ] {
        let refused = Locks::new(parts).acquire().await.unwrap_err();
        let expected = ConfigError::FencingKeyIsResource { key: "y".into() };
        assert_eq!((refused.part, refused.error), (part, expected.into()));
    }
    assert_eq!(server.keys(), [""; 0]);
    // Parts may share a counter, and another server has other keys.
    let allowed = Locks::new([
        fenced(),
        manager.lock("z").fencing("y"),
        elsewhere.lock("y"),
    ]);
    allowed.acquire().await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn impossible_sets_are_refused_before_anything_is_sent() {
    let server = server();
    let (one, other) = (manager(&server), manager(&server));
    let none = Locks::new([]).acquire().await.unwrap_err();
    assert_eq!(
        none.to_string(),
        "the number of locks is 0: it must be at least 1"
    );
    let none = one.lock_any([""; 0]).acquire().await.unwrap_err();
    assert_eq!(
        none.to_string(),
        "the number of resources is 0: it must be at least 1"
    );

    let twice = Locks::new([one.lock("r"), one.lock("s"), one.lock("r")])
        .acquire()
        .await
        .unwrap_err();
    assert_eq!(
        (twice.part, matches!(twice.error, Error::AlreadyHeld(_))),
        (2, true),
        "{twice}"
    );
    let invalid = Locks::new([one.lock("r"), other.lock("s").ttl(ms(1))])
        .acquire()
        .await
        .unwrap_err();
    assert_eq!((invalid.part, &*invalid.resource), (1, "s"));
    assert_matches!(
        invalid.error,
        Error::Config(ConfigError::TooShort { .. }),
        "{invalid}"
    );
    assert_eq!((one.stats(), other.stats()), Default::default());

    // The same name at two servers is no problem.
    let elsewhere = manager(&self::server());
    Locks::new([one.lock("r"), elsewhere.lock("r")])
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

/// A part that has ended before the others came does not count as held. If there is time, it is acquired again.
#[tokio::test(start_paused = true)]
async fn part_that_ends_too_early_is_not_reported_as_held() {
    let (fast, slow) = (server(), server());
    slow.set_reply_delay(ms(20));
    let brief = manager(&fast)
        .lock("brief")
        .configure(|settings| settings.max_hold(ms(10)));
    let both = Locks::new([manager(&slow).lock("slow"), brief]);
    let failure = both.try_acquire().await.unwrap_err();
    let Error::NotAcquired(reason) = &failure.error else {
        panic!("{failure}")
    };
    assert_eq!(
        (failure.part, reason.reason),
        (1, NotAcquiredReason::ExpiredWhileAcquiring),
        "{failure}"
    );
    settle().await;
    assert!(fast.keys().is_empty() && slow.keys().is_empty());

    let leases = both.acquire_within(ms(1_000)).await.unwrap();
    assert!(leases.is_valid());
}

#[tokio::test(start_paused = true)]
async fn run_returns_the_value_or_names_the_lost_part() {
    let server = server();
    let manager = manager(&server);
    let both = Locks::new([manager.lock("a"), manager.lock("b")]);
    let run = {
        let both = both.clone();
        // In a spawned task, which needs a future that is `Send`.
        tokio::spawn(async move { both.run(async |leases: &Leases| leases.iter().len()).await })
    };
    assert_eq!(run.await.unwrap().unwrap(), 2);
    assert!(server.keys().is_empty());

    let result = both.run(async |_| server.remove("b")).await;
    let Err(LocksRunError::LostMeanwhile { lost, done: true }) = result else {
        panic!("{result:?}")
    };
    assert_eq!(lost.part, 1);
    assert_matches!(lost.into(), Error::LockLost(lost) if lost.reason == LossReason::Refused);
    assert!(server.keys().is_empty());
}

#[tokio::test(start_paused = true)]
async fn lock_any_waits_for_the_first_release() {
    let server = server();
    let (holder, waiter) = (manager(&server), manager(&server));
    let any = waiter
        .lock_any(["gpu:0", "gpu:1", "gpu:1", "gpu:2"])
        .ttl(ms(60_000));
    assert_eq!(
        any.resources().collect::<Vec<_>>(),
        ["gpu:0", "gpu:1", "gpu:2"]
    );
    assert_eq!(any.config().unwrap().ttl().as_duration(), ms(60_000));

    let mut held = Vec::new();
    for _ in 0..3 {
        held.push(
            holder
                .lock_any(any.resources())
                .auto_renew(Renewal::ThirdOfTtl)
                .acquire()
                .await
                .unwrap(),
        );
    }
    let start = Instant::now();
    let Err(Error::NotAcquired(failure)) = any.try_acquire().await else {
        panic!("all are taken")
    };
    assert!(failure.is_taken() && start.elapsed() < ms(5));
    let Err(Error::NotAcquired(failure)) = any.acquire().await else {
        panic!("all are taken")
    };
    assert!(failure.is_taken() && start.elapsed() > ms(400) && start.elapsed() < ms(700));

    let waits = tokio::spawn(async move { any.acquire_within(ms(60_000)).await });
    sleep(ms(10_000)).await;
    assert!(!waits.is_finished());
    let start = Instant::now();
    let freed = held.swap_remove(1);
    let resource = freed.resource().to_owned();
    freed.release().await.unwrap();
    let lease = waits.await.unwrap().unwrap();
    assert_eq!(lease.resource(), resource);
    assert!(start.elapsed() < ms(5), "{:?}", start.elapsed());
    drop((lease, held));
    settle().await;
    assert!(server.keys().is_empty());
}

/// A server that does not reply costs one operation timeout, and not one for each resource.
#[tokio::test(start_paused = true)]
async fn lock_any_fails_after_one_timeout_if_redis_is_down() {
    let server = server();
    server.hang();
    let start = Instant::now();
    let names = (0..20).map(|number| format!("gpu:{number}"));
    let Err(Error::NotAcquired(failure)) = manager(&server).lock_any(names).try_acquire().await
    else {
        panic!("the server hangs")
    };
    assert!(
        failure.is_unreachable() && start.elapsed() < ms(600),
        "{:?}",
        start.elapsed()
    );
}

/// The first lock is acquired and given back while the second one is taken. Its resource must not stay locked.
#[tokio::test(start_paused = true)]
async fn least_span_counts_only_for_leases_that_the_caller_gets() {
    let (free, taken) = (server(), server());
    let span = ms(3_600_000);
    taken.set("r", "another client", None);
    let all =
        Locks::new([&free, &taken].map(|server| manager(server).lock("r").hold_at_least(span)));
    all.acquire_within(ms(1_000)).await.unwrap_err();
    sleep(ms(100)).await;
    assert_eq!(free.get("r"), None);
    taken.remove("r");
    all.acquire().await.unwrap().release().await.unwrap();
    sleep(ms(100)).await;
    assert!(free.get("r").is_some() && taken.get("r").is_some());
}
