//! What the server has given to each token, and what is to become of it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_channel::oneshot;
use redlock_driver::{Instant, Token};

use crate::item::Item;

/// What to do with the item when its claim ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Complete,
    /// The work has failed, and is tried again after this delay.
    Retry(Duration),
    /// The work has failed for this reason, and is not tried again.
    SetAside(Box<str>),
    /// The work was not begun, so the attempt does not count.
    Unused,
    /// The claim was dropped or lost. The attempt counts, because the item may be the reason.
    Dropped,
}

/// The tokens of claims, from the reply to the claim until the claim ends.
///
/// A lease ends with the delete of its token, which does not say why. This is where the end of a claim finds out
/// whether its item is completed.
#[derive(Debug, Default)]
pub(crate) struct Tokens(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    entries: BTreeMap<Token, Entry>,
    replies_until_cleanup: usize,
}

#[derive(Debug)]
enum Entry {
    /// The server has certainly given nothing to the token, and never will.
    Nothing { until: Instant },
    /// The item is on its way to the caller.
    Answered { item: Item, until: Instant },
    /// A caller has the item. The sender is told whether the server has accepted the end.
    Delivered(End, Option<oneshot::Sender<bool>>),
}

/// How a claim ends.
#[derive(Debug)]
pub(crate) struct Ending {
    pub(crate) end: End,
    /// Tells the caller whether the server has accepted the end. `None` if no caller waits for that.
    pub(crate) accepted: Option<oneshot::Sender<bool>>,
}

impl Tokens {
    /// Notes the reply to a claim. The entry is forgotten after `until` if nothing asks for it.
    pub(crate) fn on_reply(&self, now: Instant, until: Instant, token: Token, item: Option<Item>) {
        let State {
            entries,
            replies_until_cleanup,
        } = &mut *self.lock();
        // Entries of callers that went away may be left. A cleanup comes after as many replies as the last one has
        // left entries, so each reply costs the same.
        *replies_until_cleanup = replies_until_cleanup.checked_sub(1).unwrap_or_else(|| {
            entries.retain(|_, entry| match entry {
                Entry::Nothing { until } | Entry::Answered { until, .. } => *until > now,
                Entry::Delivered(..) => true,
            });
            entries.len()
        });
        let entry = item.map_or(Entry::Nothing { until }, |item| Entry::Answered {
            item,
            until,
        });
        entries.insert(token, entry);
    }

    /// Returns the item of a token to its caller. From here on the attempt counts.
    pub(crate) fn deliver(&self, token: Token) -> Option<Item> {
        let entries = &mut self.lock().entries;
        let entry = entries.get_mut(&token)?;
        match std::mem::replace(entry, Entry::Delivered(End::Dropped, None)) {
            Entry::Answered { item, .. } => Some(item),
            other => {
                *entry = other;
                None
            }
        }
    }

    /// Sets how the claim ends. The receiver gets the reply of the server. `None` if the claim has ended already.
    pub(crate) fn set_end(&self, token: Token, end: End) -> Option<oneshot::Receiver<bool>> {
        let entries = &mut self.lock().entries;
        let entry = entries.get_mut(&token)?;
        let (sender, accepted) = oneshot::channel();
        *entry = Entry::Delivered(end, Some(sender));
        Some(accepted)
    }

    /// Returns how to end the claim of a token, or `None` if it has no item, and forgets the token. A second call for the
    /// same token comes only if the claim had no reply in time, and then there is nothing to complete.
    pub(crate) fn end(&self, token: Token) -> Option<Ending> {
        match self.lock().entries.remove(&token) {
            Some(Entry::Nothing { .. }) => None,
            Some(Entry::Delivered(end, accepted)) => Some(Ending { end, accepted }),
            Some(Entry::Answered { .. }) | None => Some(Ending {
                end: End::Unused,
                accepted: None,
            }),
        }
    }

    /// Undoes [`end`](Self::end), so that its next call has the same result.
    pub(crate) fn restore(&self, token: Token, Ending { end, accepted }: Ending) {
        self.lock()
            .entries
            .insert(token, Entry::Delivered(end, accepted));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No entry is ever left half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
