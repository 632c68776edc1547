//! What the program does about nodes that are only slow.

use std::time::Duration;

use redlock_tokio::{Config, Lease};

/// Returns whether a late reply has just granted `lease`. A `max_hold` below the TTL hides that.
///
/// With `--wait`, the library waits for such a reply. But its lease keeps the short timeout, within
/// which that server confirms neither a hand-over nor a release.
pub(super) fn is_granted_late(lease: &Lease, config: &Config) -> bool {
    let ttl = config.ttl();
    let validity = ttl.as_duration().saturating_sub(config.drift().drift(ttl));
    let validity = validity.min(config.max_hold().unwrap_or(Duration::MAX));

    // The validity counts from when the command was sent.
    validity.saturating_sub(lease.valid_for()) >= config.operation_timeout()
}

/// For how long the program goes on without `--wait` and `--timeout` while the nodes are slow.
pub(super) const MAX_RETRY_TIME: Duration = Duration::from_secs(10);
