//! Describes one connection, and what is on its way there.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::task::Waker;

use redlock_core::Token;

use super::replica::Snapshot;
use crate::choices::Millis;
use crate::scenario::CommandFault;

/// One connection between a client and a node. As with TCP, nothing overtakes on it, and what the client has written
/// arrives also after the client has closed it.
#[derive(Default)]
pub(crate) struct Link {
    pub(crate) client: usize,
    /// The server that stores the keys. Outside of a cluster it is `server`.
    pub(crate) node: usize,
    pub(crate) server: usize,
    pub(crate) closed_by_client: bool,
    /// How many of its commands the server has executed.
    pub(crate) executed: u64,
    /// How many of these were an `INFO` behind a batch.
    pub(crate) periodic_infos: u64,
    /// The last count of evictions that its server has reported on it.
    pub(super) reported_evictions: u64,
    /// Whether a list on it has had a replica.
    pub(super) has_seen_replica: bool,
    /// Its server was an old primary behind the address when it was opened.
    pub(super) is_dialed_to_former: bool,
    /// Whether a `WAIT` on it has counted a replica.
    pub(super) has_counted_replica: bool,
    /// Whether any of its commands has named a key.
    pub(super) has_served: bool,
    /// Its server has last said that it is a replica.
    pub(super) knows_replica: bool,
    /// Set if one of its commands has had a fault: until when that can keep its client from the server.
    pub(super) faulty_until: Option<Millis>,
    /// When the client has last read bytes from it.
    pub(crate) read_at: Millis,
    /// When the server has last shown that its short guard may not be over.
    pub(super) guarded_at: Option<Millis>,
    /// When the last `WAIT` was lost.
    pub(crate) wait_lost_at: Option<Millis>,
    /// From the write to the arrival of each reply that takes longer than the shortest timeout.
    pub(super) late_replies: Vec<Range<Millis>>,
    pub(super) kind: LinkKind,
    pub(super) opened_at: Millis,
    /// When the server has paid for this connection.
    pub(super) accepted_at: Millis,
    /// Zero unless handshakes take time.
    pub(super) handshake_done_at: Millis,
    /// When it first carried a command after its lifetime.
    pub(super) too_old_at: Option<Millis>,
    /// The beginning of the next command.
    pub(super) written: Vec<u8>,
    pub(super) commands: VecDeque<SentCommand>,
    pub(super) last_command_at: Millis,
    pub(super) last_reply_at: Millis,
    /// Whether the command that is being executed has changed keys.
    pub(super) has_written: bool,
    /// What a `WAIT` on this connection waits for.
    pub(super) last_write: Option<Arc<Snapshot>>,
    /// The same at a pod, as a replication offset.
    pub(super) write_offset: u64,
    /// The channels to which it has subscribed at the sentinel of a pod.
    pub(super) channels: Vec<String>,
    /// When the `WAIT` times out that blocks it.
    pub(super) waits_until: Option<Millis>,
    /// Bytes that have arrived at the client.
    pub(super) unread: Vec<u8>,
    pub(super) reader: Option<Waker>,
    /// Further commands are lost.
    pub(crate) is_silent: bool,
    /// It leads to a former primary, and new connections lead to the present one.
    pub(super) is_demoted: bool,
    /// Further replies are lost too, and the client will be told.
    pub(super) is_cut: bool,
    /// The client was told.
    pub(super) is_reset: bool,
    /// Whether its last command was `ASKING`.
    pub(super) is_asking: bool,
    /// The keys whose next change is reported, if `CLIENT TRACKING` is on.
    pub(super) tracked: Option<BTreeSet<String>>,
}

impl Link {
    /// Returns how many commands are written and not executed.
    pub(crate) fn unexecuted(&self) -> usize {
        self.commands.len()
    }

    /// Returns whether an `INFO` is on its way.
    pub(crate) fn carries_info(&self) -> bool {
        self.commands.iter().any(|it| it.words[0] == "INFO")
    }

    /// Whether a command with this token is on its way.
    pub(crate) fn carries(&self, token: Token) -> bool {
        self.commands
            .iter()
            .flat_map(|command| &command.words)
            .any(|word| word.starts_with(token.to_hex().as_str()))
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LinkKind {
    #[default]
    Stream,
    Multiplexed,
    Tracking,
    Own,
}

impl LinkKind {
    /// Whether the library replaces such a connection if it stays silent.
    pub(super) const fn has_timeout(self) -> bool {
        matches!(self, Self::Stream | Self::Multiplexed)
    }

    /// Whether the driver decodes the replies. The `redis` crate cannot tell a reply that breaks off from a wrong one.
    pub(super) const fn is_read_by_driver(self) -> bool {
        matches!(self, Self::Stream | Self::Own)
    }
}

pub(super) struct SentCommand {
    pub(super) words: Vec<String>,
    pub(super) written_at: Millis,
    pub(super) arrives_at: Millis,
    pub(super) fault: Option<CommandFault>,
}

/// What happens at a time that is known in advance.
pub(super) enum Event {
    /// The server executes the commands that have arrived on this link.
    Serve(usize),
    /// Bytes arrive at the client.
    Deliver(usize, Vec<u8>),
    /// The client learns that the link is broken.
    Reset(usize),
    /// The replica of this node takes its place.
    Failover(usize),
    /// The replica of this server gets all writes.
    Synchronize(usize),
    /// A tracked key of this node may have expired.
    Expire(usize, String),
}
