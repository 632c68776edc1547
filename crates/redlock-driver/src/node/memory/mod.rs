//! Redis servers in this process, for tests and demonstrations.

mod guarded;
mod line;
mod server;
mod watch;

pub(super) use self::guarded::GuardedMemory;
pub use self::server::MemoryServer;
