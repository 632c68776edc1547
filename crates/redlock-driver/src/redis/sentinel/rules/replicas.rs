//! Decides which replicas must confirm a reply of the primary, if a sentinel cannot be asked. Does no I/O.
//!
//! That sentinel may be promoting a replica, which then confirms no further write of the old primary. So a write that all
//! candidates have confirmed is on the next primary. A sentinel that is cut off together with the primary sees all replicas
//! as down, so a replica is left out only on the word of a majority.

use std::sync::Arc;

use redlock_core::Instant;

use super::Primary;
use super::roster::{Roster, Sentinel};
use super::schedule::vouched_until;

/// A replica as one sentinel lists it.
#[derive(Clone, Debug)]
pub(crate) struct ListedReplica {
    pub(crate) name: Arc<str>,
    /// Its run id. Empty if the sentinel has not reached it yet.
    pub(crate) id: Arc<str>,
    pub(crate) state: ReplicaState,
}

/// What a sentinel thinks of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReplicaState {
    InSync,
    /// The sentinel could promote it, although it has no link to the primary. That would lose leases in any case.
    NotInSync,
    /// The sentinel would not promote it.
    Down,
}

/// The replicas that any sentinel has listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Candidates(Vec<Candidate>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Candidate {
    /// A former primary may be listed by its host name and by its IP address.
    names: Vec<Arc<str>>,
    id: Arc<str>,
    /// For replies that were read by this time, a majority says that it is not in sync, or down.
    not_in_sync_until: Option<Instant>,
    down_until: Option<Instant>,
}

/// A reply that needs confirmation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    pub(crate) read_at: Instant,
    /// It grants a lease or adds an item. Then replicas that are not in sync must confirm it too, because sentinels take up to
    /// 10 s to notice that one has caught up. Other replies do not wait for these, or a full copy would cost all held leases.
    pub(crate) is_grant: bool,
}

impl Candidates {
    /// Combines the lists of the sentinels that name this primary, also of those that have failed since. Returns `None`
    /// without any list.
    pub(super) fn of(roster: &Roster, primary: &Primary) -> Option<Self> {
        let lists = || {
            roster
                .sentinels
                .iter()
                .filter_map(|it| it.replicas_of(primary))
        };
        lists().next()?;
        let mut all = Vec::<Candidate>::new();
        for ListedReplica { name, id, .. } in lists().flat_map(|(_, list)| list) {
            match all
                .iter_mut()
                .find(|it| it.names.contains(name) || (!id.is_empty() && it.id == *id))
            {
                Some(known) if known.names.contains(name) => {}
                Some(known) => known.names.push(Arc::clone(name)),
                None => {
                    let (names, id) = (vec![Arc::clone(name)], Arc::clone(id));
                    all.push(Candidate {
                        names,
                        id,
                        not_in_sync_until: None,
                        down_until: None,
                    });
                }
            }
        }
        for Candidate {
            names,
            not_in_sync_until,
            down_until,
            ..
        } in &mut all
        {
            [*not_in_sync_until, *down_until] =
                [ReplicaState::NotInSync, ReplicaState::Down].map(|state| {
                    // A sentinel cannot promote a replica that it does not list.
                    let said_at = |sentinel: &Sentinel| {
                        let (asked_at, list) = sentinel.replicas_of(primary)?;
                        list.iter()
                            .all(|it| it.state >= state || !names.contains(&it.name))
                            .then_some(asked_at)
                    };
                    let has_majority = |at: &Instant| {
                        roster.count(|it| said_at(it) >= Some(*at)) >= roster.majority()
                    };
                    roster
                        .sentinels
                        .iter()
                        .filter_map(said_at)
                        .filter(has_majority)
                        .max()
                        .map(vouched_until)
                });
        }
        Some(Self(all))
    }

    /// Whether any of them is left out.
    pub(super) fn leaves_out_any(&self) -> bool {
        self.0.iter().any(|it| it.not_in_sync_until.is_some())
    }

    /// Returns how many of them must confirm a reply.
    pub(crate) fn needed(&self, need: Need) -> usize {
        self.0.iter().filter(|it| it.is_needed(need)).count()
    }

    /// Whether the replica with this address is left out.
    pub(crate) fn leaves_out(&self, need: Need, name: &Arc<str>) -> bool {
        self.0
            .iter()
            .any(|it| !it.is_needed(need) && it.names.contains(name))
    }

    /// Whether a reply counts that these replicas have confirmed. The primary may know a replica by another address than the
    /// sentinels do, so each one counts that is not known to be left out.
    #[inline]
    pub(crate) fn are_among(&self, need: Need, confirming: &[Arc<str>]) -> bool {
        confirming
            .iter()
            .filter(|name| !self.leaves_out(need, name))
            .count()
            >= self.needed(need)
    }

    /// Returns the addresses of those whose confirmation is missing.
    pub(crate) fn missing(&self, need: Need, confirming: &[Arc<str>]) -> Vec<&str> {
        let is_missing = |it: &&Candidate| {
            it.is_needed(need) && !it.names.iter().any(|it| confirming.contains(it))
        };
        self.0
            .iter()
            .filter(is_missing)
            .filter_map(|it| Some(&**it.names.first()?))
            .collect()
    }
}

impl Candidate {
    fn is_needed(&self, Need { read_at, is_grant }: Need) -> bool {
        Some(read_at)
            > if is_grant {
                self.down_until
            } else {
                self.not_in_sync_until
            }
    }
}
