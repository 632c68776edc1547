//! Runs work under a lease with each library. The others get the waiting and the renewals that
//! redlock has built in.

use std::time::Duration;

use redlock_tests::harness::unique;
use redlock_tokio::{Error, Manager, Renewal, RunError};
use rslock::LockManager;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::plain::{Plain, PlainLock};
use super::tally::Outcome;
use super::{PATIENCE, POLL_INTERVAL, TTL};
use crate::failure::Failure;
use crate::subject::{Kind, manager};

pub(super) enum Client {
    Redlock(Manager),
    Rslock(LockManager),
    Plain(Plain),
}

/// A lock of a library other than redlock.
enum PeerLock {
    Rslock(rslock::Lock),
    Plain(PlainLock),
}

impl Client {
    /// Creates a client with the default settings, and connects it by a first lease.
    pub(super) async fn connect(kind: Kind, urls: &[String]) -> Result<Self, Failure> {
        let client = match kind {
            Kind::Redlock => Self::Redlock(manager(urls)?),
            Kind::Rslock => Self::Rslock(LockManager::new(urls.to_vec())),
            Kind::Baseline => Self::Plain(Plain::connect(&urls[0], None).await?),
        };

        let key = unique("warm-up");
        match client.run(&key, TTL, Some(PATIENCE), async {}).await {
            Outcome::Done => Ok(client),
            Outcome::Failed | Outcome::Lost => Err("a client has not connected in time".into()),
        }
    }

    /// Acquires a lease, renews it while `work` runs, and releases it. A failed release does not
    /// change the outcome.
    pub(super) async fn run(
        &self,
        key: &str,
        ttl: Duration,
        patience: Option<Duration>,
        work: impl Future<Output = ()>,
    ) -> Outcome {
        match self {
            Self::Redlock(manager) => {
                let lock = manager.lock(key).ttl(ttl).auto_renew(Renewal::ThirdOfTtl);
                let result = match patience {
                    Some(patience) => lock.run_within(patience, async |_| work.await).await,
                    None => lock.run(async |_| work.await).await,
                };
                match result {
                    Ok(()) => Outcome::Done,
                    Err(RunError::Lease(Error::LockLost(_)) | RunError::LostMeanwhile { .. }) => {
                        Outcome::Lost
                    }
                    Err(_) => Outcome::Failed,
                }
            }
            Self::Rslock(manager) => {
                let acquire = async || {
                    manager
                        .lock(key.as_bytes(), ttl)
                        .await
                        .ok()
                        .map(PeerLock::Rslock)
                };
                run_peer(acquire, ttl, patience, work).await
            }
            Self::Plain(plain) => {
                let acquire = async || plain.acquire(key, ttl).await.map(PeerLock::Plain);
                run_peer(acquire, ttl, patience, work).await
            }
        }
    }
}

async fn run_peer(
    acquire: impl AsyncFn() -> Option<PeerLock>,
    ttl: Duration,
    patience: Option<Duration>,
    work: impl Future<Output = ()>,
) -> Outcome {
    // An acquire is never dropped at the deadline, because that could leave its key.
    let deadline = Instant::now() + patience.unwrap_or_default();
    let (lock, sent) = loop {
        let sent = Instant::now();
        match acquire().await {
            Some(lock) => break (lock, sent),
            None if Instant::now() >= deadline => return Outcome::Failed,
            None => sleep(POLL_INTERVAL).await,
        }
    };

    let outcome = tokio::select! {
        () = work => Outcome::Done,
        () = lock.renew_until_lost(sent, ttl) => Outcome::Lost,
    };
    lock.release().await;
    outcome
}

impl PeerLock {
    /// Extends the lock after each third of its TTL, and returns when it has expired.
    async fn renew_until_lost(&self, mut valid_from: Instant, ttl: Duration) {
        while valid_from.elapsed() < ttl {
            sleep_until(valid_from + ttl / 3).await;

            let sent = Instant::now();
            let expiry = valid_from + ttl;
            match timeout_at(expiry, self.extend(ttl)).await {
                Ok(true) => valid_from = sent,
                Ok(false) => sleep(POLL_INTERVAL).await,
                Err(_) => return,
            }
        }
    }

    async fn extend(&self, ttl: Duration) -> bool {
        match self {
            Self::Rslock(lock) => lock.lock_manager.extend(lock, ttl).await.is_ok(),
            Self::Plain(lock) => lock.extend().await,
        }
    }

    async fn release(self) {
        match self {
            Self::Rslock(lock) => lock.release().await,
            Self::Plain(lock) => lock.release().await,
        }
    }
}
