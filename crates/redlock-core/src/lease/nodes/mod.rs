//! Keeps what the machine knows of each node: the reply in the current round, and whether our key
//! is there.

mod extensions;
mod flags;
mod key_state;
mod late_renewals;
mod node_state;
mod release_view;
mod round;
mod vote_state;

pub(super) use extensions::Extensions;
pub(super) use key_state::{KeyState, NO_COMMAND, PendingWrite};
pub(super) use late_renewals::{Grant, LateRenewals};
pub(super) use node_state::NodeState;
pub(super) use release_view::{KeyBefore, ReleaseView};
pub(super) use round::{Round, RoundResult, Tally, common_number, quorum_ttl};
pub(super) use vote_state::VoteState;
