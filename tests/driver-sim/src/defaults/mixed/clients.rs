//! Holds, extends and contends for leases, and adds items, while the faults of a mix go on.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

use futures_util::future::select;
use redlock_claims::Claims;
use redlock_driver::{Lease, Manager};
use tokio::task::JoinHandle;

use super::checks::require_primary;
use super::exclusion::{Grant, require_one_holder};
use crate::choices::{Choices, Millis, duration};
use crate::world::handle::{World, pause};
use crate::world::history::Short;
use crate::world::queue::NAME;
use crate::world::runtime::{Simulated, manager};

/// The leases that the processes of a run hold.
#[derive(Clone, Default)]
pub(super) struct Leases {
    held: Arc<Mutex<Vec<HeldLease>>>,
    has_ended: Arc<AtomicBool>,
    /// The last lease on each resource.
    last: Arc<Mutex<BTreeMap<String, Grant>>>,
}

/// A lease, with the number of its client.
type HeldLease = (usize, Weak<Lease<Simulated>>);

/// The manager of a client, and its queue.
#[derive(Clone)]
pub(super) struct Process {
    world: World,
    leases: Leases,
    pub(super) client: usize,
    pub(super) manager: Manager<Simulated>,
    pub(super) queue: Claims<Simulated>,
}

/// How many leases each process keeps for itself.
const KEPT_LEASES: u64 = 4;

/// Shorter than the default, the default, and longer.
const TTLS: [Millis; 3] = [8_000, 30_000, 600_000];

impl Leases {
    /// Returns the leases that are valid, with their clients.
    pub(super) fn valid(&self) -> Vec<(usize, Arc<Lease<Simulated>>)> {
        let mut held = self.held.lock().unwrap();
        held.retain(|(_, lease)| lease.strong_count() > 0);

        let upgraded = held
            .iter()
            .filter_map(|(client, lease)| Some((*client, lease.upgrade()?)));
        upgraded.filter(|(_, lease)| lease.is_valid()).collect()
    }

    /// Lets the processes release their leases, and stop.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }
}

impl Process {
    pub(super) fn new(world: &World, client: usize, leases: &Leases) -> Self {
        let manager = manager(world, client);
        Self {
            world: world.clone(),
            leases: leases.clone(),
            client,
            queue: Claims::new(&manager, NAME).unwrap(),
            manager,
        }
    }

    /// Starts the callers of this process.
    pub(super) fn start(&self, choices: &mut Choices) -> Vec<JoinHandle<()>> {
        let world = &self.world;
        let mut tasks = vec![
            world.spawn(self.clone().contend(choices.split())),
            world.spawn(self.clone().add_items(choices.split())),
        ];

        for number in 0..KEPT_LEASES {
            tasks.push(world.spawn(self.clone().keep(number, choices.split())));
        }
        tasks
    }

    /// Takes turns at one resource with the other processes.
    async fn contend(self, mut choices: Choices) {
        while !self.leases.has_ended() {
            if let Some(lease) = self.acquire("{a}shared").await {
                let work = Box::pin(pause(choices.within(0..=5_000)));
                select(lease.lost(), work).await;
                self.release(lease).await;
            }
            pause(choices.within(1..=500)).await;
        }
    }

    /// Holds a resource of its own and changes its ttl. After a loss it takes another.
    async fn keep(self, number: u64, mut choices: Choices) {
        while !self.leases.has_ended() {
            pause(choices.within(1..=2_000)).await;
            let resource = format!("{{a}}{}.{number}.{}", self.client, self.world.now());
            let Some(lease) = self.acquire(&resource).await else {
                continue;
            };

            while lease.is_valid() && !self.leases.has_ended() {
                let longest = choices.one_of(&[2_000, 30_000]);
                pause(choices.within(1..=longest)).await;
                self.extend(&lease, choices.one_of(&TTLS)).await;
            }
            self.release(lease).await;
        }
    }

    async fn add_items(self, mut choices: Choices) {
        while !self.leases.has_ended() {
            pause(choices.within(1..=6_000)).await;

            let begun = self.world.now();
            let id = format!("item.{}.{begun}", self.client);
            if self.queue.add(&id, "").await.is_ok() {
                require_primary(&self.world, &id, begun);
            }
        }
    }

    async fn acquire(&self, resource: &str) -> Option<Arc<Lease<Simulated>>> {
        let begun = self.world.now();
        let lock = self.manager.lock(resource);
        let lease = Arc::new(lock.acquire_within(duration(3_000)).await.ok()?);

        self.note(&lease, "holds");
        require_primary(&self.world, lease.token().to_hex().as_str(), begun);

        if lease.is_valid() {
            self.check_exclusion(&lease, begun);
        }

        let mut held = self.leases.held.lock().unwrap();
        held.push((self.client, Arc::downgrade(&lease)));
        Some(lease)
    }

    /// Compares a new lease with the last one on its resource.
    fn check_exclusion(&self, lease: &Lease<Simulated>, begun: Millis) {
        let grant = Grant::new(self.client, lease.token(), begun);
        let resource = lease.resource().to_owned();
        let last = self.leases.last.lock().unwrap().insert(resource, grant);

        if let Some(last) = last {
            let valid = self.leases.valid();
            let is_valid = valid.iter().any(|(_, it)| it.token() == last.token());
            require_one_holder(&mut self.world.state(), last, is_valid, grant);
        }
    }

    async fn extend(&self, lease: &Lease<Simulated>, ttl: Millis) {
        let begun = self.world.now();
        let result = lease.extend(duration(ttl)).await;
        self.note(lease, &format!("extends to {ttl} ms: {result:?}"));

        if result.is_ok() {
            require_primary(&self.world, lease.token().to_hex().as_str(), begun);
        }
    }

    async fn release(&self, lease: Arc<Lease<Simulated>>) {
        self.note(&lease, "releases");
        let (token, begun) = (lease.token(), self.world.now());

        let lease = Arc::into_inner(lease).expect("the checks keep no lease while they wait");
        if lease.release().await.is_ok() {
            require_primary(&self.world, token.to_hex().as_str(), begun);
        }
    }

    fn note(&self, lease: &Lease<Simulated>, event: &str) {
        let (name, valid_for) = (Short(lease.token()), lease.valid_for());
        let line = format_args!("client {} {name} {event}, {valid_for:?} left", self.client);
        self.world.state().note(line);
    }
}
