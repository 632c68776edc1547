//! Offers requests to the pods of a service, and counts those that are served.

use std::error::Error;
use std::fmt::{self, Display, Formatter};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use redlock_tests::harness::Stopwatch;
use tokio::time::sleep;

use super::deployment::Deployment;
use super::pod::{IsHeld, Pod, Work};
use crate::failure::Failure;
use crate::measure::memory::resident;

/// The pods take turns at the requests.
pub(super) struct Service {
    pods: Vec<Pod>,
    begun: AtomicU64,
    served: AtomicU64,
}

/// What was measured in a span of time.
pub(super) struct Span {
    /// Requests a second that were served.
    pub(super) rate: f64,
    /// For how long the first pod has reported an outage.
    pub(super) down: Duration,
    /// The resident memory at the end, in MiB.
    pub(super) memory: u64,
}

/// More than [`MAX_REQUESTS`] requests are open, because they begin faster than they end.
#[derive(Debug)]
pub(super) struct Collapse;

impl Display for Collapse {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        write!(formatter, "collapsed with {MAX_REQUESTS} open requests")
    }
}

impl Error for Collapse {}

impl Service {
    pub(super) async fn start(
        deployment: &Deployment,
        work: Work,
        count: usize,
    ) -> Result<Arc<Self>, Failure> {
        let mut pods = Vec::new();
        for _ in 0..count {
            pods.push(Pod::new(deployment, work).await?);
        }

        Ok(Arc::new(Self {
            pods,
            begun: AtomicU64::new(0),
            served: AtomicU64::new(0),
        }))
    }

    /// Acquires this many leases that are renewed, and begins one in each `interval`.
    pub(super) async fn hold(
        &self,
        count: usize,
        interval: Duration,
    ) -> Result<Vec<IsHeld>, Failure> {
        let pods = (0..count).zip(self.pods.iter().cycle());
        let held = join_all(pods.map(async |(number, pod)| {
            sleep(interval * number as u32).await;
            pod.hold(format!("leader:{number}")).await
        }));
        held.await.into_iter().collect()
    }

    /// Begins `rate` requests a second, whether or not earlier ones have ended.
    pub(super) async fn offer(self: &Arc<Self>, rate: f64, seconds: u64) -> Result<Span, Failure> {
        let served_before = self.served();
        let watch = Stopwatch::start();
        let mut elapsed = Duration::ZERO;
        let mut down = Duration::ZERO;
        let mut begun = 0;

        while elapsed.as_secs() < seconds {
            sleep(Duration::from_millis(5)).await;
            let step = watch.elapsed() - elapsed;
            elapsed += step;
            if self.pods[0].reports_outage() {
                down += step;
            }

            let due = (rate * elapsed.as_secs_f64()) as u64;
            for _ in begun..due {
                // Each request that has not ended has a clone.
                if Arc::strong_count(self) > MAX_REQUESTS {
                    return Err(Collapse.into());
                }
                tokio::spawn(Arc::clone(self).request());
            }
            begun = due;
        }

        Ok(Span {
            rate: (self.served() - served_before) as f64 / elapsed.as_secs_f64(),
            down,
            memory: resident()? >> 20,
        })
    }

    /// Begins this many requests together. Returns how many were served, and how long all took.
    pub(super) async fn burst(self: &Arc<Self>, count: usize) -> (u64, Duration) {
        let watch = Stopwatch::start();
        join_all((0..count).map(|_| tokio::spawn(Arc::clone(self).request()))).await;
        (self.served(), watch.elapsed())
    }

    /// Returns the highest rate of callers that each wait for a reply before they ask again. Their number doubles
    /// until a request takes 250 ms, so that none times out.
    pub(super) async fn capacity(self: &Arc<Self>) -> f64 {
        let mut best = 0.0_f64;
        let mut callers = 64;

        loop {
            let served_before = self.served();
            let watch = Stopwatch::start();
            let caller = |service: Arc<Self>| async move {
                while watch.elapsed() < Duration::from_secs(3) {
                    Arc::clone(&service).request().await;
                }
            };
            join_all((0..callers).map(|_| tokio::spawn(caller(Arc::clone(self))))).await;

            let rate = (self.served() - served_before) as f64 / watch.elapsed().as_secs_f64();
            best = best.max(rate);
            if f64::from(callers) > rate * 0.25 {
                return best;
            }
            callers *= 2;
        }
    }

    async fn request(self: Arc<Self>) {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let pod = &self.pods[number as usize % self.pods.len()];
        if pod.serve(number).await {
            self.served.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }
}

/// With more open requests than this, a row ends before it uses up the memory of the machine.
const MAX_REQUESTS: usize = 500_000;
