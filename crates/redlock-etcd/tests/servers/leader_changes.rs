//! Leases while the leader of three members is killed or frozen, again and again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use futures_util::future::join_all;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, wait_until};
use redlock_tokio::{Config, Error, Lease, Lock, LossReason, Manager, Renewal};

use crate::{HOUR, eventually, manager, node, patient, require_password, time_left};

/// What all holders of one lease have in common.
#[derive(Default)]
struct Witness {
    /// The largest fencing token so far, which is that of the last holder.
    last: AtomicU64,
    leases: AtomicU64,
    stopped: AtomicBool,
}

impl Witness {
    /// Acquires and releases the lease, and checks that it has one holder at a time.
    async fn contend(&self, lock: Lock) {
        while !self.stopped.load(SeqCst) {
            let Ok(lease) = lock.acquire_within(Duration::from_secs(10)).await else {
                continue;
            };
            let token = lease.fencing_token().unwrap().get();
            let before = self.last.fetch_max(token, SeqCst);
            assert!(
                !lease.is_valid() || before < token,
                "token {token} came after {before}"
            );
            tokio::time::sleep(Duration::from_millis(2)).await;
            let last = self.last.load(SeqCst);
            assert!(
                !lease.is_valid() || last == token,
                "{last} holds the lease, and {token} still does"
            );
            self.leases.fetch_add(1, SeqCst);
            // It may fail during a change of the leader. Then the key expires.
            let _ = lease.release().await;
        }
    }

    fn wait_for_leases(&self) {
        let before = self.leases.load(SeqCst);
        wait_until("leases are acquired", HANG_LIMIT, || {
            self.leases.load(SeqCst) > before + 10
        });
    }
}

