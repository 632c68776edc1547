use std::fmt;

/// A situation that scenarios must cover. A test demands all of them, because an invariant proves nothing if the
/// situation that could break it never occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Coverage {
    /// A lease was acquired.
    Acquired,
    /// A lease on both resources was acquired.
    AcquiredBoth,
    /// A lease was acquired in the second attempt or later.
    AcquiredLater,
    /// A lease was acquired after the one of another handle had expired, or its process had ended.
    TakenOver,
    /// An attempt failed because the resource was taken.
    Taken,
    /// An attempt failed because too few nodes replied.
    Unreachable,
    /// An attempt failed for both reasons.
    Mixed,
    /// A quorum was reached, but the validity had ended by then.
    ExpiredWhileAcquiring,
    /// An acquire reached its time limit.
    WaitedInVain,
    /// An acquire was cancelled.
    Cancelled,
    /// An automatic renewal succeeded.
    Renewed,
    /// An automatic renewal failed.
    RenewFailed,
    /// An extension made the lease longer.
    Lengthened,
    /// An extension made the lease shorter.
    Shortened,
    /// An extension reached too few nodes.
    NotExtended,
    /// An extension ended because the lease was lost.
    ExtensionLost,
    /// An extension ended because the lease was released.
    ExtensionReleased,
    /// A lease expired.
    LostExpired,
    /// A lease was lost because a quorum did not have its token.
    LostRefused,
    /// A lease was lost because it reached the longest allowed hold.
    LostMaxHold,
    /// A lease was lost because too many renewals had failed.
    LostRenewal,
    /// A lease was lost because its handle was abandoned.
    LostClosed,
    /// A release deleted the keys.
    Released,
    /// A release found that the lease had already expired.
    AlreadyExpired,
    /// A release ended without certainty that the keys are deleted.
    ReleaseFailed,
    /// A fencing token was issued.
    Fenced,
    /// A majority of several servers issued a fencing token.
    FencedByMajority,
    /// An attempt was repeated because the servers gave different fencing numbers.
    FencingRepeated,
    /// An attempt failed because the servers gave different fencing numbers, also when it was repeated.
    FencingDisagreement,
    /// A fencing token was larger than one from before a loss of counters, because the clients have clocks.
    FencedByClock,
    /// A command of a second step was sent.
    CounterRaised,
    /// A server replaced the token of a ticket.
    TicketAccepted,
    /// A server did not have the token of a ticket.
    TicketRefused,
    /// A command was executed after one that was sent later.
    Overtaken,
    /// An acquire was executed after the delete that should undo it.
    SetAfterDelete,
    /// A second delete was sent to a node, because an acquire had been executed late.
    DeletedAgain,
    /// A reply arrived that the machine did not wait for.
    StaleReply,
    /// A clean-up ended without replies, when all its keys must have expired.
    ForgottenCleanup,
    /// A machine came to rest after all its commands were executed and all replies arrived, and no key was left.
    LeftNothing,
    /// A release was sent before the end of `hold_at_least`.
    ReleaseDelayed,
    /// A request was delivered twice.
    RequestRepeated,
    /// A reply was delivered twice.
    ReplyRepeated,
    /// Requests, or replies, between one client and one server got lost for a while.
    Cut,
    /// No client could reach a server.
    Isolated,
    /// The network became slow.
    Slowed,
    /// A server froze.
    Frozen,
    /// A server crashed and came back with its data.
    CrashedKeeping,
    /// A server crashed and came back without its data, after all keys would have expired.
    CrashedLosing,
    /// A server was read-only.
    ReadOnly,
    /// A client was suspended.
    Paused,
    /// A client was suspended while it held a lease.
    PausedHolding,
    /// The process of a client ended.
    Died,
    /// A machine refused a request because of its state.
    RequestRefused,
    /// An acquire or a restore was not sent because of the restart guard.
    KeptBack,
    /// A server crashed and came back within seconds, without its data.
    Restarted,
    /// A holder set its key again after a restart, with proof.
    Restored,
    /// A probe did not find the key of a holder.
    KeyMissed,
    /// A machine got a hint for a key that it watches.
    Hinted,
    /// A hint caused an attempt.
    HintedAttempt,
    /// An attempt had to wait for its admission.
    AdmissionDelayed,
    /// An attempt was won while it stayed open after its timeout.
    AcquiredOverdue,
    /// An acquire was told to begin with a pause, and to skip attempts.
    LetOthersGoFirst,
    /// A lease ended because its runtime had stopped.
    StoppedHolding,
    /// A yes has waited for replicas.
    ReplyDeferred,
    /// A renewal succeeded after it had been reported as failed.
    RenewedLate,
    /// An attempt that a hint had caused acquired the lease.
    AcquiredByHint,
    /// A hint got lost.
    HintLost,
    /// A hint was delivered twice.
    HintRepeated,
    /// A hint was sent without a cause.
    HintMadeUp,
    /// A command was sent together with others.
    SentTogether,
    /// A command got lost together with others.
    LostTogether,
    /// A reply was sent together with others.
    AnsweredTogether,
    /// In the end, a new client acquired the lease.
    Healed,
}

