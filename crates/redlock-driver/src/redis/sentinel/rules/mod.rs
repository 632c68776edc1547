//! Decides which sentinels are asked, when, and what follows from their reports. Does no I/O.
//!
//! This file has the input and the output: what one sentinel says, and what a node is told of all
//! of them.

pub(super) mod failover;
pub(super) mod primary;
pub(super) mod query_plan;
pub(crate) mod replicas;
pub(super) mod roster;
pub(super) mod schedule;
pub(super) mod survey;

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant, Problem};

use self::replicas::{Candidates, ListedReplica};
use crate::redis::codec::address_name;

/// The reply of a sentinel to a [`SentinelQuery`].
#[derive(Clone, Debug)]
pub(super) struct SentinelReply {
    pub(super) report: SentinelReport,
    /// Set if it was asked for the other sentinels.
    pub(super) listing: Option<Listing>,
}

/// What a sentinel says about the primary.
#[derive(Clone, Debug)]
pub(super) struct SentinelReport {
    pub(super) epoch: u64,
    pub(super) primary: Primary,
    pub(super) stage: FailoverStage,
    /// How many sentinels it knows, with itself.
    pub(super) sentinels: usize,
    /// How many sentinels must agree that the primary is down.
    pub(super) quorum: usize,
    /// How many replicas it knows.
    pub(super) replica_count: usize,
    /// Set if it was asked for them.
    pub(super) replicas: Option<ReplicaList>,
    /// For how long it has known the primary in that role, if a failover has promoted it.
    pub(super) promoted_for: Option<Duration>,
    /// How long the primary may be silent until the sentinel considers it down.
    pub(super) down_after: Duration,
}

/// What a sentinel monitors, for a [`Survey`](survey::Survey).
pub(super) struct Monitoring {
    pub(super) primary: Arc<str>,
    /// That of the primary, once the sentinel has reached it.
    pub(super) run_id: Option<Arc<str>>,
    pub(super) epoch: u64,
    pub(super) stage: FailoverStage,
    /// How many other sentinels it knows, also those that are down.
    pub(super) peers: usize,
    pub(super) quorum: usize,
    /// The time since the sentinel was started or reset, or has switched to this primary.
    pub(super) age: Duration,
}

/// The replicas that a sentinel knows, or why the user may not ask for them.
pub(super) type ReplicaList = Result<Vec<ListedReplica>, Cause>;

/// What a sentinel is asked besides its report.
#[derive(Clone, Copy, Debug)]
pub(super) struct SentinelQuery {
    pub(super) peers: PeerQuery,
    pub(super) has_replicas: bool,
}

/// On which condition a sentinel is asked to list the other sentinels.
#[derive(Clone, Copy, Debug)]
pub(super) enum PeerQuery {
    Always,
    /// Unless its report counts this many sentinels, with itself.
    UnlessCountIs(usize),
}

/// The address of a primary, as a sentinel gives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Primary {
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
}

/// How far a failover is that a sentinel leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailoverStage {
    /// There is none, or the sentinel has not taken its first step. In TILT that can last for 30 s.
    None,
    /// A replica may be promoted at any moment, or has been.
    Started,
    /// The report names the new primary, which the other replicas do not follow yet.
    Promoted,
}

/// The sentinels that one sentinel knows.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    /// Its own id, if the user may ask for it.
    pub(super) id: Option<Arc<str>>,
    pub(super) peers: Result<Vec<Peer>, Cause>,
}

/// A sentinel that another one names.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    pub(super) id: Arc<str>,
    pub(super) host: Arc<str>,
    pub(super) port: u16,
    /// It has the flag `s_down`.
    pub(super) is_down: bool,
    /// How long ago it has replied to the sentinel that names it, if ever.
    pub(super) silence: Option<Duration>,
}

/// What all sentinels together say at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct View {
    /// The name of the primary in the configuration of the sentinels.
    pub(crate) service: Arc<str>,
    pub(crate) verdict: SentinelVerdict,
    /// Grows with each failover, so that a node also notices one that lies between two of its
    /// views.
    pub(crate) term: u64,
    /// The reports of the sentinels that have not failed cover the replies that were read by this
    /// time, in this term.
    pub(crate) covered_until: Option<Instant>,
    /// No sentinel is missing, so the replies that are covered count.
    pub(crate) is_complete: bool,
    pub(crate) replicas: KnownReplicas,
    /// The address of each sentinel, and until when its report covers replies.
    pub(crate) sentinels: Vec<(Arc<str>, Option<Instant>)>,
    /// The primary is new, and a sentinel still makes the replicas follow it.
    pub(crate) is_reconfiguring: bool,
    /// How long ago a failover has promoted the primary.
    pub(crate) promoted_for: Option<Duration>,
    /// How long a reply of the primary is expected to take. The primary is about as far away as its
    /// sentinels.
    pub(crate) reply_time: Duration,
    /// How long the last connection to a sentinel took to open.
    pub(crate) open_time: Duration,
}

/// The replicas whose confirmation takes the place of a sentinel that cannot be asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum KnownReplicas {
    /// No sentinel has listed the replicas of the primary yet.
    #[default]
    Unknown,
    Listed(Candidates),
    /// The user may not list the replicas.
    Forbidden,
}

/// What a node has to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum SentinelVerdict {
    /// Wait for the first reports.
    #[default]
    Undecided,
    /// No sentinel replies. Open no connection, but keep the one that is open.
    NoSentinel,
    /// Count no reply of any server.
    Failover,
    Primary(Primary),
}

impl SentinelQuery {
    pub(super) const ALL: Self = Self {
        peers: PeerQuery::Always,
        has_replicas: true,
    };
}

impl SentinelReply {
    /// Returns the id of the sentinel, if it has given it.
    fn id(&self) -> Option<&Arc<str>> {
        self.listing.as_ref()?.id.as_ref()
    }
}

impl View {
    /// Returns the view for a time in which the sentinels are not followed, so that a failover
    /// would go unnoticed. No other view has its term, so a node leaves its connections as in a
    /// failover.
    pub(crate) fn unobserved() -> Self {
        Self {
            term: u64::MAX,
            ..Self::default()
        }
    }

    pub(crate) const fn candidates(&self) -> Option<&Candidates> {
        if let KnownReplicas::Listed(candidates) = &self.replicas {
            Some(candidates)
        } else {
            None
        }
    }
}

impl Primary {
    /// Returns `host:port`.
    pub(crate) fn name(&self) -> Arc<str> {
        address_name(&self.host, self.port)
    }
}

impl Peer {
    /// Returns `host:port`, as the name of a node has it.
    pub(super) fn name(&self) -> Arc<str> {
        address_name(&self.host.to_ascii_lowercase(), self.port)
    }
}

/// Returns the cause for a request that a failover has ended.
pub(crate) fn failover_cause(kind: CauseKind) -> Cause {
    let cause = Problem::Failover.cause();
    cause.restated(kind, cause.brief())
}

/// Says how to remove the stale entries that a message has named.
pub(crate) fn reset_advice(service: &str) -> String {
    format!(
        "if they are gone for good, remove them as docs/sentinel.md#stale-entries says: \
         SENTINEL RESET {service} prevents the failover if it is sent while the primary is down"
    )
}
