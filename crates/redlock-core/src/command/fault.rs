//! Says why a command has no usable reply, and whether it may have been executed.

use core::fmt;

use crate::cause::Cause;

/// Replaces the reply of a command that got no usable one.
///
/// Both variants count as "no" for the quorum. But after [`Unknown`](Self::Unknown) our key may be
/// at the node, now or a little later. In case of doubt, use `Unknown`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "released without `non_exhaustive`")]
pub enum Fault {
    /// The node has certainly not executed the command and never will.
    NotExecuted(Cause),
    /// The node may have executed the command, or may still do so.
    Unknown(Cause),
}

impl Fault {
    /// Returns the cause.
    #[must_use]
    pub const fn cause(&self) -> &Cause {
        match self {
            Self::NotExecuted(cause) | Self::Unknown(cause) => cause,
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause().fmt(f)
    }
}
