//! Says what a new connection is for.

use crate::redis::socket::PushSender;

/// What a connection is opened for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// Commands and their replies, which may include writes.
    Requests,
    /// Push messages, which go to this sender. The connection is in RESP3.
    Pushes(&'a PushSender),
}

impl Purpose<'_> {
    pub(crate) const fn is_requests(self) -> bool {
        matches!(self, Self::Requests)
    }

    /// Returns the sender in the form in which an adapter takes it.
    pub(super) fn to_sender(self) -> Option<PushSender> {
        match self {
            Self::Requests => None,
            Self::Pushes(sender) => Some(sender.clone()),
        }
    }
}
