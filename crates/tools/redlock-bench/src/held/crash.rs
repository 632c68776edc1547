//! Counts the resources that have two holders after a crash of Redis.

use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use redlock_tests::harness::{Server, Stopwatch};
use rslock::LockManager;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::failure::Failure;
use crate::subject::{TTL, manager};

pub(crate) const NAME: &str = "crash";

pub(crate) const HEAD: &str = "after a crash | resources | with two holders";

pub(crate) fn run() -> Result<(), Failure> {
    let runtime = Runtime::new()?;
    for (name, twice) in [
        ("redlock", runtime.block_on(with_redlock())?),
        ("rslock", runtime.block_on(with_rslock())?),
    ] {
        println!("{name:<13} | {RESOURCES:>9} | {twice:>16}");
    }
    Ok(())
}

async fn with_redlock() -> Result<usize, Failure> {
    let server = Server::start();
    let (first, second) = (manager(&[server.url()])?, manager(&[server.url()])?);
    let held = try_join_all(resources().map(async |it| first.lock(it).acquire().await)).await?;

    server.restart();
    let twice = resources().zip(&held).map(async |(resource, lease)| {
        let other = second.lock(resource).acquire_within(PATIENCE).await;
        other.is_ok() && lease.is_valid()
    });
    Ok(join_all(twice).await.into_iter().filter(|it| *it).count())
}

/// A lock of `rslock` counts as held for its validity, which outlasts this function.
async fn with_rslock() -> Result<usize, Failure> {
    let server = Server::start();
    let [first, second] = [(); 2].map(|()| LockManager::new(vec![server.url()]));
    for resource in resources() {
        let locked = first.lock(resource.as_bytes(), TTL).await;
        locked.map_err(|error| format!("rslock: {error:?}"))?;
    }

    server.restart();
    let watch = Stopwatch::start();
    let twice = resources().map(async |resource| {
        while watch.elapsed() < PATIENCE {
            if second.lock(resource.as_bytes(), TTL).await.is_ok() {
                return true;
            }
            sleep(Duration::from_millis(50)).await;
        }
        false
    });
    Ok(join_all(twice).await.into_iter().filter(|it| *it).count())
}

fn resources() -> impl Iterator<Item = String> {
    (0..RESOURCES).map(|number| format!("bench:crash:{number}"))
}

const RESOURCES: usize = 100;

/// For how long the second client asks.
const PATIENCE: Duration = Duration::from_secs(10);
