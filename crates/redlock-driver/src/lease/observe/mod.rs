//! Records what happens to leases, for `Manager::stats`, `Manager::health`, the listener and the
//! log. It decides nothing.

pub(crate) mod histogram;
pub(crate) mod lag;
pub(crate) mod log;
pub(crate) mod logged_causes;
pub(crate) mod oldest;
pub(super) mod overload;
pub(crate) mod refusals;
pub(crate) mod reporter;
pub(crate) mod stats;
pub(crate) mod subscriber;
