//! Keeps the independent facts about one node in a single byte, because each lease has them for
//! each of its nodes.

/// A fact about one node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Flag {
    /// The pending write is a repair or a restore.
    Repairing,
    /// The node has lacked our key, so it may have voted for another client. It does not count
    /// until the other nodes have granted a round, which shows that no such client had a majority.
    Suspended,
    /// The node has reported our key missing. A late yes to the acquire does not change this,
    /// because it is unknown which of the two was executed first.
    ReportedMissing,
    /// Repairs go on after a write that will get no reply. That write may store our key again after
    /// a delete has found the key of a repair.
    MayBeStoredAgain,
}

/// A set of [`Flag`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Flags(u8);

impl Flags {
    pub(super) const NONE: Self = Self(0);

    pub(super) const fn contains(self, flag: Flag) -> bool {
        self.0 & (1 << flag as u8) != 0
    }

    pub(super) const fn insert(&mut self, flag: Flag) {
        self.0 |= 1 << flag as u8;
    }

    pub(super) const fn remove(&mut self, flag: Flag) {
        self.0 &= !(1 << flag as u8);
    }
}
