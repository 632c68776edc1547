//! Finds the primaries of a Redis Cluster, and which keys each of them has.

mod map;
mod members;

pub(crate) use map::Redirect;
pub(crate) use members::Members;
