//! Several workers need the same resource at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use redlock_tokio::Error;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::demo::Demo;
use crate::output::{Step, check, format_ms};
use crate::settings::{Failure, ms};

const WORKERS: u32 = 6;
const EACH: u32 = 5;
const ADDITIONS: u32 = WORKERS * EACH;

pub(crate) async fn show(demo: &Demo) -> Result<(), Failure> {
    let step = Step::begin(
        "1. Contention: six workers, one counter",
        &[
            "Each worker adds 1 to the counter, five times: it reads the counter, waits for 2 ms, and writes the",
            "value plus 1. Without a lease, additions by other workers in these 2 ms are overwritten.",
        ],
    );

    let unprotected = Arc::new(Counter::default());
    let mut workers = JoinSet::new();
    for _ in 0..WORKERS {
        let counter = Arc::clone(&unprotected);
        workers.spawn(async move {
            for _ in 0..EACH {
                counter.add_one().await;
            }
        });
    }
    workers.join_all().await;
    step.event("no lease", unprotected.report());

    let counter = Arc::new(Counter::default());
    let began = step.elapsed();
    let before = demo.manager.stats().acquired;
    // Enough attempts for the last worker to get its turn.
    let lock = demo
        .lock("counter")
        .configure(|settings| settings.attempts(1_000));
    let mut workers = JoinSet::new();
    for _ in 0..WORKERS {
        let (lock, counter) = (lock.clone(), Arc::clone(&counter));
        workers.spawn(async move {
            for _ in 0..EACH {
                lock.run(async |_| counter.add_one().await).await?;
            }
            Ok::<_, Error>(())
        });
    }
    while let Some(done) = workers.join_next().await {
        done??;
    }
    let taken = step.elapsed() - began;
    let acquired = demo.manager.stats().acquired - before;
    step.event("leases", counter.report());
    let each = format_ms(taken / ADDITIONS);
    step.detail(format_args!(
        "{acquired} leases, one after the other: a worker waits while the counter is locked"
    ));
    step.detail(format_args!(
        "{each} per lease, of which the addition takes 2 ms"
    ));

    let load = |number: &AtomicU32| number.load(Ordering::SeqCst);
    check(
        load(&unprotected.value) < ADDITIONS
            && load(&counter.value) == ADDITIONS
            && load(&counter.max_active) == 1,
        "without leases additions were lost; with leases no two workers used the counter at the same time",
    )
}

#[derive(Default)]
struct Counter {
    value: AtomicU32,
    active: AtomicU32,
    max_active: AtomicU32,
}

impl Counter {
    async fn add_one(&self) {
        let active = self.active.fetch_add(1, Ordering::SeqCst) + 1;
        self.max_active.fetch_max(active, Ordering::SeqCst);
        let read = self.value.load(Ordering::SeqCst);
        sleep(ms(2)).await;
        self.value.store(read + 1, Ordering::SeqCst);
        self.active.fetch_sub(1, Ordering::SeqCst);
    }

    fn report(&self) -> String {
        let (value, max) = (
            self.value.load(Ordering::SeqCst),
            self.max_active.load(Ordering::SeqCst),
        );
        format!(
            "{ADDITIONS} additions, the counter is at {value}; workers that used it at the same time: up to {max}"
        )
    }
}
