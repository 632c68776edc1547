//! The problems and risks that a set of nodes can have.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, Operation};

use crate::request::{Hazard, OffReason};

/// A problem or risk. `Display` shows what it is, which nodes have it, and what to do.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// The names of the nodes that have it.
    pub nodes: Vec<Arc<str>>,
    /// The kind of problem.
    pub kind: FindingKind,
}

impl Finding {
    /// Makes a finding about one node.
    pub(super) fn at(node: &Arc<str>, severity: Severity, kind: FindingKind) -> Self {
        Self {
            severity,
            nodes: vec![Arc::clone(node)],
            kind,
        }
    }
}

/// How serious a [`Finding`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Severity {
    /// Leases work, but a guarantee is weaker than it could be.
    Warning,
    /// Leases cannot be acquired, or are not safe.
    Error,
}

/// The kinds of problems and risks. New kinds come last, because the order is a part of the API.
///
/// `Replica`, `ActiveReplication`, `SameServer`, `SharedKeys`, `Shard`, `SameCluster`,
/// `SeveralServers`, `SplitSentinels` and `RestartGuardUnsupported` are errors. `MayEvict` is one
/// if the server has a memory limit and the connections are your own, which notice no eviction.
/// `Unreachable` and `NoLease` are errors unless the cause is transient and a majority works, or
/// only extending fails and renewal is off. All others are warnings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FindingKind {
    /// The node did not reply, or refused the connection.
    Unreachable {
        /// The reason.
        cause: Cause,
    },
    /// The node replies, but its settings cannot be read.
    Unchecked {
        /// The reply.
        cause: Cause,
    },
    /// The node is a replica. It refuses writes, or loses them when it synchronizes.
    Replica,
    /// Several nodes are the same server, which therefore has several votes.
    SameServer,
    /// Several nodes are shards of one Redis Cluster. They do not fail independently.
    SameCluster,
    /// The server may delete keys when its memory is full.
    MayEvict {
        /// Its `maxmemory-policy`.
        policy: String,
        /// Whether it has a memory limit. Without one it deletes no keys.
        limited: bool,
    },
    /// The server loses locks when it restarts: all of them, or those since the last snapshot.
    ForgetsOnRestart {
        /// Whether the server takes snapshots.
        snapshots: bool,
    },
    /// The server loses the latest locks in a crash or power cut, because it replies before its log
    /// is on disk.
    ForgetsOnCrash {
        /// Its `appendfsync`.
        appendfsync: String,
    },
    /// The wall clocks of the nodes differ by more than the configured drift allows.
    ClocksDiffer {
        /// The difference.
        by: Duration,
        /// The difference that is allowed.
        allowed: Duration,
    },
    /// The server was started less than a ttl ago. If it has lost its keys, it may grant a lock
    /// that is still held.
    Young {
        /// How long the server has been running.
        uptime: Duration,
        /// The ttl of the manager's leases.
        ttl: Duration,
    },
    /// The trial lease could not be acquired, extended or released.
    NoLease {
        /// The operation that failed.
        operation: Operation,
        /// The reason.
        cause: Cause,
    },
    /// The trial lease was not acquired, because this user may not use its key.
    Untried {
        /// The reply of the node.
        cause: Cause,
    },
    /// The key of the trial lease was already taken here, because another node had just granted it.
    SharedKeys,
    /// The node and another server replicate each other, and both accept writes. So each can grant
    /// the same lock.
    ActiveReplication,
    /// The node is one shard of a Redis Cluster. It refuses locks whose keys belong to another
    /// shard.
    Shard,
    /// The server loses the latest locks in a crash or power cut while it saves, because it does
    /// not flush its log during that time.
    ForgetsWhileSaving,
    /// The server does not report whether it loses locks when it restarts.
    MayForget,
    /// The server may lose fencing counters, so that tokens which do not follow the clock come again.
    /// Found only with [`Trial::fencing`](super::Trial::fencing).
    MayLoseFencing,
    /// The server does not report a field that the restart guard needs, so it never gets a vote.
    RestartGuardUnsupported {
        /// The field that is missing in its `INFO`.
        field: &'static str,
    },
    /// A user's transport has found a problem: see [`Transport::check`](crate::Transport::check).
    CheckFailed {
        /// The problem.
        cause: Cause,
    },
    /// The node keeps keys for longer than the ttl. After a crash of its holder, a resource stays
    /// locked until then.
    ShortTtl {
        /// The ttl of the manager's leases.
        ttl: Duration,
        /// The shortest time after which the node deletes a key.
        min_ttl: Duration,
    },
    /// The server has more replicas than must confirm a lease, because `replicas` is set lower, or
    /// the connections are your own. If another one is promoted, there can be two holders.
    /// See [`ConfigBuilder::replicas`](redlock_core::ConfigBuilder::replicas).
    ForgetsOnFailover {
        /// How many replicas the server has.
        replicas: u64,
        /// How many must confirm.
        confirming: u32,
    },
    /// The server has replicas and refuses `WAIT`, so none confirms a lease. There can be two holders
    /// after a failover.
    CannotConfirm {
        /// The reply to `WAIT`.
        cause: Cause,
    },
    /// The server is moving slots of a cluster to or from another one. If either fails over before
    /// that ends, Redis forgets the move: there can be two holders, and a fencing counter can begin
    /// again.
    OpenSlots {
        /// The slots that it is migrating or importing.
        slots: Vec<u16>,
    },
    /// This client cannot ask a sentinel, so calls wait for all replicas. Or it lacks a permission
    /// to ask these. With both, a planned failover can give two holders.
    MissesFailovers {
        /// Which sentinel or permission it is.
        cause: Cause,
    },
    /// Connecting takes longer than the operation timeout. So the first attempt of a new manager
    /// fails.
    #[non_exhaustive]
    SlowConnection {
        /// How long it has taken.
        time: Duration,
        /// The steps that were slow, with their times, as a text for people.
        steps: String,
    },
    /// Replicas of the server wait for a full copy, or lag. Sentinels promote such a replica too,
    /// which then grants held leases and fencing tokens again.
    #[non_exhaustive]
    ReplicaNotInSync {
        /// Their addresses, as the server reports them.
        replicas: Vec<String>,
    },
    /// The server waits so long before it copies its data to a replica, that leases which replicas
    /// must confirm are lost after a failover or a restart.
    #[non_exhaustive]
    SlowCopy {
        /// Its `repl-diskless-sync-delay`.
        delay: Duration,
        /// The ttl of the manager's leases.
        ttl: Duration,
    },
    /// Sentinels or a cluster take so long to notice a crash of the primary, that held leases can
    /// be lost before the failover.
    #[non_exhaustive]
    SlowDetection {
        /// `down-after-milliseconds`, or one and a half times `cluster-node-timeout`.
        detection: Duration,
        /// The ttl of the manager's leases.
        ttl: Duration,
    },
    /// The host name or the load balancer of the node leads to several servers that do not share
    /// their keys. So each can grant the same lock.
    #[non_exhaustive]
    SeveralServers {
        /// The address of each, with its `run_id` if that is known, as texts for people.
        servers: Vec<String>,
    },
    /// A sentinel knows too few others for its quorum, or sentinels go on naming different
    /// primaries. So clients may use different servers, and each can grant the same lock.
    #[non_exhaustive]
    SplitSentinels {
        /// The address of each sentinel and what it monitors, as texts for people.
        sentinels: Vec<String>,
    },
    /// A restart of the server drops the transactions in its append-only file, and the scripts with
    /// several writes. Its version loads them as the user `default`, which may not write. Found
    /// only with the permission for `ACL DRYRUN`.
    #[non_exhaustive]
    DropsTransactions,
    /// Sentinels monitor the server, and the URL names none of them. So the client learns of a
    /// failover only from the address, and a network partition can give two holders.
    #[non_exhaustive]
    UnusedSentinels,
    /// The server has replicas, and the client has only its address. If a network partition leaves
    /// the client with the old primary of a failover, there can be two holders.
    #[non_exhaustive]
    FailoverByAddress,
    /// A protection is off although no setting asks for that, or could not be confirmed.
    #[non_exhaustive]
    Unprotected {
        /// The failure that can give two holders.
        hazard: Hazard,
        /// Why the protection is off. `None` if its state is unknown.
        reason: Option<OffReason>,
    },
    /// The server has evicted keys, and can do so again. It grants no lease while it does.
    #[non_exhaustive]
    HasEvicted {
        /// Its `evicted_keys`.
        keys: u64,
    },
    /// The server has a replication backlog, and no other sign of a replica. Both a backup and a
    /// replica that is gone leave one.
    #[non_exhaustive]
    BacklogWithoutReplica,
    /// The server has `repl-disable-tcp-nodelay yes`, so a replica can take 40 ms to confirm a write.
    #[non_exhaustive]
    DelayedReplication,
    /// The node replies much more slowly than the majority. Leases wait for it only in a split
    /// vote, or if other nodes fail.
    #[non_exhaustive]
    SlowNode {
        /// Its [reply time](crate::NodeHealth::reply_time).
        reply_time: Duration,
        /// The time in which a majority of the nodes replies.
        majority_time: Duration,
    },
    /// The server has not told settings that the check needs, as a rule because the user may not
    /// run `CONFIG GET`. Fencing needs `appendfsync`, the ttl on a cluster with replicas needs
    /// `cluster-node-timeout`, and `replicas` needs `repl-diskless-sync-delay`.
    #[non_exhaustive]
    UnreadSettings {
        /// Their names.
        settings: Vec<&'static str>,
    },
}

