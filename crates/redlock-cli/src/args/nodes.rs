//! The options for the nodes.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use redlock_tokio::{Config, ConfigBuilder};

use super::duration::{duration, timeout};

/// The options for the nodes, common to all subcommands.
#[derive(Args, Debug)]
#[command(next_help_heading = "Nodes")]
pub(crate) struct NodeArgs {
    /// A node, which stores the locks [default: the URLs in REDLOCK_NODES, separated by commas]
    ///   redis://HOST:PORT, redis+unix:///PATH        one Redis; give 3 or 5 for a majority
    ///   redis+sentinel://HOST:PORT,HOST:PORT/NAME    the primary that sentinels know as NAME
    ///   redis+cluster://HOST:PORT,HOST:PORT          a Redis Cluster
    ///   etcd://HOST:PORT,HOST:PORT                   the members of etcd
    /// For TLS begin with rediss or etcds. USER@ goes before the hosts, /DATABASE at the end.
    /// In REDLOCK_NODES, write a comma in a Redis password as %2C, and do not quote the URLs
    #[arg(
        long = "node",
        value_name = "URL",
        verbatim_doc_comment,
        next_line_help = true
    )]
    pub(crate) urls: Vec<String>,
    /// A file with the password for the nodes [default: the password in
    /// REDLOCK_PASSWORD, if set]
    ///
    /// A trailing newline is ignored. The file is read again for each login, so you can rotate the
    /// password. While it is missing or empty, the previous password is used. It is read only once
    /// if it is a pipe. Sentinels get the same password if they ask for one.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// The CA certificate for verifying the servers, in PEM format [default for Redis: the system's
    /// CAs]
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// The client certificate for mutual TLS, in PEM format
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The private key of that certificate, in PEM format and without a passphrase
    ///
    /// The three files are read for each connection. While one is missing or damaged, or
    /// the key does not match, the previous certificates are used.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// How long to wait for a node's reply [default: 1s; for check 10s; for run, acquire and bench
    /// a fifth of the TTL, but at most 500ms, or 2s on etcd; run and acquire allow a slow server up
    /// to 5s]
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    pub(crate) timeout: Option<Duration>,
}

impl NodeArgs {
    /// The timeout of the subcommands that only look at the nodes. By default it is longer than for
    /// a lease, because the operator may be far away.
    pub(crate) fn query_timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(1))
    }

    pub(crate) const fn has_tls_files(&self) -> bool {
        self.tls_ca.is_some() || self.tls_cert.is_some() || self.tls_key.is_some()
    }
}

/// The options against servers that forget a lease.
#[derive(Args, Debug)]
#[command(next_help_heading = "Nodes")]
pub(crate) struct DurabilityArgs {
    /// Accept a lease only when this many replicas have it, so that it survives a failover to one
    /// of them
    #[arg(long, value_name = "NUMBER", default_value = "0")]
    replicas: u32,
    /// Acquire no lease from a server whose uptime is below this, because it may have forgotten
    /// leases in a restart. All clients must set it, to a little more than the longest TTL that any
    /// of them uses
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    restart_guard: Option<Duration>,
}

impl DurabilityArgs {
    /// Returns the settings of the library for these options.
    pub(crate) fn config(&self, ttl: Duration, timeout: Option<Duration>) -> ConfigBuilder {
        let mut builder = Config::builder().ttl(ttl).replicas(self.replicas);
        if let Some(guard) = self.restart_guard {
            builder = builder.restart_guard(guard);
        }
        if let Some(timeout) = timeout {
            builder = builder.operation_timeout(timeout);
        }
        builder
    }
}
