//! The steps that keep writes from a server that has said that it is a replica.
//!
//! With `replica-read-only no`, a replica executes writes, and no other server gets them. So the
//! node fails them as a read-only replica would, and dials again. Reads go on.

use redlock_core::{Fault, Instant, Reply, ServerError};

use super::NodeMachine;
use crate::redis::codec::Support;
use crate::redis::rules::outbox::LeaveReason;
use crate::redis::rules::pipeline::{Batch, EndedTry, Pipeline, Topics};
use crate::request::Request;

impl<S> NodeMachine<S> {
    /// Returns whether writes wait for a server that has said that it is a replica.
    #[inline]
    pub(super) fn has_writes_for_replica(&self) -> bool {
        let is_replica = self.connections.current().is_some_and(Pipeline::is_replica);
        let mut requests = self.waiting.entries().iter().map(|entry| &entry.request);
        is_replica && requests.any(may_write)
    }

    /// Returns a batch that asks for the role again, because the server may have been promoted.
    #[cold]
    pub(super) fn ask_for_role(&mut self, now: Instant) -> Option<Batch> {
        let server = self.server.state();
        let has_info = matches!(server.info, Support::Works | Support::Failed(_));
        let has_role_in_info = has_info && !server.hides_replicas();

        // A replica refuses `WAIT`.
        let topics = if has_role_in_info {
            Topics::REPLICATION
        } else {
            Topics::NONE
        };
        self.connections
            .current_mut()?
            .ask_before_requests(now, topics)
    }

    /// Fails the waiting writes if the server has just said that it is a replica.
    pub(super) fn refuse_on_replica(&mut self, now: Instant) {
        if !self.has_writes_for_replica() {
            return;
        }

        // A server that is busy has not told its role, and may have been promoted.
        let error = read_only();
        let cause = match &self.server.state().info {
            Support::Failed(cause) => cause.clone(),
            _ => error.to_cause(),
        };

        self.fail_waiting(now, &cause, may_write);
        self.on_server_reply(now, &Reply::Error(error));
    }

    /// Turns the reply of a replica to a write into a fault. The lease then deletes its key.
    #[cold]
    pub(super) fn judge_by_role(
        &mut self,
        now: Instant,
        generation: u64,
        ended: EndedTry<S>,
    ) -> EndedTry<S> {
        let is_executed = !matches!(ended.reply(), Ok(Reply::Error(_)) | Err(_));
        if !is_executed || !may_write(&ended.entry().request) {
            return ended;
        }

        let error = read_only();
        let fault = Fault::Unknown(error.to_cause());
        if self.connections.is_current(generation) {
            self.on_server_reply(now, &Reply::Error(error));
        }
        ended.replace(fault)
    }

    /// Lets the requests wait for a new connection, because the replica of this one was promoted.
    /// Only a dial applies the restart guard, and counts the replicas for a user without `INFO`.
    #[cold]
    pub(super) fn on_promoted(&mut self, now: Instant, generation: u64) {
        if self.phase.is_up() && self.connections.is_current(generation) {
            self.connect(now);
            self.leave(now, LeaveReason::Replaced);
            self.wake_for_waiting();
        }
    }
}

fn may_write(request: &Request) -> bool {
    request.is_write() || request.is_claim()
}

fn read_only() -> ServerError {
    ServerError::new("READONLY", "the server is a replica")
}
