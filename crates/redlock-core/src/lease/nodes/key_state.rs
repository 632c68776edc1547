//! Describes our key at one node, and the command that may still put it there.

use crate::id::CommandId;

/// Stands where no command is pending, so that two states with the same meaning are equal.
pub(crate) const NO_COMMAND: CommandId = CommandId::new(0);

/// The effect of the acquire at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum KeyState {
    /// Our key is certainly not there.
    Absent,
    /// The acquire has no reply yet.
    Requested,
    /// The node said yes.
    Granted,
    /// It is unknown whether the acquire was executed, or when.
    Unknown,
}

/// A command that may still put our key at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PendingWrite {
    /// No such command.
    Nothing,
    /// The acquire, which has no reply yet.
    Acquire,
    /// A repair, which has no reply yet.
    Repair,
    /// An acquire that will never get a reply.
    Unknown,
}

/// Whether the last repair at a node may have stored our key, which was not reported missing since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LastRepair {
    /// There was none, it has failed, or its key is gone again.
    NotStored,
    /// The node lacked our key when the current round began. If others lack it too, another client
    /// may have had a majority, so this repair must not keep the lease from being lost.
    OfThisRound,
    /// The node may have had our key when the current round began.
    OfEarlierRound,
}

/// What is known of our key since the last restart of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum AfterRestart {
    /// There was no restart, or a reply has shown whether the key is there.
    Checked,
    Unchecked,
    /// A whole run has passed without a check, or a read has not found the key. Another client may
    /// have had the resource, so the proof of a later run is not enough for a restore.
    UncheckedWithoutProof,
    /// The key was missing, and its restore has no reply yet.
    Restoring,
}
