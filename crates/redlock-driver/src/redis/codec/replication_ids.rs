//! Reads from `INFO` where the data of a primary comes from, to tell the current one of two.

use std::sync::Arc;
use std::time::Duration;

use super::info::{InfoFields, UPTIME};

/// The place of a primary among those that have followed each other.
#[derive(Clone, Debug)]
pub(crate) struct ReplicationIds {
    /// The id of its replication stream.
    id: Arc<str>,
    /// The id of the stream that it got as a replica, if it was promoted in this run.
    promoted_from: Option<Arc<str>>,
    uptime: Duration,
    /// It has had a replica within `repl-backlog-ttl`, or was one.
    has_backlog: bool,
    /// How often a replica has connected to it.
    syncs: u64,
    is_loading: bool,
}

impl ReplicationIds {
    /// Reads the default sections of `INFO`. Returns `None` if the server lacks their fields.
    pub(super) fn from_info(fields: InfoFields<'_>) -> Option<Self> {
        let id = fields.get("master_replid")?;
        let previous_id = fields.get("master_replid2")?;
        let uptime = fields.get(UPTIME)?.parse().ok()?;

        // From Redis 7 on, a server that has started from a snapshot has a previous id too. Earlier
        // versions lack the count of bytes.
        let has_previous = previous_id.bytes().any(|digit| digit != b'0');
        let was_replica = fields.get("total_net_repl_input_bytes") != Some("0");
        let full_syncs = fields.number("sync_full");

        Some(Self {
            id: id.into(),
            promoted_from: (has_previous && was_replica).then(|| previous_id.into()),
            uptime: Duration::from_secs(uptime),
            has_backlog: fields.number("repl_backlog_active") > 0,
            syncs: full_syncs.saturating_add(fields.number("sync_partial_ok")),
            is_loading: fields.number("loading") > 0,
        })
    }

    pub(crate) const fn id(&self) -> &Arc<str> {
        &self.id
    }

    pub(crate) const fn was_promoted(&self) -> bool {
        self.promoted_from.is_some()
    }

    pub(crate) const fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    pub(crate) const fn is_loading(&self) -> bool {
        self.is_loading
    }

    /// Returns whether a replica has connected since this earlier report of the same server.
    pub(crate) const fn has_synced_since(&self, earlier: &Self) -> bool {
        self.syncs > earlier.syncs
    }

    /// Returns whether it has been started so recently that sentinels may not have demoted it yet.
    pub(crate) fn is_young(&self) -> bool {
        self.uptime < MAX_TIME_TO_DEMOTION
    }

    /// Returns whether it has been running for longer than this. The uptime may be a second too high.
    pub(crate) fn has_run_for(&self, time: Duration) -> bool {
        self.uptime.saturating_sub(Duration::from_secs(1)) > time
    }

    /// Returns whether it was promoted as a replica of the other primary.
    pub(crate) fn succeeds(&self, other: &Self) -> bool {
        self.promoted_from.as_ref() == Some(&other.id)
    }

    /// Returns whether clients must use it in place of another primary at the same address.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        if self.id == other.id || other.succeeds(self) {
            return false;
        }

        // A primary that has crashed starts again after the replica that is promoted in its place.
        self.succeeds(other) || self.uptime > other.uptime
    }

    /// Returns what the same server would report after this time.
    pub(crate) fn after(&self, time: Duration) -> Self {
        Self {
            uptime: self.uptime.saturating_add(time),
            ..self.clone()
        }
    }
}

/// Sentinels demote an old primary 10 to 20 s after its return.
const MAX_TIME_TO_DEMOTION: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(id: &str, previous: &str, uptime: u64, input_bytes: Option<u64>) -> ReplicationIds {
        let mut text =
            format!("master_replid:{id}\nmaster_replid2:{previous}\n{UPTIME}:{uptime}\n");
        if let Some(bytes) = input_bytes {
            text += &format!("total_net_repl_input_bytes:{bytes}\n");
        }
        ReplicationIds::from_info(InfoFields(&text)).unwrap()
    }

    #[track_caller]
    fn assert_replaces(current: &ReplicationIds, old: &ReplicationIds) {
        assert!(current.replaces(old));
        assert!(!old.replaces(current));
        assert!(!current.replaces(current));
    }

    #[test]
    fn promoted_replica_replaces_its_primary_although_that_is_older() {
        for input_bytes in [Some(5), None] {
            let promoted = ids("b", "a", 10, input_bytes);
            assert_replaces(&promoted, &ids("a", "000", 900, input_bytes));
        }
    }

    #[test]
    fn promoted_replica_replaces_a_primary_that_returns_after_a_crash() {
        let promoted = ids("b", "a", 900, Some(5));
        assert_replaces(&promoted, &ids("c", "000", 3, Some(0)));
        assert_replaces(&promoted, &ids("c", "a", 3, Some(0)));
    }

    #[test]
    fn server_from_a_snapshot_does_not_replace_the_primary_that_has_saved_it() {
        let copy = ids("b", "a", 3, Some(0));
        assert_replaces(&ids("a", "000", 900, Some(0)), &copy);
    }
}