impl FindingKind {
    /// The name of this kind, in lower case and with hyphens, such as `same-server`. Programs can
    /// rely on it.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "unreachable",
            Self::Unchecked { .. } => "unchecked",
            Self::NoLease { .. } => "no-lease",
            Self::Untried { .. } => "untried",
            Self::SharedKeys => "shared-keys",
            Self::Replica => "replica",
            Self::ActiveReplication => "active-replication",
            Self::SameServer => "same-server",
            Self::SameCluster => "same-cluster",
            Self::Shard => "shard",
            Self::OpenSlots { .. } => "open-slots",
            Self::MissesFailovers { .. } => "misses-failovers",
            Self::ReplicaNotInSync { .. } => "replica-not-in-sync",
            Self::SlowCopy { .. } => "slow-copy",
            Self::SlowDetection { .. } => "slow-detection",
            Self::MayEvict { .. } => "may-evict",
            Self::ForgetsOnRestart { .. } => "forgets-on-restart",
            Self::ForgetsOnCrash { .. } => "forgets-on-crash",
            Self::ForgetsWhileSaving => "forgets-while-saving",
            Self::ForgetsOnFailover { .. } => "forgets-on-failover",
            Self::CannotConfirm { .. } => "cannot-confirm",
            Self::MayForget => "may-forget",
            Self::MayLoseFencing => "may-lose-fencing",
            Self::RestartGuardUnsupported { .. } => "restart-guard-unsupported",
            Self::ClocksDiffer { .. } => "clocks-differ",
            Self::Young { .. } => "young",
            Self::CheckFailed { .. } => "check-failed",
            Self::ShortTtl { .. } => "short-ttl",
            Self::SlowConnection { .. } => "slow-connection",
            Self::SeveralServers { .. } => "several-servers",
            Self::SplitSentinels { .. } => "split-sentinels",
            Self::DropsTransactions => "drops-transactions",
            Self::UnusedSentinels => "unused-sentinels",
            Self::FailoverByAddress => "failover-by-address",
            Self::Unprotected { .. } => "unprotected",
            Self::HasEvicted { .. } => "has-evicted",
            Self::BacklogWithoutReplica => "backlog-without-replica",
            Self::DelayedReplication => "delayed-replication",
            Self::SlowNode { .. } => "slow-node",
            Self::UnreadSettings { .. } => "unread-settings",
        }
    }
}
