//! Tests managers on a simulated Redis Cluster, while primaries are replaced and slots move.

mod model;
mod runtime;
mod stale_maps;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use futures_util::future::{join, join_all};
use redlock_driver::{Config, Error, Lock, Manager};
use tokio::time::{sleep, timeout};

use self::model::{Health, Migration, SERVERS, TAGS};
use self::runtime::Network;
use crate::choices::{Millis, duration};
use crate::seeds::variable;

#[test]
fn leases_follow_failovers_and_reshardings() {
    let usual = if std::env::var_os("REDLOCK_LONG").is_some() { 1_000 } else { 12 };
    let all = 0..variable("REDLOCK_SEEDS").unwrap_or(usual);
    let mut counts = BTreeMap::new();
    for seed in variable("REDLOCK_SEED").map_or(all, |seed| seed..seed + 1) {
        println!("REDLOCK_SEED={seed}");
        counts.extend(paused(Run::play(seed)));
    }
    for reply in ["ASK", "MOVED", "TRYAGAIN"] {
        assert!(counts.contains_key(reply) || variable("REDLOCK_SEED").is_some(), "no seed had {reply}");
    }
}

#[test]
fn frozen_shard_does_not_use_up_the_limits_of_others() {
    paused(async {
        let network = Network::new(0);
        let manager = manager(&network, 60_000);
        cycle(&manager.lock("{a}")).await.unwrap();
        network.model().servers[0].health = Health::Frozen;
        let locks = (0..5_000).map(|number| manager.lock(format!("{{a}}{number}")));
        let mut calls: Vec<_> = locks.map(|lock| tokio::spawn(async move { cycle(&lock).await })).collect();
        sleep(duration(1_000)).await;
        cycle(&manager.lock("{b}")).await.unwrap();
        let refused = calls.pop().unwrap().await.unwrap().unwrap_err().to_string();
        assert!(refused.contains("too many unanswered"), "{refused}");
    });
}

#[test]
fn dropped_manager_stops_asking_about_a_dead_shard() {
    paused(async {
        let network = Network::new(0);
        network.model().servers[0].health = Health::Killed;
        let refused = cycle(&manager(&network, 500).lock("{a}")).await.unwrap_err().to_string();
        assert!(refused.contains("shard member:1: connection refused"), "{refused}");
        sleep(duration(200_000)).await;
        assert_eq!(network.model().tasks, 0);
    });
}

fn paused<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test)
}

fn manager(network: &Network, operation_timeout: Millis) -> Manager<Network> {
    // No key expires within a run, so each one that is left behind is found.
    let config = Config::builder().ttl(duration(120_000)).operation_timeout(duration(operation_timeout));
    let replicas = network.model().choices.one_of(&[0, 1]);
    let config = config.wake_on_release(false).replicas(replicas).build().unwrap();
    Manager::single_on(network.clone(), "redis+cluster://member:1,member:3", config).unwrap()
}

async fn cycle(lock: &Lock<Network>) -> Result<(), Error> {
    lock.try_acquire().await?.release().await
}

struct Run {
    network: Network,
    /// For each tag, whether its shard has an outage. That ends 2 s after the promotion.
    is_out: RefCell<[bool; 4]>,
    is_over: Cell<bool>,
}

