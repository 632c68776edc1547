//! Remembers which followers of its primary a cluster does not promote, such as a read replica, a
//! distant copy or a migration tool. Writes do not wait for these *outsiders*.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::Instant;

use crate::redis::codec::Replication;

/// The last answer of the cluster about the followers of one primary.
#[derive(Default)]
pub(super) struct Outsiders {
    addresses: Vec<Arc<str>>,
    /// The map of slots has shown a replica to the last dial.
    has_member: bool,
    /// When the cluster was last asked, and about how many followers.
    asked: (Instant, usize),
}

impl Outsiders {
    pub(super) const fn on_dial(&mut self, list: &Replication) {
        self.has_member = list.in_cluster > 0;
    }

    /// Marks the outsiders in a list. Returns whether the cluster must be asked for its members.
    pub(super) fn mark(&mut self, now: Instant, list: &mut Replication) -> bool {
        let followers = list.count_followers();
        if let Some(found) = list.outsiders.take() {
            self.addresses = found;
            self.asked = (now, followers);
        }

        // A member may get the address of an outsider that has gone.
        let is_online = |address: &Arc<str>| list.online.iter().any(|it| it.address == *address);
        self.addresses.retain(is_online);
        for follower in &mut list.online {
            follower.is_outsider |= self.addresses.contains(&follower.address);
        }

        let (asked_at, asked_about) = self.asked;
        let age = now.saturating_since(asked_at);
        let must_ask = if self.addresses.is_empty() {
            let may_have_outsider = followers > usize::from(self.has_member);
            may_have_outsider && (followers != asked_about || age >= SEARCH_INTERVAL)
        } else {
            followers != asked_about || age >= REVIEW_INTERVAL
        };

        if must_ask {
            self.asked = (now, followers);
        }
        must_ask
    }
}

/// A primary hears of a new member within half of the default `cluster-node-timeout`.
const REVIEW_INTERVAL: Duration = Duration::from_secs(8);

/// Each refusal of the query adds to the server's `ACL LOG`.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);
