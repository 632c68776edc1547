//! Follows which servers have lacked the key of the holder, and so whether a loss has a cause.

use redlock_core::quorum;

/// The servers that another client may have had, as far as the holder can know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Gaps {
    /// One bit for each server that has lacked the key at some moment of the current round.
    servers: u8,
    /// Whether a quorum has granted the current round. If not, its gaps count in the next one too.
    is_granted: bool,
}

impl Gaps {
    pub(super) const fn add(&mut self, server: usize) {
        self.servers |= 1 << server;
    }

    pub(super) const fn on_granted(&mut self) {
        self.is_granted = true;
    }

    /// Keeps the gaps for the next round, because a key may have been set without proof.
    pub(super) const fn on_restore_failed(&mut self) {
        self.is_granted = false;
    }

    /// Forgets the gaps if the round that ends was granted. The caller adds those that still exist.
    pub(super) const fn begin_round(&mut self) {
        if self.is_granted {
            self.servers = 0;
        }
        self.is_granted = false;
    }

    /// Returns whether too few servers are left for a quorum.
    pub(super) fn rule_out_quorum(&self, nodes: usize) -> bool {
        nodes - (self.servers.count_ones() as usize) < quorum(nodes)
    }
}
