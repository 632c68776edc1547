//! The targets of log events. Users name them in their filters, so they are fixed, and do not follow the paths of modules.

pub(crate) const LEASE: &str = "redlock_driver::drive::trace";
pub(crate) const WAITING: &str = "redlock_driver::drive::waiting";
pub(crate) const REFUSALS: &str = "redlock_driver::drive::refusals";
pub(crate) const OVERLOAD: &str = "redlock_driver::drive::overload";
pub(crate) const HAND_OVER: &str = "redlock_driver::drive::hand_over";
pub(crate) const LINE: &str = "redlock_driver::contention::line";
pub(crate) const HEALTH: &str = "redlock_driver::transport::health";
/// What replicas and eviction mean for leases. Its warnings are for the program too, and not part
/// of the API.
pub const PROTECTION: &str = "redlock_driver::redis::protection";
pub(crate) const CONNECTIONS: &str = "redlock_driver::redis::managed::task";
pub(crate) const DNS: &str = "redlock_driver::redis::connect::dial::resolver";
pub(crate) const CREDENTIALS: &str = "redlock_driver::redis::connect::credentials";
pub(crate) const CERTIFICATES: &str = "redlock_driver::redis::connect::tls::provider";
pub(crate) const SENTINELS: &str = "redlock_driver::redis::connect::sentinel::group";
pub(crate) const SENTINEL_QUERIES: &str = "redlock_driver::redis::connect::sentinel::follower";
pub(crate) const CLUSTER: &str = "redlock_driver::redis::connect::cluster::members";
pub(crate) const CLUSTER_QUERIES: &str = "redlock_driver::redis::cluster::monitor";
pub(crate) const TRACKING: &str = "redlock_driver::redis::tracking::connection";
pub(crate) const TRACKING_DIALS: &str = "redlock_driver::redis::tracking::dial";

/// Names the field that marks an event of [`PROTECTION`] as caused by the configuration of a healthy
/// server. Each new client logs such an event again. For the program, and not part of the API.
pub const BY_CONFIGURATION: &str = "by_configuration";

/// The targets whose news a listener and the health have too. For the program, and not part of the API.
pub const TYPED_LOG_TARGETS: [&str; 4] = [LEASE, CERTIFICATES, CREDENTIALS, SENTINELS];
