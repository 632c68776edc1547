//! Starts the calls and leases that last through an outage.

use std::future::pending;
use std::time::Duration;

use redlock_claims::Claims;
use redlock_driver::{Locks, Manager};

use crate::choices::duration;
use crate::several::setup::names;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::Simulated;

/// Longer than any test.
pub(super) const DAY: Duration = Duration::from_secs(86_400);

/// More resources than a `lock_any` waits in line for.
pub(super) const POOL: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    RenewedLease,
    Claim,
    Standby,
    WatchHolder,
    IdleWorker,
    /// Waits for an item that becomes due during the outage.
    WorkerWithItem,
    AnyOfFew,
    AnyOfMany,
    LockAll,
    Locks,
}

impl Use {
    pub(super) const ALL: [Self; 10] = [
        Self::RenewedLease,
        Self::Claim,
        Self::Standby,
        Self::WatchHolder,
        Self::IdleWorker,
        Self::WorkerWithItem,
        Self::AnyOfFew,
        Self::AnyOfMany,
        Self::LockAll,
        Self::Locks,
    ];

    pub(super) const fn needs_queue(self) -> bool {
        matches!(self, Self::Claim | Self::IdleWorker | Self::WorkerWithItem)
    }

    /// Starts the use in a task of the second manager, and gives it two seconds. The first manager
    /// holds the resources that it waits for.
    pub(super) async fn start(self, world: &World, managers: &[Manager<Simulated>]) {
        let mut held = Vec::new();
        for name in names(POOL) {
            held.push(managers[0].lock(name).ttl(DAY).acquire().await.unwrap());
        }

        let manager = managers[1].clone();
        world.spawn(async move {
            let _held = held;
            self.run(manager).await;
            pending::<()>().await;
        });
        pause(2_000).await;
    }

    async fn run(self, manager: Manager<Simulated>) {
        let renewal = duration(3_000);
        let queue = || {
            let queue = Claims::new(&manager, NAME).unwrap();
            queue
                .configure(|it| it.ttl(DAY).auto_renew(renewal))
                .unwrap()
        };

        match self {
            Self::RenewedLease => {
                let lock = manager.lock("renewed").ttl(DAY).auto_renew(renewal);
                lock.acquire().await.unwrap().lost().await;
                panic!("the lease is lost");
            }
            Self::Claim => {
                let queue = queue();
                queue.add("item", "").await.unwrap();
                queue.try_claim().await.unwrap().unwrap().lost().await;
                panic!("the claim is lost");
            }
            Self::Standby => drop(manager.lock("slot:0").acquire_within(DAY).await.unwrap()),
            Self::WatchHolder => {
                let mut watch = manager.watch_holder("slot:0");
                while watch.next().await.is_some() {}
            }
            Self::IdleWorker => drop(queue().claim_within(DAY).await.unwrap()),
            Self::WorkerWithItem => {
                let queue = queue();
                queue.add_in(duration(3_000), "item", "").await.unwrap();
                let claim = queue.claim_within(DAY).await.unwrap();
                claim.unwrap().complete().await.unwrap();
            }
            Self::AnyOfFew => drop(
                manager
                    .lock_any(names(3))
                    .acquire_within(DAY)
                    .await
                    .unwrap(),
            ),
            Self::AnyOfMany => {
                let any = manager.lock_any(names(POOL));
                drop(any.acquire_within(DAY).await.unwrap());
            }
            Self::LockAll => drop(
                manager
                    .lock_all(names(3))
                    .acquire_within(DAY)
                    .await
                    .unwrap(),
            ),
            Self::Locks => {
                let locks = Locks::new([manager.lock("free"), manager.lock("slot:0")]);
                drop(locks.acquire_within(DAY).await.unwrap());
            }
        }
    }
}
