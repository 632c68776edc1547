//! A primary without a replica may have been replaced. The client dials for the new one.

use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::{
    HANG_LIMIT, Relay, SentinelDeployment, Server, may_own_servers, wait_until,
};
use redlock_tokio::claims::{Added, Claims};
use redlock_tokio::{Config, Lease, Manager, Renewal};
use tokio::time::sleep;

use super::support::{
    connected_manager, has_key, manager, primary_and_replica, program, promised, resource, runtime,
    seconds, timed,
};
use crate::support::{Running, call, ms};

/// For how long grants wait after the loss of the last replica.
const PAUSE: Duration = seconds(7);

#[test]
#[ignore = "slow"]
fn death_of_the_only_replica_pauses_calls_once_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());

    runtime().block_on(async {
        let manager = connected_manager(&primary.url()).await;
        let lock = |name| manager.lock(resource(name));
        let renewed = lock("renewed").auto_renew(ms(200)).acquire().await.unwrap();
        let released = lock("released").acquire().await.unwrap();
        let extended = lock("extended").acquire().await.unwrap();
        replica.kill();

        // The client redials for 23 s.
        let calls = (0..108).map(async |number| {
            sleep(number * ms(250)).await;
            timed(lock_and_add(&manager, number)).await.1
        });
        let (calls, extension, (), ()) = tokio::join!(
            join_all(calls),
            extended.extend(seconds(60)),
            assert_renewals_go_on(&renewed),
            assert_release_goes_on(released),
        );
        println!("calls {calls:.1?}");

        extension.unwrap();
        assert!(
            calls
                .iter()
                .all(|took| *took <= promised(PAUSE + seconds(1)))
        );

        // A second pause would hold up many of the calls that begin 2 s after the first. A busy machine
        // may hold up a single one.
        let is_slow = |took: &&Duration| **took > ms(1_400);
        assert!(calls[36..].iter().filter(is_slow).count() <= 1);
    });
}

#[test]
#[ignore = "slow"]
fn primary_is_not_down_while_a_queue_pauses_after_the_death_of_its_replica() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());

    runtime().block_on(async {
        // The pause outlasts this timeout.
        let config = Config::builder().operation_timeout(ms(1_200));
        let manager = Manager::single(primary.url(), config.build().unwrap()).unwrap();
        let queue = Claims::new(&manager, resource("queue")).unwrap();
        queue.add("first", "").await.unwrap();
        replica.kill();

        let add = queue.add("second", "");
        let claim = async {
            sleep(ms(500)).await;
            queue.claim_within(HANG_LIMIT).await
        };
        let watch = async {
            for _ in 0..80 {
                sleep(ms(100)).await;
                let health = manager.health();
                assert!(health.is_usable(), "{health}");
            }
        };

        let (added, claimed, ()) = tokio::join!(add, claim, watch);
        assert_eq!(added.unwrap(), Added::New);
        assert_eq!(claimed.unwrap().unwrap().id(), "first");
    });
}

/// If their pauses added up, the third would have the lock after 21 s.
#[test]
#[ignore = "slow"]
fn eight_processes_in_one_line_pass_the_pause_together() {
    if !may_own_servers() {
        return;
    }
    let [primary, replica] = primary_and_replica(&Server::builder().direct());

    runtime().block_on(async {
        let mut locks = Vec::new();
        for _ in 0..=8 {
            let manager = connected_manager(&primary.url()).await;
            locks.push(manager.lock(resource("job")));
        }
        let held = locks.pop().unwrap().acquire().await.unwrap();

        let turns = locks.iter().map(async |lock| {
            let work = async |_: &Lease| sleep(ms(50)).await;
            lock.run_within(promised(seconds(15)), work).await.unwrap();
        });
        let release = async {
            sleep(seconds(1)).await;
            replica.kill();
            held.release().await.unwrap();
        };
        let ((_, ()), took) = timed(async { tokio::join!(join_all(turns), release) }).await;

        assert!(took > PAUSE, "{took:?}");
    });
}

/// Each job opens further connections, because the primary has had a replica.
#[test]
#[ignore = "needs a quiet machine"]
fn serial_30_jobs_run_without_a_wait_at_maxclients_100_after_the_replica_has_died() {
    if !may_own_servers() {
        return;
    }
    let builder = Server::builder().direct().arg("--maxclients", "100");
    let [primary, replica] = primary_and_replica(&builder);
    replica.kill();
    wait_until("the primary has no replica", HANG_LIMIT, || {
        primary.info("connected_slaves").as_deref() == Some("0")
    });

    // The jobs are all connected at the same time.
    let work = seconds(1);
    let jobs: Vec<_> = (0..30)
        .map(|number| format!("run --resource job-{number} -- sleep {}", work.as_secs()))
        .map(|line| Running::start(&mut program(&primary.url(), &line)))
        .collect();

    let mut longest = Duration::ZERO;
    for mut job in jobs {
        let finished = job.finish();
        longest = longest.max(finished.taken - work);
        finished.succeeded();
    }
    println!("the slowest job has taken {longest:.1?} beside its work");
    assert!(longest < seconds(2));
}

