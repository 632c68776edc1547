//! Tells who holds a resource.

mod details;
mod reader;
mod watch;

pub use self::details::Holder;
pub(crate) use self::reader::HolderReader;
pub use self::watch::HolderWatch;
