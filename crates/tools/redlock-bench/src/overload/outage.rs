//! Measures how soon the calls of a fleet work again after a real outage. Sparing a late server must not delay that.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join, try_join_all};
use redlock_tests::harness::{Relay, Server, Stopwatch};
use redlock_tokio::Renewal;
use tokio::time::{sleep, timeout};

use super::{MINUTE, PATIENCE};
use crate::failure::Failure;
use crate::subject;

#[derive(Clone, Copy)]
pub(super) enum Outage {
    /// The open connections die silently, and new ones work.
    DeadConnection,
    /// The server refuses connections for 3 s.
    Restart,
    /// For a minute, connections are accepted and never served, as by a proxy that has lost its server.
    Partition,
}

pub(super) const ALL: [(&str, Outage); 3] = [
    ("dead connection", Outage::DeadConnection),
    ("restart", Outage::Restart),
    ("partition of a minute", Outage::Partition),
];

#[derive(Clone, Copy)]
enum Phase {
    Before,
    During,
    /// With the time since the end of the outage.
    After(Stopwatch),
}

impl Outage {
    pub(super) async fn measure(self) -> Result<String, Failure> {
        let server = Server::start();
        let relay = Relay::start(server.address());
        let url = match self {
            Self::Restart => server.url(),
            Self::DeadConnection | Self::Partition => relay.url(),
        };

        let phase = Cell::new(Phase::Before);
        let callers =
            try_join_all((0..MANAGERS).map(|number| call_until_back(&url, number, &phase)));
        let outage = async {
            sleep(Duration::from_secs(2)).await;
            phase.set(Phase::During);
            self.play(&server, &relay).await;
            phase.set(Phase::After(Stopwatch::start()));
        };

        let mut times = timeout(2 * MINUTE, join(callers, outage)).await?.0?;
        times.sort_unstable();
        Ok(format!(
            "calls work after {:.2?} at half of {MANAGERS} managers, and after {:.2?} at all",
            times[MANAGERS / 2],
            times[MANAGERS - 1],
        ))
    }

    async fn play(self, server: &Server, relay: &Relay) {
        match self {
            Self::DeadConnection => relay.black_hole_existing(),
            Self::Restart => {
                server.kill();
                sleep(Duration::from_secs(3)).await;
                server.restart();
            }
            Self::Partition => {
                relay.black_hole_new(true);
                relay.black_hole_existing();
                sleep(MINUTE).await;
                relay.black_hole_new(false);
            }
        }
    }
}

/// Makes one call after the other. Returns how long after the outage the first has succeeded.
async fn call_until_back(
    url: &str,
    number: usize,
    phase: &Cell<Phase>,
) -> Result<Duration, Failure> {
    let manager = subject::manager(&[url.to_owned()])?;
    let leader = manager
        .lock(format!("leader:{number}"))
        .auto_renew(Renewal::ThirdOfTtl);
    let _lease = leader.acquire_within(PATIENCE).await?;

    let mut calls = 0;
    loop {
        calls += 1;
        let began_before = matches!(phase.get(), Phase::Before);
        let lock = manager.lock(format!("order:{number}:{calls}"));
        let is_served = lock.try_acquire().await.is_ok();

        match phase.get() {
            Phase::After(watch) if is_served && !began_before => return Ok(watch.elapsed()),
            _ => sleep(Duration::from_millis(50)).await,
        }
    }
}

const MANAGERS: usize = 20;
