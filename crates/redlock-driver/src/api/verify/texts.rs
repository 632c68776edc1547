//! The text of each finding, and its remedy.
//!
//! A remedy is followed literally, often on a server that other programs use or a provider runs. So
//! it begins with what the client can do. If a change of the server can do harm, it names that harm
//! and the page with the safe steps, and not the setting.

use std::fmt;

use redlock_core::{Cause, CauseKind, Operation, Problem, printable, with_address};

use super::finding::{Finding, FindingKind};
use super::trial::KEY;
use crate::redis::codec::is_refusal;
use crate::request::OffReason;

impl FindingKind {
    /// Returns what to do about it.
    #[must_use]
    pub fn remedy(&self) -> String {
        let text = match self {
            Self::Unreachable { cause } | Self::NoLease { cause, .. } => remedy(cause),
            Self::Unchecked { cause } => cause
                .remedy()
                .unwrap_or("let this user run INFO, or look at the server's settings yourself"),
            Self::Untried { .. } => &format!(
                "let the check use keys that this user may touch (`redlock check --key-prefix`, `Trial::key_prefix`), \
                 or give the user the permission ~{KEY}*"
            ),
            Self::ForgetsOnFailover { replicas, .. } => &format!(
                "give the client a URL and leave replicas unset, so that one confirms while any is online, or set \
                 replicas({replicas}), or --replicas {replicas}: see docs/choosing.md#should-replicas-confirm-leases"
            ),
            Self::CannotConfirm { .. } => {
                "give the user the permission +wait. If the service lacks WAIT, use fencing tokens: see \
                 docs/choosing.md#should-replicas-confirm-leases"
            }
            Self::SharedKeys => "name each server once, and none that replicates another",
            Self::Replica => "name its primary instead, which must not be one of the other nodes",
            Self::ActiveReplication => "keep locks on a separate Redis without active replication",
            Self::SameServer => "name each server once, by one address",
            Self::SeveralServers { .. } => {
                "use a host name or a load balancer that leads to only one primary"
            }
            Self::SplitSentinels { .. } => {
                "if there is only one primary, run at least as many sentinels as their quorum, and let them reach each \
                 other. If there are several, joining them erases data: see docs/sentinel.md#split-deployments"
            }
            Self::SameCluster => {
                "use independent servers, or the cluster as one logical node in single mode"
            }
            Self::Shard => "use the whole cluster: write redis+cluster://HOST:PORT",
            Self::MissesFailovers { .. } => {
                "let this client reach all sentinels, with the permissions that \
                 docs/operations.md#permissions-for-sentinel lists. Removing one that is gone can prevent a \
                 failover if it is done at the wrong time: see docs/sentinel.md#stale-entries"
            }
            Self::ReplicaNotInSync { .. } => {
                "begin no failover until this warning has been gone for 2 s"
            }
            Self::SlowCopy { .. } | Self::SlowDetection { .. } => {
                "choose a longer ttl, or see docs/operations.md#with-replicas for the settings that delay a failover"
            }
            Self::OpenSlots { .. } => {
                "let the resharding end before any failover; if none is running, ask the cluster's operator to finish \
                 it, as with redis-cli --cluster fix"
            }
            Self::MayEvict { .. } => {
                "keep locks on a separate Redis that evicts no keys: a full cache loses held leases, and grants no new \
                 ones. Without eviction, it would refuse the writes of all programs: see docs/operations.md#how-do-i-set-up-a-node"
            }
            Self::HasEvicted { .. } => {
                "keep locks on a separate Redis, or give this one more memory, and then reset its count with \
                 CONFIG RESETSTAT: see docs/operations.md#eviction"
            }
            Self::BacklogWithoutReplica => {
                "if it should have a replica, bring that back before any failover"
            }
            Self::DelayedReplication => {
                "if one lock needs more uses, ask the server's owner to turn that off, which costs bandwidth to the \
                 replicas"
            }
            Self::ForgetsOnRestart { .. }
            | Self::ForgetsOnCrash { .. }
            | Self::ForgetsWhileSaving => {
                "the restart guard keeps held leases, unless it is turned off. Queue items and hold_at_least need \
                 persistence, and changing that can erase the server's keys or slow down other programs: see \
                 docs/operations.md#an-existing-redis"
            }
            Self::MayForget => {
                "if it does, keep locks on a separate Redis with persistence: see \
                 docs/operations.md#a-new-redis-for-locks"
            }
            Self::DropsTransactions => {
                "before its next restart, upgrade it, or follow the steps for the user default in \
                 docs/operations.md#if-the-user-default-is-restricted"
            }
            Self::UnusedSentinels => {
                "name the sentinels in the URL: redis+sentinel://HOST:26379,HOST:26379,HOST:26379/NAME"
            }
            Self::FailoverByAddress => {
                "if that matters, use fencing tokens or a Sentinel URL: see docs/choosing.md#behind-one-address"
            }
            Self::Unprotected { reason, .. } => remedy_for_protection(reason.as_ref()),
            Self::MayLoseFencing => {
                "tokens still increase if the clients' clocks agree, unless fencing_by_clock or --fence-by-clock is \
                 turned off: see docs/fencing.md#what-must-the-nodes-do"
            }
            Self::RestartGuardUnsupported { .. } => {
                "leave the restart guard out. If this server forgets locks when it restarts, keep them on a separate \
                 Redis with persistence: see docs/operations.md#a-new-redis-for-locks"
            }
            Self::ClocksDiffer { .. } => {
                "let the nodes follow one time service, and slew instead of step, or ask their provider to"
            }
            Self::Young { .. } => {
                "if it has forgotten locks, their holders may go on working until that ttl has passed"
            }
            Self::SlowConnection { .. } => {
                "speed up that step, or let the first call wait: with acquire_within, --wait, or a longer timeout"
            }
            Self::SlowNode { .. } => {
                "leases go on without it, but wait for it if other nodes fail. Unless it is meant to be far away, check \
                 its load, disk and network"
            }
            Self::UnreadSettings { .. } => {
                "check once as a user with the permission +config|get, or ask the server's owner"
            }
            Self::CheckFailed { cause } if cause.problem() == Problem::OtherCluster => {
                "remove the addresses of the other cluster from this node"
            }
            Self::CheckFailed { .. } => "see the documentation of its transport",
            Self::ShortTtl { .. } => {
                "choose a longer ttl, or accept that a resource stays locked for longer after a \
                 crash of its holder"
            }
        };

        text.to_owned()
    }
}

