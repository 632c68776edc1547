//! Gives a new request its timeout, and says how much room there is for it.

use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant};

use super::repeated_releases::{PendingReleases, RELEASE_TIMEOUT};
use crate::redis::rules::pipeline::Entry;
use crate::redis::socket::{MAX_UNANSWERED, ROOM_FOR_ACQUIRES};
use crate::request::{MAX_WINDOW, Request, Role, SendOptions};

/// Sets and returns the time by which the server must reply to a new request.
///
/// Fails if the deadline has passed. A release gets a new deadline instead, because its key would
/// otherwise stay until it expires. So does an open attempt that follows a late redirect.
#[inline]
pub(crate) fn start_timeout<S>(
    now: Instant,
    entry: &mut Entry<S>,
    options: SendOptions,
) -> Result<Instant, Cause> {
    if now >= entry.request.deadline {
        let time = match entry.request.role {
            Role::Release => RELEASE_TIMEOUT,
            _ if entry.stays_open(now) => entry.reply_timeout,
            _ => return Err(Cause::new(CauseKind::Timeout)),
        };
        entry.request.deadline = now.saturating_add(time);
    }

    // The timeout says when the connection counts as stalled. It may lie after the deadline,
    // because the last attempt of a wait may have less time than a round trip.
    let time_left = entry.request.deadline.saturating_since(now);
    entry.reply_timeout = time_left.max(options.reply_timeout);

    let timeout = now.saturating_add(entry.reply_timeout);
    entry.timeout = Some(timeout);
    Ok(timeout)
}

/// Returns whether a request waits unwritten, while the oldest command on the connection has had no
/// reply for the time `backlog`. It would get none in time either, and only delay the renewals.
#[inline]
pub(crate) fn must_hold_back<S>(entry: &Entry<S>, backlog: Duration) -> bool {
    if backlog < entry.reply_timeout {
        return false;
    }

    let request = &entry.request;
    match request.role {
        Role::Acquire => !request.is_repair,
        // The scripts of a queue must keep their order, and have a bound of their own.
        Role::Other => !request.description.is_of_queue(),
        Role::Extend | Role::Release => false,
    }
}

/// Returns the number of unanswered requests at which a node refuses this one.
#[inline]
pub(crate) fn max_unanswered<S>(request: &Request, releases: &PendingReleases<S>) -> usize {
    match request.role {
        // The node has refused the acquire of this token, so there is no key to delete. With the
        // limit of other releases, such deletes would fill the room that is kept for renewals.
        Role::Release if releases.is_needless(request) => ROOM_FOR_ACQUIRES,
        // After a server has stalled, releases delete the keys that its late acquires have set.
        Role::Release | Role::Extend => MAX_UNANSWERED,
        // A held lease has one restore at most, and is lost if that fails.
        Role::Acquire if request.is_restore() => usize::MAX,
        Role::Acquire => ROOM_FOR_ACQUIRES,
        // Reads and scripts without a lease must leave room for acquires and renewals.
        Role::Other => MAX_WINDOW,
    }
}

/// How long the reply to a repeated release may take on a user's connection.
pub(crate) const UNMANAGED_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, entry};
    use crate::redis::testing::{delete, extend, set};

    #[test]
    fn only_a_release_is_accepted_at_its_deadline() {
        let start = |request| start_timeout(at(10), &mut entry(1, request), SendOptions::default());

        assert_eq!(start(set(1, 11)), Ok(at(11)));
        assert_eq!(start(set(1, 10)), Err(Cause::new(CauseKind::Timeout)));
        assert_eq!(start(delete(1, 10)), Ok(at(1_010)));
    }

    #[test]
    fn reads_leave_room_for_acquires_and_these_for_renewals_and_releases() {
        let releases = PendingReleases::<()>::new(false);
        let read = Request::read("k".into(), at(1));
        let requests = [read, set(1, 1), extend(1, 1), delete(1, 1)];

        let limits = requests.map(|request| max_unanswered(&request, &releases));
        assert_eq!(limits, [4_096, 12_288, 16_384, 16_384]);
    }
}
