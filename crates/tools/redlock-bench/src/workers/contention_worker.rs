//! One client in the contention test.

use std::time::Duration;

use redlock_tokio::{Lease, Lock};
use rslock::LockManager;
use tokio::time::{sleep, timeout};

use super::hold_record::HoldRecord;
use crate::failure::Failure;
use crate::measure::monotonic::now;
use crate::subject::{Kind, TTL};

/// Acquires the same lease again and again, through one of the libraries.
#[derive(Clone)]
pub(crate) enum Worker {
    Redlock(Box<Lock>),
    /// Retries as `rslock` does by default, and calls it again if it gives up.
    Rslock(LockManager, String),
}

enum Held {
    Redlock(Lease),
    Rslock(rslock::Lock),
}

impl Worker {
    pub(crate) fn redlock(lock: Lock) -> Self {
        Self::Redlock(Box::new(lock))
    }

    /// Connects, and acquires another resource once to warm up.
    pub(crate) async fn rslock(urls: &[String], resource: &str) -> Result<Self, Failure> {
        let manager = LockManager::new(urls.to_vec());
        let warm_up = format!("{resource}:rslock:{}", std::process::id());
        let lock = manager.lock(warm_up.as_bytes(), TTL).await;
        manager.unlock(&lock.map_err(|error| format!("rslock: {error:?}"))?).await;
        Ok(Self::Rslock(manager, format!("{resource}:rslock")))
    }

    /// The name of the library.
    pub(crate) const fn library(&self) -> &'static str {
        match self {
            Self::Redlock(_) => Kind::Redlock.name(),
            Self::Rslock(..) => Kind::Rslock.name(),
        }
    }

    /// Acquires, holds for [`HOLD`] and releases in a loop, between two readings of the shared clock.
    pub(crate) async fn contend(
        &self,
        worker: usize,
        from: Duration,
        until: Duration,
    ) -> Result<Vec<HoldRecord>, Failure> {
        sleep(from.saturating_sub(now()?)).await;
        let mut records = Vec::new();
        loop {
            let requested = now()?;
            let left = until.saturating_sub(requested);
            if left.is_zero() {
                return Ok(records);
            }
            let Ok(held) = timeout(left, self.acquire()).await else {
                records.push(HoldRecord { worker, requested, acquired: until, released: until });
                return Ok(records);
            };
            let (held, acquired) = (held?, now()?);
            sleep(HOLD).await;
            records.push(HoldRecord { worker, requested, acquired, released: now()? });
            self.release(held).await?;
        }
    }

    async fn acquire(&self) -> Result<Held, Failure> {
        match self {
            Self::Redlock(lock) => Ok(Held::Redlock(lock.acquire_within(MAX_WAIT).await?)),
            Self::Rslock(manager, resource) => loop {
                if let Ok(lock) = manager.lock(resource.as_bytes(), TTL).await {
                    return Ok(Held::Rslock(lock));
                }
            },
        }
    }

    async fn release(&self, held: Held) -> Result<(), Failure> {
        match held {
            Held::Redlock(lease) => lease.release().await?,
            Held::Rslock(lock) => lock.lock_manager.unlock(&lock).await,
        }
        Ok(())
    }
}

/// How long a worker holds each lease.
const HOLD: Duration = Duration::from_millis(1);

/// How long a client waits for the lease before the bench fails.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
