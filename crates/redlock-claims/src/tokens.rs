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
    /// The work was not begun, so the attempt does not count. The item waits for this delay.
    Unused(Duration),
    /// The claim was dropped or lost. The attempt counts, because the item may be the reason.
    Dropped,
}

/// The tokens of claims, from the reply to the claim until the claim ends.
///
/// A lease ends with the delete of its token, which does not say why. This is where the end of a
/// claim finds out whether its item is completed.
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
    Replied { item: Item, until: Instant },
    /// A caller has the item.
    Delivered(Ending),
}

/// How a claim ends.
#[derive(Debug)]
pub(crate) struct Ending {
    pub(crate) end: End,
    /// Tells the caller whether the server has accepted the end. `None` if no caller waits for
    /// that.
    pub(crate) accepted: Option<oneshot::Sender<bool>>,
}

impl State {
    /// Counts a reply, and at times removes the entries of callers that went away. A cleanup comes
    /// after as many replies as the last one has left entries, so each reply costs the same.
    fn clean_up_if_due(&mut self, now: Instant) {
        if self.replies_until_cleanup > 0 {
            self.replies_until_cleanup -= 1;
            return;
        }

        self.entries.retain(|_, entry| match entry {
            Entry::Nothing { until } | Entry::Replied { until, .. } => *until > now,
            Entry::Delivered(_) => true,
        });
        self.replies_until_cleanup = self.entries.len();
    }
}

impl Tokens {
    /// Notes the reply to a claim. The entry is forgotten after `until` if nothing asks for it.
    pub(crate) fn on_reply(&self, now: Instant, until: Instant, token: Token, item: Option<Item>) {
        let mut state = self.lock();
        state.clean_up_if_due(now);

        let entry = match item {
            Some(item) => Entry::Replied { item, until },
            None => Entry::Nothing { until },
        };
        state.entries.insert(token, entry);
    }

    /// Returns the item of a token to its caller. From here on the attempt counts.
    pub(crate) fn deliver(&self, token: Token) -> Option<Item> {
        let entries = &mut self.lock().entries;
        let entry = entries.get_mut(&token)?;

        // Unless the caller sets another end, the claim counts as dropped.
        let delivered = Entry::Delivered(Ending {
            end: End::Dropped,
            accepted: None,
        });
        match std::mem::replace(entry, delivered) {
            Entry::Replied { item, .. } => Some(item),
            // No item waits for this token, so the entry is put back as it was.
            other => {
                *entry = other;
                None
            }
        }
    }

    /// Sets how the claim ends. The receiver gets the reply of the server. `None` if the claim has
    /// ended already.
    pub(crate) fn set_end(&self, token: Token, end: End) -> Option<oneshot::Receiver<bool>> {
        let entries = &mut self.lock().entries;
        let entry = entries.get_mut(&token)?;

        let (sender, accepted) = oneshot::channel();
        *entry = Entry::Delivered(Ending {
            end,
            accepted: Some(sender),
        });
        Some(accepted)
    }

    /// Returns how to end the claim of a token, or `None` if it has no item, and forgets the token.
    /// A second call for the same token comes only if the claim had no reply in time, and then
    /// there is nothing to complete.
    pub(crate) fn end(&self, token: Token) -> Option<Ending> {
        match self.lock().entries.remove(&token) {
            Some(Entry::Nothing { .. }) => None,
            Some(Entry::Delivered(ending)) => Some(ending),
            Some(Entry::Replied { .. }) | None => Some(Ending {
                end: End::Unused(Duration::ZERO),
                accepted: None,
            }),
        }
    }

    /// Undoes [`end`](Self::end), so that its next call has the same result.
    pub(crate) fn restore(&self, token: Token, ending: Ending) {
        self.lock().entries.insert(token, Entry::Delivered(ending));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No entry is ever left half changed.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
