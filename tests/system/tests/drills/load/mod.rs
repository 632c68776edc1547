//! The load of all drills, and the verdict on it.
//!
//! Each client waits for the lease of a leader, which one of them holds and renews. It also takes turns on one resource
//! with fencing, holds free resources, and adds and completes the items of a queue.

mod client;
mod judge;
mod verdict;
#[allow(dead_code, reason = "it belongs to another test program")]
#[path = "../../../../../crates/redlock-tokio/tests/contended/witness.rs"]
mod witness;

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use futures_util::future::join_all;
use redis::cluster_routing::Slot;
use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch, unique};
use redlock_tokio::Manager;
use redlock_tokio::claims::{self, Claim, Claims};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::sleep;

pub(crate) use self::client::HOLD;
use self::client::{Client, Work};
use self::judge::{Judge, Progress};
pub(crate) use self::verdict::{Verdict, Violation};
use self::witness::Witness;

/// A tag of each shard of a cluster. All keys but those of free resources have the first.
pub(crate) const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];

/// Clients that work in the background while a test plays the operator.
pub(crate) struct Load {
    clients: Vec<Client>,
    shared: Arc<Shared>,
    connect: Box<dyn Fn() -> Manager>,
    runtime: Runtime,
}

struct Shared {
    /// A part of all keys of this load.
    name: String,
    /// It is in the slot of the first tag, so that it moves with the leases.
    queue_name: String,
    pauses: usize,
    judge: Judge,
    witness: Witness,
    /// The number of the client that leads.
    leader: watch::Sender<Option<usize>>,
}

impl Load {
    /// Starts three clients, each with a manager from `connect`, and waits until all of them work.
    pub(crate) fn start(connect: impl Fn() -> Manager + 'static) -> Self {
        Self::with(3, 1, connect)
    }

