//! A server with its run, its mark and its snapshot.

use std::time::Duration;

use redlock_core::{
    Command, CommandExtras, Instant, MemoryNode, MemoryScript, Pttl, Reply, RestartGuard,
    RunChange, RunInfo, RunReport, Token,
};

use super::setup::{instant, ticks};
use crate::setup::{FENCING_KEY, RESOURCE};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Server {
    node: MemoryNode,
    /// The data with which the next run begins.
    snapshot: MemoryNode,
    /// The number of restarts so far.
    pub(super) run: u8,
    started_at: Instant,
    pub(super) is_marked: bool,
    /// The guard of the rival, which connects to each run at its start.
    pub(super) rival_guard: RestartGuard,
}

impl Server {
    /// Creates a server that has run for long.
    pub(super) fn new() -> Self {
        Self {
            node: MemoryNode::new(),
            snapshot: MemoryNode::new(),
            run: 0,
            started_at: Instant::EPOCH,
            is_marked: true,
            rival_guard: RestartGuard::default(),
        }
    }

    pub(super) fn take_snapshot(&mut self) {
        self.snapshot = self.node.clone();
    }

    /// Gives the snapshot a fencing counter above all tokens of the model.
    pub(super) fn raise_saved_counter(&mut self) {
        let above_all = instant(u8::MAX).since_epoch().as_micros().to_string();
        self.snapshot.set(instant(0), FENCING_KEY, &above_all, None);
    }

    pub(super) fn has_unsaved_changes(&self) -> bool {
        self.snapshot != self.node
    }

    /// Returns the remaining ttl of the key in the snapshot, if that has this token.
    pub(super) fn ttl_in_snapshot(&self, now: u8, token: Token) -> Option<Duration> {
        has(&self.snapshot, now, token).then(|| ttl(&self.snapshot, now))
    }

    pub(super) fn restart(&mut self, now: u8) {
        self.node = self.snapshot.clone();
        self.run += 1;
        self.started_at = instant(now);
        self.is_marked = false;

        let report = self.report(now);
        self.rival_guard = RestartGuard::default();
        self.rival_guard
            .observe(instant(now), &report, RunChange::default());
    }

    /// Returns what a new connection learns. The uptime has whole seconds, as that of Redis.
    pub(super) fn report(&self, now: u8) -> RunReport {
        let age = instant(now).saturating_since(self.started_at);
        RunReport {
            asked_at: instant(now),
            info: Some(RunInfo {
                promotion: None,
                id: self.run.to_string().into(),
                min_age: age,
                max_age: age + ticks(1),
            }),
            is_marked: self.is_marked,
        }
    }

    /// Lets the rival leave the mark, if its guard is over.
    pub(super) fn tick(&mut self, now: u8) {
        if self.opens_at(now) {
            self.is_marked = true;
            self.rival_guard.on_marked();
        }
    }

    /// Returns whether the guard of the rival ends at this tick.
    pub(super) fn opens_at(&self, tick: u8) -> bool {
        self.rival_guard.mark_at() == Some(instant(tick))
    }

    pub(super) fn execute(
        &mut self,
        now: Instant,
        command: &Command,
        extras: &CommandExtras,
        script: &MemoryScript,
    ) -> Reply {
        let intent = &command.intent;
        self.node
            .execute_script(now, RESOURCE, intent, extras, script, None)
    }

    pub(super) fn remove_key(&mut self, now: u8) {
        self.node.remove(instant(now), RESOURCE);
    }

    /// Removes the key and the fencing counter. The mark is a script, so it stays.
    pub(super) fn flush(&mut self) {
        self.node = MemoryNode::new();
    }

    pub(super) fn has_any_key(&self, now: u8) -> bool {
        self.node.get(instant(now), RESOURCE).is_some()
    }

    pub(super) fn has(&self, now: u8, token: Token) -> bool {
        has(&self.node, now, token)
    }

    /// Returns the remaining ttl of the key.
    pub(super) fn ttl(&self, now: u8) -> Duration {
        ttl(&self.node, now)
    }

    pub(super) fn counter(&self, now: u8) -> u64 {
        let counter = self.node.get(instant(now), FENCING_KEY);
        counter.map_or(0, |counter| counter.parse().unwrap())
    }
}

fn has(node: &MemoryNode, now: u8, token: Token) -> bool {
    node.get(instant(now), RESOURCE) == Some(token.to_hex().as_str())
}

fn ttl(node: &MemoryNode, now: u8) -> Duration {
    match node.pttl(instant(now), RESOURCE) {
        Pttl::Expires(left) => left,
        Pttl::NoKey | Pttl::NoExpiry => Duration::ZERO,
    }
}
