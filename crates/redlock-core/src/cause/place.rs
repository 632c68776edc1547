//! Says where a failure has happened: at which party, and in which step of connecting.

use core::fmt;

/// Who has failed, in a [`Cause`](crate::Cause).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Party {
    /// This process, which has asked no server: it lacks credentials, a runtime, or a resource of
    /// the system.
    Client,
    /// The server of the node, if the cause names no other.
    Server,
    /// One or more sentinels.
    Sentinel,
    /// The primary that the sentinels name.
    Primary,
    /// The members of a Redis Cluster that were asked for its slots.
    Member,
    /// A primary of a Redis Cluster.
    Shard,
}

/// A step of connecting. They follow each other in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ConnectStep {
    /// The resolver is asked for the addresses of the host.
    LookUp,
    /// A function of the user's is asked for credentials or certificates.
    Provider,
    /// The server has not accepted the connection yet.
    Tcp,
    /// The TLS handshake is under way.
    Tls,
    /// The reply to `AUTH`, `HELLO` or `SELECT` is missing.
    Login,
    /// The reply to the first query is missing.
    Reply,
}

impl fmt::Display for ConnectStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LookUp => "the DNS look-up",
            Self::Provider => "the provider of credentials or certificates",
            Self::Tcp => "the TCP handshake",
            Self::Tls => "the TLS handshake",
            Self::Login => "the login",
            Self::Reply => "the first reply",
        })
    }
}
