//! Runs the released tests of queues and of the adapters.

mod features;

#[rustfmt::skip]
#[path = "../../../target/released-sources"]
mod released_queue {
    // `crashes` and `suspects` import these from their parent.
    use crate::{HOUR, start};

    #[path = "2bf268d/crates/redlock-claims/tests/queue/claims.rs"]
    mod claims;
    #[path = "2bf268d/crates/redlock-claims/tests/queue/items.rs"]
    mod items;
    #[path = "2bf268d/crates/redlock-claims/tests/queue/support.rs"]
    pub(crate) mod support;
    #[path = "3fb1bc4/crates/redlock-claims/tests/queue/blocking.rs"]
    mod blocking;
    #[path = "3fb1bc4/crates/redlock-claims/tests/smol.rs"]
    mod smol;
    #[path = "127be6e/crates/redlock-claims/tests/queue/memory/crashes.rs"]
    mod crashes;
    #[path = "127be6e/crates/redlock-claims/tests/queue/inspect.rs"]
    mod inspect;
    #[path = "127be6e/crates/redlock-claims/tests/queue/stats.rs"]
    mod stats;
    #[path = "9ec0e89/crates/redlock-claims/tests/queue/blocking.rs"]
    mod blocking_items;
    #[path = "9ec0e89/crates/redlock-claims/tests/queue/inspect.rs"]
    mod cut_reasons;
    #[path = "9ec0e89/crates/redlock-claims/tests/queue/memory/crashes.rs"]
    mod suspects;
    #[path = "f61c7b3/crates/redlock-claims/tests/queue/batches/dead_letters.rs"]
    mod dead_letters;
    #[path = "3485c63/crates/redlock-claims/tests/queue/transient.rs"]
    mod transient;
    #[path = "3ae9ebc/crates/redlock-claims/tests/queue/blocking.rs"]
    mod postponed;
    #[path = "3ae9ebc/crates/redlock-claims/tests/queue/memory/crashes.rs"]
    mod suspect_counts;
    #[path = "4882c9a/crates/redlock-claims/tests/queue/transient.rs"]
    mod named_servers;
}

#[rustfmt::skip]
#[path = "../../../target/released-sources"]
mod released_tokio {
    #[path = "82bc3c5/crates/redlock-tokio/tests/turns.rs"]
    mod turns;
    #[path = "2bf268d/crates/redlock-tokio/tests/in_memory/lock_all.rs"]
    mod lock_all;
    #[path = "2bf268d/crates/redlock-tokio/tests/in_memory/locks.rs"]
    mod locks;
    #[path = "3fb1bc4/crates/redlock-tokio/tests/in_memory/hand_over.rs"]
    mod hand_over;
    #[path = "3fb1bc4/crates/redlock-tokio/tests/in_memory/holder.rs"]
    mod holder;
    #[path = "3fb1bc4/crates/redlock-tokio/tests/in_memory/run_within.rs"]
    mod run_within;
    #[path = "3fb1bc4/crates/redlock-tokio/tests/in_memory/shared_fencing.rs"]
    mod shared_fencing;
    #[path = "127be6e/crates/redlock-tokio/tests/in_memory/health.rs"]
    mod health;
    #[path = "f61c7b3/crates/redlock-tokio/tests/in_memory/health.rs"]
    mod listener;
    #[path = "f61c7b3/crates/redlock-tokio/tests/in_memory/spellings.rs"]
    mod spellings;
    #[path = "9ec0e89/crates/redlock-tokio/tests/contended/foreign_keys.rs"]
    mod foreign_keys;
    #[path = "3485c63/crates/redlock-tokio/tests/in_memory/listener.rs"]
    mod closing_events;
    #[path = "4d590fb/crates/redlock-tokio/tests/stopped_runtime/mod.rs"]
    mod stopped_runtime;
    #[path = "8cc91fd/crates/redlock-tokio/tests/in_memory/late_replies.rs"]
    mod late_replies;
    #[path = "9e853c7/crates/redlock-tokio/tests/in_memory/lease.rs"]
    mod lease;
    #[path = "9e853c7/crates/redlock-tokio/tests/in_memory/long_names.rs"]
    mod long_names;
    #[path = "23f9a02/crates/redlock-tokio/tests/stopped_runtime/mod.rs"]
    mod moved_leases;
}

#[rustfmt::skip]
#[path = "../../../target/released-sources"]
mod released_blocking {
    #[path = "3485c63/crates/redlock-blocking/tests/threads/listener.rs"]
    mod listener;
}

use std::time::Duration;

use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager, MemoryServer, Tokio};

use self::released_queue::support;

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns a queue on a server in memory.
fn start() -> (MemoryServer, Manager, Claims) {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, Config::default()).unwrap();
    let queue = Claims::new(&manager, "work").unwrap();
    (server, manager, queue)
}
