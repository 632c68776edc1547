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
    /// `None` unless the server can evict keys.
    memory: Option<Memory>,
    read_at: Instant,
    /// The replication id of the server, and the last number of keys that it has evicted.
    server: Option<Arc<str>>,
    evicted_keys: Option<u64>,
    /// When that number was last seen to grow.
    evicted_at: Option<Instant>,
}

impl EvictionWatch {
    /// Takes the reply to a question about the memory.
    pub(super) fn on_reply(&mut self, now: Instant, state: &ServerState) {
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

        if state.memory.is_some() || state.refusal.is_some() {
            self.memory = state.memory.clone().filter(Memory::can_evict);
        }
    }

    /// Returns the memory of a server that can evict keys.
    #[inline]
    pub(super) const fn memory(&self) -> Option<&Memory> {
        self.memory.as_ref()
    }

    /// Returns why this request must not succeed, by the last reply.
    pub(super) fn refusal(&self, now: Instant, request: &Request) -> Option<Cause> {
        let memory = self.memory.as_ref()?;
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
    pub(super) fn is_recent(&self, now: Instant) -> bool {
        now.saturating_since(self.read_at) < MAX_AGE
    }

    /// Returns whether this request must wait for a recent reply. The key of a refused acquire is
    /// deleted again, but an item would stay in its queue.
    pub(super) fn needs_recent_reply(&self, now: Instant, request: &Request) -> bool {
        let Some(memory) = &self.memory else {
            return false;
        };
        let is_item_at_risk = request.description.stores_item && is_at_risk(request, memory);
        is_item_at_risk || self.refusal(now, request).is_some()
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
    use crate::redis::codec::Replication;
    use crate::redis::rules::testing::at;
    use crate::redis::testing::{delete, extend, set};

    fn state(policy: &str, used: u64, evicted_keys: u64) -> ServerState {
        ServerState {
            memory: Some(Memory {
                used,
                limit: 1_000,
                policy: policy.into(),
            }),
            evicted_keys: Some(evicted_keys),
            ..ServerState::default()
        }
    }

    fn refuses(watch: &EvictionWatch, millis: u64) -> bool {
        watch.refusal(at(millis), &set(1, 900)).is_some()
    }

    #[test]
    fn acquire_is_refused_near_the_limit_of_a_server_that_evicts() {
        for (policy, used, is_refused) in [
            ("volatile-lru", 899, false),
            ("volatile-lru", 900, true),
            ("allkeys-lfu", 2_000, true),
            ("noeviction", 2_000, false),
        ] {
            let mut watch = EvictionWatch::default();
            watch.on_reply(at(0), &state(policy, used, 7));
            assert_eq!(refuses(&watch, 0), is_refused, "{policy} {used}");

            for request in [extend(1, 900), delete(1, 900)] {
                assert_eq!(watch.refusal(at(0), &request), None);
            }
        }
    }

    #[test]
    fn acquire_is_refused_for_its_ttl_after_an_eviction() {
        let mut watch = EvictionWatch::default();
        watch.on_reply(at(0), &state("volatile-lru", 1, 7));
        watch.on_reply(at(10), &state("volatile-lru", 1, 8));

        let ttl = set(1, 900).ttl.unwrap().as_millis();
        assert!(refuses(&watch, ttl + 9));
        assert!(!refuses(&watch, ttl + 10));
    }

    #[test]
    fn evictions_of_another_server_are_not_compared() {
        let mut watch = EvictionWatch::default();
        for (id, evicted_keys) in [("a", 0), ("b", 500)] {
            let mut state = state("volatile-lru", 1, evicted_keys);
            state.replication = Some(Replication {
                id: Some(id.into()),
                ..Replication::default()
            });
            watch.on_reply(at(0), &state);
        }
        assert!(!refuses(&watch, 0));
    }
}
