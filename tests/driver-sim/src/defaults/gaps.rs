//! Lists the situations in which the default settings are known to fail.
//!
//! While a gap is open, the random runs leave its fault out or excuse its failures, and its fixed
//! scenario must fail. To close a gap, delete its line in [`OPEN`], and then its variant.

/// The gaps that the library has.
const OPEN: &[Gap] = &[Gap::DialBreaksTwice];

/// A situation in which the default settings give two holders, lose a lease or fail a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gap {
    /// Two connections in a row break at the first `INFO` of a manager. It takes the server for a
    /// proxy, and asks again only after a minute. Until then no replica confirms.
    DialBreaksTwice,
}

impl Gap {
    /// Returns whether the library has this gap. `REDLOCK_CLOSED_GAPS` names further closed ones,
    /// with commas between them.
    pub(crate) fn is_open(self) -> bool {
        let closed = std::env::var("REDLOCK_CLOSED_GAPS").unwrap_or_default();
        let is_named = closed.split(',').any(|name| name == format!("{self:?}"));

        OPEN.contains(&self) && !is_named
    }
}
