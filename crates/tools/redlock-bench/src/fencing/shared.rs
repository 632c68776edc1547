//! Counts the acquires of free resources that fail because they share a fencing counter on three nodes.

use std::time::Duration;

use redlock_tests::harness::{Relay, Server, Stopwatch};
use redlock_tokio::{Error, Manager};
use tokio::task::JoinSet;
use tokio::time::interval;

use crate::failure::Failure;
use crate::measure::runtime::in_one_thread;
use crate::measure::servers::servers;
use crate::subject::manager;

pub(crate) const HEAD: &str = "\
failed acquires, and the slowest        |                  fencing |           shared_fencing";

pub(crate) struct Workload {
    pub(crate) name: &'static str,
    /// For each client: acquires a second, and the milliseconds to each node, one way.
    clients: &'static [(u32, [u64; 3])],
    prepare: fn(&[Server]),
}

pub(crate) const ALL: [Workload; 4] = [
    Workload {
        name: "one counter, 1, 15 and 35 ms away",
        clients: &[(200, [0; 3]), (10, [1, 15, 35])],
        prepare: |_| {},
    },
    Workload {
        name: "one counter, 1, 5 and 10 ms away",
        clients: &[(500, [0; 3]), (10, [1, 5, 10])],
        prepare: |_| {},
    },
    Workload {
        name: "one counter, three zones, a node down",
        clients: &[(300, [0, 1, 1]), (300, [1, 0, 1]), (300, [1, 1, 0])],
        prepare: |servers| servers[2].kill(),
    },
    Workload {
        name: "one counter, ahead and different",
        clients: &[(500, [2; 3])],
        prepare: set_ahead,
    },
];

const SECONDS: u32 = 3;
const COUNTER: &str = "fence";

impl Workload {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let [unique, shared] =
            [false, true].map(|is_shared| in_one_thread(self.measure(is_shared)));
        println!("{:<39} | {:>24} | {:>24}", self.name, unique?, shared?);
        Ok(())
    }

    async fn measure(&self, is_shared: bool) -> Result<String, Failure> {
        let (servers, mut relays, mut clients) = (servers(3)?, Vec::new(), JoinSet::new());
        (self.prepare)(&servers);
        for (client, (rate, distances)) in self.clients.iter().enumerate() {
            let url = |(server, millis): (&Server, &u64)| {
                if *millis == 0 || !server.is_running() {
                    return server.url();
                }
                let relay = Relay::start(server.address());
                relay.delay_requests(Duration::from_millis(*millis));
                relay.delay_replies(Duration::from_millis(*millis));
                let url = relay.url();
                relays.push(relay);
                url
            };
            let urls: Vec<_> = servers.iter().zip(distances).map(url).collect();
            clients.spawn(run_client(manager(&urls)?, client, *rate, is_shared));
        }
        let results = clients.join_all().await.concat();
        let failed = results.iter().filter(|(_, result)| result.is_err()).count();
        let slowest = results
            .iter()
            .map(|(time, _)| time.as_millis())
            .max()
            .unwrap_or_default();
        Ok(format!("{failed} of {}, {slowest} ms", results.len()))
    }
}

/// Starts acquires at this rate, each of a resource of its own. Returns the time and the result of each.
async fn run_client(
    manager: Manager,
    client: usize,
    rate: u32,
    is_shared: bool,
) -> Vec<(Duration, Result<(), Error>)> {
    let (mut ticks, mut acquires) = (interval(Duration::from_secs(1) / rate), JoinSet::new());
    for number in 0..SECONDS * rate {
        ticks.tick().await;
        let lock = manager.lock(format!("{client}:{number}"));
        let lock = if is_shared {
            lock.shared_fencing(COUNTER)
        } else {
            lock.fencing(COUNTER)
        };
        acquires.spawn(async move {
            let watch = Stopwatch::start();
            let acquired = lock.acquire().await;
            (watch.elapsed(), acquired.map(drop))
        });
    }
    acquires.join_all().await
}

/// Sets the counters as a wrong clock leaves them, after two nodes have missed one and two acquires.
fn set_ahead(servers: &[Server]) {
    for (server, number) in servers.iter().zip(4_000_000_000_000_000_u64..) {
        server.set(COUNTER, &number.to_string());
    }
}
