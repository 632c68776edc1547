//! Asks each sentinel that a client could reach what it monitors.
//!
//! A group follows only one sentinel for each host of the URL, and those that this one knows. So it
//! does not see sentinels behind one name that know nothing of each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::Sentinels;
use super::replies::InstanceFields;
use super::rules::roster::MAX_SENTINELS;
use super::rules::survey::Survey;
use super::rules::{Listing, Monitoring};
use crate::redis::connect::{Attempt, Server, query_each_address};
use crate::redis::socket::{Connect, PushSender};
use crate::runtime::timeout::timeout_at;

/// What one sentinel has replied.
struct SurveyReply {
    monitoring: Monitoring,
    listing: Listing,
    /// The sentinel, with the login that has worked.
    server: Server,
}

impl Sentinels {
    /// Asks the sentinels behind the URL, and then their peers, on new connections. Leaves out
    /// those that fail, or take longer than `timeout`.
    pub(crate) async fn survey(&self, runtime: &impl Connect, timeout: Duration) -> Survey {
        let deadline = runtime.now().saturating_add(timeout);
        let ask = |sentinel, attempt| self.survey_one(runtime, sentinel, attempt);
        let mut replies = query_each_address(runtime, &self.0.sentinels, deadline, ask).await;

        let deadline = runtime.now().saturating_add(timeout);
        let ask_peer = |(name, peer): (Arc<str>, Server)| async move {
            let reply = self.survey_one(runtime, &peer, Attempt::until(deadline));
            Some((name, timeout_at(runtime, deadline, reply).await??))
        };
        let peers = self.other_peers(&replies).into_iter().take(MAX_SENTINELS);
        let of_peers = join_all(peers.map(ask_peer)).await;
        replies.extend(of_peers.into_iter().flatten());

        let sentinels = replies.into_iter().map(|(name, it)| (name, it.monitoring));
        Survey::new(sentinels.collect())
    }

    async fn survey_one(
        &self,
        runtime: &impl Connect,
        sentinel: &Server,
        attempt: Attempt,
    ) -> Option<SurveyReply> {
        let pushes = PushSender::new(drop);
        let (opened, first) = self.open(runtime, sentinel, &attempt, &pushes).await.ok()?;
        let state: InstanceFields = opened.query(&["MASTER", &self.0.service]).await.ok()?;

        Some(SurveyReply {
            monitoring: state.to_monitoring()?,
            listing: first.reply.listing?,
            server: opened.server,
        })
    }

    /// Returns the listed sentinels that were not asked yet, and are not reported as down.
    fn other_peers(&self, replies: &[(Arc<str>, SurveyReply)]) -> BTreeMap<Arc<str>, Server> {
        let ids: Vec<_> = replies.iter().flat_map(|(_, it)| &it.listing.id).collect();

        let mut peers = BTreeMap::new();
        for (_, reply) in replies {
            for peer in reply.listing.peers.iter().flatten() {
                if peer.is_down || ids.contains(&&peer.id) {
                    continue;
                }
                if let Ok(server) = reply.server.announced(&peer.host, peer.port, self.hosts()) {
                    peers.insert(peer.name(), server);
                }
            }
        }

        // If a host of the URL is silent, it must not be awaited a second time.
        for name in self.names() {
            peers.remove(&name);
        }
        peers
    }
}