/// Changes the leader 2 times, or 20 times with `REDLOCK_LONG`.
#[tokio::test(flavor = "multi_thread")]
async fn leader_changes_lead_to_no_second_holder() {
    let changes = if std::env::var_os("REDLOCK_LONG").is_some() {
        20
    } else {
        2
    };
    let servers = EtcdCluster::start(3);
    let config = || {
        let timeout = Duration::from_secs(2);
        Config::builder()
            .ttl(Duration::from_secs(5))
            .operation_timeout(timeout)
            .retry_delay(Duration::from_millis(50))
    };
    let witness = Arc::new(Witness::default());
    let managers: Vec<_> = (0..3).map(|_| manager(&servers, config())).collect();
    let callers: Vec<_> = managers
        .iter()
        .chain(&managers)
        .map(|manager| {
            let (witness, lock) = (Arc::clone(&witness), manager.lock("contended"));
            tokio::spawn(async move { witness.contend(lock).await })
        })
        .collect();
    let renewed = managers[0]
        .lock("renewed")
        .ttl(HANG_LIMIT)
        .auto_renew(Duration::from_secs(1));
    let renewed = renewed.acquire_within(HANG_LIMIT).await.unwrap();
    witness.wait_for_leases();
    for change in 0..changes {
        let leader = servers.wait_for_leader();
        if change % 2 == 0 {
            servers.kill(leader);
            witness.wait_for_leases();
            servers.restart(leader);
        } else {
            servers.freeze(leader);
            witness.wait_for_leases();
            // Longer than a ttl, so that the old leader believes that all leases have ended.
            std::thread::sleep(Duration::from_secs(5));
            servers.thaw(leader);
        }
        servers.wait_until_ready();
        witness.wait_for_leases();
        assert!(renewed.is_valid());
    }
    witness.stopped.store(true, SeqCst);
    for caller in callers {
        caller.await.unwrap();
    }
    renewed.release().await.unwrap();
    println!(
        "{} leases over {changes} changes of the leader",
        witness.leases.load(SeqCst)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_ends_in_time_without_a_quorum() {
    let servers = EtcdCluster::start(3);
    let timeout = Duration::from_millis(500);
    let config = Config::builder()
        .ttl(Duration::from_secs(4))
        .operation_timeout(timeout);
    let lock = manager(&servers, config)
        .lock("r")
        .auto_renew(Renewal::ThirdOfTtl);
    let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
    let token = lease.fencing_token();
    servers.kill(0);
    servers.kill(1);
    assert_eq!(lease.lost().await, LossReason::Expired);
    assert!(lock.try_acquire().await.is_err());
    servers.restart(0);
    servers.restart(1);
    let next = lock
        .configure(|_| patient())
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    assert!(next.fencing_token() > token);
    next.release().await.unwrap();
}

/// Kills the leader 2 times, or 50 times with `REDLOCK_LONG`.
///
/// Only the member that is asked keeps a token alive. So a transaction that the leader has executed before its crash is
/// refused by the next member, and the new login meets the election.
#[tokio::test(flavor = "multi_thread")]
async fn crashes_under_extensions_with_a_password_lead_to_no_second_holder() {
    let crashes = if std::env::var_os("REDLOCK_LONG").is_some() {
        50
    } else {
        2
    };
    let servers = EtcdCluster::builder()
        .arg("--auth-token-ttl", "1")
        .arg("--bcrypt-cost", "4")
        .start(3);
    require_password(&servers);
    let rival = Manager::single(
        node(&servers).user("locker", "secret"),
        patient().build().unwrap(),
    )
    .unwrap();
    let (extended, failed) = (AtomicU64::new(0), AtomicU64::new(0));
    for crash in 0..crashes {
        let leader = servers.wait_for_leader();
        let mut members = servers.urls();
        members.rotate_left(leader);
        // Shorter than an election.
        let config = Config::builder()
            .ttl(HOUR)
            .operation_timeout(Duration::from_millis(900));
        let holder = Manager::single(
            EtcdNode::new(members).user("locker", "secret"),
            config.build().unwrap(),
        )
        .unwrap();
        let mut leases = Vec::new();
        for number in 0..16 {
            leases.push(
                holder
                    .lock(format!("locks/{crash}/{number}"))
                    .acquire_within(HANG_LIMIT)
                    .await
                    .unwrap(),
            );
        }
        let killed = AtomicBool::new(false);
        let extend = async |(number, lease): (u64, &Lease)| {
            while !killed.load(SeqCst) {
                match lease.extend(HOUR).await {
                    Ok(()) => extended.fetch_add(1, SeqCst),
                    Err(Error::NotExtended(_)) => failed.fetch_add(1, SeqCst),
                    Err(error) => panic!("crash {crash}: {error}"),
                };
                // Different pauses, so that the crash meets extensions at each of their steps.
                tokio::time::sleep(Duration::from_millis(number)).await;
            }
        };
        let kill = async {
            // The token ends at the other members after 1 s, and etcd looks every second.
            tokio::time::sleep(Duration::from_millis(2_200)).await;
            servers.kill(leader);
            killed.store(true, SeqCst);
        };
        tokio::join!(join_all((0..).zip(&leases).map(extend)), kill);
        // The holder has reached the new leader, and so has its work in the background.
        drop(
            holder
                .lock(format!("locks/{crash}/next"))
                .acquire_within(HANG_LIMIT)
                .await
                .unwrap(),
        );
        servers.restart(leader);
        servers.wait_until_ready();
        for lease in &leases {
            let second = rival.lock(lease.resource()).try_acquire().await;
            assert!(lease.is_valid(), "crash {crash}");
            let is_taken =
                matches!(&second, Err(Error::NotAcquired(failure)) if failure.is_taken());
            assert!(
                is_taken,
                "crash {crash}: beside {lease:?}, the rival got {second:?}"
            );
        }
        holder.close().await;
    }
    assert!(extended.load(SeqCst) > 0);
    println!(
        "{extended:?} extensions, and {failed:?} that failed, over {crashes} crashes of the leader"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn releases_during_an_election_take_effect() {
    let servers = EtcdCluster::start(3);
    // Shorter than an election.
    let hasty = manager(
        &servers,
        Config::builder()
            .ttl(HOUR / 10)
            .operation_timeout(Duration::from_millis(700)),
    );
    let deleted = hasty
        .lock("deleted")
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let kept = hasty
        .lock("kept")
        .hold_at_least(HOUR)
        .acquire_within(HANG_LIMIT)
        .await
        .unwrap();
    let awaited = manager(&servers, patient())
        .lock("awaited")
        .acquire()
        .await
        .unwrap();
    servers.kill(servers.wait_for_leader());
    let (_, _, awaited) = tokio::join!(deleted.release(), kept.release(), awaited.release());
    awaited.unwrap();
    eventually("the key is deleted", async || {
        time_left(&servers, "deleted").await.is_none()
    })
    .await;
    eventually("the key has the span", async || {
        time_left(&servers, "kept").await > Some(HOUR / 2)
    })
    .await;
}
