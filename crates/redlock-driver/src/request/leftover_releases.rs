//! Keeps the releases that stopped runtimes have left unconfirmed, until another runtime sends
//! them: that of their lease, or the one on which the manager is closed.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use redlock_core::Token;

use super::{Request, Role};

/// The releases for one node that no runtime sends or repeats. Each may have been executed.
#[derive(Default)]
pub(crate) struct LeftoverReleases(Mutex<NumberedReleases>);

#[derive(Default)]
struct NumberedReleases {
    by_number: BTreeMap<u64, Request>,
    next_number: u64,
}

impl LeftoverReleases {
    /// Adds a release. If there are too many, the key of the oldest is left to expire.
    pub(crate) fn add(&self, release: Request) {
        debug_assert_eq!(release.role, Role::Release);
        let releases = &mut *self.lock();
        releases.by_number.insert(releases.next_number, release);
        releases.next_number += 1;

        if releases.by_number.len() > MAX_RELEASES {
            releases.by_number.pop_first();
        }
    }

    /// Returns all releases, by their numbers.
    pub(crate) fn all(&self) -> BTreeMap<u64, Request> {
        self.lock().by_number.clone()
    }

    /// Returns the last release of a token, with its number.
    pub(crate) fn last_of(&self, token: Token) -> Option<(u64, Request)> {
        let releases = &self.lock().by_number;
        let (number, release) = releases.iter().rfind(|(_, it)| it.token == Some(token))?;
        Some((*number, release.clone()))
    }

    pub(crate) fn remove(&self, number: u64) {
        self.lock().by_number.remove(&number);
    }

    pub(crate) fn clear(&self) {
        self.lock().by_number.clear();
    }

    fn lock(&self) -> MutexGuard<'_, NumberedReleases> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Bounds the memory of a program that starts many runtimes, and never closes its manager.
const MAX_RELEASES: usize = 65_536;