    /// The same with any number of clients, which take free resources and add items only after so many `pauses`.
    pub(crate) fn with(
        clients: usize,
        pauses: usize,
        connect: impl Fn() -> Manager + 'static,
    ) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let _context = runtime.enter();
        let shared = Arc::new(Shared {
            name: unique("drill"),
            queue_name: queue_name(),
            pauses,
            judge: Judge::default(),
            witness: Witness::start(1),
            leader: watch::Sender::new(None),
        });
        // With the default timeout, the first calls of a distant client may end before it has connected.
        shared.judge.record().now.outage_edges += 1;
        let clients = (0..clients)
            .map(|number| Client::start(number, connect(), &shared))
            .collect();
        let load = Self {
            clients,
            shared,
            connect: Box::new(connect),
            runtime,
        };
        load.wait_for_progress("start");
        load.shared.judge.record().now.outage_edges += 1;
        load
    }

    /// Runs a step, which returns when the servers are ready. No call may fail, each client must get a new lease within
    /// a second, and the leader must renew its lease.
    pub(crate) fn step<T>(&self, name: &str, step: impl FnOnce() -> T) -> T {
        self.step_within(PROGRESS_LIMIT, name, step)
    }

    /// Runs a step after which the clients have `limit` in place of a second.
    pub(crate) fn step_within<T>(
        &self,
        limit: Duration,
        name: &str,
        step: impl FnOnce() -> T,
    ) -> T {
        let result = step();
        self.expect_progress(name, limit);
        result
    }

    /// Runs a step during which calls may fail. A server may have started in it.
    pub(crate) fn outage<T>(&self, name: &str, step: impl FnOnce() -> T) -> T {
        self.outage_within(LIMIT_AT_NEW_SERVER, name, step)
    }

    /// Does the same for a step after which the clients have `limit`.
    pub(crate) fn outage_within<T>(
        &self,
        limit: Duration,
        name: &str,
        step: impl FnOnce() -> T,
    ) -> T {
        self.shared.judge.record().now.outage_edges += 1;
        let result = self.step_within(limit, name, step);
        self.shared.judge.record().now.outage_edges += 1;
        result
    }

    /// Runs steps that have a failover. Elsewhere, a client that reports one is wrong.
    pub(crate) fn with_failover<T>(&self, steps: impl FnOnce() -> T) -> T {
        self.shared.judge.record().now.failover_edges += 1;
        let result = steps();
        self.shared.judge.record().now.failover_edges += 1;
        result
    }

    /// Keeps the only thread of the clients busy during `step`. Then each client acquires and adds at once, while another
    /// task keeps the thread busy for `and_then`.
    pub(crate) fn block<T>(&self, and_then: Duration, step: impl FnOnce() -> T) -> T {
        let ((begin, has_begun), (end, has_ended)) = (mpsc::channel(), mpsc::channel::<()>());
        let clients: Vec<_> = self
            .clients
            .iter()
            .map(|client| Arc::clone(&client.work))
            .collect();
        let calls = self.runtime.spawn(async move {
            begin.send(()).unwrap();
            let _ = has_ended.recv();
            tokio::spawn(async move { thread::sleep(and_then) });
            join_all(clients.into_iter().map(Work::acquire_and_add)).await;
        });
        has_begun.recv().unwrap();
        let result = step();
        drop(end);
        self.runtime.block_on(calls).unwrap();
        result
    }

    /// Stops and replaces each client, beginning with the leader.
    pub(crate) fn replace_clients(&mut self) {
        let (leader, count) = (self.shared.leader.borrow().unwrap(), self.clients.len());
        for number in (0..count).map(|step| (leader + step) % count) {
            let _context = self.runtime.enter();
            let leads = *self.shared.leader.borrow() == Some(number);
            self.runtime.block_on(self.clients.remove(number).stop());
            if leads {
                let (took, ticks) = self.wait("a standby leads", || {
                    *self.shared.leader.borrow() != Some(number)
                });
                self.check_time("a standby leads", PROGRESS_LIMIT, took, ticks, "no leader");
            }
            self.clients.insert(
                number,
                Client::start(number, (self.connect)(), &self.shared),
            );
            self.expect_progress("a client is replaced", PROGRESS_LIMIT);
        }
    }

    /// Sets how further clients are made.
    pub(crate) fn connect_with(&mut self, connect: impl Fn() -> Manager + 'static) {
        self.connect = Box::new(connect);
    }

    /// Stops the clients, and fails the test if a promise was broken. `keys` lists the keys of the servers.
    #[track_caller]
    pub(crate) fn finish(self, keys: impl Fn() -> Vec<String>) {
        let verdict = self.verdict(keys);
        println!("{verdict}");
        verdict.assert_only(&[]);
    }

    /// Stops the clients, empties the queue, and looks for keys that are left.
    pub(crate) fn verdict(self, keys: impl Fn() -> Vec<String>) -> Verdict {
        let Self {
            clients,
            shared,
            connect,
            runtime,
        } = self;
        runtime.block_on(async {
            let stopping: Vec<_> = clients
                .into_iter()
                .map(|client| tokio::spawn(client.stop()))
                .collect();
            for client in stopping {
                client.await.unwrap();
            }
            shared.empty_queue(&connect()).await;
        });
        // A key must be gone well before it expires. Those of waiting lines expire within 3.2 s.
        let is_left = |key: &String| {
            key.contains(&shared.name) && !key.ends_with(":fence") && !key.contains("redlock-line")
        };
        let watch = Stopwatch::start();
        while keys().iter().any(is_left) && watch.elapsed() < HANG_LIMIT / 10 {
            thread::sleep(TICK);
        }
        keys()
            .into_iter()
            .filter(is_left)
            .for_each(|key| shared.judge.report(Violation::KeyLeft, key));

        let verdict = std::mem::take(&mut shared.judge.record().verdict);
        if verdict.violations.is_empty() {
            shared.witness.verify();
        }
        verdict
    }

    fn expect_progress(&self, name: &str, limit: Duration) {
        let (took, ticks, last) = self.wait_for_progress(name);
        self.check_time(name, limit, took, ticks, &last);
    }

    fn check_time(&self, name: &str, limit: Duration, took: Duration, ticks: u32, last: &str) {
        println!("{name}: {took:.0?}");
        if ticks * TICK > limit {
            self.shared.judge.report(
                Violation::Late,
                format_args!("{name}: {took:.1?} for {last}"),
            );
        }
    }

    /// Waits for all kinds of progress. Returns the time until all but the renewal were made, and which came last.
    fn wait_for_progress(&self, name: &str) -> (Duration, u32, String) {
        let (judge, mut last) = (&self.shared.judge, String::new());
        let mut record = judge.record();
        record.now.step += 1;
        record.awaited = [Progress::ContendedLease, Progress::Renewal].into();
        for (number, client) in self.clients.iter().enumerate() {
            record.awaited.insert(Progress::FreeLease(number));
            if client.work.queue.is_some() {
                record
                    .awaited
                    .extend([Progress::Add(number), Progress::Claim]);
            }
        }
        drop(record);
        let (took, ticks) = self.wait(name, || {
            let awaited = &judge.record().awaited;
            let has_all = awaited
                .iter()
                .all(|progress| *progress == Progress::Renewal);
            if !has_all {
                last = format!("{awaited:?}");
            }
            has_all
        });
        self.wait(name, || judge.record().awaited.is_empty());
        (took, ticks, last)
    }

    /// Waits for a condition, and returns the time and the number of ticks until it held.
    ///
    /// A tick is a sleep and some round trips to the server of the witness, on the thread of the clients. So a busy
    /// machine slows ticks down as it slows down the clients.
    fn wait(&self, name: &str, mut condition: impl FnMut() -> bool) -> (Duration, u32) {
        let (watch, mut ticks) = (Stopwatch::start(), 0);
        while !condition() {
            let shared = Arc::clone(&self.shared);
            let tick = self.runtime.spawn(async move {
                sleep(TICK).await;
                redis::cmd("PING")
                    .exec_async(&mut shared.witness.connect().await)
                    .await
                    .unwrap();
            });
            self.runtime.block_on(tick).unwrap();
            ticks += 1;
            if watch.elapsed() > HANG_LIMIT {
                let record = self.shared.judge.record();
                let text = format!(
                    "{name}: no {:?}; last failure: {}; {}",
                    record.awaited, record.verdict.last_failure, record.verdict
                );
                drop(record);
                panic!("{text}");
            }
        }
        (watch.elapsed(), ticks)
    }
}

