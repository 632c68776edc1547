//! Released tests that are modules of larger programs: queues, etcd, several resources, labels, tickets and health.

mod auto_traits;
mod features;

#[rustfmt::skip]
#[path = "../2bf268d/redlock-claims/tests/queue"]
mod queue {
    mod claims;
    mod items;
    pub(crate) mod support;
}

#[rustfmt::skip]
#[path = "../2bf268d/redlock-etcd/tests/servers/one_member.rs"]
mod etcd;

#[rustfmt::skip]
#[path = "../2bf268d/redlock-tokio/tests/in_memory"]
mod several {
    mod lock_all;
    mod locks;
}

#[rustfmt::skip]
#[path = "../3fb1bc4/redlock-tokio/tests/in_memory"]
mod in_memory {
    mod hand_over;
    mod holder;
    mod run_within;
    mod shared_fencing;
}

#[rustfmt::skip]
#[path = "../3fb1bc4/redlock-claims/tests"]
mod queue_on_adapters {
    #[path = "queue/blocking.rs"]
    mod blocking;
    mod smol;
}

#[rustfmt::skip]
#[path = "../127be6e/redlock-tokio/tests/in_memory/health.rs"]
mod health;

#[rustfmt::skip]
#[path = "../127be6e/redlock-claims/tests/queue"]
mod reasons_and_marks {
    #[path = "memory/crashes.rs"]
    mod crashes;
    mod inspect;
    mod stats;

    // `crashes` imports the following from its parent.
    use redlock_tokio::{Config, Manager, MemoryServer, Tokio, claims::Claims};

    const HOUR: std::time::Duration = std::time::Duration::from_secs(3_600);

    fn start() -> (MemoryServer, Manager, Claims) {
        let server = MemoryServer::new(Tokio::default());
        let manager = Manager::single(&server, Config::default()).unwrap();
        let queue = Claims::new(&manager, "work").unwrap();
        (server, manager, queue)
    }
}

use redlock_etcd::EtcdNode;
use redlock_tests::harness::{EtcdCluster, HANG_LIMIT};
use redlock_tokio::{Config, ConfigBuilder, Manager};

// The modules import the following from the root of their program.
use self::queue::support;

fn node(servers: &EtcdCluster) -> EtcdNode {
    EtcdNode::new(servers.urls())
}

fn manager(servers: &EtcdCluster, config: ConfigBuilder) -> Manager {
    Manager::single(node(servers), config.build().expect("valid settings")).expect("valid addresses")
}

/// Settings for leases that must succeed on a busy machine.
fn patient() -> ConfigBuilder {
    Config::builder().ttl(2 * HANG_LIMIT).operation_timeout(HANG_LIMIT)
}
