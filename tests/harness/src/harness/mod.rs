//! Starts real `redis-server` processes, stops and kills them, and simulates faults of the network.
//!
//! | a test needs | it calls |
//! | --- | --- |
//! | nodes that it does not disturb | [`shared_primaries`], with key names from [`unique`] |
//! | nodes to freeze, kill, restart, pause or reconfigure | [`own_servers`] |
//! | one node with options | [`may_own_servers`], then [`Server::builder`] |
//! | a server whose clock can be set | [`ServerBuilder::clock`] |
//! | a primary with a replica and a sentinel | [`SentinelDeployment::start`] |
//! | a primary with two replicas and three sentinels | [`SentinelDeployment::builder`] |
//! | a cluster of three shards | [`Cluster`] |
//! | one or three members of etcd | an [`EtcdCluster`] |
//! | a fault of the network | a [`Relay`] in front of a node |
//! | a replica that lags, or a partition of a cluster | [`ServerBuilder::relayed`], then [`Relay::delay_replication`] or [`Cluster::partition`] |
//! | a replica that loads its copy for long | [`Server::resynchronize_slowly`] |
//! | one address that leads to each server that is a primary | [`HaProxy`] |
//! | the commands that a server executes | a [`Monitor`] |
//! | a link with a low rate | a [`NarrowLink`] |
//! | a resolver that is slow or away | [`Dns::in_namespace`] |
//! | no threads, file descriptors or local ports | `Shortage`, on Linux |
//! | an error or a reply that a real server hardly ever sends | a [`FakeServer`] |
//! | a real server that replies to some commands differently | [`FakeServer::in_front_of`] |
//! | a server with some compare commands, and without others | a [`FakeRedis`] |
//! | a service that is offered as Redis | one of [`SERVICES`] |
//! | the compare commands of the server under test | [`Capabilities::detect`] |
//! | something that Kvrocks or a proxy lacks | [`needs!`](crate::needs) |
//! | random choices that can be repeated | [`Random`] |
//! | an address that refuses connections | [`unused_address`] |
//! | to wait or to measure | [`wait_until`], [`HANG_LIMIT`], [`Stopwatch`] |
//! | what the library has logged about a node | [`Warnings`] |
//!
//! All calls block the thread until they are done, and panic with the reason if they fail. They need no async runtime,
//! so the tests of every adapter can use them. On a runtime with one thread, no other task runs during a call.
//!
//! Every server ends with the test process, however that ends: see [`Server`].
//!
//! ```no_run
//! use redlock_tests::harness::{HANG_LIMIT, Relay, own_servers, unique, wait_until};
//!
//! # fn some_test() {
//! let Some(nodes) = own_servers(3) else { return };
//! let relay = Relay::start(nodes[2].address());
//! let key = unique("late-set");
//!
//! nodes[0].set(&key, "another client");
//! nodes[1].freeze();
//! relay.hold_requests(true);
//! // ... an acquire over nodes[0].url(), nodes[1].url() and relay.url() fails ...
//! nodes[1].thaw();
//! relay.hold_requests(false);
//! wait_until("our keys are deleted", HANG_LIMIT, || nodes[1..].iter().all(|node| node.get(&key).is_none()));
//! # }
//! ```
//!
//! # Environment
//! - `REDLOCK_REDIS_SERVER`: the server program, if it is not the `redis-server` on the `PATH`. A script must replace
//!   itself by the server with `exec`.
//! - `REDLOCK_ETCD_SERVER`: the `etcd` program, if it is not the one on the `PATH`. `etcdctl` is taken from the same folder.
//! - `REDLOCK_REDIS_PROXY`: a proxy program (`envoy`, `haproxy` or `nutcracker`) to start in front of each server. Only
//!   clients use it; this harness connects to the server itself.
//! - `REDLOCK_REDIS_ADDRS`: `host:port,host:port,...` of running primaries. Tests of shared nodes use them, and tests
//!   that would disturb their nodes do not run.
//! - `REDLOCK_SKIPPED_FILE`: the file to which the names of tests that did not run are appended, one per line.
//!   Without it, they are printed.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test harness fails by panicking"
)]

mod deployments;
mod etcd;
mod fake;
mod nodes;
mod primary;
mod relay;
mod server;
mod util;

pub use deployments::{Cluster, Migration, SentinelBuilder, SentinelDeployment};
pub use etcd::{EtcdBuilder, EtcdCluster, EtcdProxy};
pub use fake::{
    Capabilities, Commands, FakeRedis, FakeReply, FakeServer, Refusal, ReplicaList, SERVICES,
    Service, ServiceRelay, bulk, read_request,
};
pub use nodes::{
    may_own_servers, may_shift_clocks, own_servers, report_not_run, servers, shared_primaries,
};
pub use primary::{Primary, url_encoded};
pub use relay::narrow_link::NarrowLink;
pub use relay::{Cut, Relay};
pub use server::{
    HaProxy, Monitor, Need, Server, ServerBuilder, pg_ctl, promtool, service_program,
    system_program,
};
pub use util::clock::{HANG_LIMIT, Stopwatch, wait_until};
pub use util::namespace::dns::{Dns, DnsAnswer};
#[cfg(target_os = "linux")]
pub use util::namespace::shortage::Shortage;
pub use util::ports::unused_address;
pub use util::random::Random;
pub use util::unique::{server_folder, unique};
pub use util::warnings::Warnings;
