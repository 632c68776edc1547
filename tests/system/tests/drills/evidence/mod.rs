//! Failovers and outages in which clients cannot ask all sentinels. In the long form, servers and clients have their defaults.

mod dead;
mod late_leader;
mod rolling;
mod unannounced;
mod zones;

use std::time::Duration;

use redlock_tests::harness::{SentinelBuilder, SentinelDeployment};
use redlock_tokio::Error;
use tokio::runtime::{Builder, Runtime};

use crate::form;

fn deployment() -> SentinelBuilder {
    form::sentinels(SentinelDeployment::builder().servers(form::server))
}

/// Returns a deployment for a drill that waits until the sentinels report a server as down.
fn deployment_with_short_down_after() -> SentinelBuilder {
    if form::is_long() {
        deployment()
    } else {
        deployment().down_after(SHORT_DOWN_AFTER)
    }
}

/// Returns whether an acquire has failed for lack of a usable reply.
fn is_unreachable(error: &Error) -> bool {
    matches!(error, Error::NotAcquired(refusal) if refusal.is_unreachable())
}

/// Returns a runtime whose tasks go on while the test plays the operator.
fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap()
}

/// Long enough that a busy machine causes no failover.
const SHORT_DOWN_AFTER: Duration = Duration::from_secs(6);
