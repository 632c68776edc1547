//! Keeps the targets of a timer in the order of their deadlines. No clock and no I/O.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use redlock_core::Instant;

/// Identifies a registered target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TimerKey(usize);

/// Targets with at most one deadline each.
///
/// Invariants: `free` has the keys of the slots without a target, and `heap` has an entry for the
/// deadline of each slot. Its other entries are *stale*: their deadline was moved, or their target
/// is gone. They stay until they are due or too many.
pub(super) struct TimerDeadlines<T> {
    slots: Vec<Slot<T>>,
    free: Vec<TimerKey>,
    heap: BinaryHeap<Reverse<HeapEntry>>,
}

struct Slot<T> {
    target: Option<T>,
    deadline: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct HeapEntry {
    at: Instant,
    key: TimerKey,
}

impl<T> Default for TimerDeadlines<T> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            heap: BinaryHeap::new(),
        }
    }
}

impl<T: Clone> TimerDeadlines<T> {
    /// Adds a target without a deadline, and passes its key to `on_key`.
    pub(super) fn insert(&mut self, target: T, on_key: impl FnOnce(&T, TimerKey)) {
        let key = self.free.pop().unwrap_or(TimerKey(self.slots.len()));
        on_key(&target, key);

        let slot = Slot {
            target: Some(target),
            deadline: None,
        };
        match self.slots.get_mut(key.0) {
            Some(free) => *free = slot,
            None => self.slots.push(slot),
        }
    }

    pub(super) fn remove(&mut self, key: TimerKey) -> Option<T> {
        let slot = self.slots.get_mut(key.0)?;
        slot.deadline = None;

        let target = slot.target.take()?;
        self.free.push(key);
        Some(target)
    }

    /// Sets the deadline of a target, unless it is due by then already. Returns whether it was set.
    pub(super) fn set_if_earlier(&mut self, key: TimerKey, at: Instant) -> bool {
        let Some(slot) = self.slots.get_mut(key.0) else {
            return false;
        };
        if slot.deadline.is_some_and(|known| known <= at) {
            return false;
        }

        slot.deadline = Some(at);
        self.heap.push(Reverse(HeapEntry { at, key }));
        self.remove_stale();
        true
    }

    /// Returns the next target whose deadline has passed, and clears that deadline.
    pub(super) fn pop_expired(&mut self, now: Instant) -> Option<T> {
        while let Some(&Reverse(entry)) = self.heap.peek()
            && entry.at <= now
        {
            self.heap.pop();

            let slot = &mut self.slots[entry.key.0];
            let is_stale = slot.deadline != Some(entry.at);
            if is_stale {
                continue;
            }

            slot.deadline = None;
            if let Some(target) = &slot.target {
                return Some(target.clone());
            }
        }
        None
    }

    /// Returns the earliest deadline, which may be stale.
    pub(super) fn earliest(&self) -> Option<Instant> {
        self.heap.peek().map(|Reverse(entry)| entry.at)
    }

    pub(super) fn targets(&self) -> Vec<T> {
        self.slots
            .iter()
            .filter_map(|slot| slot.target.clone())
            .collect()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.slots.len() == self.free.len()
    }

    /// Removes the stale entries once they are the majority.
    fn remove_stale(&mut self) {
        let targets = self.slots.len() - self.free.len();
        if self.heap.len() > 2 * targets + 64 {
            self.heap
                .retain(|Reverse(entry)| self.slots[entry.key.0].deadline == Some(entry.at));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::from_epoch(Duration::from_secs(seconds))
    }

    fn insert(deadlines: &mut TimerDeadlines<char>, target: char) -> TimerKey {
        let mut key = None;
        deadlines.insert(target, |_, new| key = Some(new));
        key.unwrap()
    }

    #[test]
    fn target_expires_once_at_its_earliest_deadline() {
        let mut deadlines = TimerDeadlines::default();
        let key = insert(&mut deadlines, 'a');
        let was_set = [5, 9, 3].map(|seconds| deadlines.set_if_earlier(key, at(seconds)));
        assert_eq!(was_set, [true, false, true]);

        let expired = [2, 3, 9].map(|seconds| deadlines.pop_expired(at(seconds)));
        assert_eq!(expired, [None, Some('a'), None]);
    }

    #[test]
    fn reused_key_does_not_inherit_a_deadline() {
        let mut deadlines = TimerDeadlines::default();
        let key = insert(&mut deadlines, 'a');
        deadlines.set_if_earlier(key, at(1));
        assert_eq!(deadlines.remove(key), Some('a'));
        assert!(deadlines.is_empty());

        assert_eq!(insert(&mut deadlines, 'b'), key);
        deadlines.set_if_earlier(key, at(2));
        assert_eq!(deadlines.pop_expired(at(1)), None);
        assert_eq!(deadlines.pop_expired(at(2)), Some('b'));
    }
}
