//! Keeps a held lease through the restart of a node, and checks a key that seems to be missing.
//!
//! After a restart, our key at that node is *unchecked*, and a renewal is sent at once. If the node
//! replies that the key is missing, a *restore* sets it again. Unlike a repair, a restore counts as
//! the node's vote, because its yes comes with proof that the node has voted for no other client.

use core::time::Duration;

use super::nodes::NodeState;
use super::outbox::Broadcast;
use super::phase::{Phase, Recovery};
use crate::command::Vote;
use crate::config::{Renewal, Ttl};
use crate::error::Operation;
use crate::id::{CommandId, NodeId};
use crate::lease::LeaseMachine;
use crate::restart_guard::RestartGuard;
use crate::time::Instant;

/// The pause between two renewals while a key is unchecked.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

impl LeaseMachine {
    /// Tells the machine that a node may have forgotten our key. For our own crates, and not part
    /// of the API.
    ///
    /// Call it before passing on any reply of the new run, also during an acquire: the node may
    /// have voted already. The driver must heed `override_of`, and pass on the yes to a restore
    /// only if its [`RestartGuard`] has proof.
    #[doc(hidden)]
    pub fn handle_restart(&mut self, now: Instant, node: NodeId) {
        self.input(now, |machine| {
            if !matches!(machine.phase, Phase::Acquiring(_) | Phase::Held(_)) {
                return;
            }
            let Some(state) = machine.nodes.get_mut(node.index()) else {
                return;
            };
            if !state.may_hold() {
                return;
            }

            if state.is_restoring() {
                // The restore may reach the new run, whose proof says nothing of the run before it.
                machine.extensions.remove(state.pending_id());
                state.give_up_restore();
            } else {
                state.on_restart();
            }
            machine.extensions.on_restart(node);

            if matches!(machine.phase, Phase::Held(_)) {
                machine.begin_recovery();
                machine.hold_timeout();
            }
        });
    }

    /// Tells the machine that a read has not found our key at a node, or that the key has moved to
    /// another primary. For our own crates, and not part of the API.
    ///
    /// A renewal checks that, because the read may have gone to a replica. Such a key is not
    /// restored: it may have been deleted on purpose, and another client may have had the resource.
    #[doc(hidden)]
    pub fn handle_missing_key(&mut self, now: Instant, node: NodeId) {
        self.input(now, |machine| {
            let is_held = matches!(machine.phase, Phase::Held(_));
            let Some(state) = machine.nodes.get_mut(node.index()) else {
                return;
            };

            // After a restart, the key is being checked anyway.
            let is_checked = !state.is_unchecked() && !state.is_restoring();
            if is_held && is_checked && state.may_hold() {
                state.on_key_not_found();
                // The yes to an earlier renewal may still be on its way, and is no check.
                machine.extensions.on_restart(node);
                machine.begin_recovery();
                machine.hold_timeout();
            }
        });
    }

    /// Returns whether the lease counts on its key at this node. For our own crates, and not part
    /// of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn may_hold_at(&self, node: NodeId) -> bool {
        self.nodes
            .get(node.index())
            .is_some_and(NodeState::may_hold)
    }

    /// Returns whether the lease is checking or restoring its keys. For our own crates, and not
    /// part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_recovering(&self) -> bool {
        let is_open = |node: &NodeState| node.is_unchecked() || node.is_restoring();
        matches!(&self.phase, Phase::Held(held) if held.recovery.is_some())
            && self.nodes.iter().any(is_open)
    }

    /// Makes a check of the keys due at once.
    pub(super) const fn begin_recovery(&mut self) {
        if let Phase::Held(held) = &mut self.phase {
            held.recovery = Some(Recovery {
                check_at: self.now,
                until: self.now.saturating_add(RestartGuard::DURATION),
            });
        }
    }

    /// Does what is due after a restart: sends a renewal that checks the keys, or gives up.
    pub(super) fn recovery_timeout(&mut self) {
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        let Some(recovery) = &mut held.recovery else {
            return;
        };

        let is_unchecked = self.nodes.iter().any(NodeState::is_unchecked);
        let is_restoring = self.nodes.iter().any(NodeState::is_restoring);
        let is_done = !is_unchecked && !is_restoring;

        // The guard is over, so a key that is known to be missing may be another client's. An
        // unchecked key may be there, and is left to the regular renewals.
        if is_done || self.now >= recovery.until {
            held.recovery = None;
            self.give_up_restores();
            return self.decide_extension();
        }

        if self.round.live || self.now < recovery.check_at {
            return;
        }
        recovery.check_at = self.now.saturating_add(CHECK_INTERVAL);
        if is_unchecked && let Some(ttl) = self.ttl_of_check() {
            self.begin_extension(Operation::Renew, ttl);
        }
    }

    /// Returns the ttl of a renewal that checks the keys. If renewal is off, the lease keeps its end.
    fn ttl_of_check(&self) -> Option<Ttl> {
        let held = self.phase.held()?;
        let config = self.spec.config();

        // Before a hand-over, a ttl that covers only the validity would shorten the ticket's span.
        if config.renewal() != Renewal::Off || held.prepares_hand_over {
            return Some(held.ttl);
        }

        let time_left = held.valid_until.saturating_since(self.now);
        Ttl::new(config.drift().shortest_ttl_for(time_left)).ok()
    }

    /// Sends a restore to a node that has reported our key missing after a restart.
    pub(super) fn restore(&mut self, id: NodeId) {
        let mut restore = Broadcast {
            deadline: self.now.saturating_add(RestartGuard::DURATION),
            kind: self.acquire_kind(),
            ..self.broadcast()
        };
        let Phase::Held(held) = &mut self.phase else {
            return;
        };
        let Some(node) = self.nodes.get_mut(id.index()) else {
            return;
        };

        // The validity was cut to this ttl when the last round began, so the key outlasts it.
        restore.ttl = held.requested_ttl;

        // If another node has restarted too, its check must not be put off.
        let check_at = match held.recovery {
            Some(recovery) => recovery.check_at,
            None => self.now.saturating_add(CHECK_INTERVAL),
        };
        held.recovery = Some(Recovery {
            check_at,
            until: restore.deadline,
        });

        held.late_renewals.on_repair_sent();

        let command = self.outbox.push_commands(restore.only_to(id));
        let overrides = self.overrides.get_or_insert_default();
        overrides.on_restore_sent(id, command, self.fencing);
        self.extensions.on_repair_sent(id);
        node.on_restore_sent(command);
        node.on_extension_sent(&mut self.extensions, id, command, restore.ttl);
    }

    /// Takes in the reply to a restore, as the vote of its node in the last round.
    pub(super) fn on_restore_reply(&mut self, index: usize, id: CommandId, vote: Vote) {
        if let Some(node) = self.nodes.get_mut(index) {
            node.on_restore_reply(&vote);
        }

        match self.extensions.find(id) {
            Some(position) => self.on_extension_reply(position, id, vote),
            None => self.decide_extension(),
        }
    }

    /// Counts the keys as missing whose restores have no reply.
    pub(super) fn give_up_restores(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.is_restoring()) {
            self.extensions.remove(node.pending_id());
            node.give_up_restore();
        }
    }
}
