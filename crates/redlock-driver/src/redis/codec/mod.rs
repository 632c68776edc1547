//! Turns a request into bytes and a server's reply into its meaning. Does no I/O.

mod cluster_nodes;
mod encode;
mod error;
mod greeting;
mod info;
mod mark;
mod native_delete;
mod negotiation;
mod packed;
mod rejection;
mod replication_ids;
pub(super) mod reply;
mod server_state;
mod syntax;

pub(crate) use self::cluster_nodes::{has_flag, own_replicas};
pub(super) use self::encode::begin_script;
pub use self::error::query_cause;
#[cfg(feature = "aio")]
pub(super) use self::error::{MAX_CLIENTS, refused_login, unexpected_message};
pub(super) use self::error::{breaks_connection, connect_cause, io_error};
pub(crate) use self::error::{error_reply, is_refusal};
pub(crate) use self::greeting::{Greeting, RunReply};
pub(crate) use self::info::{InfoFields, RUN_ID, UPTIME, address_name, sentinel_cause};
pub(crate) use self::mark::Mark;
pub(super) use self::negotiation::{NOT_EXECUTED, Next, SyntaxNegotiation};
pub use self::packed::PackedPipeline;
pub(super) use self::rejection::{has_transient_code, is_transient};
pub(crate) use self::replication_ids::ReplicationIds;
pub(crate) use self::reply::from_value as reply;
pub(crate) use self::server_state::{
    ListSource, MISSED_ACK, Memory, OnlineReplica, Replication, Run, ServerState, Support,
};
pub(super) use self::syntax::Capabilities;
