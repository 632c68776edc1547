//! Decides how often a sentinel is asked without calls, and which lists a query asks for. Does no
//! I/O.
//!
//! If a sentinel is late or missing, the replicas confirm each write in its place. A replica that
//! the sentinels list as unfit for promotion is *left out*: writes do not wait for it.

use std::time::Duration;

use redlock_core::Instant;

use super::PeerQuery;
use super::replicas::{Contact, Link, ListedReplica};
use super::roster::{Roster, Sentinel};
use super::schedule::REPLY_MARGIN;

/// What decides how recent the lists of replicas must be.
#[derive(Clone, Copy)]
pub(super) struct ListDemand {
    /// All sentinels reply at about the same speed, so replicas need not confirm any write.
    pub(super) are_all_prompt: bool,
    /// A replica is left out of the confirmations, or writes wait for that.
    pub(super) leaves_out_replica: bool,
}

/// Returns the longest time between two queries to a sentinel. It is short while the sentinel may
/// name another primary soon, and sends no event for that.
pub(super) fn interval(sentinel: &Sentinel, is_subscribed: bool) -> Duration {
    let leads_failover = sentinel.failover_reported_at().is_some();
    let may_miss_failover = !is_subscribed && sentinel.unusable_since().is_some();
    let expects_change = leads_failover || may_miss_failover;

    if expects_change && sentinel.replies() {
        FAILOVER_QUERY_INTERVAL
    } else {
        QUERY_INTERVAL
    }
}

/// Returns on which condition a sentinel is to list the other sentinels.
pub(super) fn peer_query(now: Instant, roster: &Roster, sentinel: &Sentinel) -> PeerQuery {
    let Some(listing) = sentinel.listing() else {
        return PeerQuery::Always;
    };

    // A command that has failed is sent again only when the number of sentinels changes.
    let Ok(peers) = &listing.value.peers else {
        return match sentinel.report() {
            Some(report) => PeerQuery::UnlessCountIs(report.sentinels),
            None => PeerQuery::Always,
        };
    };

    // A sentinel that has failed may be back at another address, which does not change the number.
    let has_failures = roster.iter().any(Sentinel::has_failed);
    let is_old = now.saturating_since(listing.asked_at) >= QUERY_INTERVAL;
    if has_failures && is_old {
        PeerQuery::Always
    } else {
        PeerQuery::UnlessCountIs(peers.len() + 1)
    }
}

/// Returns whether a sentinel is to list the replicas.
pub(super) fn needs_replicas(now: Instant, sentinel: &Sentinel, demand: ListDemand) -> bool {
    let Some(list) = sentinel.replicas() else {
        return true;
    };
    let Ok(replicas) = &list.value else {
        // The user lacks the permission. The next connection asks again.
        return false;
    };

    let may_leave_out = demand.leaves_out_replica || !replicas.iter().all(is_healthy);
    let max_age = match (demand.are_all_prompt, may_leave_out) {
        // Replicas must confirm, and only a list from the time of a write can leave one out of it.
        (false, true) => Duration::ZERO,
        // One more failure would lead to the case above.
        (false, false) | (true, true) => QUERY_INTERVAL,
        // No reply needs the list. It is kept recent for the case that all sentinels fail.
        (true, false) => IDLE_LIST_INTERVAL,
    };
    now.saturating_since(list.asked_at) >= max_age
}

/// Returns whether no sentinel takes more than [`REPLY_MARGIN`] longer than the fastest.
pub(super) fn have_similar_round_trips(roster: &Roster) -> bool {
    let limit = roster.min_round_trip() + REPLY_MARGIN;
    roster.not_failed().all(|it| it.round_trip() <= limit)
}

fn is_healthy(replica: &ListedReplica) -> bool {
    let has_link = matches!(replica.link, Link::Up { .. } | Link::Unknown);
    has_link && replica.contact == Contact::Replies
}

/// How often a sentinel is asked while there are no calls. Not every change has an event.
pub(crate) const QUERY_INTERVAL: Duration = Duration::from_secs(1);

/// How often a sentinel is asked while it is expected to name another primary.
const FAILOVER_QUERY_INTERVAL: Duration = Duration::from_millis(100);

/// How often a sentinel lists its replicas while all is healthy. It asks them as often itself.
const IDLE_LIST_INTERVAL: Duration = Duration::from_secs(10);
