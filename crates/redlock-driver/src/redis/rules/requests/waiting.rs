//! Keeps the requests of a node that are not written yet.
//!
//! A request has a *deadline*, until which its caller waits, and a *timeout*, at which a connection
//! that has not replied to it counts as stalled.
//!
//! While the server is behind, new acquires and reads are *held back*, and other requests pass them.

use std::collections::VecDeque;
use std::mem;

use redlock_core::{Fault, Instant};

use crate::redis::rules::phase::Phase;
use crate::redis::rules::pipeline::{Batch, EndedTry, Entry, Pipeline};
use crate::request::{Request, RequestId, Role};

/// The requests that any connection may take.
///
/// They are in the order of their ids, so a release never overtakes the acquire of its token. If
/// that acquire is held back, the node must [take it out](Self::take_held_acquire) first.
pub(crate) struct WaitingRequests<S> {
    entries: VecDeque<Entry<S>>,
    held_back: VecDeque<Entry<S>>,
}

/// How many requests [`WaitingRequests::fail_next`] has passed over.
#[derive(Default)]
pub(crate) struct WaitingCursor(usize);

impl<S> WaitingRequests<S> {
    pub(crate) const fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            held_back: VecDeque::new(),
        }
    }

    /// Adds the newest request.
    #[inline]
    pub(crate) fn push(&mut self, entry: Entry<S>) {
        self.entries.push_back(entry);
    }

    /// Adds a request that comes from a broken connection or another primary, ahead of newer ones.
    pub(crate) fn insert(&mut self, entry: Entry<S>) {
        let index = self.entries.partition_point(|other| other.id < entry.id);
        self.entries.insert(index, entry);
    }

    /// Adds the newest request, which is not written before [`let_through`](Self::let_through).
    pub(crate) fn hold_back(&mut self, entry: Entry<S>) {
        self.held_back.push_back(entry);
    }

    /// Lets the requests be written that are held back, and need not stay so.
    #[inline]
    pub(crate) fn let_through(&mut self, must_stay: impl Fn(&Entry<S>) -> bool) {
        if self.held_back.is_empty() {
            return;
        }

        for entry in take_from(&mut self.held_back, |entry| !must_stay(entry)) {
            self.insert(entry);
        }
    }

    /// Takes out the acquire that is held back, and that this request must not overtake.
    #[inline]
    pub(crate) fn take_held_acquire(&mut self, later: &Request) -> Option<Entry<S>> {
        if self.held_back.is_empty() || !matches!(later.role, Role::Extend | Role::Release) {
            return None;
        }

        let has_same_token = |entry: &Entry<S>| entry.request.token == later.token;
        let index = self.held_back.iter().position(has_same_token)?;
        self.held_back.remove(index)
    }

    /// Takes out the requests that are held back at their deadlines.
    pub(crate) fn take_expired_held(&mut self, now: Instant) -> VecDeque<Entry<S>> {
        take_from(&mut self.held_back, |entry| now >= entry.request.deadline)
    }

    pub(crate) fn remove(&mut self, id: RequestId) -> Option<Entry<S>> {
        for queue in [&mut self.entries, &mut self.held_back] {
            if let Ok(index) = queue.binary_search_by_key(&id, |it| it.id) {
                return queue.remove(index);
            }
        }
        None
    }

    /// Takes out the requests for which `is_taken` is true.
    pub(crate) fn take_if(&mut self, is_taken: impl Fn(&Entry<S>) -> bool) -> VecDeque<Entry<S>> {
        let mut taken = take_from(&mut self.entries, &is_taken);
        taken.append(&mut take_from(&mut self.held_back, &is_taken));
        taken
    }

    /// Takes out the next request from the cursor on for which `fault_of` returns a fault.
    pub(crate) fn fail_next(
        &mut self,
        cursor: &mut WaitingCursor,
        fault_of: impl Fn(&Request) -> Option<Fault>,
    ) -> Option<EndedTry<S>> {
        while let Some(entry) = self.entries.get(cursor.0) {
            if let Some(fault) = fault_of(&entry.request) {
                let entry = self.entries.remove(cursor.0)?;
                return Some(entry.end_try(Err(fault)));
            }
            cursor.0 += 1;
        }
        None
    }

    /// Returns the next batch of a connection, with as many of the oldest requests as fit.
    #[inline]
    pub(crate) fn write_to(&mut self, now: Instant, connection: &mut Pipeline<S>) -> Option<Batch> {
        connection.write(now, &mut self.entries)
    }

    /// Begins all timeouts again, so that the wait for a connection does not make the new one count
    /// as stalled.
    pub(crate) fn restart_timeouts(&mut self, now: Instant) {
        for entry in self.entries_mut() {
            entry.timeout = Some(now.saturating_add(entry.reply_timeout));
        }
    }

    /// Returns when the wait of a request next ends: at its timeout if it is to be written on a
    /// connection in use, and otherwise at its deadline, unless that has been handled by `now`.
    pub(crate) fn next_timeout(&self, now: Instant, phase: &Phase) -> Option<Instant> {
        let deadline = |entry: &Entry<S>| entry.request.deadline;
        let of_held_back = self.held_back.iter().map(deadline);

        if phase.is_up() {
            let timeouts = self.entries.iter().filter_map(|it| it.timeout);
            timeouts.chain(of_held_back).min()
        } else {
            let deadlines = self.entries.iter().map(deadline);
            deadlines.filter(|at| now < *at).chain(of_held_back).min()
        }
    }

    /// Returns whether the timeout of a request has passed.
    pub(crate) fn has_late_request(&self, now: Instant) -> bool {
        let mut all = self.entries.iter().chain(&self.held_back);
        all.any(|entry| entry.is_late(now))
    }

    /// Returns how many requests may be written in this phase.
    pub(crate) fn writable(&self, phase: &Phase) -> usize {
        if phase.may_write() {
            self.entries.len()
        } else {
            0
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len() + self.held_back.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the requests that are not held back.
    pub(crate) const fn entries(&self) -> &VecDeque<Entry<S>> {
        &self.entries
    }

    /// Returns all requests.
    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = &mut Entry<S>> {
        self.entries.iter_mut().chain(&mut self.held_back)
    }
}

fn take_from<T>(queue: &mut VecDeque<T>, is_taken: impl Fn(&T) -> bool) -> VecDeque<T> {
    let (taken, staying) = mem::take(queue).into_iter().partition(is_taken);
    *queue = staying;
    taken
}

#[cfg(test)]
mod tests {
    use std::iter;
    use std::time::Duration;

    use super::*;
    use crate::redis::codec::NOT_EXECUTED;
    use crate::redis::rules::testing::{at, entry};
    use crate::redis::testing::set;

    /// Makes requests whose deadlines are their ids, in milliseconds.
    fn waiting(ids: &[u64]) -> WaitingRequests<()> {
        let mut waiting = WaitingRequests::new();
        for &id in ids {
            waiting.insert(entry(id, set(1, id)));
        }
        waiting
    }

    #[test]
    fn requests_fail_in_the_order_of_their_ids_and_others_stay() {
        let mut waiting = waiting(&[4, 1, 3, 2]);
        let mut cursor = WaitingCursor::default();
        let fault_of = |it: &Request| (it.deadline != at(2)).then_some(NOT_EXECUTED);

        let failed = iter::from_fn(|| waiting.fail_next(&mut cursor, fault_of));
        assert_eq!(Vec::from_iter(failed.map(|it| it.entry().id.0)), [1, 3, 4]);
        assert!(waiting.remove(RequestId(2)).is_some());
    }

    #[test]
    fn wait_ends_at_the_deadline_only_without_a_connection() {
        let mut waiting = waiting(&[10, 20]);
        for entry in waiting.entries_mut() {
            entry.reply_timeout = Duration::from_millis(10);
        }
        waiting.restart_timeouts(at(9));

        assert_eq!(
            waiting.next_timeout(at(9), &Phase::Connecting),
            Some(at(10))
        );
        assert_eq!(waiting.next_timeout(at(9), &Phase::Up), Some(at(19)));
    }
}
