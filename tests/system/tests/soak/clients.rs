//! Runs the clients that contend for the locks.

use std::ops::Range;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redlock_tests::harness::Random;
use redlock_tokio::{Config, Error, Manager, RunError};
use tokio::runtime;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::cache::TAG;
use crate::record::{Client, LOCKS, LONG_RUNNING_CLIENTS, Record};
use crate::waiting::random_millis;

/// How many milliseconds the work under each lock takes. The longest outlasts the TTL.
const HOLDS: [Range<u64>; LOCKS] = [50..500, 500..3_000, 3_000..12_000, 12_000..40_000];

/// The same for a job under any lock. The next job begins only after it.
const JOB_HOLDS: Range<u64> = 50..500;

/// The clients of one deployment. They stop when this is dropped.
///
/// All run on one thread. If a busy machine stopped a holder alone during a restart, that would be
/// a second failure.
pub(crate) struct Clients {
    stop_on_drop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl Clients {
    /// Starts the long-running clients, and the jobs.
    pub(crate) fn start(url: &str, record: &Record, random: &mut Random) -> Self {
        let (stop_on_drop, stopped) = oneshot::channel();
        let clients = run(url.to_owned(), record.clone(), random.number(), stopped);

        let thread = thread::spawn(|| {
            let runtime = runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(clients);
        });
        Self {
            stop_on_drop,
            thread,
        }
    }

    /// Stops the clients.
    ///
    /// # Panics
    /// If one of them has panicked.
    pub(crate) fn stop(self) {
        drop(self.stop_on_drop);
        self.thread.join().expect("no client has panicked");
    }
}

async fn run(url: String, record: Record, seed: u64, stopped: oneshot::Receiver<()>) {
    let mut random = Random::new(seed);
    let mut contender = |client| Contender {
        client,
        record: record.clone(),
        random: Random::new(random.number()),
    };

    let mut tasks = JoinSet::new();
    for number in 0..LONG_RUNNING_CLIENTS {
        let manager = Manager::single(&url, Config::default()).unwrap();
        for lock in 0..LOCKS {
            let contender = contender(Client::LongRunning(number));
            tasks.spawn(contender.contend(manager.clone(), lock));
        }
    }
    tasks.spawn(contender(Client::Job).run_jobs(url));

    tokio::select! {
        _ = stopped => {}
        ended = tasks.join_next() => panic!("a client has ended: {ended:?}"),
    }
    tasks.shutdown().await;
}

/// One task of a client.
struct Contender {
    client: Client,
    record: Record,
    random: Random,
}

impl Contender {
    /// Takes one lock again and again.
    async fn contend(mut self, manager: Manager, lock: usize) {
        loop {
            self.take_turn(&manager, lock, Duration::from_secs(60))
                .await;
            sleep(random_millis(&mut self.random, 100..1_000)).await;
        }
    }

    /// Takes any lock with a new manager each time, which has not seen the earlier faults.
    async fn run_jobs(mut self, url: String) {
        loop {
            let manager = Manager::single(&url, Config::default()).unwrap();
            let lock = self.random.below(LOCKS);
            self.take_turn(&manager, lock, Duration::from_secs(1)).await;
            manager.close().await;

            sleep(random_millis(&mut self.random, 100..1_000)).await;
        }
    }

    /// Waits for a lock, works under it, and records how that has ended.
    async fn take_turn(&mut self, manager: &Manager, lock: usize, patience: Duration) {
        let holds = match self.client {
            Client::LongRunning(_) => HOLDS[lock].clone(),
            Client::Job => JOB_HOLDS,
        };
        let hold = random_millis(&mut self.random, holds);
        let (client, record) = (self.client, self.record.clone());

        let resource = manager.lock(format!("lock:{TAG}:{lock}"));
        let turn = resource.run_within(patience, async move |_lease| {
            let _work = record.begin_work(lock, client);
            sleep(hold).await;
        });

        match turn.await {
            Ok(()) => {}
            Err(RunError::Lease(Error::NotAcquired(failure))) if failure.is_taken() => {}
            Err(RunError::Lease(Error::LockLost(lost))) => {
                self.record
                    .add_loss(lock, format!("during the work: {}", lost.reason));
            }
            Err(RunError::LostMeanwhile { lost, .. }) => {
                self.record
                    .add_loss(lock, format!("at the release: {}", lost.reason));
            }
            Err(RunError::Lease(error)) if error.is_transient() => self.record.add_failed_call(),
            Err(error) => self
                .record
                .add_violation(format!("a lasting error: {error}")),
        }
    }
}
