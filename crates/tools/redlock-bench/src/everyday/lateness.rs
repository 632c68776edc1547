//! Measures how late this process and its servers run. Delays act as faults that no history has.

use std::fmt;
use std::time::Duration;

use futures_util::future::try_join_all;
use redis::RedisResult;
use redlock_tests::harness::{HANG_LIMIT, Server};
use tokio::time::{Instant, sleep_until};

use super::plain::Plain;

/// The sum of the long delays of a timer that is followed by a `PING` to each server.
pub(super) struct Lateness(Duration);

impl Lateness {
    pub(super) async fn measure_until(end: Instant, servers: &[Server]) -> RedisResult<Self> {
        let mut clients = Vec::new();
        for server in servers {
            clients.push(Plain::connect(&server.url(), Some(HANG_LIMIT)).await?);
        }

        let mut total = Duration::ZERO;
        while Instant::now() < end {
            let due = Instant::now() + TICK;
            sleep_until(due).await;
            let ping = redis::cmd("PING");
            try_join_all(clients.iter().map(|client| client.query::<()>(&ping))).await?;

            let delay = due.elapsed();
            if delay > HARMLESS_DELAY {
                total += delay;
            }
        }
        Ok(Self(total))
    }
}

impl fmt::Display for Lateness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this process or a server was late for {} ms",
            self.0.as_millis()
        )?;
        if self.0 > MAX_TOTAL {
            write!(f, ", so the figures are INVALID: use an idle machine")?;
        }
        Ok(())
    }
}

const TICK: Duration = Duration::from_millis(10);

/// A fifth of the time for which each library waits for a reply.
const HARMLESS_DELAY: Duration = Duration::from_millis(100);

const MAX_TOTAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocked_thread_makes_the_figures_invalid() {
        let measure = Lateness::measure_until(Instant::now() + 2 * MAX_TOTAL, &[]);
        let block = async { std::thread::sleep(2 * MAX_TOTAL) };
        let (lateness, ()) = tokio::join!(measure, block);

        let text = lateness.unwrap().to_string();
        assert!(text.contains("INVALID"), "{text}");
    }
}
