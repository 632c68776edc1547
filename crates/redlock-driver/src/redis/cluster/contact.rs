//! Finds out whether a primary is on the majority's side of any partition, and which of its
//! replicas are there too.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use redlock_core::{CauseKind, Instant, Reply};

use super::members::Members;
use crate::redis::codec::{Mark, PackedPipeline};
use crate::redis::connect::{Attempt, call};
use crate::redis::slot_rules::SlotMap;
use crate::redis::socket::Connect;
use crate::runtime::timeout;

/// The result of a query to which a majority of the primaries has replied.
pub(crate) struct Contact {
    /// How many replicas of the primary have replied, if they were asked.
    pub(crate) replicas: Option<usize>,
}

/// Asks the members that `primary` lists, each on a new connection. Returns `None` unless a
/// majority of the primaries replies, and lists it as a primary.
pub(crate) async fn find_contact<R: Connect>(
    runtime: &R,
    members: &Members,
    primary: &str,
    asks_replicas: bool,
) -> Option<Contact> {
    let begun = runtime.now();
    let mut query = Query {
        runtime,
        members,
        deadline: begun.saturating_add(PRIMARY_TIMEOUT),
    };
    let map = query.map_of(primary).await?;

    // The other members are about as far away as this one.
    let took = runtime.now().saturating_since(begun);
    query.deadline = runtime.now().saturating_add(MIN_TIMEOUT.max(3 * took));
    let replicas = async {
        if !asks_replicas {
            return None;
        }
        let replies = map.replicas_of(primary).map(|it| query.replies(it));
        let replies = join_all(replies).await;
        Some(replies.into_iter().filter(|replies| *replies).count())
    };

    let (has_majority, replicas) = join(query.has_majority(&map, primary), replicas).await;
    has_majority.then_some(Contact { replicas })
}

struct Query<'a, R> {
    runtime: &'a R,
    members: &'a Members,
    deadline: Instant,
}

impl<R: Connect> Query<'_, R> {
    /// Returns whether a majority of the primaries in its own `map` lists `primary` as one of them.
    async fn has_majority(&self, map: &SlotMap, primary: &str) -> bool {
        let majority = map.primaries().count() / 2 + 1;
        let others = map.primaries().filter(|it| ***it != *primary);
        let mut votes: FuturesUnordered<_> = others.map(|it| self.map_of(it)).collect();

        let mut agreeing = usize::from(map.is_primary(primary));
        while agreeing < majority {
            match votes.next().await {
                Some(Some(other)) if other.has_primary_of(map, primary) => agreeing += 1,
                Some(_) => {}
                None => return false,
            }
        }
        true
    }

    async fn map_of(&self, member: &str) -> Option<SlotMap> {
        let attempt = Attempt::until(self.deadline);
        let reply = self.members.ask(self.runtime, member, &attempt);
        let reply = timeout::timeout_at(self.runtime, self.deadline, reply).await?;
        reply.ok().map(|(_, map)| map)
    }

    /// Returns whether a member replies, if only with a refusal. One that runs a script or loads its
    /// data does not count, because it cannot be promoted any more than a frozen one.
    async fn replies(&self, member: &Arc<str>) -> bool {
        let attempt = Attempt::until(self.deadline);
        let refusal = async {
            let (connection, _) = self.members.ask(self.runtime, member, &attempt).await?;

            // `CLUSTER SLOTS` works during a load. The user of the manual may not send `PING`.
            let mut read = PackedPipeline::default();
            Mark::plain().pack_read(&mut read);
            match call(&connection, read).await.as_deref() {
                Ok([Reply::Error(error)]) => Err(error.to_cause()),
                _ => Ok(()),
            }
        };

        match timeout::timeout_at(self.runtime, self.deadline, refusal).await {
            Some(Ok(())) => true,
            Some(Err(cause)) if matches!(cause.code(), Some("BUSY" | "LOADING")) => false,
            Some(Err(cause)) => cause.kind() == CauseKind::Rejected || cause.code().is_some(),
            None => false,
        }
    }
}

/// How long the primary itself may take.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the other members may take at least. Calls wait this long for a frozen replica.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
