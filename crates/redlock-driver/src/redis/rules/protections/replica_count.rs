//! Counts the replicas of a primary with `WAIT`, if `INFO` is forbidden or does not list them.
//!
//! From Redis 7.2 on, a `WAIT` covers only the writes of its own connection. So on a new one it
//! counts all replicas that are online, at once. On earlier versions it covers the writes of all
//! clients, and a replica counts only after it has been asked to acknowledge these. So it is on
//! Upstash, which reports a later version, and has no section on replication in its `INFO`.

use std::time::Duration;

use redlock_core::Reply;

use crate::redis::codec::{
    Greeting, ListSource, PackedPipeline, Replication, RunReply, ServerState, Support,
};

/// How much time a dial has for the count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CountScope {
    Whole,
    /// Leases are held. If the server has restarted, their restores cannot wait.
    UnlessRestarted,
}

/// The query of a count that is sent next.
#[derive(Clone, Copy)]
pub(crate) enum ReplicaCount {
    /// `HELLO` for the version, and a `WAIT` that does not block.
    Quick { may_wait: bool },
    /// A `WAIT` for one replica.
    Waiting,
}

impl ReplicaCount {
    pub(crate) const AT_ONCE: Self = Self::Quick { may_wait: false };

    /// Reads the replies to [`AT_ONCE`](Self::AT_ONCE). Returns `None` unless they count all replicas
    /// that are online.
    pub(crate) fn all_online(replies: &[Reply]) -> Option<usize> {
        match replies {
            [hello, Reply::Int(count)] if counts_all(hello) => usize::try_from(*count).ok(),
            _ => None,
        }
    }

    /// Returns the first query, if a dial with this result needs one.
    pub(super) fn for_dial(scope: Option<CountScope>, greeting: &Greeting) -> Option<Self> {
        let scope = scope?;
        let may_have_restarted = match &greeting.run {
            RunReply::Known(report, _) => !report.is_marked,
            RunReply::Unsupported => false,
            RunReply::Unavailable(_) => return None,
        };

        let may_wait = scope == CountScope::Whole || !may_have_restarted;
        let is_needed = greeting.server.hides_replicas();
        is_needed.then_some(Self::Quick { may_wait })
    }

    pub(crate) fn pack(self, out: &mut PackedPipeline) {
        match self {
            Self::Quick { .. } => {
                out.push([&b"HELLO"[..]], 0);
                out.push([&b"WAIT"[..], b"0", b"1"], 0);
            }
            Self::Waiting => out.push([&b"WAIT"[..], b"1", WAIT_MILLIS], 0),
        }
    }

    /// Returns for how long the server may block the query.
    pub(super) const fn longest_wait(self) -> Duration {
        match self {
            Self::Quick { .. } => Duration::ZERO,
            Self::Waiting => LONGEST_WAIT,
        }
    }

    /// Adds the replies to what is known of the server. Returns the next query, if there is one.
    pub(super) fn on_replies(self, replies: &[Reply], server: &mut ServerState) -> Option<Self> {
        let wait = replies.last()?;
        server.add_wait(wait);
        let Reply::Int(count) = *wait else {
            return None;
        };
        let count = usize::try_from(count).unwrap_or(0);

        // The version says how `WAIT` works only on Redis itself, whose `INFO` tells the role.
        let is_other_product = server.info == Support::Works && server.replication.is_none();
        let has_counted_all = !is_other_product && replies.first().is_some_and(counts_all);

        let source = match self {
            Self::Quick { .. } if has_counted_all => ListSource::Counted,
            Self::Quick { may_wait: true } if count == 0 => return Some(Self::Waiting),
            Self::Quick { .. } | Self::Waiting => ListSource::PartlyCounted,
        };
        server.replication = Some(Replication::counted(count, source));
        None
    }
}

/// Returns whether the reply to `HELLO` has a version from 7.2 on.
fn counts_all(hello: &Reply) -> bool {
    version_in(hello).is_some_and(|version| version >= (7, 2))
}

fn version_in(hello: &Reply) -> Option<(u32, u32)> {
    let Reply::Array(fields) = hello else {
        return None;
    };
    let version = fields.chunks(2).find_map(|field| match field {
        [Reply::Text(name), Reply::Text(value)] if **name == *b"version" => Some(value),
        _ => None,
    })?;

    let mut numbers = str::from_utf8(version).ok()?.split('.');
    let major = numbers.next()?.parse().ok()?;
    let minor = numbers.next()?.parse().ok()?;
    Some((major, minor))
}

/// The round trip to a replica on another continent.
const WAIT_MILLIS: &[u8] = b"200";

/// The same, and the interval in which an idle server checks that timeout.
const LONGEST_WAIT: Duration = Duration::from_millis(300);
