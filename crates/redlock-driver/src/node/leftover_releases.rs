//! Sends the releases that stopped runtimes have left to a node.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use redlock_core::Reply;

use super::Node;
use super::backend::SendAsScript;
use crate::request::{LeftoverReleases, Request};
use crate::runtime::Runtime;

impl Node {
    /// Keeps a release that no runtime can send, until the manager is closed.
    pub(crate) fn keep_release(&self, release: Request) {
        if let Some(claims) = self.peek_services().as_claims() {
            claims.keep_release(&release);
        } else if let Some(leftovers) = self.leftover_releases() {
            leftovers.add(release);
        }
    }

    /// Sends the leftover releases that `select` returns on this runtime, and removes those that the
    /// server confirms.
    pub(crate) async fn send_leftover_releases<I: IntoIterator<Item = (u64, Request)>>(
        &self,
        runtime: &impl Runtime,
        timeout: Duration,
        select: impl FnOnce(&LeftoverReleases) -> I,
    ) {
        let claims = self.peek_services().as_claims();
        let node = claims.map_or(self, SendAsScript::node);
        let Some(leftovers) = node.leftover_releases() else {
            return;
        };

        let send = |(number, release): (u64, Request)| async move {
            let now = runtime.now();
            let mut release = release.to_release_at(now);
            release.deadline = now.saturating_add(timeout);

            if let Ok(Reply::Int(_)) = node.send_and_wait(&release).await {
                leftovers.remove(number);
            }
        };
        stream::iter(select(leftovers))
            .for_each_concurrent(MAX_IN_FLIGHT, send)
            .await;
    }

    /// Returns the leftover releases of the node and its queues, or `None` in a forked child.
    pub(crate) fn leftover_releases(&self) -> Option<&LeftoverReleases> {
        Some(self.inner.peek()?.leftover_releases())
    }
}

/// A node refuses requests if too many have no reply.
const MAX_IN_FLIGHT: usize = 256;