impl Coverage {
    /// All situations.
    pub const ALL: [Self; 73] = [
        Self::Acquired,
        Self::AcquiredBoth,
        Self::AcquiredLater,
        Self::TakenOver,
        Self::Taken,
        Self::Unreachable,
        Self::Mixed,
        Self::ExpiredWhileAcquiring,
        Self::WaitedInVain,
        Self::Cancelled,
        Self::Renewed,
        Self::RenewFailed,
        Self::Lengthened,
        Self::Shortened,
        Self::NotExtended,
        Self::ExtensionLost,
        Self::ExtensionReleased,
        Self::LostExpired,
        Self::LostRefused,
        Self::LostMaxHold,
        Self::LostRenewal,
        Self::LostClosed,
        Self::Released,
        Self::AlreadyExpired,
        Self::ReleaseFailed,
        Self::Fenced,
        Self::FencedByMajority,
        Self::FencingRepeated,
        Self::FencingDisagreement,
        Self::FencedByClock,
        Self::CounterRaised,
        Self::TicketAccepted,
        Self::TicketRefused,
        Self::Overtaken,
        Self::SetAfterDelete,
        Self::DeletedAgain,
        Self::StaleReply,
        Self::ForgottenCleanup,
        Self::LeftNothing,
        Self::ReleaseDelayed,
        Self::RequestRepeated,
        Self::ReplyRepeated,
        Self::Cut,
        Self::Isolated,
        Self::Slowed,
        Self::Frozen,
        Self::CrashedKeeping,
        Self::CrashedLosing,
        Self::ReadOnly,
        Self::Paused,
        Self::PausedHolding,
        Self::Died,
        Self::RequestRefused,
        Self::KeptBack,
        Self::Restarted,
        Self::Restored,
        Self::KeyMissed,
        Self::Hinted,
        Self::HintedAttempt,
        Self::AdmissionDelayed,
        Self::AcquiredOverdue,
        Self::LetOthersGoFirst,
        Self::StoppedHolding,
        Self::ReplyDeferred,
        Self::RenewedLate,
        Self::AcquiredByHint,
        Self::HintLost,
        Self::HintRepeated,
        Self::HintMadeUp,
        Self::SentTogether,
        Self::LostTogether,
        Self::AnsweredTogether,
        Self::Healed,
    ];
}

impl Coverage {
    /// Returns whether the situation hardly ever occurs while all assumptions hold. A quorum refuses the holder of a
    /// lease only after servers have lost data, and only the modes with a restart guard have the others.
    #[must_use]
    pub const fn is_exceptional(self) -> bool {
        matches!(
            self,
            Self::LostRefused | Self::KeptBack | Self::Restarted | Self::Restored | Self::KeyMissed
        )
    }
}

/// Counts of one scenario or many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    scenarios: u64,
    events: u64,
    times: [u64; Coverage::ALL.len()],
    /// The number of scenarios in which each situation occurred.
    seen: [u64; Coverage::ALL.len()],
}

impl Default for Summary {
    fn default() -> Self {
        Self {
            scenarios: 0,
            events: 0,
            times: [0; Coverage::ALL.len()],
            seen: [0; Coverage::ALL.len()],
        }
    }
}

impl Summary {
    /// Returns the number of scenarios.
    #[must_use]
    pub const fn scenarios(&self) -> u64 {
        self.scenarios
    }

    /// Returns the number of simulated events.
    #[must_use]
    pub const fn events(&self) -> u64 {
        self.events
    }

    /// Returns how often a situation occurred.
    #[must_use]
    pub const fn times(&self, coverage: Coverage) -> u64 {
        self.times[coverage as usize]
    }

    /// Returns the number of scenarios in which a situation occurred.
    #[must_use]
    pub const fn scenarios_with(&self, coverage: Coverage) -> u64 {
        self.seen[coverage as usize]
    }

    /// Returns the situations that never occurred, except for [exceptional](Coverage::is_exceptional) ones.
    pub fn missing(&self) -> impl Iterator<Item = Coverage> {
        let absent = |coverage: &Coverage| self.times(*coverage) == 0 && !coverage.is_exceptional();
        Coverage::ALL.into_iter().filter(absent)
    }

    /// Adds the counts of other scenarios.
    pub fn add(&mut self, other: &Self) {
        self.scenarios += other.scenarios;
        self.events += other.events;
        self.times
            .iter_mut()
            .zip(other.times)
            .for_each(|(sum, more)| *sum += more);
        self.seen
            .iter_mut()
            .zip(other.seen)
            .for_each(|(sum, more)| *sum += more);
    }

    pub(crate) const fn count(&mut self, coverage: Coverage) {
        self.count_many(coverage, 1);
    }

    pub(crate) const fn count_many(&mut self, coverage: Coverage, times: u64) {
        self.times[coverage as usize] += times;
    }

    /// Completes the summary of a single scenario.
    pub(crate) fn finish(&mut self, events: u64) {
        self.scenarios = 1;
        self.events = events;
        self.seen = self.times.map(|times| u64::from(times > 0));
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<24}{:>14}{:>14}", "", "times", "scenarios")?;
        for coverage in Coverage::ALL {
            let never = if self.times(coverage) == 0 && !coverage.is_exceptional() {
                "  NEVER"
            } else {
                ""
            };
            let name = format!("{coverage:?}");
            writeln!(
                f,
                "{name:<24}{:>14}{:>14}{never}",
                self.times(coverage),
                self.scenarios_with(coverage)
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_all_is_in_declaration_order() {
        for (number, coverage) in Coverage::ALL.into_iter().enumerate() {
            assert_eq!(coverage as usize, number, "{coverage:?}");
        }
    }

    #[test]
    fn summaries_add_up() {
        let mut one = Summary::default();
        one.count(Coverage::Acquired);
        one.count(Coverage::Acquired);
        one.finish(9);
        let mut both = one.clone();
        both.add(&one);
        assert_eq!(both.scenarios(), 2);
        assert_eq!(both.times(Coverage::Acquired), 4);
        assert_eq!(both.scenarios_with(Coverage::Acquired), 2);
        assert!(
            both.missing()
                .all(|coverage| coverage != Coverage::Acquired)
        );
        assert!(
            both.to_string()
                .contains("Renewed                              0             0  NEVER")
        );
    }
}
