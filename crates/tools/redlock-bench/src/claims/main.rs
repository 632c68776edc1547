//! `cargo run --release -p redlock-bench --bin redlock-bench-claims`: how many items a second a queue takes and hands
//! out, beside a bare list and `apalis` with Redis in the same run.
//!
//! All have 32 workers, or one, in one process, whose work does nothing, and the same server. They run in turn. The argument is
//! the number of items, 5,000 if there is none. With more than about 8,000 waiting tasks, the worker of apalis-redis
//! 1.0.0 ends with an error of its script.

#![forbid(unsafe_code)]

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apalis::prelude::{ParallelizeExt as _, TaskSink as _, WorkerBuilder, WorkerContext};
use apalis_redis::RedisStorage;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use redis::AsyncTypedCommands as _;
use redlock_claims::Claims;
use redlock_tests::harness::{Server, Stopwatch};
use redlock_tokio::{Config, Manager};

const ROUNDS: usize = 15;

type Failure = Box<dyn Error + Send + Sync>;

/// What it took to add all items, and to hand them out and complete them.
type Figures = [Cost; 2];

/// Seconds on the clock, of the server's processor, and of this process's.
type Cost = [f64; 3];

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let items = std::env::args()
        .nth(1)
        .map_or(Ok(5_000), |number| number.parse())?;
    for (disk, appendonly, workers, items) in [
        ("in memory", false, 32, items),
        ("in memory", false, 1, items / 5),
        ("each write on disk", true, 32, items),
    ] {
        println!("{items} items, {workers} at a time, {disk}; medians of {ROUNDS} rounds");
        println!(
            "items a second (ratio to the list), and µs of processor time for an item: server + client"
        );
        let server = Server::builder().appendonly(appendonly).start();
        let load = Load {
            server: &server,
            workers,
            items,
        };
        let [mut bare, mut ours, mut many, mut apalis] = [const { Vec::new() }; 4];
        for round in 0..ROUNDS {
            bare.push(bare_list(load, &format!("list-{round}")).await?);
            ours.push(claims(load, &format!("claims-{round}"), false).await?);
            if workers > 1 {
                many.push(claims(load, &format!("many-{round}"), true).await?);
                apalis.push(apalis_storage(load, &format!("apalis-{round}")).await?);
            }
        }
        let micros = |rounds: &[Figures], figure: usize| {
            [0, 1, 2].map(|part| {
                let mut times: Vec<_> = rounds.iter().map(|round| round[figure][part]).collect();
                times.sort_by(f64::total_cmp);
                times[ROUNDS / 2] * 1e6 / items as f64
            })
        };
        let all = [
            ("bare list", &bare),
            ("redlock-claims", &ours),
            ("with add_many", &many),
            ("apalis-redis", &apalis),
        ];
        for (name, rounds) in all.into_iter().filter(|(_, rounds)| !rounds.is_empty()) {
            let [added, done] = [0, 1].map(|figure| {
                let ([time, server, client], [bare, ..]) =
                    (micros(rounds, figure), micros(&bare, figure));
                format!(
                    "{:>8.0} ({:.2}) {server:>5.1} + {client:>5.1}",
                    1e6 / time,
                    bare / time
                )
            });
            println!("  {name:<15} added {added}   completed {done}");
        }
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Load<'a> {
    server: &'a Server,
    workers: usize,
    items: usize,
}

/// Begins to measure. The returned function gives the cost since then.
fn measure(server: &Server) -> Result<impl FnOnce() -> Result<Cost, Failure>, Failure> {
    let used = || {
        let seconds = |field| server.info(field).unwrap_or_default().parse::<f64>();
        let own = getrusage(UsageWho::RUSAGE_SELF)?;
        let own = (own.user_time() + own.system_time()).num_microseconds() as f64 / 1e6;
        Ok::<_, Failure>([seconds("used_cpu_user")? + seconds("used_cpu_sys")?, own])
    };
    let (before, watch) = (used()?, Stopwatch::start());
    Ok(move || {
        let (took, after) = (watch.elapsed(), used()?);
        Ok([
            took.as_secs_f64(),
            after[0] - before[0],
            after[1] - before[1],
        ])
    })
}

