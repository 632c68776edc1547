//! Describes the lease of a manager that has been held for the longest time.

use std::fmt;
use std::time::Duration;

use redlock_core::Instant;

/// Describes the lease of a manager that has been held for the longest time: see
/// [`Stats::oldest_lease`](crate::Stats::oldest_lease).
///
/// Two values are equal if they describe the same lease, whatever its age. So two
/// [`Stats`](crate::Stats) are equal if only time has passed between them.
///
/// ```
/// # fn example(stats: redlock_driver::Stats) {
/// if let Some(lease) = stats.oldest_lease {
///     println!("{} has been held for {:?}", lease.resource(), lease.age());
/// }
/// # }
/// ```
#[derive(Clone, Copy, Eq)]
pub struct OldestLease {
    acquired_at: Instant,
    age: Duration,
    /// An array, because `Stats` is `Copy`.
    resource: [u8; MAX_RESOURCE_LEN],
    resource_len: usize,
}

impl OldestLease {
    pub(crate) fn new(resource: &str, acquired_at: Instant, now: Instant) -> Self {
        let resource_len = resource.floor_char_boundary(MAX_RESOURCE_LEN);
        let mut bytes = [0; MAX_RESOURCE_LEN];
        bytes[..resource_len].copy_from_slice(&resource.as_bytes()[..resource_len]);

        Self {
            acquired_at,
            age: now.saturating_since(acquired_at),
            resource: bytes,
            resource_len,
        }
    }

    /// Returns the time since the lease was acquired or taken over. Renewals do not reset it.
    #[must_use]
    pub const fn age(&self) -> Duration {
        self.age
    }

    /// Returns the resource of the lease, or the first of several. A name of more than 256 bytes is
    /// cut to the whole characters within that length.
    #[must_use]
    pub fn resource(&self) -> &str {
        str::from_utf8(&self.resource[..self.resource_len]).unwrap_or_default()
    }
}

impl PartialEq for OldestLease {
    fn eq(&self, other: &Self) -> bool {
        self.acquired_at == other.acquired_at && self.resource() == other.resource()
    }
}

impl fmt::Debug for OldestLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OldestLease")
            .field("resource", &self.resource())
            .field("age", &self.age)
            .finish_non_exhaustive()
    }
}

const MAX_RESOURCE_LEN: usize = 256;
