//! A primary, two replicas and three sentinels, with the default timeouts of Sentinel.

use std::time::Duration;

use redlock_tests::harness::{SentinelDeployment, Server};

use super::{Deployment, is_primary};
use crate::cache;
use crate::waiting::holds_within;

pub(crate) struct Sentinel(SentinelDeployment);

impl Deployment for Sentinel {
    fn start() -> Self {
        let builder = SentinelDeployment::builder().with_default_timeouts();
        Self(builder.servers(cache::configure).start())
    }

    fn url(&self) -> String {
        self.0.url()
    }

    fn servers(&self) -> Vec<&Server> {
        self.0.all_servers().iter().collect()
    }

    fn fail_over(&self) {
        self.0.promote();
    }

    fn crash_and_fail_over(&self) {
        let old = self.0.primary();
        let replicas = self.replicas();
        self.0.all_servers()[old].kill();

        // After an election without a leader, sentinels wait for 6 minutes. An operator would not.
        let has_promoted =
            holds_within(ELECTION_LIMIT, || replicas.iter().any(|it| is_primary(it)));
        if !has_promoted {
            println!("the sentinels have elected no leader");
            self.0.begin_failover(0);
        }

        self.0.wait_for_another_primary(old);
        self.0.all_servers()[old].restart();
    }

    fn wait_until_failover_is_possible(&self) {
        self.0.wait_until_ready();
    }
}

/// The 30 s until sentinels notice a crash, the 10 s of an election, and a margin.
const ELECTION_LIMIT: Duration = Duration::from_secs(50);
