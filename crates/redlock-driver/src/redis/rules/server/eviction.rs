//! Decides whether a server is evicting keys, and therefore grants no lease.
//!
//! Such a server may have evicted the key of a holder, so a free key proves nothing. Its count of
//! evictions is read behind each batch with a grant, because tracking wakes a waiter at the moment of an eviction.

use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Instant};

use crate::redis::codec::{Memory, ServerState};
use crate::request::{Request, Role};

/// What a node knows of the memory of its server.
#[derive(Default)]
pub(crate) struct EvictionWatch {
    read_at: Instant,
    /// The replication id of the server, and the last number of keys that it has evicted.
    server: Option<Arc<str>>,
    evicted_keys: Option<u64>,
    /// When that number was last seen to grow.
    evicted_at: Option<Instant>,
}

impl EvictionWatch {
    /// Takes the reply to a question about the memory.
    pub(crate) fn on_reply(&mut self, now: Instant, state: &ServerState) {
        self.read_at = now;

        // The number of another server cannot be compared.
        if let Some(replication) = &state.replication
            && replication.id.is_some()
            && replication.id != self.server
        {
            self.server.clone_from(&replication.id);
            self.evicted_keys = None;
        }

        if let Some(evicted_keys) = state.evicted_keys {
            let before = self.evicted_keys.replace(evicted_keys);
            if before.is_some_and(|before| evicted_keys > before) {
                self.evicted_at = Some(now);
            }
        }
    }

    /// Returns why this request must not succeed, by the last reply.
    pub(crate) fn refusal(
        &self,
        now: Instant,
        memory: &Memory,
        request: &Request,
    ) -> Option<Cause> {
        if !is_at_risk(request, memory) {
            return None;
        }

        let span = request
            .ttl
            .map_or(SPAN_WITHOUT_TTL, |ttl| ttl.as_duration());
        let has_evicted = self
            .evicted_at
            .is_some_and(|at| now.saturating_since(at) < span);
        let is_near_limit = memory.used >= memory.limit - memory.limit / 10;

        // The text has no figures, so that the log takes each refusal for the same one.
        let reason = if is_near_limit {
            "its memory is over 90 % full"
        } else if has_evicted {
            "it has evicted keys within the ttl"
        } else {
            return None;
        };
        let detail = format!("{reason} (maxmemory-policy {})", memory.policy);
        Some(Cause::described(CauseKind::Evicting, detail))
    }

    /// Returns whether the last reply is recent enough to refuse requests without writing them.
    pub(crate) fn is_recent(&self, now: Instant) -> bool {
        now.saturating_since(self.read_at) < MAX_AGE
    }

    /// Returns whether this request must wait for a recent reply. The key of a refused acquire is
    /// deleted again, but an item would stay in its queue.
    pub(crate) fn needs_recent_reply(
        &self,
        now: Instant,
        memory: &Memory,
        request: &Request,
    ) -> bool {
        let is_item_at_risk = request.description.stores_item && is_at_risk(request, memory);
        is_item_at_risk || self.refusal(now, memory, request).is_some()
    }
}

/// Returns whether eviction can make the success of this request wrong.
fn is_at_risk(request: &Request, memory: &Memory) -> bool {
    // The keys of a queue have no expiry, so `volatile-*` spares them.
    let evicts_items = memory.policy.starts_with("allkeys");
    request.is_grant() && (request.role == Role::Acquire || evicts_items)
}

/// For how long after an eviction items are refused: the default ttl.
const SPAN_WITHOUT_TTL: Duration = Duration::from_secs(30);

const MAX_AGE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::rules::testing::{at, server_state};
    use crate::redis::testing::{delete, extend, set};

    fn state(id: &str, used: u64, evicted_keys: u64) -> ServerState {
        server_state(&format!(
            "role:master master_replid:{id} used_memory:{used} maxmemory:1000 \
             maxmemory_policy:volatile-lru evicted_keys:{evicted_keys}"
        ))
    }

    /// Returns whether a request is refused at this time, after replies that have come 10 ms apart.
    fn refuses(replies: &[ServerState], millis: u64, request: &Request) -> bool {
        let mut watch = EvictionWatch::default();
        for (number, reply) in (0..).zip(replies) {
            watch.on_reply(at(10 * number), reply);
        }

        let memory = replies.last().unwrap().evictable_memory().unwrap();
        watch.refusal(at(millis), memory, request).is_some()
    }

    #[test]
    fn acquire_is_refused_near_the_limit_of_a_server_that_evicts() {
        for (used, is_refused) in [(899, false), (900, true), (2_000, true)] {
            let replies = [state("a", used, 7)];
            assert_eq!(refuses(&replies, 0, &set(1, 900)), is_refused, "{used}");
            assert!(!refuses(&replies, 0, &extend(1, 900)));
            assert!(!refuses(&replies, 0, &delete(1, 900)));
        }
    }

    #[test]
    fn acquire_is_refused_for_its_ttl_after_an_eviction() {
        let replies = [state("a", 1, 7), state("a", 1, 8)];
        let ttl = set(1, 900).ttl.unwrap().as_millis();
        assert!(refuses(&replies, ttl + 9, &set(1, 900)));
        assert!(!refuses(&replies, ttl + 10, &set(1, 900)));
    }

    #[test]
    fn evictions_of_another_server_are_not_compared() {
        let replies = [state("a", 1, 0), state("b", 1, 500)];
        assert!(!refuses(&replies, 10, &set(1, 900)));
    }
}
