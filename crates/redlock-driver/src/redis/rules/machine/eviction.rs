//! The steps that take no grant from a server that is evicting keys.

use redlock_core::{Fault, Instant, Reply};

use super::NodeMachine;
use crate::redis::codec::{Memory, ServerState};
use crate::redis::rules::pipeline::{Batch, EndedTry, Topics};
use crate::redis::rules::requests::waiting::WaitingCursor;
use crate::request::Request;

impl<S> NodeMachine<S> {
    #[inline]
    pub(super) fn can_evict(&self) -> bool {
        self.evictable_memory().is_some()
    }

    /// Returns the memory of a server that can evict keys, unless the user allows that.
    #[inline]
    pub(super) fn evictable_memory(&self) -> Option<&Memory> {
        self.eviction.as_ref()?;
        self.server.state().evictable_memory()
    }

    /// Returns until when grants wait after an eviction at an unknown time. At a full server they
    /// fail instead.
    pub(super) fn eviction_wait(&self) -> Option<Instant> {
        let until = self.eviction.as_ref()?.wait_until()?;
        let may_grant = self.can_evict() && !self.server.state().is_full();
        may_grant.then_some(until)
    }

    /// Takes the reply to a question about evictions.
    #[inline]
    pub(super) fn watch_evictions(&mut self, now: Instant, is_current: bool, reply: &ServerState) {
        let Some(eviction) = &mut self.eviction else {
            return;
        };
        if !is_current {
            return eviction.on_late_count(now, reply.evicted_keys.unwrap_or(0));
        }

        let Some(has_grown) = eviction.on_reply(now, reply) else {
            return;
        };
        self.watches.on_count(now, has_grown);

        // The calls that wait for the end of the evictions fail at their next attempt.
        if has_grown {
            self.wake_guarded_calls();
        }
    }

    /// Turns the yes of a server that evicts into a fault. The lease then deletes its key.
    pub(super) fn judge_grant(&self, written_at: Instant, ended: EndedTry<S>) -> EndedTry<S> {
        let request = &ended.entry().request;
        let is_granted = match ended.reply() {
            Ok(Reply::Error(_)) | Err(_) => false,
            Ok(reply) => !(request.description.is_taken)(reply),
        };

        let eviction = self.eviction.as_ref();
        match eviction.and_then(|it| it.refusal(written_at, self.server.state(), request)) {
            Some(cause) if is_granted => ended.replace(Fault::Unknown(cause)),
            _ => ended,
        }
    }

    /// Fails the waiting requests that the server must not get, if its memory was read recently.
    #[inline(never)]
    pub(super) fn refuse_while_evicting(&mut self, now: Instant) {
        let mut cursor = WaitingCursor::default();
        while let Some(eviction) = self.eviction.as_ref().filter(|it| it.is_recent(now))
            && self.can_evict()
        {
            let server = self.server.state();
            let fault_of = |it: &Request| eviction.refusal(now, server, it).map(Fault::NotExecuted);
            match self.waiting.fail_next(&mut cursor, fault_of) {
                Some(ended) => self.finish(now, ended),
                None => break,
            }
        }
    }

    /// Returns whether the memory must be read before the waiting requests are written.
    #[inline(never)]
    pub(super) fn must_read_memory(&self, now: Instant) -> bool {
        let Some(eviction) = &self.eviction else {
            return false;
        };
        let mut requests = self.waiting.entries().iter().map(|entry| &entry.request);
        !eviction.is_recent(now)
            && requests.any(|it| eviction.needs_recent_reply(now, self.server.state(), it))
    }

    /// Returns a batch that reads the memory, and that the waiting requests do not pass.
    pub(super) fn read_memory(&mut self, now: Instant) -> Option<Batch> {
        // The refusal after a promotion ends by the offset of the server.
        let is_just_promoted = self.server.state().is_just_promoted == Some(true);
        let further = if is_just_promoted {
            Topics::REPLICATION
        } else {
            Topics::NONE
        };

        let connection = self.connections.current_mut()?;
        connection.ask_before_requests(now, Topics::EVICTION | further)
    }
}
