//! Redis servers in this process, for tests and demonstrations.

mod line;
mod server;
mod watch;

pub use self::server::MemoryServer;
