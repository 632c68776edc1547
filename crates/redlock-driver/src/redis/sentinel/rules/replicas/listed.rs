//! Decides whether one sentinel rules out one replica.
//!
//! While a sentinel cannot be asked, a write waits until each replica that could be promoted has
//! confirmed it. A sentinel *rules out* a replica that it would not promote, or that is out of
//! sync. If enough sentinels do so, writes do not wait for that replica.

use std::sync::Arc;

use super::candidates::WriteKind;

/// A replica as one sentinel lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedReplica {
    /// `host:port`, or a description if the replica has `replica-announced no`.
    pub(crate) name: Arc<str>,
    /// `None` until the sentinel has reached it.
    pub(crate) run_id: Option<Arc<str>>,
    /// Sentinels promote the replica with the lowest number, and none with 0.
    pub(crate) priority: u32,
    pub(crate) contact: Contact,
    pub(crate) link: Link,
    /// Both it and the primary have just replied to the sentinel.
    pub(crate) is_heard_with_primary: bool,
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
        let is_out_of_sync = match self.link.sync_state(is_other_server) {
            SyncState::InSync => false,
            // If the replica has caught up, it can be promoted. So a grant waits for it to confirm.
            // Other writes do not, or each full resync would make all held leases expire.
            SyncState::MayHaveCaughtUp => kind == WriteKind::NonGrant,
            SyncState::OutOfSync => true,
        };
        if is_out_of_sync || self.priority == 0 {
            return Opinion::RuledOut;
        }

        match self.contact {
            Contact::Replies => Opinion::MayPromote,
            Contact::Lost => Opinion::RuledOutHere,
            Contact::Silent => Opinion::RuledOut,
        }
    }

    /// Returns whether the replica has the priority 0, and gets the writes of the primary.
    pub(super) fn confirms_with_priority_0(&self, is_other_server: impl Fn(&str) -> bool) -> bool {
        let is_in_sync = matches!(self.link.sync_state(is_other_server), SyncState::InSync);
        self.priority == 0 && is_in_sync && self.contact == Contact::Replies
    }
}

/// Whether a replica gets the writes of the primary, as far as a sentinel knows.
enum SyncState {
    InSync,
    /// It did not at its last `INFO`. But that is up to 10 s old, and it may do so by now.
    MayHaveCaughtUp,
    OutOfSync,
}

impl Link {
    /// Returns whether a replica with this link gets the writes of the primary. `is_other_server`
    /// tells whether an address is surely not that of the primary.
    fn sync_state(&self, is_other_server: impl Fn(&str) -> bool) -> SyncState {
        match self {
            Self::Unknown => SyncState::InSync,
            Self::Up { upstream, .. } if !is_other_server(upstream) => SyncState::InSync,
            // A failover may have made it follow the new primary right after that `INFO`.
            Self::Up { is_first_info, .. } if *is_first_info => SyncState::MayHaveCaughtUp,
            Self::Up { .. } => SyncState::OutOfSync,
            // A link to another server brings no writes of the primary when it is up again.
            Self::Down { upstream: Some(it) } if is_other_server(it) => SyncState::OutOfSync,
            Self::Down { .. } => SyncState::MayHaveCaughtUp,
            Self::FirstSync | Self::DownTooLong => SyncState::OutOfSync,
        }
    }
}