impl Run {
    async fn play(seed: u64) -> BTreeMap<&'static str, usize> {
        let run = Self { network: Network::new(seed), is_out: RefCell::default(), is_over: Cell::new(false) };
        let managers = [500, 20_000, 2_000].map(|timeout| manager(&run.network, timeout));
        let [quick, patient, occasional] = &managers;
        let mut held = Vec::new();
        for (tag, _) in TAGS {
            held.push(quick.lock(format!("{tag}held")).auto_renew(duration(700)).acquire().await.unwrap());
        }
        let each =
            [quick, patient].into_iter().enumerate().flat_map(|client| (0..4).map(move |tag| (client, tag)));
        let clients =
            each.map(|((id, manager), tag)| join(run.alone(manager, id, tag), run.contend(manager, tag)));
        join(join_all(clients), run.faults(occasional)).await;
        for lease in held {
            lease.extend(duration(120_000)).await.unwrap();
        }
        join_all(managers.iter().map(Manager::close)).await;
        sleep(duration(5_000)).await;
        let model = run.network.model();
        assert!(model.locks.is_empty(), "keys are left: {:?}", model.locks);
        assert_eq!(model.tasks, 0);
        model.counts.clone()
    }

    /// Uses a key of its own. Outside of an outage of its shard, each single attempt must succeed.
    async fn alone(&self, manager: &Manager<Network>, id: usize, tag: usize) {
        let lock = manager.lock(format!("{}{id}", TAGS[tag].0));
        while !self.is_over.get() {
            if let Err(error) = cycle(&lock).await {
                assert!(self.is_out.borrow()[tag], "tag {tag}: {error}");
            }
            self.pause(1..=600).await;
        }
    }

    /// Shares a key with another manager, and drops some of its calls.
    async fn contend(&self, manager: &Manager<Network>, tag: usize) {
        let key = format!("{}shared", TAGS[tag].0);
        let lock = manager.lock(&*key).fencing(format!("{key}:fence"));
        while !self.is_over.get() {
            let patience = self.network.model().choices.one_of(&[5, 40, 1_000, 1_000]);
            if let Ok(Ok(lease)) = timeout(duration(patience), lock.acquire()).await {
                self.pause(1..=200).await;
                let stored = self.network.model().locks.get(&key).map(|(value, _)| value.clone());
                assert_eq!(stored.as_deref(), Some(lease.token().to_hex().as_str()));
            }
            self.pause(1..=400).await;
        }
    }

    async fn faults(&self, occasional: &Manager<Network>) {
        for _ in 0..4 {
            self.pause(1..=500).await;
            let tag = self.network.model().choices.below(4);
            let (old, lock) = (self.network.model().owners[tag], format!("{}now-and-then", TAGS[tag].0));
            cycle(&occasional.lock(&*lock)).await.unwrap();
            let fault = self.network.model().choices.below(6);
            match [Health::Up, Health::Killed, Health::Frozen, Health::Gone].get(fault) {
                Some(health) => self.fail_over(old, *health).await,
                None => self.migrate(tag).await,
            }
            // One has an outdated map, and one has none and may find a member of its URL down.
            cycle(&occasional.lock(&*lock)).await.unwrap();
            cycle(&manager(&self.network, 500).lock(&*lock)).await.unwrap();
            self.network.model().servers[old].health = Health::Up;
        }
        sleep(duration(2_000)).await;
        let before = self.network.model().counts["CLUSTER SLOTS"];
        sleep(duration(5_000)).await;
        let asked = self.network.model().counts["CLUSTER SLOTS"] - before;
        // Two managers are in use. Each asks a host of its URL and a member, once in 20 s.
        assert!(asked <= 4, "a cluster that works was asked {asked} times");
        self.is_over.set(true);
    }

    async fn fail_over(&self, old: usize, health: Health) {
        println!("server {old}: {health:?}");
        let tags: Vec<_> = (0..4).filter(|tag| self.network.model().owners[*tag] == old).collect();
        let note_outage = |is_out| tags.iter().for_each(|tag| self.is_out.borrow_mut()[*tag] = is_out);
        note_outage(health != Health::Up);
        self.network.model().servers[old].health = health;
        self.network.model().servers[old].run += u32::from(health == Health::Killed);
        self.pause(1..=5_000).await;
        join(self.assign(&tags, old, old ^ 1), sleep(duration(2_000))).await;
        note_outage(false);
    }

    async fn migrate(&self, tag: usize) {
        let owners = self.network.model().owners;
        let other = (owners[tag] + 2 + 2 * self.network.model().choices.below(3)) % SERVERS;
        let to = if owners.contains(&(other ^ 1)) { other ^ 1 } else { other };
        println!("tag {tag}: from {} to {to}", owners[tag]);
        let mut left = self.network.model().keys();
        left.retain(|key| key.starts_with(TAGS[tag].0));
        self.network.model().migration = Some(Migration { tag, to, left });
        while self.network.model().migration.as_mut().unwrap().left.pop_last().is_some() {
            self.pause(1..=800).await;
        }
        self.network.model().migration = None;
        self.assign(&[tag], owners[tag], to).await;
    }

    /// Gives slots to another primary. The servers that are not involved hear of it later.
    async fn assign(&self, tags: &[usize], from: usize, to: usize) {
        tags.iter().for_each(|tag| self.network.model().owners[*tag] = to);
        let owners = self.network.model().owners;
        [from, to].into_iter().for_each(|server| self.network.model().servers[server].view = owners);
        for server in 0..SERVERS {
            self.pause(0..=50).await;
            self.network.model().servers[server].view = owners;
        }
    }

    async fn pause(&self, range: RangeInclusive<Millis>) {
        let span = self.network.model().choices.span(range);
        sleep(span).await;
    }
}
