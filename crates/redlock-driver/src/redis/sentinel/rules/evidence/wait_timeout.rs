//! Chooses how long a `WAIT` waits for the replicas.

use std::time::Duration;

use redlock_core::Instant;

use crate::redis::rules::pipeline::Entry;

/// Returns the timeout of the `WAIT` that confirms these requests, if there are any. `reply_time`
/// is how long a reply of the primary is expected to take.
///
/// A repeated `WAIT` begins another round trip to the replicas. So a distant replica confirms only
/// if one `WAIT` gets most of the time of its call.
pub(super) fn wait_timeout<'a, S: 'a>(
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
    Some(timeout.clamp(MIN_WAIT, MAX_WAIT))
}

/// The round trip to a replica on the other side of the world.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(350);

/// How often an idle server checks the timeout of a `WAIT`.
const SERVER_TIMER_INTERVAL: Duration = Duration::from_millis(100);

/// The shortest timeout of a `WAIT`.
const MIN_WAIT: Duration = Duration::from_millis(20);

/// How long a `WAIT` blocks its connection at most.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);
