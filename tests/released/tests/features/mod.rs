//! Tries each feature in the table of 3fb1bc4 with that state's probes, on nodes that are named by a URL.

use redis::cmd;
use redlock_tests::harness::{Cluster, SentinelDeployment, may_own_servers};
use redlock_tokio::Manager;

/// The probes import `api`, `wait` and `work` from their parent.
#[rustfmt::skip]
#[path = "../../../../target/released-sources/3fb1bc4/tests/mixed/tests/runtimes/features"]
mod on_tokio {
    pub(super) mod probes;

    use std::sync::LazyLock;

    use redlock_tokio as api;
    use tokio::runtime::Runtime;

    fn wait<T>(call: impl Future<Output = T>) -> T {
        static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());
        RUNTIME.block_on(call)
    }

    async fn work(lease: &api::Lease) -> bool {
        lease.is_valid()
    }
}

/// Returns the table for the probes.
fn page() -> String {
    include_str!("../../../../target/released-sources/3fb1bc4/docs/features.md").to_owned()
}

#[test]
fn sentinel_has_the_released_features() {
    if may_own_servers() {
        let deployment = SentinelDeployment::start();
        let (sentinel, service) = (deployment.sentinel(), SentinelDeployment::SERVICE);
        // A busy machine must not cause a failover.
        let setting = ("SET", service, "down-after-milliseconds", 600_000);
        cmd("SENTINEL")
            .arg(setting)
            .exec(&mut sentinel.connection())
            .unwrap();
        let url = format!("redis+sentinel://{}/{service}", sentinel.address());
        on_tokio::probes::check("Sentinel", deployment.servers(), &|config| {
            Manager::single(&url, config)
        });
    }
}

#[test]
fn cluster_has_the_released_features() {
    if may_own_servers() {
        let cluster = Cluster::with_replicas(|server| server);
        on_tokio::probes::check("Cluster", cluster.shards(), &|config| {
            Manager::single(cluster.url(), config)
        });
    }
}
