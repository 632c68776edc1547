//! Failovers and outages in which clients cannot ask all sentinels. In the long form, servers and clients have their defaults.

mod dead;
mod late_leader;
mod zones;

use redlock_tests::harness::{SentinelBuilder, SentinelDeployment};
use tokio::runtime::{Builder, Runtime};

use crate::form;

fn deployment() -> SentinelBuilder {
    form::sentinels(SentinelDeployment::builder().servers(form::server))
}

/// Returns a runtime whose tasks go on while the test plays the operator.
fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}
