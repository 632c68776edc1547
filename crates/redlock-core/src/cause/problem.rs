//! Names the failures that code tells apart, and recognises them in the errors of servers and
//! libraries.

use super::{Cause, CauseKind};

/// Defines [`Problem`] and [`TABLE`] from one list.
macro_rules! problems {
    ($(#[$doc:meta] $name:ident $([$($words:literal),+])? $(=> $sentence:literal)?,)+) => {
        /// What exactly has failed. For our own crates, and not part of the API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum Problem { $(#[$doc] $name,)+ }

        /// Each problem, with its words and its sentence, in the order of the variants.
        const TABLE: &[(Problem, &[&str], &str)] = &[$((Problem::$name, &[$($($words),+)?], concat!($($sentence)?)),)+];
    };
}

// In brackets are words in the errors of others, and the first row that matches counts. After the
// arrow is our own sentence, which is only displayed. The problems of this process come first. The
// others follow from the most specific to the least.
//
// The types of rustls are not at hand, because a program can turn on TLS in the `redis` crate
// without our dependency on it. A locale can change the words of the system, so no held lease may
// depend on them.
problems! {
    /// No async runtime is running.
    NoRuntime => "no async runtime is running, or it has stopped",
    /// The system starts no thread.
    NoThread => "cannot start a thread",
    /// The process or the system has no free file descriptor.
    NoDescriptor => "no free file descriptor",
    /// The system has no free local port.
    NoPort => "no free local port",
    /// The provider of credentials has failed.
    NoCredentials => "no credentials",
    /// The provider of certificates has failed.
    NoCertificates => "no certificates",
    /// The `redis` crate cannot read one of the system's CA certificates.
    NoSystemCertificates => "cannot load the system's CA certificates",
    /// An attempt to connect has panicked.
    Panicked => "connecting has panicked",
    /// The server's certificate is from a CA that the client does not trust.
    UnknownIssuer ["UnknownIssuer", "BadSignature"],
    /// The server presents a CA certificate as its own.
    CaAsCertificate ["CaUsedAsEndEntity"],
    /// The server's certificate is not of X.509 version 3.
    OldCertificate ["UnsupportedCertVersion"],
    /// The server's certificate is for another name.
    WrongName ["not valid for name", "NotValidForName"],
    /// The server's certificate has expired, or is not valid yet.
    ExpiredCertificate ["certificate expired", "certificate not valid yet"],
    /// The server requires a client certificate.
    CertificateRequired ["CertificateRequired"],
    /// The server refuses the client's certificate.
    CertificateRefused ["UnknownCA", "BadCertificate", "UnsupportedCertificate", "CertificateExpired", "CertificateUnknown"],
    /// The URL turns off the verification of certificates.
    Insecure ["Cannot create insecure client"],
    /// The reply to a TLS handshake is not TLS.
    NoTls ["InvalidContentType"],
    /// The reply to a request for etcd is not HTTP/2.
    NoGrpc ["frame with invalid size"],
    /// The URL does not fit the server. The detail says what to write.
    WrongUrl,
    /// A sentinel does not monitor a primary of this name.
    UnknownService ["No such master"] => "knows no primary called",
    /// The server does not have the database of the URL.
    NoDatabase ["SELECT is not allowed", "DB index is out of range"],
    /// The server is not a member of a cluster.
    NoCluster ["cluster support disabled"],
    /// The Unix socket does not exist.
    NoSocket ["No such file or directory"],
    /// The resolver reports a transient failure. Some resolvers report that as `UnknownHost`.
    SlowResolver ["Temporary failure in name resolution", "Try again"],
    /// The DNS look-up has failed.
    UnknownHost ["failed to lookup address"],
    /// The host name has left a server that still worked, and its new address gives no connection.
    Moved => "the host name has moved to another address",
    /// The server requires a login.
    NoPassword ["NOAUTH"],
    /// etcd requires a login.
    NoUser ["user name is empty"],
    /// The server refuses the login.
    WrongPassword ["WRONGPASS", "authentication failed"],
    /// The user has no permission for a key.
    ForbiddenKey,
    /// The user has no permission for a command.
    ForbiddenCommand,
    /// The server is at its `maxclients`.
    MaxClients ["ERR max number of clients"],
    /// The key of a fencing counter holds something else.
    NoCounter,
    /// The server refuses `EVAL` or `EVALSHA`.
    NoEval,
    /// A script calls a command that the server does not have, or does not allow in scripts.
    NotInScripts ["not allowed from script", "command called from script", "command called from Lua script"],
    /// The server does not know `GET` or `PTTL`, as a sentinel does not.
    UnknownRead,
    /// The server does not know another command.
    UnknownCommand ["unknown command"],
    /// The server may lack keys. A call waits for the end of the restart guard.
    Starting => "the server has just started or been promoted",
    /// The server has evicted keys at an unknown time. A call waits as for the restart guard.
    RecentEviction => "the server may have just evicted keys",
    /// The replica of the primary may have been promoted. A call waits as for the restart guard.
    LostReplica => "the primary has lost its replica, which may have been promoted",
    /// The queries of a dial have used up the time of an attempt, which is made again.
    SlowDial => "still connecting",
    /// The restart guard does not know when the server was started.
    UnknownAge,
    /// The cluster announces no host for a member.
    NoHost => "the cluster knows no host for it, as when cluster-announce-hostname is missing",
    /// The server that the sentinels name is a replica.
    NotPrimary => "is not a primary",
    /// An address leads to another etcd cluster than the one in use.
    OtherCluster,
    /// The members of etcd are electing a leader, or are too few for that.
    NoLeader ["etcdserver: no leader", "etcdserver: leader changed", "due to previous leader failure", "raft proposal dropped"],
    /// The sentinels are replacing the primary.
    Failover => "a failover is under way",
    /// The primary has replied, but there is no evidence in time that it is still the primary.
    Unconfirmed => "the reply does not count",
    /// A write has no reply in time, and replicas must confirm it.
    AwaitsReplicas,
    /// The primary has replied, but no replica has confirmed in time, and none is ruled out yet.
    LateReplica,
    /// No server listens at the address.
    Refused ["connection refused", "Connection refused"],
    /// The peer has reset the connection.
    Reset ["connection reset"],
    /// The peer has closed the connection during the TLS handshake.
    HandshakeEof ["tls handshake eof"],
    /// A node is down because its dial is late.
    NoConnection => "no connection in time",
    /// A request had no connection by its deadline.
    StillConnecting => "still connecting",
    /// A node is down because its connections stay without a reply.
    NoReply => "accepts connections but does not answer",
    /// No more is known than the kind.
    Other,
}

impl Problem {
    pub(super) const LAST_LOCAL: Self = Self::Panicked;

    /// Returns the cause for a problem that we find ourselves, with its sentence.
    #[must_use]
    pub fn cause(self) -> Cause {
        let kind = match self {
            Self::StillConnecting | Self::SlowDial => CauseKind::Timeout,
            Self::Starting | Self::RecentEviction | Self::LostReplica => CauseKind::Quarantined,
            _ => CauseKind::Unreachable,
        };

        // The table is in the order of the variants.
        let (_, _, text) = TABLE[self as usize];
        let cause = if text.is_empty() {
            Cause::new(kind)
        } else {
            Cause::described(kind, text)
        };
        cause.with_problem(self)
    }

    /// Whether the node grants nothing for a short time.
    #[must_use]
    pub const fn is_pause(self) -> bool {
        matches!(
            self,
            Self::Starting | Self::RecentEviction | Self::LostReplica
        )
    }

    /// Whether an attempt that fails for this does not count.
    pub(crate) const fn lets_call_wait(self) -> bool {
        self.is_pause() || matches!(self, Self::SlowDial)
    }

    /// Whether the user lacks an ACL permission.
    #[must_use]
    pub const fn is_forbidden(self) -> bool {
        matches!(self, Self::ForbiddenKey | Self::ForbiddenCommand)
    }

    pub(super) const fn is_timeout(self) -> bool {
        matches!(
            self,
            Self::SlowResolver
                | Self::Unconfirmed
                | Self::LateReplica
                | Self::NoConnection
                | Self::NoReply
        )
    }

    /// Classifies the error of a server or a library.
    pub(super) fn of(text: &str) -> Self {
        let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
        // In a script, the first text is from Redis up to 7, the second from later servers.
        let is_forbidden = text.starts_with("NOPERM")
            || has(&["user executing the script", "ACL failure in script"]);

        if is_forbidden {
            let is_about_key = text.contains(" access ");
            return if is_about_key {
                Self::ForbiddenKey
            } else {
                Self::ForbiddenCommand
            };
        }

        let code = text.split(' ').next().unwrap_or_default();
        match code {
            // From the scripts for fencing tokens, whose error texts must not change, and from
            // `INCR` in them.
            "ERR" if has(&["fencing counter", "not an integer", "overflow"]) => Self::NoCounter,
            // `unknown command 'EVALSHA'`, or the text of a hosted server.
            "ERR" if has(&["EVAL"]) => Self::NoEval,
            // A sentinel, for example, lacks the commands that read a key.
            "ERR" if has(&["unknown command"]) && has(&["GET", "PTTL"]) => Self::UnknownRead,
            _ => TABLE
                .iter()
                .find(|(_, words, _)| has(words))
                .map_or(Self::Other, |(problem, ..)| *problem),
        }
    }
}
