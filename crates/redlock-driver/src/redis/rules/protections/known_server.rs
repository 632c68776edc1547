//! Keeps what a server has told about itself, and when a command that it has refused is sent again.

use std::time::Duration;

use redlock_core::Instant;

use crate::redis::codec::{Replication, ReplicationIds, ServerState, Support};

/// The server of the current connection, and when a command that it has refused is sent again.
#[derive(Default)]
pub(super) struct KnownServer {
    state: ServerState,
    info_from: Instant,
    wait_from: Instant,
    /// From when a dial asks a peer again that has closed the connection at its query.
    dial_query_from: Instant,
    has_replied_to_info: bool,
    replicated: Replicated,
}

/// Whether a failover can happen.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Replicated {
    #[default]
    Unknown,
    No,
    /// The server has a replica. Or it has a backlog, and this client has seen a replica or the
    /// server was promoted.
    Yes,
}

impl KnownServer {
    #[inline]
    pub(super) const fn state(&self) -> &ServerState {
        &self.state
    }

    /// Lets a new connection try each command, because a permission may have been granted.
    pub(super) const fn on_dialled(&mut self) {
        self.info_from = Instant::EPOCH;
        self.wait_from = Instant::EPOCH;
    }

    pub(super) const fn on_info_reply(&mut self) {
        self.has_replied_to_info = true;
    }

    /// Returns whether the peer may be a proxy that closes its connections at `INFO`.
    pub(super) const fn may_be_proxy(&self) -> bool {
        !self.has_replied_to_info
    }

    /// Takes the reply to a query.
    pub(super) fn on_reply(&mut self, now: Instant, reply: ServerState) {
        let has_facts = reply.replication.is_some() || reply.memory.is_some();
        let is_useless = reply.info == Support::Works && !has_facts;

        if is_useless || reply.info.refusal().is_some() {
            self.info_from = now.saturating_add(RETRY_INTERVAL);
        }
        if reply.wait.refusal().is_some() {
            self.wait_from = now.saturating_add(RETRY_INTERVAL);
        }
        if reply.info == Support::Closes {
            self.dial_query_from = now.saturating_add(RETRY_INTERVAL);
        }
        if let Some(list) = reply.list_of_primary() {
            self.replicated = self.judge_list(list, reply.replication_ids.as_ref());
        }
        self.state.update(reply);
    }

    fn judge_list(&self, list: &Replication, ids: Option<&ReplicationIds>) -> Replicated {
        // While the first replica of a lone server waits for its copy, no protection has ended.
        let is_returning = list.count_syncing() > 0 && self.replicated != Replicated::No;
        let is_expected = list.in_cluster > 0 || list.has_failed_replica;
        let has_replica = list.has_online_replica() || is_returning || is_expected;

        // A backup leaves a backlog too, so that alone is no sign of a replica.
        let has_seen_replica = self.has_had_replica();
        let has_had_replica = match ids {
            Some(ids) => ids.has_backlog() && (has_seen_replica || ids.was_promoted()),
            None => has_seen_replica,
        };

        if has_replica || has_had_replica {
            Replicated::Yes
        } else {
            Replicated::No
        }
    }

    /// Notes that another connection of the manager has seen a replica.
    pub(super) const fn expect_replica(&mut self) {
        self.replicated = Replicated::Yes;
    }

    pub(super) const fn replicated(&self) -> Replicated {
        self.replicated
    }

    /// Returns whether the server has a replica, or has had one.
    pub(super) const fn has_had_replica(&self) -> bool {
        matches!(self.replicated, Replicated::Yes)
    }

    /// Returns from when `INFO` may follow requests. A dial must try it first, because some proxies
    /// close the connection at it.
    pub(super) const fn info_from(&self) -> Option<Instant> {
        match self.state.info {
            Support::NotAsked | Support::Closes => None,
            Support::Works | Support::Failed(_) | Support::Refused(_) => Some(self.info_from),
        }
    }

    /// Returns whether a dial may ask the server. Two connections that break by chance look like a
    /// proxy that closes them, so that verdict does not last.
    pub(super) fn may_query_in_dial(&self, now: Instant) -> bool {
        now >= self.dial_query_from
    }

    /// Returns from when writes may wait for a replica.
    pub(super) const fn wait_from(&self) -> Instant {
        self.wait_from
    }
}

/// The pause after a refusal. Each one adds to the server's `ACL LOG`.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use redlock_core::{Reply, ServerError};

    use super::*;
    use crate::redis::rules::testing::{at, server_state};

    fn refusal() -> Reply {
        Reply::Error(ServerError::new("NOPERM", "no permissions"))
    }

    #[test]
    fn info_follows_requests_only_after_a_reply_to_a_dial() {
        let mut server = KnownServer::default();
        assert_eq!(server.info_from(), None);

        server.on_reply(at(5), server_state("role:master"));
        assert_eq!(server.info_from(), Some(Instant::EPOCH));
    }

    #[test]
    fn refused_commands_are_sent_again_after_a_minute_or_a_dial() {
        let mut reply = ServerState::default();
        reply.add_info(&refusal());
        reply.wait = Support::of_wait(&refusal());

        let mut server = KnownServer::default();
        server.on_reply(at(5), reply);
        assert_eq!(server.info_from(), Some(at(60_005)));
        assert_eq!(server.wait_from(), at(60_005));

        server.on_dialled();
        assert_eq!(server.info_from(), Some(Instant::EPOCH));
        assert_eq!(server.wait_from(), Instant::EPOCH);
    }

    #[test]
    fn peer_that_has_closed_the_connection_is_asked_by_a_dial_after_a_minute() {
        let reply = ServerState {
            info: Support::Closes,
            ..ServerState::default()
        };
        let mut server = KnownServer::default();
        server.on_reply(at(5), reply);
        server.on_dialled();

        assert_eq!(server.info_from(), None);
        assert!(!server.may_query_in_dial(at(60_004)));
        assert!(server.may_query_in_dial(at(60_005)));
    }

    #[test]
    fn info_without_replicas_or_memory_is_asked_for_once_a_minute() {
        let mut server = KnownServer::default();
        server.on_reply(at(5), server_state("proxy_version:1"));
        assert_eq!(server.info_from(), Some(at(60_005)));
    }
}
