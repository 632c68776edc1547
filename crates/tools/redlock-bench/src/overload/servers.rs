//! Stalls the servers of any deployment, and reads their statistics.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{slice, thread};

use redis::InfoDict;
use redlock_tests::harness::{Cluster, EtcdCluster, SentinelDeployment, Server};

use crate::failure::Failure;

/// The servers of a deployment, which run until this is dropped.
pub(super) trait Servers {
    /// Returns the Redis servers that grant leases.
    fn primaries(&self) -> &[Server];

    /// Stops or continues the servers that grant leases.
    fn set_stalled(&self, is_stalled: bool) {
        let signal = if is_stalled {
            Server::freeze
        } else {
            Server::thaw
        };
        self.primaries().iter().for_each(signal);
    }
}

/// Servers that a thread pauses again and again.
pub(super) struct Throttled<S> {
    servers: S,
    is_stalled: AtomicBool,
}

/// What the primaries have got since their start.
#[derive(Default)]
pub(super) struct Traffic {
    pub(super) connections: f64,
    pub(super) acquires: f64,
    /// Redis does not count the calls of each script. So these are all reads of a key, except those of renewals.
    pub(super) deletes: f64,
}

impl Traffic {
    pub(super) fn read(servers: &dyn Servers) -> Result<Self, Failure> {
        let mut traffic = Self::default();

        for primary in servers.primaries() {
            let info: InfoDict = redis::cmd("INFO")
                .arg("all")
                .query(&mut primary.connection())?;
            let count = |name| info.get::<f64>(name).ok_or("INFO lacks a count");
            let calls = |command| calls_of(&info, command).unwrap_or(0.0);

            let reads = count("keyspace_hits")? + count("keyspace_misses")?;
            traffic.connections += count("total_connections_received")?;
            traffic.acquires += calls("set");
            traffic.deletes += reads - calls("pexpire") + calls("delex") + calls("delifeq");
        }
        Ok(traffic)
    }
}

impl<S: Servers> Throttled<S> {
    pub(super) const fn new(servers: S) -> Self {
        Self {
            servers,
            is_stalled: AtomicBool::new(false),
        }
    }

    /// Stops the servers for this long. During a stall they stay stopped.
    pub(super) fn pause(&self, span: Duration) {
        self.servers.set_stalled(true);
        thread::sleep(span);
        self.servers
            .set_stalled(self.is_stalled.load(Ordering::Relaxed));
    }
}

impl<S: Servers> Servers for Throttled<S> {
    fn primaries(&self) -> &[Server] {
        self.servers.primaries()
    }

    fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }
}

impl Servers for Server {
    fn primaries(&self) -> &[Server] {
        slice::from_ref(self)
    }
}

impl Servers for [Server] {
    fn primaries(&self) -> &[Server] {
        self
    }
}

impl Servers for SentinelDeployment {
    fn primaries(&self) -> &[Server] {
        &self.servers()[..1]
    }
}

impl Servers for Cluster {
    fn primaries(&self) -> &[Server] {
        self.shards()
    }
}

impl Servers for EtcdCluster {
    fn primaries(&self) -> &[Server] {
        &[]
    }

    fn set_stalled(&self, is_stalled: bool) {
        let signal = if is_stalled { Self::freeze } else { Self::thaw };
        (0..self.urls().len()).for_each(|member| signal(self, member));
    }
}

/// The first part, such as a relay, is only kept running.
impl<T, S: Servers> Servers for (T, S) {
    fn primaries(&self) -> &[Server] {
        self.1.primaries()
    }

    fn set_stalled(&self, is_stalled: bool) {
        self.1.set_stalled(is_stalled);
    }
}

impl<S: Servers + ?Sized> Servers for Arc<S> {
    fn primaries(&self) -> &[Server] {
        S::primaries(self)
    }

    fn set_stalled(&self, is_stalled: bool) {
        S::set_stalled(self, is_stalled);
    }
}

/// Reads a line such as `cmdstat_set:calls=12,usec=34`. A command that was never called has none.
fn calls_of(info: &InfoDict, command: &str) -> Option<f64> {
    let line: String = info.get(&format!("cmdstat_{command}"))?;
    line.strip_prefix("calls=")?.split(',').next()?.parse().ok()
}
