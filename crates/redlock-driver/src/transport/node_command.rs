//! A command as a node gets it.

use std::ops::Deref;
use std::sync::Arc;

use redlock_core::{Command, CommandExtras, DelayedRelease, Intent};

/// A command, with what a node needs besides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NodeCommand {
    pub(crate) command: Command,
    pub(crate) extras: CommandExtras,
    pub(crate) delayed: Option<DelayedRelease>,
}

impl NodeCommand {
    /// The same command with another intent, which proposes nothing.
    pub(crate) fn with_intent(&self, intent: Intent) -> Self {
        Command { intent, ..self.command.clone() }.into()
    }

    /// Whether the command is about several keys.
    pub(crate) const fn has_several_keys(&self) -> bool {
        self.extras.resources.is_some()
    }

    /// All keys that the command locks, extends or releases.
    pub(crate) fn keys(&self) -> &[Arc<str>] {
        self.extras.keys(&self.command)
    }
}

impl Deref for NodeCommand {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}

impl From<Command> for NodeCommand {
    /// A command without extras.
    fn from(command: Command) -> Self {
        Self { command, extras: CommandExtras::default(), delayed: None }
    }
}
