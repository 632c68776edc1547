//! Tests of the subcommands that inspect the nodes, and of the servers in `docs/operations/servers.md`.

mod check;
mod connections;
#[cfg(feature = "etcd")]
mod etcd;
mod failover;
mod fence;
#[cfg(feature = "tls")]
mod pem_files;
mod rights;
mod services;
mod split;
mod status;
#[cfg(feature = "tls")]
mod tls;
