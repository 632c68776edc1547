//! Three processes lock through HAProxy while Sentinel replaces the primary. No two hold the lock,
//! and a queue loses no item. HAProxy has its default timing.

use std::collections::BTreeSet;
use std::env;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use redis::{Commands as _, Connection, InfoDict, cmd};
use redlock_tests::harness::{
    HANG_LIMIT, HaProxy, SentinelDeployment, Server, may_own_servers, wait_until,
};
use redlock_tokio::Manager;
use redlock_tokio::claims::Claims;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::support::{is_long, manager, resource, runtime, seconds};
use crate::support::{Running, ms};

/// The old primary stays one for about 10 s, until a sentinel demotes it.
#[test]
#[ignore = "slow"]
fn planned_failovers_give_no_overlap_and_lose_no_item() {
    let Some(site) = Site::start(HANG_LIMIT) else {
        return;
    };

    let runtime = runtime();
    let queue = Claims::new(&manager(&site.haproxy.url()), resource("queue")).unwrap();
    runtime.block_on(queue.add("first", "")).unwrap();
    let (stop, stopped) = oneshot::channel();
    let producer = runtime.spawn(produce(queue.clone(), stopped));

    for _ in 0..rounds() {
        let [old, new] = site.promote_just_after_a_check();
        site.reconnect_while_both_are_primaries(old, new);
        site.wait_until_settled(new);
    }
    site.assert_no_overlap();

    stop.send(()).unwrap();
    let mut missing = runtime.block_on(producer).unwrap();
    let added = missing.len();
    runtime.block_on(async {
        while let Some(claim) = queue.try_claim().await.unwrap() {
            missing.remove(claim.id());
            claim.complete().await.unwrap();
        }
    });

    assert!(added > 100, "{added} items");
    assert!(missing.is_empty(), "{} of {added} are lost", missing.len());
}

#[test]
#[ignore = "slow"]
fn crashed_primaries_that_return_give_no_overlap() {
    let Some(site) = Site::start(seconds(5)) else {
        return;
    };

    for _ in 0..rounds() {
        let old = site.deployment.primary();
        cmd("SAVE")
            .exec(&mut site.server(old).connection())
            .unwrap();
        site.server(old).kill();

        let new = site.deployment.wait_for_another_primary(old);
        site.haproxy.wait_until_it_leads_to(&[site.server(new)]);
        site.wait_for_progress();

        site.server(old).restart();
        site.reconnect_while_both_are_primaries(old, new);
        site.wait_until_settled(new);
    }
    site.assert_no_overlap();
}

/// Begins an `add` each 20 ms until it is stopped. All must succeed. Returns their ids.
async fn produce(queue: Claims, mut stopped: oneshot::Receiver<()>) -> BTreeSet<String> {
    let mut adds = JoinSet::new();

    while stopped.try_recv().is_err() {
        let (queue, id) = (queue.clone(), adds.len().to_string());
        adds.spawn(async move {
            queue.add(&id, "").await.unwrap();
            id
        });
        sleep(ms(20)).await;
    }

    adds.join_all().await.into_iter().collect()
}

fn rounds() -> usize {
    if is_long() { 4 } else { 1 }
}

/// A primary with a replica behind HAProxy, and the processes that use it.
struct Site {
    /// They come first, so that they end before their servers.
    _workers: [Running; WORKERS],
    deployment: SentinelDeployment,
    haproxy: HaProxy,
    /// A server without faults, on which the workers count.
    witness: Server,
}

impl Site {
    /// Starts all, and waits until each worker has had the lock.
    fn start(down_after: Duration) -> Option<Self> {
        if !may_own_servers() {
            return None;
        }
        let builder = SentinelDeployment::builder().replicas(1);
        let deployment = builder.down_after(down_after).start();

        let haproxy = HaProxy::start(deployment.all_servers())?;
        haproxy.wait_until_it_leads_to(&[&deployment.servers()[0]]);

        let witness = Server::builder().direct().start();
        let site = Self {
            _workers: std::array::from_fn(|number| start_worker(number, &haproxy, &witness)),
            deployment,
            haproxy,
            witness,
        };
        site.wait_for_progress();
        Some(site)
    }

    fn server(&self, number: usize) -> &Server {
        &self.deployment.all_servers()[number]
    }

