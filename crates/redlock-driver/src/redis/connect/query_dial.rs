//! Keeps the last dial for a query, so that its caller can say which step of connecting was slow.

use super::dial::Steps;

/// A dial for a query that has ended or was dropped.
pub(crate) enum QueryDial {
    Connected(Steps),
    /// It was dropped before it had a connection.
    Unfinished(Steps),
}

impl QueryDial {
    pub(crate) const fn steps(&self) -> &Steps {
        match self {
            Self::Connected(steps) | Self::Unfinished(steps) => steps,
        }
    }
}
