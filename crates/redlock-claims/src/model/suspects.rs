//! Models how suspects wait in `later`, before the delayed items.
//!
//! A *suspect* is an item that may have crashed its workers. Suspects have times in the past, up to
//! `Queue::suspects`, and the delayed items have later ones.

use super::items::{Bytes, Place, Queue};

/// The first entries of `later`, with their times.
pub(super) struct FirstLater {
    pub(super) suspect: Option<(i64, Bytes)>,
    pub(super) delayed: Option<(i64, Bytes)>,
}

impl FirstLater {
    /// Returns when the first delayed item is due.
    pub(super) fn due(&self) -> Option<i64> {
        self.delayed.as_ref().map(|(time, _)| *time)
    }
}

impl Queue {
    /// Returns the first suspect and the first delayed item.
    pub(super) fn first_later(&self, now: i64) -> FirstLater {
        let first_delayed = self.first_delayed_time(now);
        FirstLater {
            suspect: self
                .later
                .first()
                .filter(|(time, _)| *time < first_delayed)
                .cloned(),
            delayed: self
                .later
                .range((first_delayed, Bytes::default())..)
                .next()
                .cloned(),
        }
    }

    /// Returns the time from which the entries of `later` are no suspects.
    pub(super) fn first_delayed_time(&self, now: i64) -> i64 {
        match self.suspects {
            Some(limit) if limit < now => limit + 1,
            _ => i64::MIN,
        }
    }

    /// Makes a place behind all other suspects. `due` is the time of the first delayed item.
    pub(super) fn put_off(&mut self, now: i64, due: Option<i64>) -> Place {
        let time = now.min(due.unwrap_or(now)).saturating_sub(1);
        self.suspects = Some(time);
        Place::Later(time)
    }

    /// Whether the item that was handed out alone has a claim that has not run out.
    pub(super) fn runs_one_alone(&self, now: i64) -> bool {
        let item = self
            .alone
            .as_ref()
            .and_then(|token| self.items.get(self.tokens.get(token)?));
        item.is_some_and(|item| matches!(item.place, Place::Claimed(end, _) if end > now))
    }
}