impl Shared {
    fn key(&self, name: &str) -> String {
        format!("{}{}:{name}", TAGS[0], self.name)
    }

    /// Returns the queue, if the nodes can have one.
    fn queue(&self, manager: &Manager) -> Option<Claims> {
        match Claims::new(manager, self.queue_name.as_str()) {
            Err(claims::Error::NoServer) => None,
            other => Some(other.unwrap()),
        }
    }

    fn note_claim(&self, claim: &Claim) {
        let is_new = self.judge.record().claimed.insert(claim.id().to_owned());
        if !is_new {
            self.judge.report(Violation::ItemTwice, claim.id());
        }
    }

    async fn empty_queue(&self, manager: &Manager) {
        let Some(queue) = self.queue(manager) else {
            return;
        };
        let queue = queue
            .configure(|settings| {
                settings
                    .ttl(3 * HANG_LIMIT)
                    .operation_timeout(HANG_LIMIT / 2)
            })
            .unwrap();
        // On a busy machine, the first attempt to connect may take too long.
        let watch = Stopwatch::start();
        while queue.counts().await.is_err() && watch.elapsed() < HANG_LIMIT {
            sleep(TICK).await;
        }
        while let Some(claim) = queue.try_claim().await.unwrap() {
            self.note_claim(&claim);
            claim.complete().await.unwrap();
        }
        let counts = queue.counts().await.unwrap();
        if counts.claimed + counts.later + counts.failed > 0 {
            self.judge
                .report(Violation::KeyLeft, format_args!("{counts:?}"));
        }
        manager.close().await;
        let record = self.judge.record();
        let lost = &record.added - &record.claimed;
        drop(record);
        lost.into_iter()
            .for_each(|id| self.judge.report(Violation::ItemLost, id));
    }
}

/// Lists the keys of Redis servers.
pub(crate) fn keys_of<'a>(servers: impl IntoIterator<Item = &'a Server>) -> Vec<String> {
    servers.into_iter().flat_map(Server::keys).collect()
}

/// Returns a new name whose slot is that of the first tag. The name of a queue is its tag.
fn queue_name() -> String {
    let slot = |key: &str| Slot::for_key(key);
    let prefix = unique("queue");
    (0..)
        .map(|number| format!("{prefix}:{number}"))
        .find(|name| slot(name) == slot(TAGS[0]))
        .unwrap()
}

/// How soon after a step the manual promises new leases.
pub(crate) const PROGRESS_LIMIT: Duration = Duration::from_secs(1);

/// The same at a primary that has just started, and so has its restart guard.
pub(crate) const LIMIT_AT_NEW_SERVER: Duration = Duration::from_secs(3);

/// The same after a primary behind a plain URL has lost its last replica. Clients that have seen the
/// replica pause for 7 s.
pub(crate) const LIMIT_WITHOUT_REPLICA: Duration = Duration::from_millis(8_500);

const TICK: Duration = Duration::from_millis(50);
