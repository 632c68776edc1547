//! Turns the states that one node reports for a key into the event that it may have been released.

use std::task::{Context, Poll};

use crate::request::{KeyState, KeyWatch, ManagerDigest};

/// What wakes a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// The key of a lease is free. The caller belongs to this manager.
    Release(ManagerDigest),
    /// The counter of a queue has another value. The first read counts too, so that no item is
    /// missed.
    Change,
}

/// Watches a key at one node. The node reports that the key has changed, and the read that follows
/// shows whether it is free or held.
///
/// The first change of a held key is reported as a release without that read, which saves a round
/// trip. If the read shows the same holder, the change was a renewal. From then on the key is read
/// before a change is reported, so that a renewal costs one read and no attempt. A change is also
/// read first if the key was free before (another manager has taken it), or if it was ours.
pub(super) struct NodeWatch {
    /// `None` if the node reports nothing.
    watch: Option<Box<dyn KeyWatch>>,
    status: KeyStatus,
    /// The result of the last read: `Free` or `Held`.
    last_read: Option<KeyState>,
    /// What an earlier watch of the same caller has read.
    earlier_read: Option<KeyState>,
}

/// What follows from the reports of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyStatus {
    /// The node has reported nothing yet.
    Unreported,
    /// The last read is outdated.
    Unknown,
    Free,
    /// The holder is not known to renew, so the next change counts as its release.
    TakenUntilChange,
    /// The key counts as taken until a read shows otherwise.
    TakenUntilRead,
}

impl NodeWatch {
    pub(super) const fn new(
        watch: Option<Box<dyn KeyWatch>>,
        earlier_read: Option<KeyState>,
    ) -> Self {
        Self {
            watch,
            status: KeyStatus::Unreported,
            last_read: None,
            earlier_read,
        }
    }

    /// Returns whether the node reports changes of the key.
    pub(super) const fn is_available(&self) -> bool {
        self.watch.is_some()
    }

    pub(super) const fn is_taken(&self) -> bool {
        matches!(
            self.status,
            KeyStatus::TakenUntilChange | KeyStatus::TakenUntilRead
        )
    }

    /// Returns whether the node has reported the key as free, or a change that is not read yet.
    pub(super) const fn may_be_free(&self) -> bool {
        matches!(self.status, KeyStatus::Free | KeyStatus::Unknown)
    }

    pub(super) fn is_free(&self) -> bool {
        self.status == KeyStatus::Free
    }

    pub(super) const fn last_read(&self) -> Option<KeyState> {
        self.last_read
    }

    pub(super) fn never_expires(&self) -> bool {
        self.watch
            .as_ref()
            .is_some_and(|watch| watch.never_expires())
    }

    /// Takes the reports of the node. Is ready if the key may have been released since the last
    /// call.
    pub(super) fn poll_release(&mut self, trigger: Trigger, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(watch) = &mut self.watch
            && let Poll::Ready(state) = watch.poll_state(cx)
        {
            let wakes_caller = match state {
                KeyState::Free | KeyState::Held(_) => self.on_read(state, trigger),
                KeyState::Changed => self.on_change(),
                KeyState::Ended => self.on_end(),
            };
            if wakes_caller {
                return Poll::Ready(());
            }
        }

        Poll::Pending
    }

    /// Takes the result of a read, and returns whether it wakes the caller.
    fn on_read(&mut self, read: KeyState, trigger: Trigger) -> bool {
        let is_unchanged = self.last_read == Some(read);
        self.last_read = Some(read);

        let Trigger::Release(our_manager) = trigger else {
            // The counter of a queue is never free: its worker waits for the next value.
            self.status = KeyStatus::TakenUntilRead;
            return !is_unchanged;
        };
        let KeyState::Held(holder) = read else {
            self.status = KeyStatus::Free;
            return true;
        };

        // A node reports that a key has changed, but not how. As a rule that is a release, so it
        // wakes the caller at once. But a value that was read twice shows a holder that renews, so
        // its changes wake the caller only if the next read finds the key free.
        let holder_renews = is_unchanged || self.earlier_read == Some(read);
        // The same goes for a key of ours, which is left from a failed attempt: its deletion is not
        // the release of the holder.
        let is_ours = holder.manager() == our_manager;
        self.status = if holder_renews || is_ours {
            KeyStatus::TakenUntilRead
        } else {
            KeyStatus::TakenUntilChange
        };
        false
    }

    /// Notes a change that is not read yet, and returns whether it wakes the caller.
    fn on_change(&mut self) -> bool {
        let counts_as_release = self.status == KeyStatus::TakenUntilChange;
        if self.status != KeyStatus::TakenUntilRead {
            self.status = KeyStatus::Unknown;
        }
        counts_as_release
    }

    /// Notes that the node reports nothing more, and returns whether that wakes the caller.
    fn on_end(&mut self) -> bool {
        // A watch that has worked ends in a failover, or when a slot moves. An attempt finds the
        // new primary.
        let has_worked = self.status != KeyStatus::Unreported;

        self.watch = None;
        self.status = KeyStatus::Unknown;
        has_worked
    }
}

#[cfg(test)]
#[path = "node_watch_tests.rs"]
mod tests;
