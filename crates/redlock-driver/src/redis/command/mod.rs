//! Turns a request into bytes and a server's reply into its meaning. Does no I/O.

mod encode;
mod error;
mod fallback;
mod info;
mod packed;
mod rejection;
mod reply;
mod role;
mod syntax;

pub(super) use encode::begin_script;
#[cfg(feature = "aio")]
pub(super) use error::{MAX_CLIENTS, unexpected_message};
pub(crate) use error::{
    NAMED_PRIMARY, NO_CONNECTION, NO_CREDENTIALS, NO_REPLY, SHARD, STILL_CONNECTING, USE_NO_TLS, USE_TLS,
    disconnected,
};
pub(super) use error::{breaks_connection, connect_cause, error_reply, io_error};
pub(super) use fallback::{NOT_EXECUTED, Next, SyntaxFallback};
pub(crate) use info::{InfoFields, RUN_ID, UPTIME, uptime};
pub use packed::PackedPipeline;
pub(crate) use rejection::is_about_key;
pub(super) use rejection::is_passing;
pub(crate) use reply::from_value as reply;
pub(crate) use role::sentinel_cause;
pub(super) use syntax::Capabilities;
