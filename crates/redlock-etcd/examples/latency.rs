//! Measures leases on etcd beside leases on Redis, on servers that it starts on this machine.
//!
//! ```sh
//! cargo run --release -p redlock-etcd --example latency
//! ```
//!
//! All servers are measured in turns, so that other load on the machine affects them equally. The last columns compare a
//! change of holder with a release, which is one write that is on disk before its reply, and with a request that writes nothing (`PING`,
//! and the status of each member of etcd).

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redlock_driver::Transport as _;
use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, Server, Stopwatch};
use redlock_tokio::{Config, Manager, Tokio};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let redis = Server::builder().appendonly(true).start();
    let (one, three) = (EtcdCluster::start(1), EtcdCluster::start(3));
    let mut subjects = vec![
        Subject::new("Redis, appendfsync always", ping(&redis).await?, || {
            Manager::single(redis.url(), config()?)
        })?,
        Subject::new("etcd, one member", status(&one)?, || {
            Manager::single(EtcdNode::new(one.urls()), config()?)
        })?,
        Subject::new("etcd, three members", status(&three)?, || {
            Manager::single(EtcdNode::new(three.urls()), config()?)
        })?,
    ];
    for round in 0..=ROUNDS {
        for subject in &mut subjects {
            // The first round opens the connections.
            let times = subject.measure().await?;
            if round > 0 {
                subject.times.push(times);
            }
        }
    }
    println!("medians in ms of {ROUNDS} rounds\n");
    println!("| | acquire | extend | release | change of holder | in writes | in requests |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: | ---: |");
    for subject in &subjects {
        let [acquire, extend, release, change, request] =
            [0, 1, 2, 3, 4].map(|step| subject.median(step));
        let (name, writes, requests) = (subject.name, change / release, change / request);
        println!(
            "| {name} | {acquire:.1} | {extend:.1} | {release:.1} | {change:.1} | {writes:.1} | {requests:.0} |"
        );
    }
    Ok(())
}

fn config() -> std::result::Result<Config, redlock_tokio::ConfigError> {
    Config::builder()
        .ttl(Duration::from_secs(30))
        .operation_timeout(Duration::from_secs(10))
        .build()
}

/// Sends a request that writes nothing.
type Request = Box<dyn Fn() -> BoxFuture<'static, ()>>;

async fn ping(server: &Server) -> Result<Request> {
    let connection = redis::Client::open(server.url())?
        .get_multiplexed_async_connection()
        .await?;
    Ok(Box::new(move || {
        let mut connection = connection.clone();
        Box::pin(async move {
            let _: redis::RedisResult<String> =
                redis::cmd("PING").query_async(&mut connection).await;
        })
    }))
}

fn status(servers: &EtcdCluster) -> Result<Request> {
    let transport = EtcdNode::new(servers.urls()).transport(&Tokio::default())?;
    Ok(Box::new(move || Box::pin(transport.check().map(drop))))
}

/// A server, and two managers that want the same lease.
struct Subject {
    name: &'static str,
    request: Request,
    managers: [Manager; 2],
    times: Vec<[Duration; 5]>,
}

impl Subject {
    fn new(
        name: &'static str,
        request: Request,
        manager: impl Fn() -> std::result::Result<Manager, redlock_tokio::ConfigError>,
    ) -> Result<Self> {
        Ok(Self {
            name,
            request,
            managers: [manager()?, manager()?],
            times: Vec::new(),
        })
    }

    /// Returns how long it takes to acquire, to extend and to release a lease, and from the release by one manager until the
    /// other one has the lease. The last time is that of a request that writes nothing.
    async fn measure(&self) -> Result<[Duration; 5]> {
        let [first, second] = &self.managers;
        let lock = first.lock("measured").fencing("measured:fence");
        let watch = Stopwatch::start();
        let lease = lock.acquire().await?;
        let acquired = watch.elapsed();
        lease.extend(Duration::from_secs(30)).await?;
        let extended = watch.elapsed();
        lease.release().await?;
        let released = watch.elapsed();

        let lease = first.lock("handed over").acquire().await?;
        let lock = second.lock("handed over");
        let waits = tokio::spawn(async move { lock.acquire_within(Duration::from_secs(60)).await });
        tokio::time::sleep(Duration::from_millis(300)).await;
        let watch = Stopwatch::start();
        // The release goes on while the other manager acquires the lease.
        let (released_first, next) = tokio::join!(lease.release(), waits);
        let handed_over = watch.elapsed();
        released_first?;
        next??.release().await?;
        let watch = Stopwatch::start();
        (self.request)().await;
        Ok([
            acquired,
            extended - acquired,
            released - extended,
            handed_over,
            watch.elapsed(),
        ])
    }

    fn median(&self, step: usize) -> f64 {
        let mut times: Vec<_> = self.times.iter().map(|times| times[step]).collect();
        times.sort();
        times[times.len() / 2].as_secs_f64() * 1_000.0
    }
}

const ROUNDS: usize = 60;
