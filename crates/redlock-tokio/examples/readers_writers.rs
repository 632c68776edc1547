//! Lets several readers or one writer use a document, with ordinary leases.
//!
//! ```text
//! cargo run -p redlock-tokio --example readers_writers                       # needs no Redis
//! cargo run -p redlock-tokio --example readers_writers redis://HOST:PORT
//! ```
//!
//! A reader holds one of several slots, and a writer all of them. Each first passes a gate. A writer holds the gate
//! while it waits for the slots, so that no new reader gets ahead of it.
//!
//! Each access costs two leases, and there can be 128 slots at most. A reader must release its slot before it asks again,
//! to read or to write. A lock on the name of the document itself excludes neither readers nor writers.

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use redlock_tokio::{AnyLock, Config, Error, Lease, Lock, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

/// The most readers at a time. It must be the same in all programs, or a writer misses some readers.
const SLOTS: usize = 4;

/// Gives leases to several readers, or to one writer.
pub(crate) struct ReadWriteLock {
    gate: Lock,
    one_slot: AnyLock,
    all_slots: Lock,
}

impl ReadWriteLock {
    pub(crate) fn new(manager: &Manager, name: &str) -> Self {
        // The braces keep the keys together on a Redis Cluster.
        let slots = || (0..SLOTS).map(|slot| format!("lock:{{{name}}}:slot:{slot}"));
        Self {
            gate: manager.lock(format!("lock:{{{name}}}:gate")),
            one_slot: manager.lock_any(slots()),
            all_slots: manager.lock_all(slots()),
        }
    }

    pub(crate) async fn read(&self, patience: Duration) -> Result<Lease, Error> {
        let begun = Instant::now();
        // It is released when it is dropped. If it is lost, only the order suffers: the slots exclude.
        let _gate = self.gate.acquire_within(patience).await?;
        self.one_slot
            .acquire_within(patience.saturating_sub(begun.elapsed()))
            .await
    }

    pub(crate) async fn write(&self, patience: Duration) -> Result<Lease, Error> {
        let begun = Instant::now();
        let _gate = self.gate.acquire_within(patience).await?;
        self.all_slots
            .acquire_within(patience.saturating_sub(begun.elapsed()))
            .await
    }
}

pub(crate) async fn example(url: Option<String>) -> Result<(), Error> {
    let manager = match url {
        Some(url) => Manager::single(url, Config::default())?,
        None => Manager::single(MemoryServer::new(Tokio::default()), Config::default())?,
    };
    let (document, patience) = (
        ReadWriteLock::new(&manager, "document:7"),
        Duration::from_secs(10),
    );
    let worked = tokio::try_join!(
        work("the first reader", document.read(patience)),
        work("the second reader", document.read(patience)),
        work("the writer", document.write(patience)),
        work("the third reader", document.read(patience)),
    );
    manager.close().await;
    worked.map(drop)
}

async fn work(
    name: &str,
    acquire: impl Future<Output = Result<Lease, Error>>,
) -> Result<(), Error> {
    let lease = acquire.await?;
    println!("{name} begins");
    lease.run(sleep(Duration::from_millis(300))).await?;
    println!("{name} ends");
    lease.release().await
}

#[tokio::main]
async fn main() -> ExitCode {
    let Err(error) = example(env::args().nth(1)).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    ExitCode::FAILURE
}
