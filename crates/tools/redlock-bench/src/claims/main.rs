//! `cargo run --release -p redlock-bench --bin redlock-bench-claims`: how many items a second a queue takes and hands
//! out, beside a bare list and `apalis` with Redis in the same run.
//!
//! All have 32 workers in one process, whose work does nothing, and the same server. They run in turn. The argument is
//! the number of items, 5,000 if there is none. With more than about 8,000 waiting tasks, the worker of apalis-redis
//! 1.0.0 ends with an error of its script.

#![forbid(unsafe_code)]

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use apalis::prelude::{ParallelizeExt as _, TaskSink as _, WorkerBuilder, WorkerContext};
use apalis_redis::RedisStorage;
use redis::AsyncTypedCommands as _;
use redlock_claims::Claims;
use redlock_tests::harness::{Server, Stopwatch};
use redlock_tokio::{Config, Manager};

const WORKERS: usize = 32;
const ROUNDS: usize = 5;

/// How long it took to add all items, and to hand them out and complete them.
type Figures = [Duration; 2];

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let items = std::env::args().nth(1).map_or(Ok(5_000), |number| number.parse())?;
    for (disk, appendonly) in [("in memory", false), ("each write on disk", true)] {
        println!("{items} items, {WORKERS} workers, {disk}; medians of {ROUNDS} rounds, items a second");
        let server = Server::builder().appendonly(appendonly).start();
        let [mut bare, mut ours, mut many, mut apalis] = [const { Vec::new() }; 4];
        for round in 0..ROUNDS {
            bare.push(bare_list(&server, &format!("list-{round}"), items).await?);
            ours.push(claims(&server, &format!("claims-{round}"), items, false).await?);
            many.push(claims(&server, &format!("many-{round}"), items, true).await?);
            apalis.push(apalis_storage(&server, &format!("apalis-{round}"), items).await?);
        }
        let rates = |rounds: &[Figures]| {
            [0, 1].map(|figure| {
                let mut times: Vec<_> = rounds.iter().map(|round| round[figure]).collect();
                times.sort();
                items as f64 / times[ROUNDS / 2].as_secs_f64()
            })
        };
        for (name, rounds) in [
            ("bare list", &bare),
            ("redlock-claims", &ours),
            ("with add_many", &many),
            ("apalis-redis", &apalis),
        ] {
            let (own, bare) = (rates(rounds), rates(&bare));
            let [added, done] = [0, 1].map(|at| format!("{:>8.0} ({:.2})", own[at], own[at] / bare[at]));
            println!("  {name:<15} added {added}   completed {done}");
        }
    }
    Ok(())
}

/// A worker moves an item to a second list, and removes it there. Items have no lease, no attempts and no unique id.
async fn bare_list(
    server: &Server,
    name: &str,
    items: usize,
) -> Result<Figures, Box<dyn Error + Send + Sync>> {
    let connection = redis::Client::open(server.url())?.get_multiplexed_async_connection().await?;
    let watch = Stopwatch::start();
    each_worker(|worker| {
        let (mut connection, ready) = (connection.clone(), name.to_owned());
        async move {
            for number in (worker..items).step_by(WORKERS) {
                connection.lpush(&ready, format!("{number}:payload")).await?;
            }
            Ok(())
        }
    })
    .await?;
    let added = watch.elapsed();
    let watch = Stopwatch::start();
    each_worker(|_| {
        let (mut connection, ready, taken) = (connection.clone(), name.to_owned(), format!("{name}:taken"));
        async move {
            while let Some(item) = connection.rpoplpush(&ready, &taken).await? {
                connection.lrem(&taken, 1, item).await?;
            }
            Ok(())
        }
    })
    .await?;
    Ok([added, watch.elapsed()])
}

/// With `at_once`, one caller adds all items with one call of `add_many`.
async fn claims(
    server: &Server,
    name: &str,
    items: usize,
    at_once: bool,
) -> Result<Figures, Box<dyn Error + Send + Sync>> {
    let queue = Claims::new(&Manager::single(server.url(), Config::default())?, name)?;
    // The others too have their connection before the time is taken.
    queue.counts().await?;
    let watch = Stopwatch::start();
    if at_once {
        let items: Vec<_> = (0..items).map(|number| (number.to_string(), "payload")).collect();
        queue.add_many(&items).await.into_iter().try_for_each(|added| added.map(drop))?;
    } else {
        each_worker(|worker| {
            let queue = queue.clone();
            async move {
                for number in (worker..items).step_by(WORKERS) {
                    queue.add(&number.to_string(), "payload").await?;
                }
                Ok(())
            }
        })
        .await?;
    }
    let added = watch.elapsed();
    let watch = Stopwatch::start();
    each_worker(|_| {
        let queue = queue.clone();
        async move {
            while let Some(claim) = queue.try_claim().await? {
                claim.complete().await?;
            }
            Ok(())
        }
    })
    .await?;
    let done = watch.elapsed();
    assert_eq!(queue.counts().await?.completed, items as u64);
    queue.close().await;
    Ok([added, done])
}

async fn apalis_storage(
    server: &Server,
    name: &str,
    items: usize,
) -> Result<Figures, Box<dyn Error + Send + Sync>> {
    let connection = apalis_redis::connect(server.url()).await?;
    // As many tasks a fetch as there are workers.
    let config = apalis_redis::Config::default().queue(name).batch_size(WORKERS);
    let storage = RedisStorage::<String>::new(connection).with_config(config);
    let watch = Stopwatch::start();
    each_worker(|worker| {
        let mut storage = storage.clone();
        async move {
            for _ in (worker..items).step_by(WORKERS) {
                storage.push("payload".to_owned()).await?;
            }
            Ok(())
        }
    })
    .await?;
    let added = watch.elapsed();
    let done = Arc::new(AtomicUsize::new(0));
    let watch = Stopwatch::start();
    WorkerBuilder::new(name)
        .backend(storage)
        .parallelize(tokio::spawn)
        .build(move |_: String, worker: WorkerContext| {
            let done = Arc::clone(&done);
            async move {
                if done.fetch_add(1, Ordering::Relaxed) + 1 == items {
                    let _ = worker.stop();
                }
            }
        })
        .run()
        .await?;
    Ok([added, watch.elapsed()])
}

/// Runs the work of all workers at the same time.
async fn each_worker<F>(work: impl Fn(usize) -> F) -> Result<(), Box<dyn Error + Send + Sync>>
where
    F: Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send + 'static,
{
    let running: Vec<_> = (0..WORKERS).map(|worker| tokio::spawn(work(worker))).collect();
    for worker in running {
        worker.await??;
    }
    Ok(())
}