    /// Starts a failover when HAProxy has just found the replica in that role, so that it takes
    /// longest to accept the new primary. Returns the numbers of the old and the new one.
    fn promote_just_after_a_check(&self) -> [usize; 2] {
        let replica = 1 - self.deployment.primary();
        self.deployment
            .wait_until_failover_would_last(Duration::ZERO);

        // Only a check opens a new connection to the replica.
        let mut connection = self.server(replica).connection();
        let mut count_connections = || {
            let stats: InfoDict = cmd("INFO").arg("stats").query(&mut connection).unwrap();
            stats.get::<u64>("total_connections_received").unwrap()
        };
        let before = count_connections();
        wait_until("HAProxy checks the replica", HANG_LIMIT, || {
            count_connections() > before
        });

        self.deployment.promote()
    }

    /// Lets two workers connect anew in turn, as new processes would. The third keeps its manager.
    fn reconnect_while_both_are_primaries(&self, old: usize, new: usize) {
        let both = [self.server(old), self.server(new)];
        self.haproxy.wait_until_it_leads_to(&both);

        for worker in [0, 1].into_iter().cycle() {
            // With an even number of connections in each round, a worker would always get the same server.
            if worker == 0 {
                self.haproxy.next_run_id();
            }

            self.witness.set(&format!("reconnect:{worker}"), "");
            thread::sleep(seconds(1));

            if !self.deployment.is_primary(old) {
                break;
            }
        }
    }

    fn wait_until_settled(&self, primary: usize) {
        self.deployment.wait_until_ready();
        self.haproxy.wait_until_it_leads_to(&[self.server(primary)]);
        self.wait_for_progress();
    }

    /// Waits until each worker has had the lock five more times.
    fn wait_for_progress(&self) {
        for worker in 0..WORKERS {
            let turns = || self.count(&format!("turns:{worker}"));
            let before = turns();
            wait_until("the worker gets the lock", 2 * HANG_LIMIT, || {
                thread::sleep(ms(50));
                turns() >= before + 5
            });
        }
    }

    fn assert_no_overlap(&self) {
        let turns: Vec<_> = (0..WORKERS)
            .map(|worker| self.count(&format!("turns:{worker}")))
            .collect();
        let overlaps = self.count("overlaps");
        println!("turns {turns:?}, {overlaps} overlaps");

        assert_eq!(overlaps, 0);
    }

    fn count(&self, key: &str) -> u64 {
        self.witness.get(key).map_or(0, |it| it.parse().unwrap())
    }
}

const WORKERS: usize = 3;

/// The variable with the number of a worker, the URL of HAProxy, and that of the witness.
const SETTINGS: &str = "REDLOCK_TEST_WORKER";

fn start_worker(number: usize, haproxy: &HaProxy, witness: &Server) -> Running {
    let settings = format!("{number} {} {}", haproxy.url(), witness.url());
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["replicas::haproxy::not_a_test_worker", "--exact"]);
    command.args(["--ignored", "--nocapture"]);
    Running::start(command.env(SETTINGS, settings).stdout(Stdio::null()))
}

/// Takes the lock again and again. It ends with its witness.
#[test]
#[ignore = "run by the other tests, as a process of its own"]
fn not_a_test_worker() {
    let settings = env::var(SETTINGS).expect("run by the other tests");
    let [number, url, witness] = settings.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{settings}");
    };
    let witness = redis::Client::open(witness).unwrap();
    let mut witness = witness.get_connection().unwrap();

    runtime().block_on(async {
        let mut current = manager(url);
        loop {
            if witness.del(format!("reconnect:{number}")).unwrap() {
                current.close().await;
                current = manager(url);
            }

            take_turn(&current, &mut witness, number).await;
            sleep(ms(20)).await;
        }
    });
}

async fn take_turn(manager: &Manager, witness: &mut Connection, number: &str) {
    // A key that stays behind on one primary would keep its clients from working. That would hide
    // overlaps until the key expires, so the resource changes each second.
    let (second, _micros): (u64, u64) = cmd("TIME").query(witness).unwrap();
    let name = resource(&second.to_string());

    let lease = match manager.lock(&*name).acquire_within(seconds(3)).await {
        Ok(lease) => lease,
        Err(error) => return eprintln!("worker {number}: {error}"),
    };

    let holders: u64 = witness.incr(&name, 1).unwrap();
    if holders > 1 {
        let _: u64 = witness.incr("overlaps", 1).unwrap();
    }
    sleep(ms(30)).await;
    let _: u64 = witness.decr(&name, 1).unwrap();
    let _: u64 = witness.incr(format!("turns:{number}"), 1).unwrap();

    // The primary may have crashed.
    let _ = lease.release().await;
}
