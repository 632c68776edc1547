//! Says whether a node has a connection for its requests.

use redlock_core::Cause;

use super::connections::idle::IdleTest;

/// The phase of a node. It has a current connection in `TestingIdle` and `Up`, and in no other.
#[derive(Debug, PartialEq)]
pub(crate) enum Phase {
    /// No request has come yet, or the runtime has stopped.
    Idle,
    /// Requests wait for a dial, or for a reply on the connection that has stalled.
    Connecting,
    /// The connection was idle. It is used again if it replies before another one is open.
    TestingIdle(IdleTest),
    Up,
    /// Requests fail at once with this cause.
    Down(Cause),
    /// The sentinels replace the primary. There is no connection and no dial, and requests wait.
    Failover,
    Closed,
}

impl Phase {
    pub(crate) const fn is_up(&self) -> bool {
        matches!(self, Self::Up)
    }

    pub(crate) const fn is_down(&self) -> bool {
        matches!(self, Self::Down(_))
    }

    /// Returns whether the node sends nothing by itself, not even a release.
    pub(crate) const fn is_stopped(&self) -> bool {
        matches!(self, Self::Idle | Self::Closed)
    }

    /// Returns whether the requests that wait may be written on the current connection.
    pub(crate) const fn may_write(&self) -> bool {
        match self {
            Self::Up => true,
            Self::TestingIdle(test) => !test.has_ping(),
            _ => false,
        }
    }

    /// Returns whether a request may wait for the next connection.
    pub(crate) const fn may_wait(&self) -> bool {
        !self.is_stopped() && !self.is_down()
    }

    /// Returns whether a dial that is late makes requests fail.
    pub(crate) const fn depends_on_dial(&self) -> bool {
        matches!(
            self,
            Self::Connecting | Self::TestingIdle(_) | Self::Down(_)
        )
    }

    pub(crate) const fn idle_test(&self) -> Option<&IdleTest> {
        match self {
            Self::TestingIdle(test) => Some(test),
            _ => None,
        }
    }
}
