//! Describes the commands that the machine sends to nodes, without their encoding.

use alloc::sync::Arc;

use crate::config::Ttl;
use crate::id::{CommandId, NodeId};
use crate::time::Instant;
use crate::token::Token;

/// One command to one node. The driver sends it and passes the reply, with the same
/// [`id`](Self::id), to [`LeaseMachine::handle_reply`](crate::LeaseMachine::handle_reply). Some
/// need [extras](crate::LeaseMachine::extras).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "released without `non_exhaustive`"
)]
pub struct Command {
    /// Identifies the command. The machine never uses this id again.
    pub id: CommandId,
    /// The node to send it to.
    pub node: NodeId,
    /// When the machine stops waiting for the reply. Pass on a later reply too: it shows whether a
    /// key was left behind.
    pub deadline: Instant,
    /// The lock's key.
    pub key: Arc<str>,
    /// The operation on the key.
    pub intent: Intent,
}

/// The operation of a [`Command`]. A lease needs no others.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Intent {
    /// Set the key if it does not exist: `SET key token NX PX ttl`.
    SetNxPx {
        /// The value to store.
        token: Token,
        /// The time after which the key expires.
        ttl: Ttl,
    },
    /// Do the same, and increment the fencing counter in the same step: see
    /// [`script::FENCED_ACQUIRE`](crate::script::FENCED_ACQUIRE). If the command has a
    /// [`proposal`](crate::CommandExtras::proposal), the counter is raised to it.
    FencedAcquire {
        /// The key of the counter.
        fence: Arc<str>,
        /// The value to store.
        token: Token,
        /// The time after which the lock's key expires. The counter never expires.
        ttl: Ttl,
    },
    /// Delete the key if it holds this token: see
    /// [`script::COMPARE_AND_DELETE`](crate::script::COMPARE_AND_DELETE).
    CompareAndDelete {
        /// The value that the key must have.
        token: Token,
    },
    /// Set the key's ttl if it holds this token: see
    /// [`script::COMPARE_AND_PEXPIRE`](crate::script::COMPARE_AND_PEXPIRE). Never creates a key.
    CompareAndPexpire {
        /// The value that the key must have.
        token: Token,
        /// The time after which the key expires, counted from the execution of the command.
        ttl: Ttl,
    },
}

impl Intent {
    /// Returns the token that the intent stores or compares with.
    #[must_use]
    pub const fn token(&self) -> Token {
        match self {
            Self::SetNxPx { token, .. }
            | Self::FencedAcquire { token, .. }
            | Self::CompareAndDelete { token }
            | Self::CompareAndPexpire { token, .. } => *token,
        }
    }

    /// Whether the intent may store a token. If its outcome is unknown, a key may be left behind.
    #[must_use]
    pub const fn acquires(&self) -> bool {
        matches!(self, Self::SetNxPx { .. } | Self::FencedAcquire { .. })
    }

    /// Whether the intent deletes the key.
    #[must_use]
    pub const fn deletes(&self) -> bool {
        matches!(self, Self::CompareAndDelete { .. })
    }

    /// Returns the name of the intent, for logs and errors.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.kind().name()
    }

    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::SetNxPx { .. } => Kind::SetNxPx,
            Self::FencedAcquire { .. } => Kind::FencedAcquire,
            Self::CompareAndDelete { .. } => Kind::CompareAndDelete,
            Self::CompareAndPexpire { .. } => Kind::CompareAndPexpire,
        }
    }
}

/// The kind of an [`Intent`]. This is enough to interpret the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Kind {
    SetNxPx,
    FencedAcquire,
    CompareAndDelete,
    CompareAndPexpire,
}

impl Kind {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SetNxPx => "set-nx-px",
            Self::FencedAcquire => "fenced-acquire",
            Self::CompareAndDelete => "compare-and-delete",
            Self::CompareAndPexpire => "compare-and-pexpire",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_intent_acquires_or_deletes_or_extends() {
        let token = Token::from_bytes([7; Token::LEN]);
        let ttl = Ttl::from_millis(1_000).unwrap();
        for (intent, acquires, deletes) in [
            (Intent::SetNxPx { token, ttl }, true, false),
            (
                Intent::FencedAcquire {
                    fence: "fence".into(),
                    token,
                    ttl,
                },
                true,
                false,
            ),
            (Intent::CompareAndDelete { token }, false, true),
            (Intent::CompareAndPexpire { token, ttl }, false, false),
        ] {
            assert_eq!(
                (intent.acquires(), intent.deletes()),
                (acquires, deletes),
                "{}",
                intent.name()
            );
        }
    }
}
