//! Decides whether one sentinel rules out one replica.

use std::sync::Arc;

use super::candidates::WriteKind;

/// A replica as one sentinel lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedReplica {
    /// `host:port`, or a description if the replica has `replica-announced no`.
    pub(crate) name: Arc<str>,
    /// `None` until the sentinel has reached it.
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) has_priority_0: bool,
    pub(crate) contact: Contact,
    pub(crate) link: Link,
}

/// Whether a sentinel reaches a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    Replies,
    /// It has the flag `s_down` or has never replied, but is not `Silent` yet.
    Lost,
    /// It has been silent for longer than any sentinel accepts.
    Silent,
}

/// The link of a replica to the server that it follows, by its last reply to `INFO`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// The sentinel does not say. The replica counts as in sync.
    Unknown,
    Up {
        /// The address of the server that it follows.
        upstream: Arc<str>,
        /// This is the sentinel's first `INFO` of it. After a failover, that comes before the
        /// replicas are reconfigured.
        is_first_info: bool,
    },
    /// The link is down, or the server is a former primary that has yet to become a replica.
    Down {
        /// The address of the server that it tries to follow, unless this is the first `INFO`.
        upstream: Option<Arc<str>>,
    },
    /// It has never had a link. The sentinel asks such a replica every second.
    FirstSync,
    /// The link has been down for longer than the sentinel accepts.
    DownTooLong,
}

/// What a sentinel thinks of a replica, from the weakest reason to leave it out to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Opinion {
    MayPromote,
    /// This sentinel would not promote it. But a partition may just have begun, so that the
    /// sentinel has yet to miss its peers.
    RuledOutHere,
    RuledOut,
}

impl ListedReplica {
    /// Returns whether the sentinel rules out this replica for a kind of write. `is_other_server`
    /// tells whether an address is surely not that of the primary.
    pub(super) fn opinion(
        &self,
        kind: WriteKind,
        is_other_server: impl Fn(&str) -> bool,
    ) -> Opinion {
        // A sentinel may take 10 s to notice that a replica has caught up. Grants wait in such a
        // case. Renewals do not, because each full resync would cost all held leases.
        let is_renewal = kind == WriteKind::Renewal;
        let is_out_of_sync = match &self.link {
            Link::Unknown => false,
            Link::Up {
                upstream,
                is_first_info,
            } => is_other_server(upstream) && (is_renewal || !is_first_info),
            Link::Down { upstream } => {
                is_renewal || upstream.as_deref().is_some_and(is_other_server)
            }
            Link::FirstSync | Link::DownTooLong => true,
        };
        if is_out_of_sync || self.has_priority_0 {
            return Opinion::RuledOut;
        }

        match self.contact {
            Contact::Replies => Opinion::MayPromote,
            Contact::Lost => Opinion::RuledOutHere,
            Contact::Silent => Opinion::RuledOut,
        }
    }
}
