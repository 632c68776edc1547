//! Remembers which commands have an [`Override`]. The driver may take a command after its attempt
//! has ended.

use alloc::vec::Vec;
use core::ops::Range;

use crate::command::{Command, Override};
use crate::id::{CommandId, NodeId};
use crate::token::{FencingToken, Token};

/// The last take-over and the last second step of a machine, and its last restore at each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Overrides {
    pub(super) take_over: Option<TakeOver>,
    pub(super) second_step: Option<SecondStep>,
    restores: Vec<Restore>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Restore {
    node: NodeId,
    id: CommandId,
    /// The fencing token of the lease.
    number: Option<FencingToken>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct TakeOver {
    pub(super) ticket: Token,
    /// The numbers of its commands. The range is open until an ordinary acquire or a repair can
    /// follow.
    pub(super) ids: Range<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SecondStep {
    pub(super) attempt: u32,
    /// The number that is to become the fencing token.
    pub(super) number: FencingToken,
    /// The numbers of its commands. Deletes of earlier attempts may be among them.
    pub(super) ids: Range<u64>,
}

impl Overrides {
    /// Records that the command `id` is a restore.
    pub(super) fn on_restore_sent(
        &mut self,
        node: NodeId,
        id: CommandId,
        number: Option<FencingToken>,
    ) {
        self.restores.retain(|restore| restore.node != node);
        self.restores.push(Restore { node, id, number });
    }

    pub(super) fn of(&self, command: &Command) -> Option<Override> {
        if let Some(restore) = self.restores.iter().find(|it| it.id == command.id) {
            return Some(Override::Restore(restore.number));
        }

        let id = command.id.get();
        match (&self.second_step, &self.take_over) {
            _ if !command.intent.acquires() => None,
            (Some(step), _) if step.ids.contains(&id) => Some(Override::RaiseCounter(step.number)),
            (_, Some(TakeOver { ticket, ids })) if ids.contains(&id) => {
                Some(Override::TakeOver(*ticket))
            }
            _ => None,
        }
    }
}
