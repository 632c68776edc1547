//! Keeps a round open while its replies only wait for replicas.
//!
//! A reply is *unacknowledged* if the node has executed the command and said yes, and a replica has yet to
//! confirm that. Another try would wait for the same replica. So only the deadline of the round
//! moves: an unacknowledged reply is no vote, and the validity counts from when the command was sent.

use core::time::Duration;

use super::nodes::{Tally, VoteState};
use super::phase::{MIN_PAUSE, Phase};
use crate::cause::Cause;
use crate::error::Operation;
use crate::id::CommandId;
use crate::lease::LeaseMachine;
use crate::time::Instant;

// For `redlock-driver`, and not part of the API.
impl LeaseMachine {
    /// Notes that the reply to the command `id` is unacknowledged. `cause` names the replica, for the
    /// error of a round that ends without the reply.
    ///
    /// The driver must fail the command if its node stops replying.
    #[doc(hidden)]
    pub fn handle_unacknowledged(&mut self, now: Instant, id: CommandId, cause: Cause) {
        self.input(now, |machine| {
            machine.extensions.on_executed(id);

            let pending = VoteState::Pending(id);
            let is_awaited = machine.nodes.iter().any(|node| node.vote == pending);
            if !machine.round.live || !is_awaited {
                return;
            }

            machine.round.await_ack(id, cause);
            if machine.round.awaits_replicas(&machine.nodes)
                && let Some(until) = machine.end_of_wait_for_replicas()
            {
                machine.round.deadline = machine.round.deadline.max(until);
            }
        });
    }

    /// Returns whether the commands under way promise more than a renewal: those of a hand-over, or
    /// of an extension beyond the ttl of the settings.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn exceeds_renewal(&self) -> bool {
        let Phase::Held(held) = &self.phase else {
            return false;
        };

        let is_extending = self.round.live && self.round.operation == Operation::Extend;
        let is_longer = held.requested_ttl > self.spec.config().ttl();
        is_extending && (is_longer || held.prepares_hand_over)
    }

    /// Returns for how long the extension that has prepared a hand-over has waited for replicas.
    /// A ticket would lack that time.
    #[doc(hidden)]
    #[must_use]
    pub const fn hand_over_delay(&self) -> Duration {
        match &self.phase {
            Phase::Held(held) => held.extension_delay,
            _ => Duration::ZERO,
        }
    }

    /// Lets no attempt of the acquire under way wait for a replica beyond this time.
    #[doc(hidden)]
    #[inline]
    pub const fn limit_wait_for_replicas(&mut self, until: Instant) {
        if let Phase::Acquiring(acquiring) = &mut self.phase {
            acquiring.confirm_by = Some(until);
        }
    }
}

impl LeaseMachine {
    /// Sets the deadline of a round with an unacknowledged reply, after the reply of any node.
    #[cold]
    pub(super) fn review_unacknowledged(&mut self) {
        if !self.round.live {
            return self.hurry_failed_renewal();
        }
        let Some(until) = self.end_of_wait_for_replicas() else {
            return;
        };

        self.round.deadline = if self.round.awaits_replicas(&self.nodes) {
            self.round.deadline.max(until)
        } else {
            // The round needs a node that has not replied at all, which gets one more timeout.
            self.round.deadline.min(self.operation_deadline())
        };
    }

    /// Returns until when the live round may wait for replicas. `None` for a renewal: its round
    /// ends on time, and its replies count when they come. So renewals can overlap, and outlast a
    /// lag that is longer than their interval.
    fn end_of_wait_for_replicas(&self) -> Option<Instant> {
        let started = self.round.started;
        let valid_until = self.spec.valid_until(started, self.spec.config().ttl());

        match &self.phase {
            Phase::Acquiring(acquiring) => {
                // The lease needs time for its first renewal.
                let reserve = valid_until.saturating_since(started) / 10;
                let until = valid_until.saturating_sub(reserve);
                Some(acquiring.confirm_by.map_or(until, |limit| limit.min(until)))
            }
            Phase::Held(held) if self.round.operation == Operation::Extend => Some(held.end()),
            Phase::Releasing => Some(valid_until),
            Phase::Held(_) | Phase::Idle | Phase::Lost(_) => None,
        }
    }

    /// Returns whether the round that was just won has waited for replicas beyond its timeout.
    pub(super) fn has_waited_for_replicas(&self) -> bool {
        self.round.has_unacknowledged() && self.time_of_round() > self.spec.operation_timeout()
    }

    /// Notes for how long the extension that was just won has waited for replicas, and makes up for
    /// that. No renewal follows a hand-over, so there the driver does.
    pub(super) fn note_extension_delay(&mut self) {
        let has_waited = self.has_waited_for_replicas();
        if has_waited && !self.needs_whole_ttl() {
            self.renew_after_wait();
        }

        let waited = self.time_of_round();
        if let Phase::Held(held) = &mut self.phase {
            held.extension_delay = if has_waited { waited } else { Duration::ZERO };
        }
    }

    fn time_of_round(&self) -> Duration {
        self.now.saturating_since(self.round.started)
    }

    /// Renews a lease at once, also with renewal off, because its wait has used up a part of its
    /// ttl.
    #[cold]
    pub(super) fn renew_after_wait(&mut self) {
        if let Phase::Held(held) = &mut self.phase {
            held.renew_at = Some(self.now.saturating_add(MIN_PAUSE));
            held.has_waited_for_replicas = true;
        }
    }

    /// Returns when the next renewal is due, if the one whose timeout is over has not failed: it
    /// only waits for replicas, and the lease has the time for that.
    pub(super) fn renewal_after_unacknowledged_one(&self) -> Option<Instant> {
        let held = self.phase.held()?;
        let interval = self.spec.config().renew_interval(held.ttl)?;

        let has_time = held.valid_until.saturating_since(self.now) > interval;
        if !has_time || !self.round.awaits_replicas(&self.nodes) {
            return None;
        }

        let soonest = self.now.saturating_add(MIN_PAUSE);
        Some(self.round.started.saturating_add(interval).max(soonest))
    }

    /// Repeats a renewal soon if it has waited for replicas, and cannot get a quorum any more.
    fn hurry_failed_renewal(&mut self) {
        let is_renewal = self.round.operation == Operation::Renew;
        let Tally { yes, pending } = Tally::of(&self.nodes);
        let can_win = yes + pending >= self.spec.quorum();
        if is_renewal && !can_win {
            self.renew_within(self.renewal_pause());
        }
    }
}
