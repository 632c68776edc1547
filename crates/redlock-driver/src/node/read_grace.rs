//! Postpones a caller's timeout while a reply may have arrived that this process has not read.

use redlock_core::Instant;

use super::Node;
use crate::runtime::lag::{CATCH_UP_INTERVAL, CATCH_UP_TURNS, is_late};

/// Counts how often one timeout was postponed.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReadGrace {
    turns: u16,
}

impl ReadGrace {
    /// Returns when to ask again, or `None` if the timeout at `deadline` is to be judged.
    pub(crate) fn postpone(
        &mut self,
        now: Instant,
        deadline: Instant,
        nodes: &[Node],
    ) -> Option<Instant> {
        let may_have_unread_reply = |node: &Node| match node.read_until(now) {
            Some(read_until) => read_until < deadline,
            // Foreign code reads the replies, so only the caller's own lag is known.
            None => is_late(deadline, now) && usize::from(self.turns) < CATCH_UP_TURNS,
        };

        if self.turns < MAX_TURNS && nodes.iter().any(may_have_unread_reply) {
            self.turns += 1;
            Some(now.saturating_add(CATCH_UP_INTERVAL))
        } else {
            None
        }
    }
}

/// Ends the wait for a node whose task does not run at all, because its thread is blocked.
const MAX_TURNS: u16 = 1_000;
