//! The commands of one client, with their replies.

use super::meaning::Meaning;
use redlock_core::{Command, CommandExtras, CommandId, DelayedRelease, Intent, Override, Reply};

/// All commands that were ever sent, in the order of their ids.
#[derive(Clone, Debug, Default)]
pub(crate) struct SentLog {
    all: Vec<SentCommand>,
    /// The positions of the commands in flight.
    in_flight: Vec<usize>,
}

#[derive(Clone, Debug)]
pub(crate) struct SentCommand {
    pub(crate) command: Command,
    /// The number that the command proposes to the fencing counter.
    pub(crate) extras: CommandExtras,
    pub(crate) delayed_release: Option<DelayedRelease>,
    pub(crate) overridden: Option<Override>,
    /// The meaning of the first reply that the client got. Later ones do not count.
    pub(crate) meaning: Option<Meaning>,
    /// The reply of the node, if it has executed the command.
    pub(crate) reply: Option<Reply>,
}

impl SentCommand {
    /// Returns the intent whose replies the command has. A restore replies as `SET NX` does.
    pub(crate) fn replies_as(&self) -> Intent {
        match (self.overridden, &self.command.intent) {
            (Some(Override::Restore(_)), &Intent::FencedAcquire { token, ttl, .. }) => {
                Intent::SetNxPx { token, ttl }
            }
            (_, intent) => intent.clone(),
        }
    }
}

impl SentLog {
    /// Adds a command.
    ///
    /// # Panics
    /// If its id does not follow the last one.
    pub(crate) fn push(
        &mut self,
        command: Command,
        extras: CommandExtras,
        delayed_release: Option<DelayedRelease>,
        overridden: Option<Override>,
    ) {
        assert_eq!(
            command.id.get(),
            self.all.len() as u64,
            "an id is left out or used again"
        );
        self.in_flight.push(self.all.len());
        self.all.push(SentCommand {
            command,
            extras,
            delayed_release,
            overridden,
            meaning: None,
            reply: None,
        });
        assert!(
            self.in_flight.len() <= MAX_IN_FLIGHT,
            "too many commands in flight"
        );
    }

    pub(crate) fn find(&mut self, id: CommandId) -> Option<&mut SentCommand> {
        self.all.get_mut(usize::try_from(id.get()).ok()?)
    }

    pub(crate) fn get(&mut self, position: usize) -> &mut SentCommand {
        &mut self.all[position]
    }

    pub(crate) fn all(&self) -> &[SentCommand] {
        &self.all
    }

    /// Returns the position of one of the commands in flight. Even numbers count from the oldest, odd ones from the
    /// newest.
    pub(crate) fn pick(&self, number: u8) -> Option<usize> {
        let steps = usize::from(number / 2).checked_rem(self.in_flight.len())?;
        let place = if number.is_multiple_of(2) {
            steps
        } else {
            self.in_flight.len() - 1 - steps
        };
        Some(self.in_flight[place])
    }

    /// Returns the position of the oldest command in flight to one of these nodes, which have a bit each.
    pub(crate) fn oldest(&self, nodes: u8) -> Option<usize> {
        let to = |position: &usize| 1 << self.all[*position].command.node.index() & nodes != 0;
        self.in_flight.iter().copied().find(to)
    }

    /// Returns the commands in flight that their nodes have not executed.
    pub(crate) fn on_the_way(&self) -> impl Iterator<Item = &Command> {
        let in_flight = self.in_flight.iter().map(|position| &self.all[*position]);
        in_flight
            .filter(|sent| sent.reply.is_none())
            .map(|sent| &sent.command)
    }

    /// Removes a command from those in flight.
    pub(crate) fn close(&mut self, position: usize) {
        self.in_flight.retain(|open| *open != position);
    }
}

/// More than an input can cause, because each byte makes at most one request or timeout.
const MAX_IN_FLIGHT: usize = 40_000;
