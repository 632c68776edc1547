//! `redlock bench`: compares leases with the bare Redis commands.

mod baseline;
mod samples;

use std::hash::{BuildHasher as _, RandomState};
use std::process;
use std::time::Duration;

use redlock_tokio::Lock;
use tokio::time::Instant;

use baseline::Baseline;
use samples::{Cycle, Cycles, percentiles};

use crate::args::BenchArgs;
use crate::exit::{Code, Failure};
use crate::nodes::Target;
use crate::output::stdout::print;
use crate::runtime::block_on;
use crate::store::Store;

/// Runs the cycles and prints the table.
pub(crate) fn run(args: &BenchArgs) -> Result<Code, Failure> {
    let target = Target::from_args(&args.nodes)?;
    if !target.is_redis() {
        return Err(Failure::usage(
            "bench compares leases with bare commands of Redis, so it cannot use etcd",
        ));
    }

    let config = args.durability.config(args.ttl, args.nodes.timeout);
    let manager = target.manager(config.build()?)?;
    let mut store = Store::new(&target, manager.config().operation_timeout())?;

    // Random, so that benchmarks that run at the same time use different keys. The braces keep them
    // on one shard.
    let prefix = format!(
        "redlock-bench:{{{}-{:08x}}}",
        process::id(),
        RandomState::new().hash_one(0) >> 32
    );
    let lock = manager.lock(format!("{prefix}:lease"));

    let measured = block_on(async {
        let baseline = Baseline::connect(&mut store, &format!("{prefix}:bare"), args.ttl).await?;
        let measured = measure(&lock, &baseline, args.cycles).await;
        manager.close().await;
        measured
    })?;

    let count = store.nodes.len();
    let plural = if count == 1 { "" } else { "s" };
    print(&format!(
        "{} cycles on {count} node{plural}\n{}",
        args.cycles,
        measured.table()
    ));
    Ok(Code::OK)
}

/// Durations of acquire and release, for leases and for the bare commands.
#[derive(Default)]
struct Measured {
    lease: Cycles,
    baseline: Cycles,
}

/// Times this many cycles of a lease and of the bare commands, after a warm-up.
async fn measure(lock: &Lock, baseline: &Baseline, cycles: u32) -> Result<Measured, Failure> {
    let mut measured = Measured::default();

    for cycle in 0..WARM_UP + cycles {
        // The first of the two may be slower or faster than the second, so the order alternates.
        let (lease_times, baseline_times) = if cycle % 2 == 0 {
            let lease_times = lease_cycle(lock).await?;
            (lease_times, baseline.cycle().await?)
        } else {
            let baseline_times = baseline.cycle().await?;
            (lease_cycle(lock).await?, baseline_times)
        };

        if cycle >= WARM_UP {
            measured.lease.add(lease_times);
            measured.baseline.add(baseline_times);
        }
    }
    Ok(measured)
}

/// Acquires and releases a lease, and returns how long each took.
async fn lease_cycle(lock: &Lock) -> Result<Cycle, Failure> {
    let started = Instant::now();
    let lease = lock.try_acquire().await?;
    let acquired = Instant::now();
    lease.release().await?;
    let released = Instant::now();

    Ok(Cycle {
        acquire: acquired - started,
        release: released - acquired,
    })
}

impl Measured {
    fn table(&self) -> String {
        let mut text = row("", ["p50", "p90", "p99"].map(str::to_owned));
        text += &compare("acquire", &self.lease.acquire, &self.baseline.acquire);
        text += &compare("release", &self.lease.release, &self.baseline.release);
        text + &format!(
            "cycles per second: {:.0}, bare commands: {:.0}\n",
            self.lease.per_second(),
            self.baseline.per_second()
        )
    }
}

/// Formats the percentiles of one operation: for leases, for the bare commands, and their ratio.
fn compare(operation: &str, lease: &[Duration], baseline: &[Duration]) -> String {
    let lease = percentiles(lease);
    let baseline = percentiles(baseline);
    let ratios = [0, 1, 2].map(|rank| lease[rank].as_secs_f64() / baseline[rank].as_secs_f64());

    let time = |duration: Duration| format!("{duration:.1?}");
    let mut text = row(operation, lease.map(time));
    text += &row("  bare commands", baseline.map(time));
    text += &row("  ratio", ratios.map(|ratio| format!("{ratio:.2}")));
    text
}

fn row(name: &str, columns: [String; 3]) -> String {
    let [p50, p90, p99] = columns;
    format!("{name:22}{p50:>11}{p90:>11}{p99:>11}\n")
}

/// Number of cycles before the measurement. They fill caches and load scripts.
const WARM_UP: u32 = 20;