/// A worker moves an item to a second list, and removes it there. Items have no lease, no attempts and no unique id.
async fn bare_list(
    Load {
        server,
        workers,
        items,
    }: Load<'_>,
    name: &str,
) -> Result<Figures, Failure> {
    let connection = redis::Client::open(server.url())?
        .get_multiplexed_async_connection()
        .await?;
    let cost = measure(server)?;
    each_worker(workers, |worker| {
        let (mut connection, ready) = (connection.clone(), name.to_owned());
        async move {
            for number in (worker..items).step_by(workers) {
                connection
                    .lpush(&ready, format!("{number}:payload"))
                    .await?;
            }
            Ok(())
        }
    })
    .await?;
    let added = cost()?;
    let cost = measure(server)?;
    each_worker(workers, |_| {
        let (mut connection, ready, taken) =
            (connection.clone(), name.to_owned(), format!("{name}:taken"));
        async move {
            while let Some(item) = connection.rpoplpush(&ready, &taken).await? {
                connection.lrem(&taken, 1, item).await?;
            }
            Ok(())
        }
    })
    .await?;
    Ok([added, cost()?])
}

/// With `at_once`, one caller adds all items with one call of `add_many`.
async fn claims(
    Load {
        server,
        workers,
        items,
    }: Load<'_>,
    name: &str,
    at_once: bool,
) -> Result<Figures, Failure> {
    let queue = Claims::new(&Manager::single(server.url(), Config::default())?, name)?;
    // The others too have their connection before the time is taken.
    queue.counts().await?;
    let cost = measure(server)?;
    if at_once {
        let items: Vec<_> = (0..items)
            .map(|number| (number.to_string(), "payload"))
            .collect();
        queue
            .add_many(&items)
            .await
            .into_iter()
            .try_for_each(|added| added.map(drop))?;
    } else {
        each_worker(workers, |worker| {
            let queue = queue.clone();
            async move {
                for number in (worker..items).step_by(workers) {
                    queue.add(&number.to_string(), "payload").await?;
                }
                Ok(())
            }
        })
        .await?;
    }
    let added = cost()?;
    let cost = measure(server)?;
    each_worker(workers, |_| {
        let queue = queue.clone();
        async move {
            while let Some(claim) = queue.try_claim().await? {
                claim.complete().await?;
            }
            Ok(())
        }
    })
    .await?;
    let done = cost()?;
    assert_eq!(queue.counts().await?.completed, items as u64);
    queue.close().await;
    Ok([added, done])
}

async fn apalis_storage(
    Load {
        server,
        workers,
        items,
    }: Load<'_>,
    name: &str,
) -> Result<Figures, Failure> {
    let connection = apalis_redis::connect(server.url()).await?;
    // As many tasks a fetch as there are workers.
    let config = apalis_redis::Config::default()
        .queue(name)
        .batch_size(workers);
    let storage = RedisStorage::<String>::new(connection).with_config(config);
    let cost = measure(server)?;
    each_worker(workers, |worker| {
        let mut storage = storage.clone();
        async move {
            for _ in (worker..items).step_by(workers) {
                storage.push("payload".to_owned()).await?;
            }
            Ok(())
        }
    })
    .await?;
    let added = cost()?;
    let done = Arc::new(AtomicUsize::new(0));
    let cost = measure(server)?;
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
    Ok([added, cost()?])
}

/// Runs the work of all workers at the same time.
async fn each_worker<F>(workers: usize, work: impl Fn(usize) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let running: Vec<_> = (0..workers)
        .map(|worker| tokio::spawn(work(worker)))
        .collect();
    for worker in running {
        worker.await??;
    }
    Ok(())
}
