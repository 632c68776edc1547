//! One instance of a service, and what it does for a request.

use std::time::Duration;

use redlock_claims::Claims;
use redlock_tests::harness::Stopwatch;
use redlock_tokio::{Config, Manager, Renewal, Tokio};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::deployment::Deployment;
use crate::failure::Failure;
use crate::subject::{Kind, Stragglers, Subject};

/// What a request does.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Run,
    RunWithin(Duration),
    TryAcquire,
    /// It calls `run`, and computes for 1 ms under the lease.
    Compute,
    /// It calls `run` of `redlock-blocking` in a thread, if one is free.
    RunInThread,
    /// It adds an item to a queue.
    Add,
    /// It acquires and releases with this library, and gives up after this time.
    Cycle(Kind, Duration),
}

#[derive(Clone)]
pub(super) enum Pod {
    Leases(Manager, Work),
    Threads(redlock_blocking::Manager),
    Queue(Manager, Box<Claims<Tokio>>),
    Library(Subject, Duration),
}

/// Returns whether a lease is still held.
pub(super) type IsHeld = Box<dyn Fn() -> bool>;

impl Pod {
    pub(super) async fn new(deployment: &Deployment, work: Work) -> Result<Self, Failure> {
        Ok(match work {
            Work::RunInThread => {
                let url = deployment.urls()?[0].as_str();
                Self::Threads(redlock_blocking::Manager::single(url, Config::default())?)
            }
            Work::Add => {
                let manager = deployment.manager()?;
                let queue = Claims::new(&manager, "jobs")?;
                Self::Queue(manager, Box::new(queue))
            }
            Work::Cycle(kind, limit) => {
                Self::Library(Subject::new(kind, deployment.urls()?).await?, limit)
            }
            _ => Self::Leases(deployment.manager()?, work),
        })
    }

    /// Serves a request, and returns whether that has succeeded.
    pub(super) async fn serve(&self, resource: String) -> bool {
        match self {
            Self::Leases(manager, work) => {
                let lock = manager.lock(resource);
                match work {
                    Work::RunWithin(patience) => {
                        lock.run_within(*patience, async |_| ()).await.is_ok()
                    }
                    Work::TryAcquire => lock.try_acquire().await.is_ok(),
                    Work::Compute => lock.run(async |_| compute()).await.is_ok(),
                    _ => lock.run(async |_| ()).await.is_ok(),
                }
            }
            Self::Threads(manager) => {
                let Ok(_thread) = THREADS.try_acquire() else {
                    return false;
                };
                let lock = manager.lock(resource);
                let served = spawn_blocking(move || lock.run(|_| ()).is_ok());
                served.await.unwrap_or(false)
            }
            Self::Queue(_, queue) => queue.add(&resource, [b'x'; 100]).await.is_ok(),
            Self::Library(subject, limit) => {
                let mut stragglers = Stragglers::default();
                let cycle = subject.cycle(&resource, &mut stragglers);
                matches!(timeout(*limit, cycle).await, Ok(Ok(_)))
            }
        }
    }

    /// Acquires a lease that is renewed. In a queue it is a claim.
    pub(super) async fn hold(&self, resource: String) -> Result<IsHeld, Failure> {
        Ok(match self {
            Self::Leases(manager, _) => {
                let lock = manager.lock(resource).auto_renew(Renewal::ThirdOfTtl);
                let lease = lock.acquire_within(Duration::from_secs(10)).await?;
                Box::new(move || lease.is_valid())
            }
            Self::Threads(manager) => {
                let lease = manager
                    .lock(resource)
                    .auto_renew(Renewal::ThirdOfTtl)
                    .acquire()?;
                Box::new(move || lease.is_valid())
            }
            Self::Queue(_, queue) => {
                queue.add(&resource, "").await?;
                let claim = queue.try_claim().await?.ok_or("the queue is empty")?;
                Box::new(move || claim.is_valid())
            }
            Self::Library(..) => return Err("only redlock renews leases".into()),
        })
    }

    /// Returns whether its manager reports too many nodes as down.
    pub(super) fn reports_outage(&self) -> bool {
        match self {
            Self::Leases(manager, _) | Self::Queue(manager, _) => !manager.health().is_usable(),
            Self::Threads(manager) => !manager.health().is_usable(),
            Self::Library(..) => false,
        }
    }
}

fn compute() {
    let watch = Stopwatch::start();
    while watch.elapsed() < Duration::from_millis(1) {
        std::hint::spin_loop();
    }
}

/// The acquires of this many threads take the narrow link longer than a timeout.
pub(super) const MAX_THREADS: usize = 2_000;

static THREADS: Semaphore = Semaphore::const_new(MAX_THREADS);
