//! Remembers whether a node can ask its server for `INFO` among its requests.

use crate::redis::codec::ServerState;

/// Whether the server replies to `INFO` with anything of use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InfoSupport {
    /// The settings need no `INFO`.
    Unneeded,
    /// No dial has asked yet. Only a dial may, because some proxies close the connection at `INFO`.
    Untried,
    Available,
    /// It is not asked again, because each refusal would add to the server's `ACL LOG`.
    Unavailable,
}

impl InfoSupport {
    pub(super) const fn new(is_needed: bool) -> Self {
        if is_needed {
            Self::Untried
        } else {
            Self::Unneeded
        }
    }

    /// Returns whether a reply would be used.
    pub(super) const fn is_wanted(self) -> bool {
        matches!(self, Self::Untried | Self::Available)
    }

    pub(super) const fn is_available(self) -> bool {
        matches!(self, Self::Available)
    }

    /// Takes what the server has replied to a dial.
    pub(super) const fn on_first_reply(&mut self, server: &ServerState) {
        *self = if server.has_facts() || server.is_busy {
            Self::Available
        } else {
            Self::Unavailable
        };
    }

    pub(super) const fn on_refusal(&mut self) {
        *self = Self::Unavailable;
    }
}