#[test]
#[ignore = "slow"]
fn new_processes_take_the_current_of_two_primaries_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let [old, new] = primary_and_replica(&Server::builder().direct());
    new.promote();
    wait_until("the old primary has no replica", HANG_LIMIT, || {
        old.info("connected_slaves").as_deref() == Some("0")
    });

    runtime().block_on(async {
        for (number, targets) in [[&old, &new], [&new, &old]].into_iter().enumerate() {
            let address = Relay::start(targets[0].address());
            address.add_target(targets[1].address());

            let name = resource(&number.to_string());
            let lock = manager(&address.url()).lock(&*name);
            let _lease = lock.try_acquire().await.unwrap();

            assert!(has_key(&new, &name) && !has_key(&old, &name));
            assert!(address.connections() <= 4, "{}", address.connections());
        }
    });
}

#[test]
fn primary_with_a_replica_gets_no_further_connection() {
    if !may_own_servers() {
        return;
    }
    let [primary, _replica] = primary_and_replica(&Server::builder().direct());
    let address = Relay::start(primary.address());

    runtime().block_on(connected_manager(&address.url()));
    assert_eq!(address.connections(), 1);
}

#[test]
#[ignore = "slow"]
fn releases_that_only_the_old_primary_got_are_repeated_at_the_new_one_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let [old, new] = primary_and_replica(&Server::builder().direct());
    let address = Relay::start(old.address());

    runtime().block_on(async {
        let manager = connected_manager(&address.url()).await;
        let lock = |name| {
            let lock = manager.lock(resource(name));
            lock.ttl(10 * HANG_LIMIT).auto_renew(Renewal::Off)
        };
        let before = lock("before").acquire().await.unwrap();
        let during = lock("during").acquire().await.unwrap();
        let kept = lock("kept").acquire().await.unwrap();

        // The client cannot know of the promotion yet.
        new.promote();
        before.release().await.unwrap();

        // The next acquire shows that the replica is gone. The address follows a little later.
        let next = lock("next");
        let follow = async {
            sleep(ms(300)).await;
            during.release().await.unwrap();
            address.set_target(new.address());
        };
        let (next, ()) = tokio::join!(next.try_acquire(), follow);
        let next = next.unwrap();
        assert!(has_key(&new, next.resource()));

        wait_until("the new primary gets the releases", HANG_LIMIT, || {
            new.keys() == [kept.resource(), next.resource()]
        });
        kept.release().await.unwrap();
        assert_eq!(new.keys(), [next.resource()]);
    });
}

#[test]
#[ignore = "slow"]
fn check_warns_of_a_plain_url_whose_server_sentinels_monitor_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().replicas(1).start();
    let address = Relay::start(deployment.servers()[0].address());

    let checked = call(&[address.url()], &["check"]);
    checked.assert(1, "redis+sentinel://");

    let checked = call(&[deployment.url()], &["check"]);
    assert!(!checked.stdout.contains("redis+sentinel://"), "{checked:?}");
}

#[test]
fn check_names_what_stays_unsafe_with_replicas_and_a_plain_url() {
    if !may_own_servers() {
        return;
    }
    let [primary, _replica] = primary_and_replica(&Server::builder().direct());

    let checked = call(&[primary.url()], &["check"]);
    assert!(checked.code <= 1, "{checked:?}");
    assert!(checked.stdout.contains("partition"), "{checked:?}");
    assert!(!checked.stdout.contains("redis+sentinel://"), "{checked:?}");
}

/// Acquires a lease and adds an item, at the same time.
async fn lock_and_add(manager: &Manager, number: u32) {
    let name = number.to_string();
    let lock = manager.lock(resource(&name));
    let queue = Claims::new(manager, resource("queue")).unwrap();

    let (acquired, added) = tokio::join!(lock.try_acquire(), queue.add(&name, ""));
    assert_eq!(added.unwrap(), Added::New);
    acquired.unwrap().release().await.unwrap();
}

/// Checks for 8 s that no renewal of a lease waits for the pause.
async fn assert_renewals_go_on(lease: &Lease) {
    let whole = lease.valid_for();
    for _ in 0..80 {
        sleep(ms(100)).await;
        let left = lease.valid_for();
        assert!(left + ms(1_800) > whole, "{left:?} of {whole:?}");
    }
}

/// Releases a lease just after the pause has begun.
async fn assert_release_goes_on(lease: Lease) {
    sleep(ms(400)).await;
    let (released, took) = timed(lease.release()).await;
    released.unwrap();
    assert!(took < ms(1_500), "{took:?}");
}
