//! Servers that reply as a test wants, for replies that a real server hardly ever sends.

mod capabilities;
mod redis;
mod refusal;
mod resp;
mod server;
mod service;

pub use self::redis::FakeRedis;
pub use capabilities::Capabilities;
pub use refusal::Refusal;
pub use resp::{bulk, read_request};
pub use server::{FakeReply, FakeServer};
pub use service::{Commands, ReplicaList, SERVICES, Service, ServiceRelay};
