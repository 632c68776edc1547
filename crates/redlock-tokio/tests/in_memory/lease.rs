//! Renewal, expiry and restart guard.

use std::assert_matches;
use std::future::Future;
use std::time::Duration;

use redlock_tokio::{
    Cause, CauseKind, Config, ConfigError, DriftFactor, Error, Fault, LockLost, LossReason,
    Manager, MemoryServer, Node, Renewal, Tokio,
};
use tokio::time::{Instant, sleep, timeout};

fn nodes<const N: usize>() -> [MemoryServer; N] {
    let runtime = Tokio::default();
    std::array::from_fn(|_| MemoryServer::new(runtime.clone()))
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[expect(
    clippy::disallowed_methods,
    reason = "the test is about how little real time passes"
)]
fn real_time() -> std::time::Instant {
    std::time::Instant::now()
}

#[tokio::test(start_paused = true)]
async fn select_arm_returns_a_loss_as_an_error() {
    let [node] = nodes();
    let manager = Manager::single(&node, Config::default()).unwrap();
    let lock = manager
        .lock("report")
        .ttl(seconds(1))
        .auto_renew(Renewal::Off);
    let lease = lock.acquire().await.unwrap();

    let result: Result<(), Error> = tokio::select! {
        biased;
        reason = lease.lost() => Err(reason.into()),
        () = sleep(seconds(2)) => Ok(()),
    };

    let reason = LossReason::Expired;
    assert_eq!(result, Err(Error::LockLost(LockLost { reason })));
}

#[tokio::test(start_paused = true)]
async fn drift_factor_gives_the_validity_of_a_new_lease() {
    let [node] = nodes();
    let manager = Manager::single(&node, Config::default()).unwrap();
    let lease = manager.lock("report").acquire().await.unwrap();

    let drift: DriftFactor = manager.config().drift();
    let validity = drift.validity(manager.config().ttl());
    assert_eq!(validity, Some(lease.valid_for()));
}

#[tokio::test(start_paused = true)]
async fn ten_minutes_of_renewals_take_little_real_time() {
    let real = real_time();
    let nodes = nodes::<5>();
    let single = Manager::single(&nodes[0], Config::default()).unwrap();
    let redlock = Manager::redlock(&nodes, Config::default()).unwrap();
    for (manager, resource) in [(single, "single"), (redlock, "redlock")] {
        let lease = manager
            .lock(resource)
            .auto_renew(Renewal::ThirdOfTtl)
            .acquire()
            .await
            .unwrap();
        let start = Instant::now();
        assert_eq!(timeout(seconds(600), lease.lost()).await.ok(), None);
        assert!(start.elapsed() >= seconds(600));
        assert!(lease.is_valid());
        assert!(
            (58..=60).contains(&manager.stats().renewed),
            "{:?}",
            manager.stats()
        );
        lease.release().await.unwrap();
        assert_eq!(manager.stats().clock_regressions, 0);
    }
    assert!(real.elapsed() < seconds(600), "{:?}", real.elapsed());
}

#[tokio::test(start_paused = true)]
async fn lease_without_renewal_expires() {
    let nodes = nodes::<3>();
    let manager = Manager::redlock(&nodes, Config::default()).unwrap();
    let lease = manager
        .lock("r")
        .auto_renew(Renewal::Off)
        .acquire()
        .await
        .unwrap();
    let start = Instant::now();
    // 30 s less 1 % and 2 ms.
    assert_eq!(lease.valid_for(), Duration::from_millis(29_698));
    assert_eq!(lease.lost().await, LossReason::Expired);
    assert!(
        (29_698..29_700).contains(&start.elapsed().as_millis()),
        "{:?}",
        start.elapsed()
    );
    assert!(!lease.is_valid() && lease.valid_for().is_zero());
    // The key exists for longer, because clocks may differ.
    assert!(nodes[0].get("r").is_some());
}

#[tokio::test(start_paused = true)]
async fn lease_expires_when_the_quorum_is_gone() {
    let nodes = nodes::<5>();
    let manager = Manager::redlock(&nodes, Config::default()).unwrap();
    let lease = manager
        .lock("r")
        .auto_renew(Renewal::ThirdOfTtl)
        .acquire()
        .await
        .unwrap();
    sleep(seconds(3_600)).await;
    nodes[..3].iter().for_each(MemoryServer::hang);
    let left = lease.valid_for();
    let start = Instant::now();
    let stopped = lease.run(std::future::pending::<()>()).await.unwrap_err();
    assert_eq!(
        stopped,
        LockLost {
            reason: LossReason::Expired
        }
    );
    // The timer's resolution is 1 ms.
    let elapsed = start.elapsed();
    assert!(
        elapsed >= left && elapsed <= left + Duration::from_millis(2),
        "{elapsed:?} of {left:?}"
    );
    // The failed renewals must not delete the keys of a lease that is still valid.
    assert!(nodes[3].get("r").is_some());
    drop(lease);
    nodes[..3].iter().for_each(MemoryServer::resume);
    sleep(seconds(1)).await;
    assert!(nodes.iter().all(|node| node.get("r").is_none()));
}

#[tokio::test(start_paused = true)]
async fn renewal_continues_when_a_minority_forgets() {
    let nodes = nodes::<5>();
    // With the restart guard, both leases would restore their keys.
    let unguarded = Config::builder().restart_guard(Duration::ZERO);
    let manager = Manager::redlock(&nodes, unguarded.build().unwrap()).unwrap();
    let repaired = manager.lock("repaired").acquire().await.unwrap();
    let unrepaired = manager.lock("kept").configure(|it| it.repair(false));
    let kept = unrepaired.acquire().await.unwrap();
    sleep(seconds(1)).await;
    nodes[0].restart_empty();
    sleep(seconds(60)).await;
    assert!(repaired.is_valid() && kept.is_valid());
    assert!(
        nodes[0].get("repaired").is_some(),
        "the renewal has set the key again"
    );
    assert!(
        nodes[0].get("kept").is_none(),
        "without `repair` the key stays missing"
    );
    nodes[1].restart_empty();
    nodes[2].restart_empty();
    assert_eq!(kept.lost().await, LossReason::Refused);
}

/// Without the guard, a server that has lost its keys allows a second holder.
#[tokio::test(start_paused = true)]
async fn restart_guard_prevents_a_second_holder() {
    for guarded in [false, true] {
        let nodes = nodes::<3>();
        let guard = if guarded { seconds(11) } else { Duration::ZERO };
        let config = Config::builder()
            .ttl(seconds(10))
            .attempts(1)
            .auto_renew(Renewal::Off)
            .restart_guard(guard);
        let config = config.build().unwrap();
        let managers =
            [&config, &config].map(|config| Manager::redlock(&nodes, config.clone()).unwrap());
        nodes[2].refuse(true);
        let first = managers[0].lock("r").acquire().await.unwrap();
        nodes[2].refuse(false);
        nodes[1].restart_empty();
        let second = managers[1].lock("r").acquire().await;
        assert!(first.is_valid());
        assert_eq!(
            second.is_ok(),
            !guarded,
            "guarded: {guarded}, second lease: {second:?}"
        );
        let Err(error) = second else { continue };
        let text = error.to_string();
        assert!(
            text.contains("restart guard: restarted 0 s ago, no votes for 11 s more"),
            "{text}"
        );
        let again = managers[1]
            .lock("r")
            .acquire_within(seconds(20))
            .await
            .unwrap();
        assert!(again.is_valid() && !first.is_valid());
        assert!(
            nodes[1].get("r").is_none(),
            "the other two nodes are a majority"
        );
        again.release().await.unwrap();
        // The node votes again.
        sleep(seconds(2)).await;
        nodes[0].refuse(true);
        managers[1]
            .lock("r")
            .acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn restart_guard_keeps_held_leases() {
    let nodes = nodes::<3>();
    let config = Config::builder()
        .restart_guard(seconds(31))
        .auto_renew(Renewal::ThirdOfTtl)
        .build()
        .unwrap();
    let manager = Manager::redlock(&nodes, config).unwrap();
    let lease = manager.lock("r").acquire().await.unwrap();
    nodes.iter().for_each(MemoryServer::restart_with_data);
    sleep(seconds(100)).await;
    assert!(lease.is_valid(), "all nodes restarted with their data");
    nodes.iter().for_each(MemoryServer::restart_with_data);
    lease.release().await.unwrap();
    assert!(
        nodes.iter().all(|node| node.get("r").is_none()),
        "a release is sent to nodes in quarantine"
    );
}

#[tokio::test(start_paused = true)]
async fn invalid_restart_guards_are_rejected() {
    let guarded = || Config::builder().restart_guard(seconds(31));
    let node = Node::transport("mine", FailingTransport);
    let refused = Manager::single(node, guarded().build().unwrap()).unwrap_err();
    assert_eq!(
        refused,
        ConfigError::RestartGuardUnsupported {
            node: "mine".into()
        }
    );
    assert!(
        refused
            .to_string()
            .starts_with("node mine: restart_guard cannot be kept"),
        "{refused}"
    );

    let short = guarded().ttl(seconds(31)).build().unwrap_err();
    assert_matches!(
        short,
        ConfigError::TooShort {
            field: "restart_guard",
            ..
        }
    );
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, guarded().build().unwrap()).unwrap();
    let longer = manager
        .lock("r")
        .ttl(seconds(60))
        .acquire()
        .await
        .unwrap_err();
    assert_matches!(
        longer,
        Error::Config(ConfigError::TooShort {
            field: "restart_guard",
            ..
        })
    );
    let own = manager
        .lock("r")
        .configure(|settings| settings.restart_guard(seconds(60)));
    let own = own.acquire().await.unwrap_err();
    assert_eq!(
        own,
        Error::Config(ConfigError::PerManager {
            field: "restart_guard"
        })
    );
    let lease = manager.lock("r").acquire().await.unwrap();
    let extended = lease.extend(seconds(60)).await.unwrap_err();
    assert_matches!(
        extended,
        Error::Config(ConfigError::TooLong { field: "ttl", .. })
    );
    assert!(lease.is_valid());
}

/// A transport that fails every command.
struct FailingTransport;

impl redlock_driver::Transport for FailingTransport {
    fn send(
        &self,
        _: &redlock_driver::Command,
    ) -> impl Future<Output = Result<redlock_driver::Reply, Fault>> + Send + 'static {
        std::future::ready(Err(Fault::NotExecuted(Cause::new(CauseKind::Unreachable))))
    }
}

#[tokio::test(start_paused = true)]
async fn max_hold_ends_a_renewed_lease() {
    let nodes = nodes::<3>();
    let manager = Manager::redlock(&nodes, Config::default()).unwrap();
    let lock = manager.lock("r").configure(|settings| {
        settings
            .auto_renew(Renewal::ThirdOfTtl)
            .max_hold(seconds(300))
    });
    let lease = lock.acquire().await.unwrap();
    let start = Instant::now();
    assert_eq!(lease.lost().await, LossReason::MaxHold);
    assert_eq!(start.elapsed().as_secs(), 300);
}

#[tokio::test(start_paused = true)]
async fn single_renew_attempt_ends_the_lease_at_the_first_failure() {
    let nodes = nodes::<3>();
    let manager = Manager::redlock(&nodes, Config::default()).unwrap();
    let lock = manager
        .lock("r")
        .configure(|settings| settings.auto_renew(Renewal::ThirdOfTtl).renew_attempts(1));
    let lease = lock.acquire().await.unwrap();
    nodes[..2].iter().for_each(|node| node.refuse(true));
    let start = Instant::now();
    assert_eq!(lease.lost().await, LossReason::RenewalFailed);
    assert_eq!(start.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn leases_work_from_spawned_tasks() {
    let nodes = nodes::<3>();
    let manager = Manager::redlock(&nodes, Config::default()).unwrap();
    let lock = manager.lock("r");
    let scoped = lock.clone();
    let done = tokio::spawn(async move {
        scoped
            .run(async |lease| {
                sleep(seconds(1)).await;
                lease.is_valid()
            })
            .await
    });
    assert_eq!(done.await.unwrap(), Ok(true));
    let lease = tokio::spawn(async move { lock.acquire().await })
        .await
        .unwrap()
        .unwrap();
    tokio::spawn(async move { lease.release().await })
        .await
        .unwrap()
        .unwrap();
}

/// The acquire is polled where no runtime runs.
#[test]
fn acquire_without_a_runtime_is_an_error() {
    let runtime = Tokio::default();
    let server = MemoryServer::new(runtime);
    let manager = Manager::single(&server, Config::default()).unwrap();
    let outside = futures_util::FutureExt::now_or_never(manager.lock("r").acquire());
    assert_matches!(outside, Some(Err(Error::NoRuntime)));
    assert!(server.get("r").is_none());
    assert_eq!(manager.stats().running, 0);
}

/// A lease is lost when its runtime shuts down, and its `lost` future resolves.
#[test]
fn lease_ends_with_its_runtime() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let first = tokio::runtime::Runtime::new().unwrap();
    let lease = first
        .block_on(manager.lock("r").auto_renew(Renewal::ThirdOfTtl).acquire())
        .unwrap();
    let lost = lease.lost();
    drop(first);
    assert!(!lease.is_valid());
    let second = tokio::runtime::Runtime::new().unwrap();
    assert_eq!(second.block_on(lost), LossReason::Closed);
    let released = second.block_on(lease.release());
    assert_eq!(
        released,
        Err(Error::LockLost(LockLost {
            reason: LossReason::Closed
        }))
    );
    // The manager still works on another runtime.
    server.remove("r");
    second.block_on(async {
        manager
            .lock("r")
            .acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    });
}
