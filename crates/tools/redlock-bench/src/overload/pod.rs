//! One instance of a service, and what it does for a request.

use std::cell::RefCell;
use std::env::current_exe;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use redlock_claims::Claims;
use redlock_tests::harness::{Random, Stopwatch};
use redlock_tokio::{Config, Manager, Renewal, Tokio};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::PATIENCE;
use super::deployment::Deployment;
use crate::failure::Failure;
use crate::subject::{self, Kind, Stragglers, Subject};

/// What a request does.
#[derive(Clone, Copy)]
pub(super) enum Work {
    Run,
    RunWithin(Duration),
    TryAcquire,
    /// It waits for one of 1,000 resources, and holds it for 20 ms.
    RunShared,
    /// It calls `run`, while each pod is a standby for one further lease.
    RunBesideStandby,
    /// It asks who holds the lease of the first pod.
    Holder,
    Probe,
    /// It adds an item to a queue, waits for any item, and completes that.
    AddAndClaim,
    /// It starts `redlock run`.
    Process,
    /// It calls `run`, and computes for 1 ms under the lease.
    Compute,
    /// It calls `run` of `redlock-blocking` in a thread, if one is free.
    RunInThread,
    /// It adds an item to a queue.
    Add,
    /// It acquires and releases with this library, and gives up after this time.
    Cycle(Kind, Duration),
}

impl Work {
    /// Returns how a service takes a lease with this library.
    pub(super) const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Redlock => Self::Run,
            Kind::Baseline | Kind::Rslock => Self::Cycle(kind, PATIENCE),
        }
    }
}

#[derive(Clone)]
pub(super) enum Pod {
    Leases(Manager, Work),
    Threads(redlock_blocking::Manager),
    Queue(Manager, Box<Claims<Tokio>>),
    Worker(Manager, Box<Claims<Tokio>>),
    Processes(Program),
    Library(Subject, Duration),
}

/// The program `redlock`, and the server that it uses.
#[derive(Clone)]
pub(super) struct Program {
    path: PathBuf,
    url: String,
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
            Work::AddAndClaim => {
                let manager = deployment.manager()?;
                let queue = Claims::new(&manager, "jobs")?;
                Self::Worker(manager, Box::new(queue))
            }
            Work::RunBesideStandby => {
                let manager = deployment.manager()?;
                tokio::spawn(stand_by(manager.clone()));
                Self::Leases(manager, work)
            }
            Work::Process => Self::Processes(Program {
                path: current_exe()?.with_file_name("redlock"),
                url: deployment.urls()?[0].clone(),
            }),
            Work::Cycle(kind, limit) => {
                Self::Library(Subject::new(kind, deployment.urls()?).await?, limit)
            }
            _ => Self::Leases(deployment.manager()?, work),
        })
    }

    /// Serves a request, and returns whether that has succeeded.
    pub(super) async fn serve(&self, number: u64) -> bool {
        let resource = format!("order:{number:07}");
        match self {
            Self::Leases(manager, Work::Holder) => manager.holder("leader:0").await.is_ok(),
            Self::Leases(manager, Work::Probe) => manager
                .probe("probe")
                .await
                .is_ok_and(|health| health.is_usable()),
            Self::Leases(manager, Work::RunShared) => {
                let lock = manager.lock(format!("order:{:07}", Random::new(number).below(1_000)));
                let work = Duration::from_millis(20);
                lock.run_within(PATIENCE, async |_| sleep(work).await)
                    .await
                    .is_ok()
            }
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
            Self::Worker(_, queue) => add_and_claim(queue, &resource).await.is_ok(),
            Self::Processes(program) => {
                let mut command = program.run(&resource, "true");
                let status = spawn_blocking(move || command.status()).await;
                matches!(status, Ok(Ok(status)) if status.success())
            }
            Self::Library(subject, limit) => {
                let mut stragglers = Stragglers::default();
                let cycle = subject.cycle(subject::Call::Acquire, &resource, &mut stragglers);
                matches!(timeout(*limit, cycle).await, Ok(Ok(_)))
            }
        }
    }

    /// Acquires a lease that is renewed. In a queue it is a claim.
    pub(super) async fn hold(&self, resource: String) -> Result<IsHeld, Failure> {
        Ok(match self {
            Self::Leases(manager, _) | Self::Worker(manager, _) => {
                let lock = manager.lock(resource).auto_renew(Renewal::ThirdOfTtl);
                let lease = lock.acquire_within(Duration::from_secs(25)).await?;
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
            Self::Processes(program) => {
                // `cat` ends when its input is dropped. `redlock` ends sooner if it has no lease.
                let child = program
                    .run(&resource, "cat")
                    .stdin(Stdio::piped())
                    .spawn()?;
                let child = RefCell::new(child);
                Box::new(move || matches!(child.borrow_mut().try_wait(), Ok(None)))
            }
            Self::Library(..) => return Err("only redlock renews leases".into()),
        })
    }

    /// Returns whether its manager reports too many nodes as down.
    pub(super) fn reports_outage(&self) -> bool {
        match self {
            Self::Leases(manager, _) | Self::Queue(manager, _) | Self::Worker(manager, _) => {
                !manager.health().is_usable()
            }
            Self::Threads(manager) => !manager.health().is_usable(),
            Self::Processes(_) | Self::Library(..) => false,
        }
    }
}

impl Program {
    fn run(&self, resource: &str, job: &str) -> Command {
        let mut command = Command::new(&self.path);
        command.args([
            "run",
            "--node",
            &self.url,
            "--resource",
            resource,
            "--",
            job,
        ]);
        command.stdin(Stdio::null()).stderr(Stdio::null());
        command
    }
}

async fn add_and_claim(queue: &Claims<Tokio>, id: &str) -> Result<(), Failure> {
    queue.add(id, "").await?;
    let claim = queue
        .claim_within(PATIENCE)
        .await?
        .ok_or("the queue is empty")?;
    Ok(claim.complete().await?)
}

/// Waits for a lease that all pods want, and keeps it until it is lost.
async fn stand_by(manager: Manager) {
    let lock = manager.lock("primary").auto_renew(Renewal::ThirdOfTtl);
    while let Ok(lease) = lock.acquire_within(Duration::from_secs(3_600)).await {
        lease.lost().await;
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
