//! Remembers the last releases of a primary, to repeat them after a failover.
//!
//! A replica may have got a key and not its release. If it is promoted, the resource is locked
//! without a holder until the key expires.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use redlock_core::Instant;

use crate::request::Request;

/// The last releases that may have removed a key, the oldest first: at most [`MAX_RECENT`], from
/// the [`MAX_AGE`] before the last one.
#[derive(Default)]
pub(super) struct RecentReleases {
    releases: VecDeque<RecentRelease>,
}

pub(crate) struct RecentRelease {
    pub(crate) replied_at: Instant,
    pub(crate) request: Request,
}

impl RecentReleases {
    #[inline]
    pub(super) fn push(&mut self, now: Instant, request: Request) {
        let is_too_old = |it: &RecentRelease| now.saturating_since(it.replied_at) > MAX_AGE;
        while self.releases.len() >= MAX_RECENT || self.releases.front().is_some_and(is_too_old) {
            self.releases.pop_front();
        }

        self.releases.push_back(RecentRelease {
            replied_at: now,
            request,
        });
    }

    pub(super) fn take_all(&mut self) -> VecDeque<RecentRelease> {
        mem::take(&mut self.releases)
    }

    /// Returns the last release, unless a key with this ttl would have expired since.
    pub(super) fn last(&self, now: Instant, ttl: Duration) -> Option<&RecentRelease> {
        let last = self.releases.back()?;
        let age = now.saturating_since(last.replied_at);
        (age < ttl.min(MAX_AGE)).then_some(last)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.releases.is_empty()
    }
}

/// How long before the last release the others are kept. By default, sentinels replace a primary
/// 30 s after its replicas have lost it, and a cluster after 15 s.
const MAX_AGE: Duration = Duration::from_secs(60);

/// How many releases are kept. All clients send theirs at the same time, ahead of their renewals.
const MAX_RECENT: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::at;
    use crate::redis::testing::delete;

    #[test]
    fn releases_are_bounded_by_number_and_age() {
        for (interval, expected) in [(1, MAX_RECENT), (1_000, 61)] {
            let mut recent = RecentReleases::default();
            for number in 0..2_000 {
                recent.push(at(number * interval), delete(1, 1));
            }
            assert_eq!(recent.take_all().len(), expected);
        }
    }

    #[test]
    fn last_release_counts_until_its_key_would_have_expired() {
        let mut recent = RecentReleases::default();
        recent.push(at(0), delete(1, 1));

        assert!(recent.last(at(999), Duration::from_secs(1)).is_some());
        assert!(recent.last(at(1_000), Duration::from_secs(1)).is_none());
    }
}
