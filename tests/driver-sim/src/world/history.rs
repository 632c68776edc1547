//! Records what the servers have executed, and which leases the callers got.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use redlock_core::{Config, Ticket, Token};
use redlock_driver::Holder;

use crate::choices::Millis;

#[derive(Default)]
pub(crate) struct History {
    /// The commands with each token, in the order of their execution.
    pub(crate) commands: BTreeMap<Token, Vec<Executed>>,
    /// For each token that a delayed release has stored, the token of its lease.
    pub(crate) replaced: BTreeMap<Token, Token>,
    pub(crate) leases: BTreeMap<Token, LeaseRecord>,
    /// The last lease on each resource.
    pub(crate) holders: BTreeMap<Arc<str>, Token>,
    /// The tickets of the leases that were handed over, with their resources.
    pub(crate) tickets: Vec<(Arc<str>, Ticket)>,
    /// For the token of each take-over, that of its ticket.
    pub(crate) take_overs: BTreeMap<Token, Token>,
    /// The whole value that the first command with each token had.
    pub(crate) values: BTreeMap<Token, String>,
    pub(crate) reads: Vec<Read>,
    /// The client that has last claimed each item of the queue.
    pub(crate) claimers: BTreeMap<String, usize>,
    /// The writes that a server has executed after it has said that it is a replica, with their times.
    pub(crate) writes_at_replicas: Vec<(Millis, Vec<String>)>,
    /// When a server has last executed `FLUSHDB`.
    pub(crate) flushed_at: Option<Millis>,
    /// When a replica was last promoted that clients had gone on without.
    pub(crate) late_replica_promoted_at: Option<Millis>,
    /// Until when the fault of a whole node has kept its clients from it.
    pub(crate) node_fault_until: Millis,
    /// The key of the counter from which each fenced acquire has asked for its number.
    pub(crate) counters: BTreeMap<Token, Arc<str>>,
    /// For each resource and counter, the fencing token of the last holder.
    pub(crate) fencing: BTreeMap<(Arc<str>, Arc<str>), u64>,
}

/// A `GET` that a server has executed.
pub(crate) struct Read {
    pub(crate) at: Millis,
    pub(crate) node: usize,
    pub(crate) key: String,
    pub(crate) holder: Option<Holder>,
}

/// A command of a lease that a server has executed.
pub(crate) struct Executed {
    pub(crate) at: Millis,
    pub(crate) written_at: Millis,
    pub(crate) client: usize,
    pub(crate) node: usize,
    pub(crate) keys: Arc<[Arc<str>]>,
    pub(crate) role: Role,
    /// It is an acquire that sets the key of a held lease again after a restart.
    pub(crate) is_restore: bool,
    /// Whether the reply was a yes.
    pub(crate) is_done: bool,
    /// The tokens that the keys had before.
    pub(crate) found: Vec<Token>,
    pub(crate) link: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Acquire,
    RaiseCounter,
    Extend,
    Delete,
    /// Keeps the keys for this long.
    DelayedRelease(Millis),
    /// Puts the ticket back for this long, after a take-over that no replica has confirmed.
    ReturnTicket(Millis),
}

impl Role {
    pub(crate) const fn releases(self) -> bool {
        matches!(
            self,
            Self::Delete | Self::DelayedRelease(_) | Self::ReturnTicket(_)
        )
    }
}

/// A lease that a caller got.
pub(crate) struct LeaseRecord {
    pub(crate) client: usize,
    /// Whether it is one of the leases of `Locks`.
    pub(crate) is_part: bool,
    pub(crate) resources: Vec<Arc<str>>,
    pub(crate) config: Config,
    /// When a majority had granted it.
    pub(crate) granted_at: Millis,
    pub(crate) received_at: Millis,
    /// The end of the validity that its caller has read last.
    pub(crate) valid_until: Millis,
    /// When the work of its caller ended.
    pub(crate) ended_at: Option<Millis>,
    /// Whether its caller keeps the keys after its work: it hands the lease over, or stalls.
    pub(crate) is_kept: bool,
    /// Until when the resources must stay locked after the release.
    pub(crate) kept_until: Millis,
}

impl History {
    pub(crate) fn commands_of(&self, token: Token) -> impl Iterator<Item = &Executed> + Clone {
        self.commands.get(&token).into_iter().flatten()
    }

    /// Returns the acquires that have stored this token.
    pub(crate) fn grants(&self, token: Token) -> impl Iterator<Item = &Executed> + Clone {
        self.commands_of(token)
            .filter(|command| command.role == Role::Acquire && command.is_done)
    }

    /// Counts the acquires that were sent from this time on, and have stored any token.
    pub(crate) fn grants_since(&self, since: Millis) -> usize {
        let grants = self.commands.keys().flat_map(|token| self.grants(*token));
        grants.filter(|grant| grant.written_at >= since).count()
    }

    /// Returns the token of the lease that has stored this value.
    pub(crate) fn origin(&self, value: Token) -> Token {
        self.replaced.get(&value).copied().unwrap_or(value)
    }
}

/// Shows four digits that differ from lease to lease, and two that differ from attempt to attempt.
pub(crate) struct Short(pub(crate) Token);

impl fmt::Display for Short {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [lease @ .., _, _, _, attempt] = self.0.as_bytes();
        let sum = lease.iter().fold(0_u16, |sum, byte| {
            sum.wrapping_mul(251).wrapping_add(u16::from(*byte))
        });
        write!(f, "{sum:04x}.{attempt:02x}")
    }
}
