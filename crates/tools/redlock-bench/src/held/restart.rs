//! Measures how many held leases outlast a restart, and what their clients send to the new server.

use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use redis::Client;
use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch};
use redlock_tokio::{Config, Lease, Manager};
use tokio::runtime::Runtime;

use crate::failure::Failure;
use crate::measure::servers::tls_server;

pub(crate) const NAME: &str = "restart";

pub(crate) const HEAD: &str = "\
through a restart          |  kept | keys back, ms | connections | scripts | INFO |  kB sent";

pub(crate) fn run() -> Result<(), Failure> {
    let server = Server::start();
    let client = Client::open(server.url())?;
    measure("10000 leases, 1 manager", &server, &client, 1, 10_000)?;

    let (tls, certificates) = tls_server();
    let client = Client::build_with_tls(tls.url(), certificates)?;
    measure("200 managers, TLS", &tls.server, &client, 200, 200)
}

fn measure(
    name: &str,
    server: &Server,
    client: &Client,
    managers: usize,
    leases: usize,
) -> Result<(), Failure> {
    let runtime = Runtime::new()?;
    let managers = (0..managers)
        .map(|_| Manager::single(client.clone(), Config::default()))
        .collect::<Result<Vec<_>, _>>()?;

    let acquires = (0..leases).zip(managers.iter().cycle());
    let acquires = stream::iter(acquires).map(async |(number, manager)| {
        let lock = manager.lock(format!("bench:restart:{number}"));
        lock.acquire_within(HANG_LIMIT).await
    });
    let held: Vec<Lease> = runtime.block_on(acquires.buffered(64).try_collect())?;
    std::thread::sleep(Duration::from_secs(1));

    server.restart();
    let since_start = Stopwatch::start();
    let mut connection = server.connection();
    let mut all_back_after = None;
    while since_start.elapsed() < DURATION {
        let keys: usize = redis::cmd("DBSIZE").query(&mut connection)?;
        if keys == leases {
            all_back_after.get_or_insert_with(|| since_start.elapsed().as_millis());
        }
        std::thread::sleep(Duration::from_millis(20));
    }

    // The figures include a few queries of this program.
    let infos = server.command_calls("info");
    let scripts = server.command_calls("eval") + server.command_calls("evalsha");
    let field = |name| server.info(name).unwrap_or_default();
    let connections = field("total_connections_received");
    let kilobytes = field("total_net_input_bytes").parse::<u64>()? / 1_000;

    let kept = held.iter().filter(|lease| lease.is_valid()).count();
    let back = all_back_after.map_or_else(|| "-".to_owned(), |millis| millis.to_string());
    println!(
        "{name:<26} | {kept:>5} | {back:>13} | {connections:>11} | {scripts:>7} | {infos:>4} | {kilobytes:>8}"
    );
    Ok(())
}

/// The restart guard, and a second more.
const DURATION: Duration = Duration::from_secs(3);
