//! The steps that take no grant from a server that is evicting keys.

use std::collections::VecDeque;

use redlock_core::{Cause, Fault, Instant, Reply};

use super::NodeMachine;
use crate::redis::codec::Memory;
use crate::redis::rules::pipeline::{Batch, EndedTry};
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

    fn eviction_refusal(&self, now: Instant, request: &Request) -> Option<Cause> {
        let memory = self.evictable_memory()?;
        self.eviction.as_ref()?.refusal(now, memory, request)
    }

    /// Turns the yes of a server that evicts into a fault. The lease then deletes its key.
    pub(super) fn judge_grant(&self, now: Instant, ended: EndedTry<S>) -> EndedTry<S> {
        let request = &ended.entry().request;
        let is_granted = match ended.reply() {
            Ok(Reply::Error(_)) | Err(_) => false,
            Ok(reply) => !(request.description.is_taken)(reply),
        };

        match self.eviction_refusal(now, request) {
            Some(cause) if is_granted => ended.replace(Fault::Unknown(cause)),
            _ => ended,
        }
    }

    /// Fails the waiting requests that the server must not get, if its memory was read recently.
    #[inline(never)]
    pub(super) fn refuse_while_evicting(&mut self, now: Instant) {
        let mut cursor = WaitingCursor::default();
        while let Some(eviction) = self.eviction.as_ref().filter(|it| it.is_recent(now))
            && let Some(memory) = self.server.state().evictable_memory()
        {
            let fault_of = |it: &Request| eviction.refusal(now, memory, it).map(Fault::NotExecuted);
            match self.waiting.fail_next(&mut cursor, fault_of) {
                Some(ended) => self.finish(now, ended),
                None => break,
            }
        }
    }

    /// Returns whether the memory must be read before the waiting requests are written.
    #[inline(never)]
    pub(super) fn must_read_memory(&self, now: Instant) -> bool {
        let (Some(eviction), Some(memory)) = (&self.eviction, self.evictable_memory()) else {
            return false;
        };
        let mut requests = self.waiting.entries().iter().map(|entry| &entry.request);
        !eviction.is_recent(now) && requests.any(|it| eviction.needs_recent_reply(now, memory, it))
    }

    /// Returns a batch that reads the memory, and that the waiting requests do not pass.
    pub(super) fn read_memory(&mut self, now: Instant) -> Option<Batch> {
        let connection = self.connections.current_mut()?;
        if !connection.can_write(1) {
            return None;
        }

        connection.plan_memory_query();
        connection.write(now, &mut VecDeque::new())
    }
}
