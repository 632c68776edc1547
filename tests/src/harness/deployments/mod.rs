//! Several servers that belong together: a cluster, and a primary with a replica and a sentinel.

mod cluster;
mod sentinel;

pub use cluster::{Cluster, Migration};
pub use sentinel::SentinelDeployment;
