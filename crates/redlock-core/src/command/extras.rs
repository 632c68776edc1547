//! Describes what a node needs to execute a command, besides the fields of the command.

use alloc::sync::Arc;
use core::slice;

use super::Command;

/// What a node needs to execute a [`Command`], besides its fields. Of a lease on one resource
/// without [proposals](Self::proposal), the command says everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct CommandExtras {
    /// The number that a fenced acquire proposes to the counter of the node. Send the command with
    /// [`script::FENCED_ACQUIRE_WITH_PROPOSAL`](crate::script::FENCED_ACQUIRE_WITH_PROPOSAL) then.
    pub proposal: Option<u64>,
    /// The keys of a lease on several resources, the first of which is [`Command::key`]. Send the
    /// command with the script that does the same with all of them:
    /// [`script::SET_ALL_NX_PX`](crate::script::SET_ALL_NX_PX),
    /// [`FENCED_ACQUIRE_ALL`](crate::script::FENCED_ACQUIRE_ALL),
    /// [`COMPARE_AND_DELETE_ALL`](crate::script::COMPARE_AND_DELETE_ALL) or
    /// [`COMPARE_AND_PEXPIRE_ALL`](crate::script::COMPARE_AND_PEXPIRE_ALL).
    pub resources: Option<Arc<[Arc<str>]>>,
}

impl CommandExtras {
    /// Returns all keys that the command locks, extends or releases.
    #[must_use]
    pub fn keys<'a>(&'a self, command: &'a Command) -> &'a [Arc<str>] {
        self.resources
            .as_deref()
            .unwrap_or_else(|| slice::from_ref(&command.key))
    }
}