/// Returns what to do about a protection that is off for this reason, or unknown.
const fn remedy_for_protection(reason: Option<&OffReason>) -> &'static str {
    match reason {
        None => "check again",
        Some(OffReason::Setting) => "leave that setting out",
        Some(OffReason::OwnConnections) => "give the client a URL",
        Some(OffReason::NoScripts) => {
            "give the user the permissions +eval +evalsha. Behind a proxy, use fencing tokens"
        }
        Some(OffReason::NoInfo) => {
            "give the user the permission +info, or keep locks on a Redis that evicts no keys"
        }
        Some(OffReason::NoWait) => {
            "give the user the permission +wait. If the service lacks WAIT, use fencing tokens"
        }
        Some(OffReason::NoReplica) => {
            "begin no failover until a replica is online. If the server is meant to run alone, this \
             warning ends after its repl-backlog-ttl"
        }
        Some(OffReason::ReplicasMissing(_)) => {
            "begin no failover until that replica is back. If it is gone for good, see \
             docs/operations/monitoring.md#protections"
        }
        Some(OffReason::ReplicasLeftOut(_)) => "begin no failover until that replica has caught up",
    }
}

/// Returns what to do about a node that replies with this error, or does not reply.
#[must_use]
pub fn remedy(cause: &Cause) -> &'static str {
    cause.advice().unwrap_or_else(|| match cause.kind() {
        CauseKind::Rejected => "check user, password and TLS settings for this server",
        CauseKind::Server | CauseKind::UnexpectedReply => "check that this is a Redis or Valkey server",
        CauseKind::NotReplicated => {
            "check that the primary has enough replicas (INFO replication), and that no proxy is in between"
        }
        CauseKind::Timeout => {
            "check that the server runs, and that host, port and firewall let this client through; a slow network \
             or handshake needs a longer timeout"
        }
        _ => "check that the server runs, and that host, port and firewall let this client through",
})
}

