//! Acquires a lease, works while it is held, and releases it.
//!
//! ```text
//! cargo run -p redlock-tokio --example quickstart [redis://HOST:PORT]
//! ```
//!
//! Start it twice at the same time to see the second one wait for the first.

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use redlock_tokio::{Config, Error, LockLost, Manager, NotAcquiredReason};
use tokio::time::sleep;

async fn example(url: &str) -> Result<(), Error> {
    // This does not connect yet: a manager connects when it is first used. Its clones share the connections, so a
    // program needs only one manager.
    let manager = Manager::single(url, Config::default())?;

    // The resource is the key in Redis. It expires after the ttl if this process dies. While the process lives, the
    // lease is renewed every third of the ttl. Each holder gets a fencing token from a counter in a second key.
    let lock = manager
        .lock("lock:quickstart:{report}")
        .ttl(Duration::from_secs(2))
        .fencing("lock:quickstart:{report}:fence");

    // `try_acquire` makes one attempt, `acquire` a few, and `acquire_within` as many as fit into the given time.
    let lease = match lock.try_acquire().await {
        Err(error) if error.is_taken() => {
            println!("taken; waiting for it");
            lock.acquire_within(Duration::from_secs(20)).await?
        }
        asked => asked?,
    };
    println!(
        "acquired {}, valid for {:.1?} if never renewed",
        lease.resource(),
        lease.valid_for()
    );

    // Pass this number to the resource that the lease protects. It can then refuse holders with older numbers, as in
    // the example guarded_write.
    println!("fencing token {}", lease.require_fencing_token()?);

    // A lease can be lost at any time, for example if Redis cannot be reached for too long. Work must stop then,
    // because another client may hold the lease. `run` drops the work at its next `await`.
    let pages = lease.run(write_report()).await?;
    println!(
        "{pages} pages written, which took longer than the ttl; still valid for {:.1?}",
        lease.valid_for()
    );

    // `lost` is for work that must do something when the lease is lost. This future can be awaited anywhere, any number
    // of times. `biased` polls it first, so that work which ends together with the lease does not count as done.
    tokio::select! {
        biased;
        reason = lease.lost() => {
            println!("stopping in the middle: {reason}");
            return Err(LockLost { reason }.into());
        }
        () = proofread(pages) => println!("proofread"),
    }

    // Sets a new ttl, for a step during which nothing can be renewed.
    lease.extend(Duration::from_secs(10)).await?;
    println!("extended: valid for {:.1?}", lease.valid_for());

    // A dropped lease is released in the background too. `release` also returns the result.
    lease.release().await?;
    println!("released");

    // Always close a manager before the program ends. Background work ends with `main`, and keys that are not deleted
    // by then stay for their ttl.
    manager.close().await;
    Ok(())
}

async fn write_report() -> u32 {
    sleep(Duration::from_secs(3)).await;
    12
}

async fn proofread(pages: u32) {
    sleep(Duration::from_millis(50) * pages).await;
}

#[tokio::main]
async fn main() -> ExitCode {
    let url = env::args()
        .nth(1)
        .unwrap_or_else(|| "redis://127.0.0.1:6379".to_owned());
    let Err(error) = example(&url).await else {
        return ExitCode::SUCCESS;
    };
    eprintln!("{error}");
    if let Error::NotAcquired(failure) = error
        && failure.reason == NotAcquiredReason::Unreachable
    {
        eprintln!("Is a Redis running at {url}? Another address can be given as the argument.");
    }
    ExitCode::FAILURE
}
