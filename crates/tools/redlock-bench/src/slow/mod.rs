//! Measures what a burst of calls, a slow link and a stall of the server cost, with the default timeouts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all};
use redlock_claims::Claims;
use redlock_tests::harness::{NarrowLink, Server, Stopwatch};
use redlock_tokio::{Config, Manager, Renewal};
use tokio::time::sleep;

use crate::failure::Failure;
use crate::measure::runtime::Threads;
use crate::measure::servers::servers;
use crate::options::{Group, Options};

/// Each with its number of items, their size, and the bytes a second of the link.
const IMPORTS: [(&str, usize, usize, Option<u32>); 2] = [
    ("100,000 adds", 100_000, 7, None),
    (
        "1,000 adds of 60 kB, 100 Mbit/s",
        1_000,
        60_000,
        Some(12_500_000),
    ),
];

pub(crate) fn run(options: &Options) -> Result<(), Failure> {
    let (wants, runtime) = (
        |name| options.wants(Group::Slow, name, false),
        Threads::All.runtime()?,
    );
    for (name, items, size, rate) in IMPORTS.into_iter().filter(|(name, ..)| wants(name)) {
        println!("\n{name}, beside a lease with a ttl of 3 s; medians of 3 rounds");
        runtime.block_on(import(&servers(1)?[0], items, size, rate))?;
    }
    if wants("close") {
        runtime.block_on(close(&servers(1)?[0]))?;
    }
    if wants("takeovers") {
        runtime.block_on(takeovers(&servers(1)?[0]))?;
    }
    Ok(())
}

async fn import(
    server: &Server,
    items: usize,
    size: usize,
    rate: Option<u32>,
) -> Result<(), Failure> {
    let url = match rate {
        Some(rate) => NarrowLink::start(server.address(), rate).url(),
        None => server.url(),
    };
    let (payload, manager) = (
        Arc::<[u8]>::from(vec![b'x'; size]),
        Manager::single(&*url, Config::default())?,
    );
    let lock = manager
        .lock("beside")
        .ttl(Duration::from_secs(3))
        .auto_renew(Renewal::ThirdOfTtl);
    let (lease, queue) = (lock.acquire().await?, Claims::new(&manager, "import")?);
    let patient = redis::AsyncConnectionConfig::new().set_response_timeout(None);
    let list = redis::Client::open(url)?
        .get_multiplexed_async_connection_with_config(&patient)
        .await?;
    let add = |id: usize| {
        let (queue, payload) = (queue.clone(), Arc::clone(&payload));
        async move { queue.add(&id.to_string(), payload).await.is_ok() }
    };
    let push = |_| {
        let (mut list, payload) = (list.clone(), Arc::clone(&payload));
        async move {
            redis::cmd("LPUSH")
                .arg("list")
                .arg(&*payload)
                .exec_async(&mut list)
                .await
                .is_ok()
        }
    };
    let mut rounds: [Vec<_>; 3] = Default::default();
    for _ in 0..3 {
        for (subject, rounds) in rounds.iter_mut().enumerate() {
            rounds.push(match subject {
                0 => at_once(100, items, &push).await,
                1 => at_once(100, items, &add).await,
                _ => at_once(items, items, &add).await,
            });
            let keys = server.keys().into_iter().filter(|key| key != "beside");
            redis::cmd("UNLINK")
                .arg("list")
                .arg(keys.collect::<Vec<_>>())
                .exec(&mut server.connection())?;
        }
    }
    let figures = rounds.map(|mut rounds| {
        rounds.sort();
        (
            items as f64 / rounds[1].0.as_secs_f64(),
            rounds.iter().map(|round| round.1).sum::<usize>(),
        )
    });
    for (name, (rate, failed)) in ["bare list, 100 in flight", "100 in flight", "all at once"]
        .iter()
        .zip(figures)
    {
        let [bare, limited] = [0, 1].map(|at| rate / figures[at].0);
        println!(
            "  {name:<25} {rate:>7.0} a second ({bare:.2} of the list, {limited:.2} of 100 in flight), {failed} failed"
        );
    }
    println!(
        "  {} renewals failed, and the lease is held: {}",
        manager.stats().renewals_failed,
        lease.release().await.is_ok()
    );
    Ok(())
}

/// Makes `items` calls from this many tasks. Returns the time, and how many have failed.
async fn at_once<F: Future<Output = bool> + Send + 'static>(
    tasks: usize,
    items: usize,
    call: impl Fn(usize) -> F,
) -> (Duration, usize) {
    let (watch, failed) = (Stopwatch::start(), Arc::new(AtomicUsize::new(0)));
    let task = |first| {
        let (calls, failed): (Vec<_>, _) = (
            (first..items).step_by(tasks).map(&call).collect(),
            Arc::clone(&failed),
        );
        tokio::spawn(async move {
            for call in calls {
                failed.fetch_add(usize::from(!call.await), Ordering::Relaxed);
            }
        })
    };
    join_all((0..tasks).map(task)).await;
    (watch.elapsed(), failed.load(Ordering::Relaxed))
}

async fn close(server: &Server) -> Result<(), Failure> {
    let (manager, mut leases) = (
        Manager::single(server.url(), Config::default())?,
        Vec::new(),
    );
    for thousand in 0..30 {
        let acquire = async |number| manager.lock(format!("{thousand}:{number}")).acquire().await;
        leases.extend(
            join_all((0..1_000).map(acquire))
                .await
                .into_iter()
                .collect::<Result<Vec<_>, _>>()?,
        );
    }
    server.pause_all(Duration::from_millis(300));
    let watch = Stopwatch::start();
    manager.close().await;
    let (took, left, counted) = (
        watch.elapsed(),
        server.keys().len(),
        manager.stats().not_released,
    );
    println!(
        "\nclose with 30,000 leases and a pause of 300 ms: {took:.0?}, {left} keys left, {counted} counted"
    );
    Ok(())
}

/// Freezes the server for 2.5 s under 20 leaders with a standby each. They release when it goes on.
async fn takeovers(server: &Server) -> Result<(), Failure> {
    let mut times = Vec::new();
    for round in 0..10 {
        let lock = |pair| {
            Ok::<_, Failure>(
                Manager::single(server.url(), Config::default())?.lock(format!("{round}:{pair}")),
            )
        };
        let (mut leases, mut standbys) = (Vec::new(), Vec::new());
        for pair in 0..20 {
            leases.push(lock(pair)?.acquire().await?);
            standbys.push(lock(pair)?);
        }
        let watch = Stopwatch::start();
        let wait = async |lock: redlock_tokio::Lock| {
            lock.acquire_within(Duration::from_secs(60))
                .await
                .map(|_| watch.elapsed())
        };
        let stall = async {
            sleep(Duration::from_millis(1_000 + 90 * round)).await;
            server.freeze();
            sleep(Duration::from_millis(2_500)).await;
            server.thaw();
            drop(leases);
            watch.elapsed()
        };
        let (acquired, ready) = join(join_all(standbys.into_iter().map(wait)), stall).await;
        for at in acquired {
            times.push(at?.saturating_sub(ready));
        }
    }
    times.sort();
    let (late, [median, longest]) = (
        times.iter().filter(|it| it.as_secs() > 0).count(),
        [99, 199].map(|at| times[at]),
    );
    println!(
        "\n200 takeovers after a stall of 2.5 s: median {median:.0?}, longest {longest:.0?}, {late} later than 1 s"
    );
    Ok(())
}
