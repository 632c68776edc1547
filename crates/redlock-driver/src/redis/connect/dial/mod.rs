//! Decides when an attempt to connect begins and ends, and tells which of its steps is late.
//!
//! A *dial* is all that is done to get one connection. It has one attempt, and further ones beside it while that hangs.

mod attempts;
pub(crate) mod backoff;
mod progress;
mod resolver;
mod tls_probe;

pub(crate) use self::attempts::{Attempt, no_connection, within};
pub use self::attempts::{CONNECT_TIMEOUT, DIAL_TIMEOUT};
pub(super) use self::attempts::{Path, detail, summary};
pub(crate) use self::progress::{Progress, Steps};
pub use self::resolver::Resolver;
pub(crate) use self::tls_probe::{speaks_resp, speaks_tls};
