//! Chooses how long a `WAIT` waits for the replicas.

use std::time::Duration;

use redlock_core::Instant;

use super::is_awaited_write;
use crate::redis::rules::pipeline::entry::Entry;

/// Returns the timeout for the default confirmation by a prompt replica. `time_left` is the least
/// of the requests.
pub(super) fn for_candidate(time_left: Duration, round_trip: Duration) -> Duration {
    // If the replica is gone, the reply and then a list must come while the caller waits.
    let reserved = SERVER_TIMER_INTERVAL + 2 * round_trip + MARGIN;
    let available = time_left.saturating_sub(reserved);
    available.clamp(MIN_FOR_CANDIDATE, MAX_FOR_CANDIDATE)
}

/// Returns the timeout for the setting `replicas`, or `None` if no caller needs a `WAIT`.
#[inline]
pub(crate) fn for_required<S>(now: Instant, batch: &[Entry<S>], replicas: u32) -> Option<Duration> {
    if replicas == 0 {
        return None;
    }

    // The request with the most time decides, because the short timeout of one lock must not fail
    // the others. `WAIT` returns as soon as the replicas have confirmed.
    let latest = batch
        .iter()
        .filter(|entry| is_awaited_write(entry))
        // A timeout is cleared when it has passed.
        .map(|entry| entry.timeout.unwrap_or(now))
        .max()?;

    // The other two thirds are for the round trip, for the next batch, and for a server that
    // checks its timeouts every 100 ms.
    Some(latest.saturating_since(now) / 3)
}

/// Returns the timeout for a missing sentinel, if any of these requests is wanted. `reply_time`
/// is how long a reply of the primary is expected to take.
///
/// A repeated `WAIT` begins another round trip to the replicas. So a distant replica confirms only
/// if one `WAIT` gets most of the time of its call.
pub(crate) fn for_sentinel<'a, S: 'a>(
    now: Instant,
    reply_time: Duration,
    entries: impl Iterator<Item = &'a Entry<S>>,
) -> Option<Duration> {
    let mut wanted = entries.filter(|entry| entry.is_wanted());
    let first = wanted.next()?;
    let last_deadline = wanted
        .map(|entry| entry.request.deadline)
        .fold(first.request.deadline, Instant::max);
    // The `WAIT` is of use until the last deadline. But it delays the replies of its batch, and
    // after the `reply_timeout` of the oldest request the connection would count as stalled.
    let time_left = last_deadline.saturating_since(now).min(first.reply_timeout);

    // The reply must come while the caller waits, or its error cannot name the replica.
    let available = time_left.saturating_sub(SERVER_TIMER_INTERVAL + reply_time);
    let for_distant_replica = available.min(DISTANT_ROUND_TRIP);

    // A call with a long timeout can wait longer than that. It gives only a third of its time,
    // because a replica that is gone blocks the connection for the whole `WAIT`.
    let share_of_call = first.reply_timeout / 3;

    let timeout = for_distant_replica.max(share_of_call);
    Some(timeout.clamp(MIN_FOR_SENTINEL, MAX_FOR_SENTINEL))
}

/// The round trip to a replica on the other side of the world.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(350);

/// How often an idle server checks the timeout of a `WAIT`.
const SERVER_TIMER_INTERVAL: Duration = Duration::from_millis(100);

/// The part of a call's time that no `WAIT` for a candidate may use.
const MARGIN: Duration = Duration::from_millis(100);

const MIN_FOR_CANDIDATE: Duration = Duration::from_millis(10);

/// The round trip to a replica on another continent. The requests behind a longer `WAIT` would be
/// close to their timeout.
pub(super) const MAX_FOR_CANDIDATE: Duration = Duration::from_millis(200);

/// The timeout while the candidates are late. With less, the queries of a fleet would load the server.
pub(super) const FOR_LATE_CANDIDATE: Duration = Duration::from_millis(50);

const MIN_FOR_SENTINEL: Duration = Duration::from_millis(20);

/// How long a `WAIT` blocks its connection at most.
pub(crate) const MAX_FOR_SENTINEL: Duration = Duration::from_secs(1);
