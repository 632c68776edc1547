//! The child makes calls with the handles that it has inherited, and drops them.

use std::time::Duration;

use redlock_async_std::AsyncStd;
use redlock_claims::Claims;
use redlock_driver::{Error, LossReason, Runtime};
use redlock_smol::Smol;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT, unique};
use redlock_tokio::Tokio;

use crate::process::{alone, in_child, in_silent_child};
use crate::support::{
    Executor, Relayed, TTL, acquire, assert_works, current_thread, multi_thread, on_etcd,
    on_own_connection, on_redis, redis_relay, silent_config, silent_on_redis,
};

const NO_RUNTIME: Option<Error> = Some(Error::NoRuntime);

/// `start` makes the executor of a child.
fn calls_fail<R: Runtime, E: Executor>(parent: &E, start: fn() -> E, (manager, relay): Relayed<R>) {
    let leases = [(); 2].map(|()| parent.run(acquire(&manager)));
    let (manager, leases) = in_silent_child(
        &relay,
        (manager, leases),
        |(manager, [dropped, released])| {
            assert_eq!(dropped.valid_for(), Duration::ZERO);
            assert!(!dropped.is_valid() && dropped.check().is_err());
            start().run(async move {
                assert_eq!(dropped.lost().await, LossReason::Closed);
                assert!(
                    dropped
                        .run(async { unreachable!("work without a lease") })
                        .await
                        .is_err()
                );
                assert_eq!(dropped.extend(TTL).await.err(), NO_RUNTIME);
                assert_eq!(released.release().await.err(), NO_RUNTIME);
                assert_eq!(
                    manager
                        .lock(dropped.resource())
                        .acquire_within(TTL)
                        .await
                        .err(),
                    NO_RUNTIME
                );
                assert_eq!(manager.verify(HANG_LIMIT).await.err(), NO_RUNTIME);
                manager.close().await;
            });
        },
    );
    for lease in leases {
        parent.run(assert_works(&manager, lease));
    }
}

#[test]
fn fail_on_tokio_with_one_thread() {
    alone(|| calls_fail(&current_thread(), current_thread, on_redis::<Tokio>()));
}

#[test]
fn fail_on_tokio_with_several_threads() {
    alone(|| calls_fail(&multi_thread(), multi_thread, silent_on_redis::<Tokio>()));
}

#[test]
fn fail_on_smol() {
    alone(|| calls_fail(&Smol::default(), Smol::default, silent_on_redis::<Smol>()));
}

#[test]
fn fail_on_async_std() {
    alone(|| {
        calls_fail(
            &AsyncStd::default(),
            AsyncStd::default,
            silent_on_redis::<AsyncStd>(),
        );
    });
}

#[test]
fn fail_on_etcd() {
    alone(|| {
        calls_fail(
            &multi_thread(),
            multi_thread,
            on_etcd(&EtcdCluster::start(1)),
        );
    });
}

#[test]
fn fail_on_a_connection_of_the_user() {
    alone(|| {
        let parent = multi_thread();
        calls_fail(&parent, multi_thread, parent.run(on_own_connection()));
    });
}

#[test]
fn fail_in_a_blocking_program() {
    alone(|| {
        let relay = redis_relay();
        let new_manager =
            || redlock_blocking::Manager::single(relay.url(), silent_config()).unwrap();
        let manager = new_manager();
        let leases = [(); 2].map(|()| manager.lock(unique("fork")).acquire().unwrap());
        let (_manager, leases) = in_silent_child(
            &relay,
            (manager, leases),
            |(manager, [dropped, released])| {
                assert_eq!(dropped.valid_for(), Duration::ZERO);
                assert!(!dropped.is_valid() && dropped.check().is_err());
                assert_eq!(dropped.extend(TTL).err(), NO_RUNTIME);
                assert_eq!(released.release().err(), NO_RUNTIME);
                assert_eq!(manager.lock("free").try_acquire().err(), NO_RUNTIME);
                let locks = redlock_blocking::Locks::new([manager.lock("free")]);
                assert_eq!(locks.acquire().err().map(Error::from), NO_RUNTIME);
                assert_eq!(new_manager().lock("free").acquire().err(), NO_RUNTIME);
                manager.close();
            },
        );
        for lease in leases {
            lease.extend(TTL).unwrap();
            lease.release().unwrap();
        }
    });
}

#[test]
fn fail_on_a_queue() {
    alone(|| {
        let (parent, (manager, relay)) = (multi_thread(), silent_on_redis::<Tokio>());
        let queue = Claims::new(&manager, unique("fork")).unwrap();
        let claims = ["a", "b"].map(|id| {
            parent.run(queue.add(id, "")).unwrap();
            parent.run(queue.try_claim()).unwrap().unwrap()
        });
        let state = (manager, queue, claims);
        let (_manager, queue, claims) =
            in_silent_child(&relay, state, |(manager, queue, [dropped, completed])| {
                assert!(!dropped.is_valid() && dropped.valid_for().is_zero());
                multi_thread().run(async move {
                    assert_eq!(dropped.extend(TTL).await.err(), NO_RUNTIME);
                    assert_eq!(completed.complete().await.err(), NO_RUNTIME);
                    let no_runtime = NO_RUNTIME.map(redlock_claims::Error::from);
                    assert_eq!(queue.add("c", "").await.err(), no_runtime);
                    assert_eq!(queue.claim_within(TTL).await.err(), no_runtime);
                    // This handle is made in the child, but its connection is the parent's.
                    let configured = queue.clone().configure(|settings| settings).unwrap();
                    assert_eq!(configured.try_claim().await.err(), no_runtime);
                    queue.close().await;
                    manager.close().await;
                });
            });
        for claim in claims {
            parent.run(claim.complete()).unwrap();
        }
        assert_eq!(parent.run(queue.counts()).unwrap().completed, 2);
    });
}

/// The parent would take the reply to the child for that to its own next command.
#[test]
fn acquire_fails_on_a_manager_without_leases() {
    alone(|| {
        let (parent, (manager, relay)) = (multi_thread(), on_redis::<Tokio>());
        parent
            .run(async { acquire(&manager).await.release().await })
            .unwrap();
        let manager = in_silent_child(&relay, manager, |manager| {
            current_thread().run(async move {
                assert_eq!(manager.lock("free").try_acquire().await.err(), NO_RUNTIME);
                assert_eq!(
                    manager.lock_all(["a", "b"]).acquire().await.err(),
                    NO_RUNTIME
                );
                assert!(manager.lock_any(["a", "b"]).acquire().await.is_err());
            });
        });
        parent.run(async { assert_works(&manager, acquire(&manager).await).await });
    });
}

/// A daemon reads its settings, makes its manager, and then forks.
#[test]
fn work_on_a_manager_that_the_parent_has_not_used() {
    alone(|| {
        let (parent, servers) = (current_thread(), EtcdCluster::start(1));
        for [(used, _first), (unused, _second)] in [
            [(); 2].map(|()| on_redis()),
            [(); 2].map(|()| on_etcd(&servers)),
        ] {
            let lease = parent.run(acquire(&used));
            in_child(unused, |manager| {
                current_thread()
                    .run(async { assert_works(&manager, acquire(&manager).await).await });
            });
            parent.run(assert_works(&used, lease));
        }
    });
}
