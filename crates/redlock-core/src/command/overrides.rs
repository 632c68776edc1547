//! Describes the commands for which there is no `Intent`.

use crate::token::{FencingToken, Token};

/// What a node must do in place of an acquire, with the keys, token and ttl of that command. For
/// our own crates, and not part of the API.
///
/// `Intent` and `Output` cannot grow, because programs match on all of their variants. A machine
/// has such commands only if its driver has asked for shared fencing or a take-over, or has
/// reported a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "hidden, and only for our own crates"
)]
pub enum Override {
    /// If all keys have the token, raise the fencing counter to at least this number.
    RaiseCounter(FencingToken),
    /// Acquire the key only if it has this token, which is that of a ticket.
    TakeOver(Token),
    /// Set the keys of a held lease that a restarted server has forgotten, and raise the fencing
    /// counter to at least this number.
    Restore(Option<FencingToken>),
}
