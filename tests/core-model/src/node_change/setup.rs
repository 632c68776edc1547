//! The settings of the model: the change, the steps of the operator, and the kind of lease.

use std::ops::Range;

/// The settings of a model.
#[derive(Clone, Debug)]
pub struct Setup {
    /// How the nodes change.
    pub change: Change,
    /// What the operator does, in this order.
    pub steps: Vec<Step>,
    /// What the client with the old list does with its lease.
    pub lease: Lease,
}

/// A change of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// One of three nodes is replaced.
    Replace,
    /// Three nodes become five.
    Grow,
    /// Five nodes become three.
    Shrink,
}

/// A step of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stops the servers that are only in the old list.
    StopOldNodes,
    /// Starts the servers that are only in the new list.
    StartNewNodes,
    /// Starts the first client with the new list.
    BeginRollout,
    /// Stops the last client with the old list. It begins no call, and its lease runs out.
    EndRollout,
    /// Waits for the ttl.
    AwaitTtl,
    /// Waits until tickets and keys of `hold_at_least` from before the last step have ended.
    AwaitSpans,
    /// Runs `redlock fence --raise` with the old list.
    RaiseAtOldList,
    /// Runs it with the new list.
    RaiseAtNewList,
}

/// What a client does with its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lease {
    /// It lets the lease expire.
    Plain,
    /// It may extend the lease, so that the lease outlasts the operator's wait.
    Extended,
    /// It may release the lease, whose keys `hold_at_least` then keeps for a span.
    AtLeast,
    /// It may hand the lease over for a span. The other client may take that ticket over.
    Ticket,
}

/// The ttl of a lease, in ticks. An extension at the next tick is in time.
pub(super) const TTL: u8 = 2;

/// The span of a ticket and of `hold_at_least`, in ticks.
pub(super) const SPAN: u8 = 3;

/// The last tick. A lease of the first tick can outlast each wait.
pub(super) const HORIZON: u8 = 3;

impl Setup {
    /// Creates a model with the steps of the manual.
    #[must_use]
    pub fn new(change: Change, lease: Lease) -> Self {
        let steps = match change {
            Change::Replace => vec![
                Step::StopOldNodes,
                Step::AwaitTtl,
                Step::AwaitSpans,
                Step::StartNewNodes,
                Step::RaiseAtNewList,
                Step::BeginRollout,
            ],
            Change::Grow => vec![
                Step::BeginRollout,
                Step::EndRollout,
                Step::AwaitTtl,
                Step::AwaitSpans,
                Step::RaiseAtOldList,
                Step::StartNewNodes,
            ],
            Change::Shrink => vec![
                Step::StopOldNodes,
                Step::AwaitTtl,
                Step::AwaitSpans,
                Step::RaiseAtNewList,
                Step::BeginRollout,
            ],
        };
        Self {
            change,
            steps,
            lease,
        }
    }

    /// Leaves out these steps.
    #[must_use]
    pub fn without(mut self, steps: &[Step]) -> Self {
        self.steps.retain(|step| !steps.contains(step));
        self
    }
}

impl Change {
    /// Returns the servers of the old list.
    pub(super) const fn old_list(self) -> Range<usize> {
        match self {
            Self::Replace | Self::Grow => 0..3,
            Self::Shrink => 0..5,
        }
    }

    /// Returns the servers of the new list.
    pub(super) const fn new_list(self) -> Range<usize> {
        match self {
            Self::Replace => 1..4,
            Self::Grow => 0..5,
            Self::Shrink => 2..5,
        }
    }
}
