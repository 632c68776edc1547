//! Talks to one server over one socket: writes requests, and reads the replies in the same order.

mod connection;
#[cfg(feature = "aio")]
mod dial;
#[cfg(feature = "aio")]
mod handshake;
mod push;
mod route;
#[cfg(feature = "smol-io")]
pub mod smol;
#[cfg(feature = "aio")]
mod stream;

#[cfg(feature = "aio")]
pub use connection::AioConnection;
pub(crate) use connection::ROOM_FOR_ACQUIRES;
pub use connection::{AnyConnection, Connect, Connection, MAX_UNANSWERED};
#[cfg(feature = "aio")]
pub use dial::{AdapterConnection, dial, dial_route, dial_settings};
#[cfg(feature = "aio")]
pub use handshake::{handshake, happy_eyeballs, listen, set_tcp_options};
pub use push::PushSender;
pub use route::{ConnectStep, LookUp, Route};
#[cfg(feature = "aio")]
pub use stream::StreamConnection;
