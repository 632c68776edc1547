//! The options for the nodes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Args};
use redlock_tokio::{Config, ConfigBuilder};

use super::duration::{duration, timeout};

/// The options for the nodes, common to all subcommands.
#[derive(Args, Debug)]
#[command(next_help_heading = "Nodes")]
pub(crate) struct NodeArgs {
    /// URL of the Redis that has the locks [default: REDLOCK_NODES]
    ///
    ///   redis://HOST:PORT, redis+unix:///PATH        one Redis; give 3 or 5 for a majority
    ///   redis+sentinel://HOST:PORT,HOST:PORT/NAME    the primary that sentinels know as NAME
    ///   redis+cluster://HOST:PORT,HOST:PORT          a Redis Cluster
    ///   etcd://HOST:PORT,HOST:PORT                   the members of etcd
    /// For TLS begin with rediss or etcds. USER@ goes before the hosts, /DATABASE at the end.
    /// In REDLOCK_NODES, separate URLs by commas, and write a comma in a Redis password as %2C.
    #[arg(long = "node", value_name = "URL", verbatim_doc_comment)]
    pub(crate) urls: Vec<String>,
    /// File with the password [default: the text in REDLOCK_PASSWORD]
    ///
    /// A trailing newline is ignored. Sentinels get the same password if they ask for one.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// PEM file with the CA [default for Redis: the system's CAs]
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// PEM file with the client certificate, for mutual TLS
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// PEM file with its private key, without a passphrase
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Limit for one reply of a node [default: 1s]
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

/// Describes `--timeout` for `run` and `acquire`. In `flock`, an option of that name waits for the
/// lock.
pub(super) fn timeout_beside_wait(timeout: Arg) -> Arg {
    let summary = "Limit for one reply of a node; to wait for the lock, use --wait";
    let details = "The default is 500ms, or 2s on etcd, but at most a fifth of --ttl. If a server is \
                   slower than that default, redlock allows it up to 5s.";
    timeout
        .help(summary)
        .long_help(format!("{summary}\n\n{details}"))
        .value_parser(timeout_pointing_to_wait)
}

/// Parses a [`timeout`]. Its error names `--wait`, because `flock` takes seconds without a unit.
fn timeout_pointing_to_wait(text: &str) -> Result<Duration, String> {
    timeout(text).map_err(|reason| {
        format!("{reason}. --timeout limits one reply of a node; to wait for the lock, use --wait")
    })
}

/// Describes `--timeout` for a subcommand with another default than that of queries.
pub(super) fn timeout_with_default(timeout: Arg, default: &str) -> Arg {
    timeout.help(format!(
        "Limit for one reply of a node [default: {default}]"
    ))
}

/// The options against servers that forget a lease.
#[derive(Args, Debug)]
#[command(next_help_heading = "Nodes")]
pub(crate) struct DurabilityArgs {
    /// How many replicas must confirm the lock [default: 1 if one is online]
    ///
    /// A lease survives a failover to a replica that has confirmed it. By default, locking goes on
    /// without replicas. With a number, it never goes on with fewer. 0 turns confirmation off.
    #[arg(long, value_name = "NUMBER")]
    replicas: Option<u32>,
    /// Take locks from a Redis that is evicting keys, and accept a second holder
    #[arg(long)]
    allow_eviction: bool,
    /// Take no lock this long after a Redis restart: 0, 2s, or above --ttl [default: 2s]
    ///
    /// By default, a server that has just started grants nothing for 2s, in which holders set their
    /// keys again. 0 turns that off. A guard above the longest TTL of any client also covers a holder
    /// that is cut off during the restart. All clients must then set it.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    restart_guard: Option<Duration>,
}

impl DurabilityArgs {
    /// Returns the settings of the library for these options.
    pub(crate) fn config(&self, ttl: Duration, timeout: Option<Duration>) -> ConfigBuilder {
        let mut builder = Config::builder()
            .ttl(ttl)
            .allow_eviction(self.allow_eviction);
        if let Some(replicas) = self.replicas {
            builder = builder.replicas(replicas);
        }
        if let Some(guard) = self.restart_guard {
            builder = builder.restart_guard(guard);
        }
        if let Some(timeout) = timeout {
            builder = builder.operation_timeout(timeout);
        }
        builder
    }
}
