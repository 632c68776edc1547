//! Three instances of a service. One leads, and all take turns on a resource with fencing.

use std::env;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::{Either, join, select};
use redlock_tests::harness::{HANG_LIMIT, wait_until};
use redlock_tokio::{Config, Error, FencingToken, Lease, Manager};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::support::ms;

pub(super) const LEADER: &str = "lock:leader";
pub(super) const COUNTER: &str = "lock:orders:fence";
const INSTANCES: usize = 3;

/// Returns the TTL of all leases. The long form has the default.
pub(super) fn ttl() -> Duration {
    if env::var_os("REDLOCK_LONG").is_some() {
        Config::default().ttl().as_duration()
    } else {
        Duration::from_secs(10)
    }
}

pub(super) struct Clients {
    instances: Vec<Instance>,
    record: Arc<Mutex<Record>>,
    runtime: Runtime,
}

struct Instance {
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// What the instances have done.
#[derive(Default)]
struct Record {
    leader: Option<usize>,
    worker: Option<usize>,
    last_token: Option<FencingToken>,
    turns: [u64; INSTANCES],
}

impl Clients {
    pub(super) fn start(urls: &[String]) -> Self {
        let mut runtime = Builder::new_multi_thread();
        let mut clients = Self {
            instances: Vec::new(),
            record: Arc::default(),
            runtime: runtime.worker_threads(1).enable_all().build().unwrap(),
        };

        for number in 0..INSTANCES {
            let instance = clients.start_instance(number, urls);
            clients.instances.push(instance);
        }
        clients.await_progress();
        clients
    }

    /// Replaces one instance after the other. All must work in between, with either list.
    pub(super) fn roll_out(&mut self, urls: &[String]) {
        for number in 0..INSTANCES {
            let old = self.instances.remove(number);
            self.stop(old);

            let new = self.start_instance(number, urls);
            self.instances.insert(number, new);
            self.await_progress();
        }
    }

    /// Waits until there is a leader, and each instance has had further turns.
    pub(super) fn await_progress(&self) {
        let before = self.record.lock().unwrap().turns;

        wait_until("all instances work", HANG_LIMIT, || {
            let has_failed = self.instances.iter().any(|it| it.task.is_finished());
            assert!(!has_failed, "an instance has failed, see above");

            let record = self.record.lock().unwrap();
            let has_turns = |number: usize| record.turns[number] >= before[number] + 2;
            record.leader.is_some() && (0..INSTANCES).all(has_turns)
        });
    }

    pub(super) fn finish(mut self) {
        while let Some(instance) = self.instances.pop() {
            self.stop(instance);
        }
    }

    fn start_instance(&self, number: usize, urls: &[String]) -> Instance {
        let _context = self.runtime.enter();
        let config = Config::builder().ttl(ttl()).operation_timeout(ttl() / 4);
        let manager = Manager::redlock(urls, config.build().unwrap()).unwrap();

        let (stop, stopped) = watch::channel(false);
        let service = Service {
            number,
            manager,
            record: Arc::clone(&self.record),
            stopped,
        };
        let task = tokio::spawn(async move {
            join(service.lead(), service.work()).await;
            service.manager.close().await;
        });
        Instance { stop, task }
    }

    fn stop(&self, instance: Instance) {
        instance.stop.send_replace(true);
        self.runtime.block_on(instance.task).unwrap();
    }
}

/// What one instance does. It panics if it loses a lease, or meets another holder.
struct Service {
    number: usize,
    manager: Manager,
    record: Arc<Mutex<Record>>,
    stopped: watch::Receiver<bool>,
}

impl Service {
    async fn lead(&self) {
        let lock = self.manager.lock(LEADER);
        let Some(lease) = self
            .until_stopped(lock.acquire_within(10 * HANG_LIMIT))
            .await
        else {
            return;
        };
        let lease = lease.unwrap();

        let other = self.record.lock().unwrap().leader.replace(self.number);
        assert_eq!(other, None, "two leaders");

        assert_eq!(self.until_stopped(lease.lost()).await, None);
        self.record.lock().unwrap().leader = None;
        release(lease).await;
    }

    async fn work(&self) {
        let lock = self.manager.lock("lock:orders").fencing(COUNTER);

        while let Some(lease) = self.until_stopped(lock.acquire_within(HANG_LIMIT)).await {
            let lease = lease.unwrap();
            self.begin_turn(lease.fencing_token());
            sleep(ms(150)).await;

            self.record.lock().unwrap().worker = None;
            release(lease).await;
        }
    }

    fn begin_turn(&self, token: Option<FencingToken>) {
        let record = &mut *self.record.lock().unwrap();
        assert_eq!(record.worker.replace(self.number), None, "two workers");
        assert!(token > record.last_token, "{token:?} does not grow");

        record.last_token = token;
        record.turns[self.number] += 1;
    }

    async fn until_stopped<T>(&self, future: impl Future<Output = T>) -> Option<T> {
        let mut stopped = self.stopped.clone();
        let stop = async { stopped.wait_for(|is_stopped| *is_stopped).await.is_ok() };

        match select(pin!(stop), pin!(future)).await {
            Either::Left(_) => None,
            Either::Right((output, _)) => Some(output),
        }
    }
}

async fn release(lease: Lease) {
    lease.check().unwrap();

    match lease.release().await {
        // A lease on a bare majority may need a node that has just stopped to confirm its release.
        Ok(()) | Err(Error::NotReleased(_)) => {}
        Err(error) => panic!("{error}"),
    }
}
