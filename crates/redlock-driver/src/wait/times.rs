//! The times of waiting, and the random pause. Each is fixed, or follows from `retry_delay` or
//! `operation_timeout`.

use std::hash::BuildHasher as _;
use std::time::Duration;

use foldhash::quality::FixedState;
use redlock_core::{Config, Instant};

/// The time until clients nearby are notified of a release and have asked for the resource. No
/// pause is shorter.
pub(crate) const MOMENT: Duration = Duration::from_millis(1);

/// The least time for which a manager stays the first in the line of a pool, so that short leases
/// do not each cost a new place.
pub(super) const SHORTEST_TURN: Duration = Duration::from_millis(10);

/// How long the last caller of a pool waits until its place is given up. That needs no reply,
/// unless the place is just being taken or renewed. A slow node must then not delay the lease.
pub(super) const MAX_WAIT_TO_LEAVE: Duration = Duration::from_millis(10);

/// The time between two attempts of a caller behind others, in case the first in line cannot
/// acquire a free resource.
pub(super) const BEHIND_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The time between two renewals of a place. After a second, a connection would count as idle and
/// be tested.
pub(super) const PLACE_RENEWAL_INTERVAL: Duration = Duration::from_millis(900);

/// The least time that a renewal may take. A busy machine must not end a line whose
/// `operation_timeout` is short.
const MIN_REPLY_TIMEOUT: Duration = Duration::from_millis(700);

/// The longest backoff after lost races. It is also how long a caller waits for a place before it
/// polls.
pub(super) const MAX_BACKOFF: Duration = PLACE_RENEWAL_INTERVAL.saturating_add(MIN_REPLY_TIMEOUT);

/// Returns the pause between two attempts, without its jitter.
pub(super) fn retry_delay(config: &Config) -> Duration {
    config.retry_delay().max(MOMENT)
}

/// Returns the time between two attempts of a caller that a release would wake. They make up for a
/// lost notification.
pub(super) fn fallback_poll_interval(retry_delay: Duration) -> Duration {
    retry_delay.saturating_mul(25).min(BEHIND_POLL_INTERVAL / 2)
}

/// Returns how long the node of a line may take to reply.
pub(super) fn reply_timeout(operation_timeout: Duration) -> Duration {
    operation_timeout.clamp(MIN_REPLY_TIMEOUT, BEHIND_POLL_INTERVAL)
}

/// Returns how long a place lasts after a renewal, and so how long a dead waiter can delay the
/// others.
pub(super) fn place_ttl(operation_timeout: Duration) -> Duration {
    PLACE_RENEWAL_INTERVAL + reply_timeout(operation_timeout)
}

/// Returns a random time up to `longest`. Callers with different seeds get different ones at the
/// same instant.
pub(crate) fn random_pause(seed: u64, now: Instant, longest: Duration) -> Duration {
    let [random, ..] = FixedState::with_seed(seed).hash_one(now).to_le_bytes();
    longest / 256 * u32::from(random)
}
