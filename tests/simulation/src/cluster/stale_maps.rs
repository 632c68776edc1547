//! Servers that go on replying although they do not have the keys any more, and never send `MOVED`.

use redlock_driver::{Config, Lease, Manager};
use tokio::time::{sleep, timeout};

use super::model::Health;
use super::runtime::Network;
use super::{cycle, paused};
use crate::choices::{Millis, duration};

const RENEWAL: Millis = 1_000;

/// The hosts of the URL are replicas, so they can fail without harm to a lease.
const URL: &str = "redis+cluster://name:2,name:4";

async fn holder(network: &Network) -> (Manager<Network>, Lease<Network>) {
    let config = Config::builder().ttl(duration(3 * RENEWAL)).wake_on_release(false).build().unwrap();
    let manager = Manager::single_on(network.clone(), URL, config).unwrap();
    let lease = manager.lock("{a}").auto_renew(duration(RENEWAL)).acquire().await.unwrap();
    (manager, lease)
}

#[test]
fn holder_learns_in_time_that_the_url_leads_to_another_cluster() {
    for seed in 0..12 {
        paused(async {
            let network = Network::new(seed);
            let (manager, lease) = holder(&network).await;
            sleep(duration(seed * 1_700)).await;
            let health = [Health::Up, Health::Killed, Health::Frozen, Health::Gone][seed as usize % 4];
            network.other().model().servers[1].health = health;
            *network.moved.lock().unwrap() = vec![2, 4];
            let lost = timeout(duration(30_000 + 2 * RENEWAL), lease.lost()).await;
            assert!(lost.is_ok(), "seed {seed}: the lease is still held");
            for _ in 0..2 {
                let lease = manager.lock("{b}").acquire().await.unwrap();
                assert!(network.other().model().locks.contains_key("{b}"), "seed {seed}");
                lease.release().await.unwrap();
                sleep(duration(21_000)).await;
            }
        });
    }
}

#[test]
fn cluster_that_works_is_kept_whatever_else_the_hosts_of_the_url_do() {
    for (seed, health) in (0..).zip([Health::Killed, Health::Frozen, Health::Gone, Health::Up, Health::Up]) {
        paused(async {
            let network = Network::new(seed);
            let (manager, lease) = holder(&network).await;
            for host in [1, 3] {
                network.model().servers[host].health = health;
            }
            // One host is given to another cluster, and the other one has an outdated map.
            *network.moved.lock().unwrap() = if health == Health::Up { vec![2] } else { vec![] };
            network.model().servers[3].view = [2, 0, 4, 4];
            for _ in 0..200 {
                cycle(&manager.lock("{b}")).await.unwrap();
                sleep(duration(500)).await;
            }
            lease.release().await.unwrap();
            assert_eq!(network.other().model().keys().len(), 0);
            drop(manager);
            sleep(duration(10_000)).await;
            assert_eq!(network.model().tasks, 0, "{health:?}");
        });
    }
}

#[test]
fn lease_goes_on_at_the_successor_of_a_primary_that_allows_only_reads() {
    for seed in 0..8 {
        paused(async {
            let network = Network::new(seed);
            let (_manager, lease) = holder(&network).await;
            {
                let mut model = network.model();
                (model.cut_off, model.owners[0]) = (Some(0), 1);
                model.servers[1..].iter_mut().for_each(|server| server.view[0] = 1);
            }
            assert!(timeout(duration(10 * RENEWAL), lease.lost()).await.is_err(), "seed {seed}");
            lease.release().await.unwrap();
        });
    }
}
