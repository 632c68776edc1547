//! A server that the operator starts and stops.

use redlock_core::{Instant, MemoryNode, MemoryScript, Reply};

use super::client::SentCommand;
use crate::setup::{FENCING_KEY, RESOURCE};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Server(MemoryNode);

impl Server {
    pub(super) fn empty() -> Self {
        Self(MemoryNode::new())
    }

    /// Creates a server that has given fencing tokens before.
    pub(super) fn used() -> Self {
        let mut server = Self::empty();
        server.raise_counter(Instant::EPOCH, 1);
        server
    }

    pub(super) fn execute(&mut self, now: Instant, sent: &SentCommand) -> Reply {
        let SentCommand {
            command, extras, ..
        } = sent;
        if let Some(release) = sent.delayed_release {
            return self
                .0
                .execute_delayed_release(now, command, extras, release);
        }

        let script = match sent.overridden {
            Some(overridden) => MemoryScript::Override(overridden),
            None => MemoryScript::OfIntent,
        };
        self.0
            .execute_script(now, RESOURCE, &command.intent, extras, &script, None)
    }

    pub(super) fn drop_expired(&mut self, now: Instant) {
        assert_eq!(self.0.poll(now), None);
    }

    pub(super) fn counter(&self, now: Instant) -> u64 {
        let counter = self.0.get(now, FENCING_KEY);
        counter.map_or(0, |counter| counter.parse().unwrap())
    }

    pub(super) fn raise_counter(&mut self, now: Instant, least: u64) {
        let counter = self.counter(now).max(least);
        self.0.set(now, FENCING_KEY, &counter.to_string(), None);
    }
}
