//! Talks to one server over one socket: writes requests, and reads the replies in the same order.

#[cfg(feature = "aio")]
mod handshake;
#[cfg(feature = "aio")]
mod multiplexed;
mod pushes;
mod response_timeout;
mod route;
#[cfg(feature = "smol-io")]
pub mod smol;
#[cfg(feature = "aio")]
mod stream;
mod traits;

#[cfg(feature = "aio")]
pub use self::handshake::{handshake, happy_eyeballs, listen, set_tcp_options};
#[cfg(feature = "aio")]
pub use self::multiplexed::{AdapterConnection, dial, dial_route, dial_settings};
pub use self::pushes::PushSender;
pub(crate) use self::response_timeout::without_response_timeout;
pub use self::route::{LookUp, Route, system_look_up};
#[cfg(feature = "aio")]
pub use self::stream::StreamConnection;
#[cfg(feature = "aio")]
pub use self::traits::AioConnection;
pub(crate) use self::traits::ROOM_FOR_ACQUIRES;
pub use self::traits::{AnyConnection, Connect, Connection, MAX_UNANSWERED};
