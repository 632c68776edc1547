//! A client that stores each kind of key, field and mark: `writer REDIS-URL ETCD-URL`.
//!
//! It prints each ticket as `RESOURCE TICKET`, and then `done`. Waiters keep their places until its
//! input ends. The test `formats` compares what it stores with the fixture of the current format.
//!
//! Each function `format_N` stores what that format adds. The fixture of a format is from its own
//! commit, which has run the functions up to that number.

use std::error::Error;
use std::time::Duration;
use std::{env, io, mem};

use redis::Commands as _;
use redlock_claims::{Claim, Claims};
use redlock_etcd::EtcdNode;
use redlock_tokio::{Config, Manager, Renewal, Tokio};
use tokio::time::sleep;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

const LINE: &str = "awaited:redlock-line:{awaited}";

struct Servers {
    redis_url: String,
    etcd_url: String,
}

#[tokio::main]
async fn main() -> Outcome {
    let mut arguments = env::args().skip(1);
    let servers = Servers {
        redis_url: arguments.next().ok_or("no URL of Redis")?,
        etcd_url: arguments.next().ok_or("no URL of etcd")?,
    };

    format_1(&servers).await?;
    format_2(&servers).await?;
    format_3(&servers).await?;
    format_4(&servers).await?;
    format_5(&servers).await?;

    println!("done");
    io::stdin().lines().next().transpose()?;
    Ok(())
}

/// Stores leases and a fencing counter.
async fn format_1(servers: &Servers) -> Outcome {
    let manager = servers.redis()?;
    mem::forget(manager.lock("plain").acquire().await?);

    let fenced = manager.lock("fenced").fencing("fenced-fence");
    fenced.acquire().await?.release().await?;
    mem::forget(fenced.acquire().await?);
    Ok(())
}

/// Stores a counter that follows the clock, a lease on etcd, and an item in each state.
async fn format_2(servers: &Servers) -> Outcome {
    let clocked = servers.redis()?.lock("clocked").fencing("clocked-fence");
    let clocked = clocked.configure(|settings| settings.fencing_by_clock(true));
    clocked.acquire().await?.release().await?;

    mem::forget(servers.etcd()?.lock("plain").acquire().await?);

    let queue = servers.queue("work")?;
    queue.add("completed", "1").await?;
    claim(&queue).await?.complete().await?;

    queue.add("failed", "2").await?;
    for _ in 0..2 {
        claim(&queue).await?.retry_in(Duration::ZERO).await?;
    }

    queue.add("claimed", "3").await?;
    mem::forget(claim(&queue).await?);

    queue.add("returned", "4").await?;
    queue.add("ready", "5").await?;
    claim(&queue).await?.release().await?;

    queue.add_in(HOUR, "delayed", "6").await?;
    Ok(())
}

/// Stores labels, tickets, waiting lines, an updated item, and the turn of a ready item.
async fn format_3(servers: &Servers) -> Outcome {
    for manager in [servers.redis()?, servers.etcd()?] {
        let labelled = manager.lock("labelled").label("build 7");
        mem::forget(labelled.acquire().await?);

        let kept = manager.lock("kept").label("build 8").hold_at_least(HOUR);
        kept.acquire().await?.release().await?;

        let lease = manager.lock("handed-over").acquire().await?;
        println!("handed-over {}", lease.hand_over(HOUR).await?);
    }

    // The second waiter moves to the front, which stores the key that wakes it.
    let lease = servers.redis()?.lock("awaited").acquire().await?;
    for place in 1..=2 {
        spawn_waiter(&servers.redis()?);
        servers.keep_key(&format!("{LINE}:{place}")).await?;
    }
    lease.release().await?;
    servers.keep_key(&format!("{LINE}:2:first")).await?;

    mem::forget(servers.etcd()?.lock("awaited").acquire().await?);
    spawn_waiter(&servers.etcd()?);

    let queue = servers.queue("updates")?;
    queue.add("updated", "old").await?;
    mem::forget(claim(&queue).await?);
    queue.add_or_update("updated", "new").await?;

    let queue = servers.queue("turns")?;
    let delay = Duration::from_millis(1);
    for number in 1..=2 {
        queue.add_in(delay, &format!("due-{number}"), "d").await?;
        queue.add(&format!("ready-{number}"), "r").await?;
    }
    sleep(10 * delay).await;
    claim(&queue).await?.complete().await?;
    Ok(())
}

/// Stores a reason, and two items whose workers have crashed, of which one is claimed alone.
async fn format_4(servers: &Servers) -> Outcome {
    let queue = servers.queue("reasons")?;
    queue.add("refused", "r").await?;
    claim(&queue).await?.set_aside("too large").await?;

    let queue = servers.queue("crashes")?;
    crash_two_items(&queue).await?;
    mem::forget(claim(&queue).await?);
    Ok(())
}

/// Stores a reason that is cut, a suspect that has to let an item pass, and the key of a probe.
async fn format_5(servers: &Servers) -> Outcome {
    let queue = servers.queue("long-reasons")?;
    queue.add("refused", "r").await?;
    claim(&queue).await?.set_aside(&"x".repeat(513)).await?;

    let queue = servers.queue("suspects")?;
    crash_two_items(&queue).await?;
    let alone = claim(&queue).await?;
    if queue.try_claim().await?.is_some() {
        return Err("two suspects are claimed at once".into());
    }
    queue.add("ordinary", "o").await?;
    alone.complete().await?;

    servers.redis()?.probe("probed").await?;
    Ok(())
}

impl Servers {
    fn redis(&self) -> Outcome<Manager> {
        Ok(Manager::single(self.redis_url.as_str(), config()?)?)
    }

    fn etcd(&self) -> Outcome<Manager> {
        let node = EtcdNode::new([&self.etcd_url]);
        Ok(Manager::single(node, config()?)?)
    }

    fn queue(&self, name: &str) -> Outcome<Claims<Tokio>> {
        let queue = Claims::new(&self.redis()?, name)?;
        Ok(queue.configure(|settings| settings.attempts(2))?)
    }

    /// Waits for a key, and delays its expiry, so that a slow test still finds it.
    async fn keep_key(&self, key: &str) -> Outcome {
        let mut connection = redis::Client::open(self.redis_url.as_str())?.get_connection()?;
        for _ in 0..3_000 {
            if connection.expire(key, 600)? {
                return Ok(());
            }
            sleep(Duration::from_millis(10)).await;
        }
        Err(format!("there is no key {key}").into())
    }
}

fn config() -> Outcome<Config> {
    let settings = Config::builder()
        .ttl(10 * MINUTE)
        .operation_timeout(MINUTE)
        .fencing_by_clock(false)
        .auto_renew(Renewal::Off);
    Ok(settings.build()?)
}

/// Spawns a task that waits for the lease `awaited`, and keeps it.
fn spawn_waiter(manager: &Manager) {
    let lock = manager.lock("awaited");
    tokio::spawn(async move { mem::forget(lock.acquire_within(HOUR).await) });
}

async fn claim(queue: &Claims<Tokio>) -> Outcome<Claim<Tokio>> {
    Ok(queue.claim_within(MINUTE).await?.ok_or("no item")?)
}

/// Adds the items `a` and `b`, and drops their claims. Then `b` is the next item.
async fn crash_two_items(queue: &Claims<Tokio>) -> Outcome {
    queue.add("a", "1").await?;
    queue.add("b", "2").await?;

    for claim in [claim(queue).await?, claim(queue).await?] {
        let claimed = queue.counts().await?.claimed;
        drop(claim);
        while queue.counts().await?.claimed == claimed {
            sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(())
}
