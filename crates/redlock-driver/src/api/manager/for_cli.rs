//! What the program `redlock` needs of a manager. Not part of the API.

use std::sync::Arc;

use futures_util::future::{join, join_all};
use redlock_core::{Cause, CauseKind, Error, Instant, Problem, Reply};

use super::Manager;
use crate::node::{Node, send_until_deadline};
use crate::request::{MANAGER_LEN, Request};
use crate::runtime::Runtime;

#[doc(hidden)]
impl<R: Runtime> Manager<R> {
    /// Puts `mark` into bytes 4 to 7 of all tokens. Call it before the first acquire. The first
    /// eight bytes only name the manager, so as many bytes as before are random for each lease.
    ///
    /// # Errors
    /// [`Error::NoRandomness`].
    pub fn mark_tokens(&self, mark: [u8; 4]) -> Result<(), Error> {
        let mut id = [0; MANAGER_LEN];
        let (random, marked) = id.split_at_mut(MANAGER_LEN - mark.len());
        self.runtime().fill_with_random(random)?;
        marked.copy_from_slice(&mark);
        self.acquirer().tokens().set_manager_id(id);
        Ok(())
    }

    /// Lets the limit of `acquire_within` end only the wait for a holder, and not that for a replica.
    pub fn outwait_replicas(&self) {
        self.acquirer().outwait_replicas();
    }

    /// Reads the clock of the events.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.runtime().now()
    }

    /// Returns why the node with this index connects with its previous credentials, if it does.
    #[must_use]
    pub fn credentials_failure(&self, node: usize) -> Option<Cause> {
        let node = self.nodes().get(node)?;
        let Some(endpoint) = node.usable_endpoint() else {
            return node.provider_failure(Problem::NoCredentials);
        };
        endpoint.settings().login.as_ref()?.failure()
    }

    /// Returns why the node with this index connects with its previous certificates, if it does.
    #[cfg(feature = "certificates")]
    #[must_use]
    pub fn certificates_failure(&self, node: usize) -> Option<String> {
        let node = self.nodes().get(node)?;
        let Some(endpoint) = node.usable_endpoint() else {
            return Some(node.provider_failure(Problem::NoCertificates)?.brief());
        };
        endpoint.settings().certificates.as_ref()?.failure()
    }

    /// Returns the replies of each node to `GET` and `PTTL`, within the operation timeout. It uses
    /// the connections of the leases, so a program that waits needs no further one. All nodes must
    /// be Redis servers.
    pub async fn read_key(&self, key: &str) -> Vec<(Result<Reply, Cause>, Result<Reply, Cause>)> {
        let key = Arc::<str>::from(key);
        let deadline = self.now().saturating_add(self.config().operation_timeout());
        let get = Request::read(Arc::clone(&key), deadline);
        let pttl = Request::time_left(key, deadline);

        let read_at = async |node| {
            // `PTTL` goes first, so that its reply does not wait behind a large value.
            let (mut ttl, value) =
                join(self.send_read(node, &pttl), self.send_read(node, &get)).await;

            // A value of more than 4 MiB closes the connection, which may fail both commands.
            let is_cut_off = |cause: &Cause| cause.kind() == CauseKind::Disconnected;
            if ttl.as_ref().is_err_and(is_cut_off) {
                ttl = self.send_read(node, &pttl).await;
            }
            (value, ttl)
        };
        join_all(self.nodes().iter().map(read_at)).await
    }

    /// Sends a request, and returns its reply, or why there is none by its deadline.
    async fn send_read(&self, node: &Node, request: &Request) -> Result<Reply, Cause> {
        let reply = send_until_deadline(self.runtime(), node, request).await;
        reply.map_err(|fault| node.explain_timeout(Some(&request.key), fault.cause().clone()))
    }
}
