//! Connections for commands that do not belong to a lease: those of `verify`, and of the program.
//! There are no timeouts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use redlock_core::{Cause, CauseKind};

use super::Node;
use super::backend::Primaries;
use crate::redis::codec::ServerState;
use crate::redis::slot_rules::hash_slot;
use crate::redis::socket::AnyConnection;
use crate::redis::{Endpoint, Members, Sentinels, Split, SplitSearch};
use crate::request::Request;

impl Node {
    /// Says which of its sentinels cannot be asked.
    pub(crate) fn missing_sentinels(&self) -> Option<Cause> {
        self.sentinels()?.missing()
    }

    /// Returns the `down-after-milliseconds` of its sentinels, while they are followed.
    pub(crate) fn down_after(&self) -> Option<Duration> {
        self.sentinels()?.down_after()
    }

    /// Returns the priority of each replica that its sentinels list, while they are followed.
    pub(crate) fn replica_priorities(&self) -> Option<BTreeMap<Arc<str>, u32>> {
        self.sentinels()?.replica_priorities()
    }

    /// Returns whether it has the URL of a server, and not of sentinels or a cluster.
    pub(crate) fn has_plain_url(&self) -> bool {
        matches!(self.usable_endpoint(), Some(Endpoint::Server(_)))
    }

    /// Returns its sentinels. In a forked child it returns `None`, because their locks may be held
    /// for ever.
    fn sentinels(&self) -> Option<&Sentinels> {
        match self.usable_endpoint()? {
            Endpoint::Sentinel(sentinels) => Some(sentinels),
            _ => None,
        }
    }

    /// Finds out whether its clients can get different primaries, if the node has an address.
    pub(crate) async fn find_split(&self, search: SplitSearch) -> Option<Split> {
        let endpoint = self.usable_endpoint()?.clone();
        self.services().find_split(endpoint, search).await
    }

    /// Connects to the primary that has `key`. Not part of the API.
    #[doc(hidden)]
    pub async fn connect_for(&self, key: &str) -> Result<AnyConnection, Cause> {
        self.open(key)
            .ok_or_else(|| Cause::described(CauseKind::Rejected, "this is no Redis server"))?
            .await
    }

    /// Returns whether a server with this `INFO` grants a new client no lease, because it is
    /// evicting keys. Not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn shows_eviction(info: &str) -> bool {
        let mut state = ServerState::default();
        state.add_fields(info);
        state.is_full()
    }

    /// Connects to each primary, and returns them with their names. Not part of the API.
    #[doc(hidden)]
    pub async fn connect_to_primaries(
        &self,
    ) -> Result<Vec<(Arc<str>, Result<AnyConnection, Cause>)>, Cause> {
        let primaries = self.primaries().await?.into_iter();
        let connecting = primaries.map(|(name, connection)| async { (name, connection.await) });
        Ok(join_all(connecting).await)
    }

    /// Returns the primaries of a cluster, the one server of another Redis, and otherwise none.
    pub(crate) async fn primaries(&self) -> Result<Primaries, Cause> {
        if let Some(of_cluster) = self.services().primaries() {
            return of_cluster.await;
        }

        match self.open("") {
            Some(server) => Ok(vec![(Arc::clone(&self.name), server)]),
            None => Ok(Vec::new()),
        }
    }

    /// Returns for each primary the first of `keys` that it has.
    pub(crate) async fn key_for_each_primary(
        &self,
        keys: impl Iterator<Item = String>,
    ) -> Result<Vec<String>, Cause> {
        let primaries = self.primaries().await?.len();

        let mut found = BTreeMap::new();
        for key in keys {
            // A key of a slot without a primary is kept too, under `None`. The caller tests each
            // key with a write, and so finds that failure.
            found.entry(self.shard_of(&key)).or_insert(key);

            let is_one_server = self.members().is_none();
            let covered_primaries = found.keys().flatten().count();
            if is_one_server || covered_primaries >= primaries {
                break;
            }
        }
        Ok(found.into_values().collect())
    }

    /// Returns the name of the primary that has `key`, if the node is a cluster and that is known.
    pub(crate) fn shard_of(&self, key: &str) -> Option<Arc<str>> {
        self.members()?
            .map()
            .owner(hash_slot(key.as_bytes()))
            .cloned()
    }

    /// Does the same for the watch of a lease. That of a claim goes to the primary of its queue.
    pub(crate) fn shard_of_watch(&self, watch: &Request) -> Option<Arc<str>> {
        match self.services().as_claims() {
            Some(claims) => claims.node().shard_of(&claims.to_parked(watch.clone()).key),
            None => self.shard_of(&watch.key),
        }
    }

    /// Opens a connection, or returns that of the user. Returns `None` if the node is not a Redis
    /// server.
    pub(crate) fn open(
        &self,
        key: &str,
    ) -> Option<BoxFuture<'static, Result<AnyConnection, Cause>>> {
        self.services().open(key)
    }

    /// Returns the members of a cluster that is given by its address.
    fn members(&self) -> Option<&Members> {
        match (self.inner.get(), &self.endpoint) {
            (Some(_), Some(Endpoint::Cluster(members, _))) if self.is_cluster => Some(members),
            _ => None,
        }
    }
}