impl fmt::Display for FindingKind {
    /// Describes the problem, as words that follow the names of the nodes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { cause } => write!(f, "cannot be used: {cause}"),
            Self::Unchecked { cause } => write!(f, "replies, but its settings cannot be read: {cause}"),
            Self::NoLease { operation, cause } => {
                let done = match operation {
                    Operation::Acquire => "taken",
                    Operation::Extend | Operation::Renew => "extended",
                    Operation::Release => "released",
                };
                write!(f, "a lease cannot be {done}: {cause}")
            }
            Self::Untried { cause } => write!(f, "no trial lease was acquired: {cause}"),
            Self::SharedKeys => {
                f.write_str("has the locks of another node: they are one server, or replicate each other")
            }
            Self::ForgetsOnFailover { replicas, confirming } => {
                write!(f, "may lose locks in a failover: {confirming} of {replicas} replicas must confirm them")
            }
            Self::CannotConfirm { cause } => {
                write!(f, "may lose locks in a failover, because it refuses WAIT: {}", cause.brief())
            }
            Self::Replica => f.write_str("is a replica"),
            Self::ActiveReplication => {
                f.write_str("takes writes while it replicates another server, so that both can grant the same lock")
            }
            Self::SameServer => f.write_str("are one and the same server"),
            Self::SeveralServers { servers } => {
                let servers = servers.join(", ");
                write!(f, "leads to several servers, which each grant the same lock ({})", printable(&servers))
            }
            Self::SplitSentinels { sentinels } => write!(
                f,
                "has sentinels that name different primaries, or know too few others for their quorum. It may be split, \
                 which gives two holders, or be unable to fail over ({})",
                printable(&sentinels.join("; "))
            ),
            Self::SameCluster => f.write_str("are parts of one Redis Cluster"),
            Self::Shard => {
                f.write_str("is one shard of a Redis Cluster, and refuses locks that belong to another shard (MOVED)")
            }
            Self::MissesFailovers { cause } => {
                let reason = cause.detail().unwrap_or_default();
                // A refused command is the `WAIT` that asks the replicas. Other causes are about
                // sentinels.
                let effect = match is_refusal(cause) {
                    true => "cannot ask the replicas, so a planned failover can give two holders while a sentinel is missing",
                    false => "cannot ask all sentinels, so calls wait for all replicas",
                };
                write!(f, "{effect} ({reason})")
            }
            Self::ReplicaNotInSync { replicas } => {
                write!(f, "has replicas that lack its latest locks ({})", printable(&replicas.join(", ")))
            }
            Self::SlowCopy { delay, ttl } => {
                write!(f, "waits {delay:?} before it copies to a replica, so a failover can end leases with a ttl of {ttl:?}")
            }
            Self::SlowDetection { detection, ttl } => {
                write!(f, "counts as failed only {detection:?} after a crash, which can end leases with a ttl of {ttl:?}")
            }
            Self::OpenSlots { slots } => {
                match &slots[..] {
                    [slot] => write!(f, "is migrating or importing slot {slot}")?,
                    _ => write!(f, "is migrating or importing {} slots", slots.len())?,
                }
                f.write_str(", whose locks a failover may lose")
            }
            Self::MayEvict { policy, .. } if policy.is_empty() => {
                f.write_str("may evict locks (it does not tell its maxmemory-policy)")
            }
            Self::MayEvict { policy, limited: true } => {
                write!(f, "may evict locks (maxmemory-policy {})", printable(policy))
            }
            Self::MayEvict { policy, limited: false } => {
                let policy = printable(policy);
                write!(f, "would evict locks if it had a memory limit (maxmemory-policy {policy})")
            }
            Self::HasEvicted { keys } => {
                write!(f, "has evicted keys (evicted_keys {keys}), and loses held leases whenever it is full")
            }
            Self::BacklogWithoutReplica => {
                f.write_str("has a replication backlog and no replica, as after a backup or the loss of a replica")
            }
            Self::DelayedReplication => f.write_str(
                "can take 40 ms to get each write confirmed, which limits one lock to about 20 uses a second \
                 (repl-disable-tcp-nodelay yes)",
            ),
            Self::ForgetsOnRestart { snapshots: true } => {
                f.write_str("forgets the locks since its last snapshot when it restarts")
            }
            Self::ForgetsOnRestart { snapshots: false } => f.write_str("forgets all locks when it restarts"),
            Self::ForgetsOnCrash { appendfsync } => {
                let appendfsync = printable(appendfsync);
                write!(f, "forgets its last locks in a crash or power cut (appendfsync {appendfsync})")
            }
            Self::ForgetsWhileSaving => f.write_str(
                "forgets its last locks in a crash or power cut while it saves (no-appendfsync-on-rewrite yes)",
            ),
            Self::MayForget => f.write_str("does not say whether it forgets locks when it restarts"),
            Self::DropsTransactions => f.write_str(
                "may drop transactions of all programs when it restarts, and so lose fenced leases: this version \
                 loads its AOF as the user default, which may not write the keys of this check",
            ),
            Self::UnusedSentinels => {
                f.write_str("is monitored by sentinels, which this URL does not ask. So a failover can give two holders")
            }
            Self::FailoverByAddress => f.write_str(
                "has replicas behind a plain URL. A failover can give two holders if a network partition leaves a client \
                 with the old primary, or the address leads only there for more than 7 s or when a program starts",
            ),
            Self::Unprotected { hazard, reason: Some(reason) } => {
                write!(f, "has no protection against {hazard}, because {reason}")
            }
            Self::Unprotected { hazard, reason: None } => {
                write!(f, "has not shown whether it is protected against {hazard}")
            }
            Self::MayLoseFencing => f.write_str("may lose fencing counters"),
            Self::RestartGuardUnsupported { field } => {
                write!(f, "never gets a vote: restart_guard needs the field {field}, which its INFO does not have")
            }
            Self::ClocksDiffer { by, allowed } => {
                write!(f, "have clocks that differ by {by:?}, where the drift allows for {allowed:?}")
            }
            Self::Young { uptime, ttl } => {
                write!(f, "was started {}s ago, less than the ttl of {ttl:?}", uptime.as_secs())
            }
            Self::SlowConnection { time, steps } => write!(f, "takes {} ms to connect ({steps})", time.as_millis()),
            Self::SlowNode { reply_time, majority_time } => write!(
                f,
                "is slow: it replies in {} ms, and a majority within {} ms",
                reply_time.as_millis(),
                majority_time.as_micros().div_ceil(1_000)
            ),
            Self::UnreadSettings { settings } => {
                write!(f, "is not checked for {}, which CONFIG GET does not show", settings.join(" and "))
            }
            Self::CheckFailed { cause } => write!(f, "has a problem: {cause}"),
            Self::ShortTtl { ttl, min_ttl } => {
                write!(f, "keeps keys for at least {min_ttl:?}, longer than the ttl of {ttl:?}")
            }
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let label = if self.nodes.len() == 1 {
            "node"
        } else {
            "nodes"
        };
        let nodes = self.nodes.join(", ");
        let text = format!("{}; {}", self.kind, self.kind.remedy());

        write!(f, "{label} {nodes}: {}", with_address(&text, &nodes))
    }
}
