//! Tells who holds a resource, and whether the nodes would grant a lease.

mod details;
mod probe;
mod reader;
mod split_vote;
mod watch;

pub use self::details::Holder;
pub(crate) use self::reader::HolderReader;
pub(crate) use self::split_vote::settle_split_vote;
pub use self::watch::HolderWatch;
