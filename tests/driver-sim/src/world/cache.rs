//! Gives a server a memory limit, which the keys of an application fill.

use redlock_core::Pttl;

use super::state::State;
use crate::defaults::faults::GUARD;
use crate::exemptions::Exemption;

/// The memory of a server. By default it has no limit.
#[derive(Default)]
pub(crate) struct Cache {
    /// `None` without a limit.
    policy: Option<Policy>,
    /// How much of the limit the application uses, in percent.
    percent_used: u64,
    evicted_keys: u64,
}

/// Which keys a full server evicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Policy {
    /// Those that expire, so the locks.
    VolatileLru,
    /// The fencing counter too.
    AllKeysLru,
}

/// How full a cache with room is, in percent.
pub(crate) const WITH_ROOM: u64 = 7;

const LIMIT: u64 = 100_000_000;

/// What Redis uses without keys.
const OVERHEAD: u64 = 900_000;

impl Cache {
    pub(super) const fn on_restart(&mut self) {
        self.evicted_keys = 0;
    }

    pub(super) fn memory_section(&self) -> String {
        let used = (LIMIT / 100 * self.percent_used).max(OVERHEAD);
        let (limit, policy) = match self.policy {
            None => (0, "noeviction"),
            Some(Policy::VolatileLru) => (LIMIT, "volatile-lru"),
            Some(Policy::AllKeysLru) => (LIMIT, "allkeys-lru"),
        };

        format!(
            "# Memory\r\nused_memory:{used}\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n"
        )
    }

    pub(super) fn stats_section(&self) -> String {
        format!("# Stats\r\nevicted_keys:{}\r\n", self.evicted_keys)
    }
}

impl State {
    /// Returns whether any server has evicted a key since its start.
    pub(crate) fn has_evicted(&self) -> bool {
        self.servers.iter().any(|it| it.cache.evicted_keys > 0)
    }

    /// Notes that a client reads the count of evictions. If that is new to it, its calls may wait
    /// as for a restart guard.
    pub(super) fn on_evictions_reported(&mut self, link: usize) {
        let link = &mut self.links[link];
        let client = link.client;
        let count = self.servers[link.server].cache.evicted_keys;
        let is_new = count > std::mem::replace(&mut link.reported_evictions, count);

        if is_new {
            let until = self.now + GUARD + self.scenario.timeout;
            self.delays[client].expect(Exemption::Guard, until);
            self.trouble(until);
            self.review_waits();
        }
    }

    /// Makes each server a cache with room.
    pub(crate) fn limit_memory(&mut self, policy: Policy) {
        self.note(format_args!("the servers are caches with {policy:?}"));

        for server in &mut self.servers {
            server.cache.policy = Some(policy);
            server.cache.percent_used = WITH_ROOM;
        }
    }

    /// Lets the application use this much of a cache. That evicts nothing.
    pub(crate) fn fill_cache(&mut self, server: usize, percent: u64) {
        self.note(format_args!("node {server} is {percent} % full"));
        self.servers[server].cache.percent_used = percent;
    }

    /// Fills a cache, and evicts a key of the application and each key that the policy allows.
    /// Queues and waiting lines stay.
    pub(crate) fn evict(&mut self, server: usize) {
        self.fill_cache(server, 100);

        let (node, now) = (self.node_of(server), self.instant());
        let policy = self.servers[server].cache.policy.expect("it has a limit");
        let memory = &self.servers[node].memory;
        let is_here = |key: &&str| self.shard_with(node, key) == self.shard_of(server);
        let is_allowed =
            |key: &&str| policy == Policy::AllKeysLru || memory.pttl(now, key) != Pttl::NoExpiry;
        let keys = memory.keys(now).filter(is_here).filter(is_allowed);
        let keys: Vec<_> = keys.map(str::to_owned).collect();

        self.note(format_args!("FAULT node {server} evicts {keys:?}"));
        for key in &keys {
            self.servers[node].memory.remove(now, key);
            self.invalidate(node, key);
        }

        self.servers[server].cache.evicted_keys += 1 + keys.len() as u64;
        self.on_keys_lost(server);
    }
}
