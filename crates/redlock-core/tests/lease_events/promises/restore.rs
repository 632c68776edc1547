//! Checks that a key is restored only after a restart, once, and as the held lease has it.

use redlock_core::{Command, FencingToken, Intent, NodeId};

use super::Promises;

/// The restarts and missing keys of which the machine was told since its acquire began.
#[derive(Clone, Debug)]
pub(crate) struct Restarts {
    has_any: bool,
    /// One bit for each node that was sent no restore since its restart.
    unrestored: u8,
}

impl Restarts {
    pub(super) const NONE: Self = Self {
        has_any: false,
        unrestored: 0,
    };

    pub(crate) fn on_restart(&mut self, node: NodeId) {
        self.has_any = true;
        self.unrestored |= 1 << node.index();
    }

    /// Allows checks, but no restore.
    pub(crate) const fn on_missing_key(&mut self) {
        self.has_any = true;
    }

    /// Returns whether the machine may send renewals to check its keys.
    pub(super) const fn allow_checks(&self) -> bool {
        self.has_any
    }
}

impl Promises {
    pub(crate) fn restore(&mut self, command: &Command, number: Option<FencingToken>) {
        let (Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. }) =
            command.intent
        else {
            panic!("a restore in place of {:?}", command.intent)
        };
        assert!(
            self.is_current(token) && self.valid_until.is_some(),
            "a restore without a lease"
        );
        assert_eq!(number, self.fencing, "a restore with another fencing token");
        assert_eq!(Some(ttl), self.extension.ttl, "not the ttl of its round");

        let node = 1 << command.node.index();
        assert_ne!(
            self.restarts.unrestored & node,
            0,
            "a restore without a restart"
        );
        self.restarts.unrestored &= !node;

        self.extension.restores.push((command.node, command.id));
    }
}
