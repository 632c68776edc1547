//! Gives the driver what commands need besides their fields: above all the fencing numbers that
//! they propose.

mod disagreement;
pub(super) mod proposer;

use crate::command::{Command, CommandExtras, Intent, Override};
use crate::lease::LeaseMachine;
use crate::time::Instant;

/// What leases with fencing or on several resources need.
impl LeaseMachine {
    /// Tells the machine what the wall clock shows at `now`, in microseconds since 1970. Call it
    /// before each [`acquire`](Self::acquire) of a lease with fencing.
    ///
    /// The first attempt proposes this number to the fencing counters, and later attempts add the
    /// time that has passed. Clients whose clocks are similar so get the same number from all
    /// nodes, although the counters differ. The clock may be wrong, or missing: then a majority
    /// more often gives different numbers and is asked again, but fencing tokens stay unique and in
    /// order.
    ///
    /// Has no effect on a lease without proposals: see [`extras`](Self::extras).
    pub fn set_wall_clock(&mut self, now: Instant, micros: u64) {
        self.input(now, |machine| {
            if machine.proposer.proposal.is_some() {
                machine.proposer.wall_clock = Some((now, micros));
            }
        });
    }

    /// Returns what this command needs besides its fields.
    ///
    /// It proposes a number if it is an [`Intent::FencedAcquire`] on several nodes, or with
    /// [`fencing_by_clock`](crate::ConfigBuilder::fencing_by_clock), which is the default. A
    /// command of an attempt that is over proposes 0, which is the next number of the node: its
    /// reply cannot count any more. On one node an acquire of several resources proposes 0 too.
    #[must_use]
    pub fn extras(&self, command: &Command) -> CommandExtras {
        let resources = self.spec.several().cloned();
        let proposal = match &command.intent {
            Intent::FencedAcquire { token, .. } => match self.proposer.proposal {
                Some(proposal) if *token == self.token() => Some(proposal),
                // The command belongs to an earlier attempt.
                Some(_) => Some(0),
                // The script for several resources always takes a proposal.
                None if resources.is_some() => Some(0),
                None => None,
            },
            // Only a fenced acquire takes a number.
            _ => None,
        };

        CommandExtras {
            proposal,
            resources,
        }
    }

    /// Returns what the node must do in place of this command. Call it when the command is taken
    /// from the machine. For our own crates, and not part of the API.
    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn override_of(&self, command: &Command) -> Option<Override> {
        self.overrides.as_ref()?.of(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Vote;
    use crate::config::Config;
    use crate::lease::fencing::proposer::LARGEST_PROPOSAL;
    use crate::lease::{Output, Patience};
    use crate::spec::LeaseSpec;
    use crate::token::{FencingToken, Token};
    use alloc::vec::Vec;
    use core::time::Duration;

    const CLOCK: u64 = 1_800_000_000_000_000;

    fn at(millis: u64) -> Instant {
        Instant::from_epoch(Duration::from_millis(millis))
    }

    fn machine() -> LeaseMachine {
        let spec =
            LeaseSpec::new("lock", ["a", "b", "c"].map(Into::into), Config::default()).unwrap();
        LeaseMachine::new(
            spec.with_fencing("fence").unwrap(),
            Token::from_bytes([7; Token::LEN]),
            1,
        )
    }

    fn acquires(machine: &mut LeaseMachine) -> Vec<Command> {
        let mut commands = Vec::new();
        loop {
            match machine.poll_output() {
                Output::Send(command) if command.intent.acquires() => commands.push(command),
                Output::Send(_) | Output::Event(_) => {}
                Output::Wait(_) => return commands,
            }
        }
    }

    #[test]
    fn proposal_follows_the_clock_and_the_largest_number() {
        let usable = [0, 1, 41, CLOCK, LARGEST_PROPOSAL - 1];
        for clock in usable
            .into_iter()
            .chain([LARGEST_PROPOSAL + 1, 1 << 53, u64::MAX])
        {
            for largest in
                usable
                    .into_iter()
                    .chain([LARGEST_PROPOSAL, (1 << 53) - 1, i64::MAX as u64])
            {
                let mut proposer = machine().proposer;
                proposer.wall_clock = Some((at(0), clock));
                proposer.observe(&Vote::Yes(FencingToken::new(largest)));
                proposer.begin_attempt(at(0));
                let candidates = [clock, largest + 1];
                let expected = candidates
                    .into_iter()
                    .filter(|number| *number <= LARGEST_PROPOSAL)
                    .max();
                assert_eq!(
                    proposer.proposal,
                    Some(expected.unwrap_or_default()),
                    "{clock} {largest}"
                );
            }
        }
    }

    #[test]
    fn command_keeps_its_proposal_until_its_attempt_is_over() {
        let mut machine = machine();
        machine.set_wall_clock(at(10), CLOCK);
        machine.acquire(at(12), Patience::Attempts(1)).unwrap();
        let first = acquires(&mut machine);
        machine.set_wall_clock(at(13), 5);
        let proposals = |machine: &LeaseMachine| {
            first
                .iter()
                .map(|one| machine.extras(one).proposal)
                .collect::<Vec<_>>()
        };
        assert_eq!(proposals(&machine), [Some(CLOCK + 2_000); 3]);
        machine.abandon(at(14));
        machine.acquire(at(14), Patience::Attempts(1)).unwrap();
        let second = acquires(&mut machine);
        assert_eq!(
            second
                .iter()
                .map(|one| machine.extras(one).proposal)
                .collect::<Vec<_>>(),
            [Some(1_005); 3]
        );
        assert_eq!(
            proposals(&machine),
            [Some(0); 3],
            "the next number of the node"
        );
    }

    #[test]
    fn other_leases_propose_nothing() {
        let config = Config::builder().fencing_by_clock(false).build().unwrap();
        let spec = LeaseSpec::new("lock", ["a".into()], config).unwrap();
        for spec in [spec.clone(), spec.with_fencing("fence").unwrap()] {
            let mut machine = LeaseMachine::new(spec, Token::from_bytes([7; Token::LEN]), 1);
            let unchanged = machine.clone();
            machine.set_wall_clock(at(0), CLOCK);
            assert_eq!(machine, unchanged);
            machine.acquire(at(0), Patience::Attempts(1)).unwrap();
            assert_eq!(
                acquires(&mut machine)
                    .iter()
                    .map(|one| machine.extras(one).proposal)
                    .collect::<Vec<_>>(),
                [None]
            );
        }
    }
}
