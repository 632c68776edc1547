//! One of many clients that want the same lease.

use std::ops::Range;
use std::time::Duration;

use redlock_tokio::Lock;
use rslock::LockManager;
use tokio::time::{sleep, timeout};

use super::bare_line::BareLine;
use super::hold_record::HoldRecord;
use crate::failure::Failure;
use crate::measure::monotonic::now;
use crate::subject::{self, Kind, TTL};

/// Acquires the same lease again and again. Clones share their connections.
#[derive(Clone)]
pub(crate) enum Worker {
    Line(Box<BareLine>),
    Redlock(Box<Lock>),
    /// Retries as `rslock` does by default, and calls it again if it gives up.
    Rslock(LockManager, String),
}

impl Worker {
    /// Opens connections of its own. The libraries do that by acquiring another resource.
    pub(crate) async fn connect(
        kind: Kind,
        urls: &[String],
        resource: &str,
        id: usize,
    ) -> Result<Self, Failure> {
        let warm_up = format!("warm-up:{}:{id}", kind.name());
        Ok(match kind {
            Kind::Baseline => Self::Line(Box::new(BareLine::connect(urls, resource, id).await?)),
            Kind::Redlock => {
                let manager = subject::manager(urls)?;
                manager.lock(warm_up).acquire().await?.release().await?;
                Self::Redlock(Box::new(manager.lock(resource)))
            }
            Kind::Rslock => {
                let manager = LockManager::new(urls.to_vec());
                let lock = manager.lock(warm_up.as_bytes(), TTL).await;
                manager
                    .unlock(&lock.map_err(|error| format!("rslock: {error:?}"))?)
                    .await;
                Self::Rslock(manager, resource.to_owned())
            }
        })
    }

    /// Acquires, holds and releases in a loop, between two readings of the shared clock.
    pub(crate) async fn contend(
        &mut self,
        worker: usize,
        hold: Duration,
        span: Range<Duration>,
    ) -> Result<Vec<HoldRecord>, Failure> {
        sleep(span.start.saturating_sub(now()?)).await;
        let mut records = Vec::new();
        while let requested = now()?
            && requested < span.end
        {
            let mut record = HoldRecord {
                worker,
                requested,
                acquired: span.end,
                released: span.end,
            };
            let work = async {
                let acquired = now()?;
                sleep(hold).await;
                (record.acquired, record.released) = (acquired, now()?);
                Ok(())
            };
            timeout(span.end - requested, self.with_lease(work))
                .await
                .unwrap_or(Ok(()))?;
            records.push(record);
        }
        Ok(records)
    }

    async fn with_lease(
        &mut self,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        match self {
            Self::Line(line) => {
                line.acquire().await?;
                work.await?;
                line.release().await?;
            }
            Self::Redlock(lock) => {
                let lease = lock.acquire_within(MAX_WAIT).await?;
                work.await?;
                // A node may be killed during a release.
                if let Err(error) = lease.release().await {
                    eprintln!("{error}");
                }
            }
            Self::Rslock(manager, resource) => loop {
                if let Ok(lock) = manager.lock(resource.as_bytes(), TTL).await {
                    work.await?;
                    break manager.unlock(&lock).await;
                }
            },
        }
        Ok(())
    }
}

/// How long a client waits for the lease before the bench fails.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(60);
