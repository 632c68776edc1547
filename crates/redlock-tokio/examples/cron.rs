//! Runs a job at each tick, in only one of several processes.
//!
//! ```text
//! cargo run -p redlock-tokio --example cron -- redis://A:6379 redis://B:6379 redis://C:6379
//! cargo run -p redlock-tokio --example cron -- redis://127.0.0.1:6379
//! ```
//!
//! Start it three times: one of the processes runs each tick. With `--late MILLISECONDS` the clock of a process is late
//! by that much; no tick runs twice because of that. Ctrl-C ends a process and releases its lease.
//!
//! A lease says which process may run a tick now, not whether the tick was run. If a process dies, its tick is not
//! finished. If it would do harm to run a tick twice, store the number of the tick together with the job's result, in
//! one transaction: clocks can differ by more than this example allows.

use std::env;
use std::error::Error as StdError;
use std::process::{self, ExitCode};
use std::time::{Duration, SystemTime, SystemTimeError, UNIX_EPOCH};

use redlock_tokio::{Config, Error, Lock, Manager};
use tokio::signal::ctrl_c;
use tokio::time::sleep;

/// The time between two ticks.
const PERIOD: Duration = Duration::from_secs(4);

async fn example() -> Result<(), Box<dyn StdError>> {
    let (late, urls) = arguments()?;
    let config = Config::builder()
        // After a crash, no process can run the job for this long. It must be over before the next tick.
        .ttl(PERIOD / 4)
        // Renews the lease every third of the ttl while the process lives.
        // A job that hangs must not keep the lease. After this time the job is dropped and the lease ends. Until then
        // ticks are skipped, so two jobs never overlap.
        .max_hold(PERIOD * 3)
        // The resource stays locked for half a period, even if the job was short. A process whose clock is late acquires
        // then, finds it locked, and does not run the tick again. So clocks may differ by half a period, less the time
        // in which a process retries: half a second, and three timeouts more if Redis stalls.
        .hold_at_least(PERIOD / 2)
        // All processes acquire at the same moment. Three nodes may each vote for another process, so that none has a
        // majority and another attempt is needed. One node needs further attempts too: if it stalls at the
        // tick, the first attempt of every process times out.
        .attempts(4)
        .retry_delay(Duration::from_millis(100))
        .build()?;
    let manager = match urls.as_slice() {
        [url] => Manager::single(url, config)?,
        urls => Manager::redlock(urls, config)?,
    };
    let lock = manager.lock("lock:example:report");

    println!("process {} is ready; Ctrl-C ends it", process::id());
    tokio::select! {
        ended = run_ticks(&lock, late) => ended?,
        // Drops the loop, and with it the lease. A dropped lease is released in the background.
        signal = ctrl_c() => signal?,
    }
    // Waits for that release, which would otherwise end with the process.
    manager.close().await;
    println!("process {} has given back everything", process::id());
    Ok(())
}

async fn run_ticks(lock: &Lock, late: Duration) -> Result<(), Box<dyn StdError>> {
    let mut tick = 0;
    loop {
        let now = clock(late)?;
        tick = (now.as_millis() / PERIOD.as_millis() + 1).max(tick + 1);
        let start = PERIOD * u32::try_from(tick)?;
        sleep(start.saturating_sub(now)).await;

        let lease = match lock.acquire().await {
            Ok(lease) => lease,
            Err(error) if error.is_taken() => {
                println!("tick {tick}: another process runs it");
                continue;
            }
            // The nodes may work again at the next tick.
            Err(Error::NotAcquired(failure)) => {
                eprintln!("tick {tick}: {failure}");
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        if let Err(lost) = lease.run(job(tick)).await {
            eprintln!("tick {tick}: stopped: {lost}");
        }
        if let Err(error) = lease.release().await {
            eprintln!("tick {tick}: {error}");
        }
    }
}

async fn job(tick: u128) {
    println!("tick {tick}: process {} runs it", process::id());
    sleep(PERIOD / 10).await;
}

/// The time since 1970, according to this process.
#[expect(
    clippy::disallowed_methods,
    reason = "processes agree on ticks by the time of day; leases do not use it"
)]
fn clock(late: Duration) -> Result<Duration, SystemTimeError> {
    Ok(SystemTime::now()
        .duration_since(UNIX_EPOCH)?
        .saturating_sub(late))
}

/// The delay of the clock, and the URLs of the nodes.
fn arguments() -> Result<(Duration, Vec<String>), Box<dyn StdError>> {
    let (mut late, mut urls) = (Duration::ZERO, Vec::new());
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        if word == "--late" {
            late = Duration::from_millis(
                words
                    .next()
                    .ok_or("--late needs a number of milliseconds")?
                    .parse()?,
            );
        } else {
            urls.push(word);
        }
    }
    if urls.is_empty() {
        urls.push("redis://127.0.0.1:6379".to_owned());
    }
    Ok((late, urls))
}

#[tokio::main]
async fn main() -> ExitCode {
    match example().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
