//! Decides how the replicas are counted again while writes wait, if `INFO` does not list them.
//!
//! The `WAIT` behind a write cannot tell a replica that has stopped from a frozen one. `ROLE` can,
//! and so can a `WAIT` on a new connection from Redis 7.2 on.

use std::time::Duration;

use redlock_core::Instant;

use crate::redis::codec::{ListSource, Replication};
use crate::redis::rules::pipeline::query::{QueryReply, Topics};

/// The ways to count that one connection has.
#[derive(Default)]
pub(super) struct Recount {
    role: RoleCommand,
    /// From when a new connection may count. `None` if it would miss late replicas.
    connection_from: Option<Instant>,
    /// What a new connection has counted.
    counted: Option<usize>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum RoleCommand {
    #[default]
    Needless,
    /// The user may not send `INFO`.
    Wanted,
    Refused,
}

impl Recount {
    pub(super) fn uses_role(&self) -> bool {
        self.role == RoleCommand::Wanted
    }

    /// Returns whether a new connection is to count at this time.
    pub(super) fn take_connection(&mut self, now: Instant) -> bool {
        let is_due = self.connection_from.is_some_and(|from| now >= from);
        if !is_due || self.uses_role() {
            return false;
        }

        self.connection_from = Some(now.saturating_add(INTERVAL));
        true
    }

    pub(super) const fn on_counted(&mut self, count: usize) {
        self.counted = Some(count);
    }

    /// Takes a reply of the primary. Returns the list that a new connection has counted before it.
    ///
    /// That list waits for this reply, because the new connection may have led to the candidate of a
    /// primary that has failed.
    #[inline]
    pub(super) fn on_reply(&mut self, reply: &QueryReply) -> Option<Replication> {
        let list = reply.server.replication.as_ref();

        // Only Redis itself replies `NOPERM`. A proxy might close the connection at `ROLE`.
        let info_refusal = reply.server.info.refusal();
        let lacks_permission = info_refusal.is_some_and(|it| it.code() == Some("NOPERM"));
        if reply.asked.asks(Topics::COUNT) && list.is_none() {
            self.role = RoleCommand::Refused;
        } else if lacks_permission && self.role == RoleCommand::Needless {
            self.role = RoleCommand::Wanted;
        }

        if list.is_some_and(|it| it.source == ListSource::Counted) {
            self.connection_from.get_or_insert_default();
        }

        let count = self.counted.take()?;
        Some(Replication::counted(count, ListSource::Counted))
    }
}

/// With a replica that always lags, each client opens a connection this often.
const INTERVAL: Duration = Duration::from_secs(5);
