//! Passes a lease to another machine without freeing the resource.
//!
//! The receiver replaces the token of the giver by its own. If both used one token, a late renewal
//! of the giver could shorten the lease of the receiver.

use alloc::boxed::Box;
use core::time::Duration;

use super::cleanup::{AcquireState, CleanupEntry, DeleteState};
use super::early_end::EarlyEnd;
use crate::cause::{Cause, CauseKind, Problem};
use crate::command::DelayedRelease;
use crate::config::ConfigError;
use crate::error::{Error, ExtendError, LockLost, NotHeld, Operation};
use crate::id::NodeId;
use crate::lease::nodes::{NO_COMMAND, VoteState};
use crate::lease::overrides::TakeOver;
use crate::lease::phase::Phase;
use crate::lease::{LeaseMachine, Patience};
use crate::ticket::Ticket;
use crate::time::Instant;
use crate::token::Token;

/// Requests for our own crates, which are not part of the API.
#[doc(hidden)]
impl LeaseMachine {
    /// Does what [`extend`](Self::extend) does, but succeeds only if a quorum guarantees the whole
    /// span.
    ///
    /// # Errors
    /// As for `extend`, and [`Error::Config`] for a lease that cannot be handed over.
    pub fn prepare_hand_over(&mut self, now: Instant, span: Duration) -> Result<(), Error> {
        self.check_transferable("hand_over")?;
        self.extend(now, span)?;
        if let Phase::Held(held) = &mut self.phase {
            held.prepares_hand_over = true;
        }
        Ok(())
    }

    /// Ends the lease without deleting its key, and without an event. Call it once the lease is
    /// prepared, and when the caller is certain to get the ticket.
    ///
    /// # Errors
    /// [`Error::LockLost`] and [`Error::NotHeld`], and [`Error::Config`] for a lease that cannot be
    /// handed over.
    pub fn hand_over(&mut self, now: Instant) -> Result<Ticket, Error> {
        self.check_transferable("hand_over")?;
        self.input(now, |machine| match machine.phase {
            Phase::Held(_) => {
                machine.end_extension(ExtendError::NotHeld(NotHeld));
                machine.leave_keys();
                machine.round.live = false;
                machine.phase = Phase::Idle;
                Ok(Ticket::new(machine.token()))
            }
            Phase::Lost(reason) => Err(LockLost { reason }.into()),
            Phase::Idle | Phase::Acquiring(_) | Phase::Releasing => Err(NotHeld.into()),
        })
    }

    /// Does what [`acquire`](Self::acquire) does with one attempt, at the nodes that have the token
    /// of the ticket. The driver must heed `override_of`, or an old ticket becomes a new lease.
    ///
    /// # Errors
    /// [`Error::AlreadyHeld`], and [`Error::Config`] for a lease that cannot be taken over.
    pub fn take_over(&mut self, now: Instant, ticket: &Ticket) -> Result<(), Error> {
        self.check_transferable("take_over")?;
        let ids = self.outbox.next_id()..u64::MAX;
        self.acquire(now, Patience::Attempts(1))?;
        self.overrides.get_or_insert_default().take_over = Some(TakeOver {
            ticket: ticket.token(),
            ids,
        });
        Ok(())
    }
}

impl LeaseMachine {
    /// Whether the next acquire would be that of a take-over.
    pub(in crate::lease) fn is_taking_over(&self) -> bool {
        self.ticket_in_use().is_some()
    }

    /// Returns the token of the ticket, while a take-over is under way.
    fn ticket_in_use(&self) -> Option<Token> {
        let TakeOver { ticket, ids } = self.overrides.as_ref()?.take_over.as_ref()?;
        ids.contains(&self.outbox.next_id()).then_some(*ticket)
    }

    /// Lets the clean-up of a take-over put the ticket back in place of our token, if a node has
    /// executed it and no replica has confirmed that. The ticket then works for another call.
    pub(super) fn return_unconfirmed_ticket(&mut self) {
        let Some(ticket) = self.ticket_in_use() else {
            return;
        };

        let is_unconfirmed = |cause: &Cause| {
            cause.kind() == CauseKind::NotReplicated || cause.problem() == Problem::LostReplica
        };
        let lacks_confirmation =
            self.round.has_unacknowledged() || self.causes().any(is_unconfirmed);
        if !lacks_confirmation {
            return;
        }

        // The take-over has replaced the expiry of the ticket by the ttl of this lease.
        let until = self
            .now
            .saturating_add(self.spec.config().ttl().as_duration());
        self.early_end = Some(Box::new(EarlyEnd {
            attempt: self.attempt,
            first_id: self.outbox.next_id(),
            release: DelayedRelease::new(ticket, until),
            valid_until: self.now,
            holders: Box::default(),
        }));
    }

    /// Makes the acquires that follow ordinary ones.
    pub(in crate::lease) fn end_take_over(&mut self) {
        if let Some(overrides) = &mut self.overrides
            && let Some(take_over) = &mut overrides.take_over
        {
            take_over.ids.end = take_over.ids.end.min(self.outbox.next_id());
        }
    }

    /// Whether the current round prepares a hand-over. A ticket cannot tell that it got less time
    /// than requested.
    pub(in crate::lease) fn needs_whole_ttl(&self) -> bool {
        matches!(&self.phase, Phase::Held(held) if held.prepares_hand_over)
            && self.round.operation == Operation::Extend
    }

    /// Forgets the keys without deleting them, because the receiver needs them.
    ///
    /// The extension that has prepared the hand-over may still be on its way to the slower nodes.
    /// The driver cancels the commands of a machine that awaits no reply, and the keys at those
    /// nodes would then expire early. So each such extension is entered in the cleanup log as if it
    /// were a delete: that awaits its reply, and sends nothing.
    fn leave_keys(&mut self) {
        let forget_at = self
            .operation_deadline()
            .saturating_add(self.spec.longest_life());

        for (node, number) in self.nodes.iter_mut().zip(0_u8..) {
            if let VoteState::Pending(extension) = node.vote {
                let entry = CleanupEntry {
                    forget_at,
                    acquire_id: NO_COMMAND,
                    delete_id: extension,
                    attempt: self.attempt,
                    node: NodeId::new(number),
                    acquire: AcquireState::Settled,
                    repair: false,
                    delete: DeleteState::Pending,
                };
                let dropped_oldest = self.cleanup.add(entry);
                self.stats.0.forgotten_cleanups += u64::from(dropped_oldest);
            }
            node.clear();
        }
        self.extensions.clear();
    }

    fn check_transferable(&self, feature: &'static str) -> Result<(), ConfigError> {
        let reason = if self.spec.several().is_some() {
            "the lock has several resources"
        } else if self.spec.config().hold_at_least().is_some() {
            "the lock has hold_at_least"
        } else {
            return Ok(());
        };
        Err(ConfigError::Unsupported { feature, reason })
    }
}
