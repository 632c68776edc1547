//! Lets a server lose its keys, to a crash or to `FLUSHDB`.
//!
//! The members of a cluster keep their keys in one place. So these operations affect all slots.

use std::ops::RangeInclusive;

use redlock_core::MemoryNode;
use redlock_tests::harness::bulk;

use super::state::State;
use crate::choices::Millis;
use crate::scenario::COUNTER;

/// What a server has written to its disk. By default that is nothing.
#[derive(Default)]
pub(super) struct Disk {
    keys: MemoryNode,
    saved_at: Millis,
    /// When the server has last crashed, and so gone back to these keys.
    loaded_at: Option<Millis>,
    /// The times of the writes that its crashes have undone.
    undone: Vec<RangeInclusive<Millis>>,
}

impl Disk {
    fn save(&mut self, keys: MemoryNode, now: Millis) {
        self.keys = keys;
        self.saved_at = now;
    }

    /// Returns the keys, and when they were saved.
    fn load(&mut self, now: Millis) -> (MemoryNode, Millis) {
        self.loaded_at = Some(now);
        self.undone.push(self.saved_at..=now);
        (self.keys.clone(), self.saved_at)
    }
}

impl State {
    /// Saves the keys of a server, as `BGSAVE` does.
    pub(crate) fn take_snapshot(&mut self, server: usize) {
        self.note(format_args!("node {server} takes a snapshot"));

        let keys = self.servers[self.node_of(server)].memory.clone();
        self.servers[server].disk.save(keys, self.now);
    }

    /// Gives the snapshot of a server a fencing counter above all tokens so far, as the restore of a
    /// later lease on another resource would.
    pub(crate) fn raise_saved_counter(&mut self, server: usize) {
        let now = self.instant();
        let current = self.servers[self.node_of(server)].memory.get(now, COUNTER);

        if let Some(number) = current.and_then(|it| it.parse::<u64>().ok()) {
            let raised = (number + 1).to_string();
            self.servers[server]
                .disk
                .keys
                .set(now, COUNTER, &raised, None);
        }
    }

    /// Crashes a server. After `span` it starts with the keys of its last snapshot.
    pub(crate) fn restart_from_snapshot(&mut self, server: usize, span: Millis) {
        let end = self.now + span;
        self.note(format_args!("FAULT node {server} crashes until {end}"));

        let node = self.node_of(server);
        let (keys, saved_at) = self.servers[server].disk.load(self.now);
        self.replace_keys(node, keys);
        self.lose_writes_since(node, saved_at);

        self.restart(server, end);
        self.on_keys_lost(server);
    }

    /// Crashes a server. After `span` it starts without any key, not even the fencing counter.
    pub(crate) fn restart_empty(&mut self, server: usize, span: Millis) {
        self.servers[server].disk.save(MemoryNode::new(), self.now);
        self.servers[server].disk.undone.push(0..=self.now);
        self.restart_from_snapshot(server, span);
        self.servers[server].ids.forget_stream();
    }

    /// Deletes all keys, as `FLUSHDB` does. Scripts and connections stay.
    pub(crate) fn flush(&mut self, server: usize) {
        self.note(format_args!("FAULT node {server} is flushed"));

        let node = self.node_of(server);
        self.replace_keys(node, MemoryNode::new());
        self.servers[node].lines = MemoryNode::new();
        self.servers[node].expiring.clear();
        self.history.flushed_at = Some(self.now);

        // One message without keys invalidates all of them.
        for link in self.servers[node].tracking.clone() {
            if self.links[link].server == server {
                self.links[link].tracked.get_or_insert_default().clear();
                let message = format!(">2\r\n{}_\r\n", bulk("invalidate"));
                self.reply(link, message.into_bytes());
            }
        }

        self.on_keys_lost(server);
    }

    /// Returns whether a server has crashed from this time on, and has started without some of its writes.
    pub(crate) fn has_lost_data_since(&self, since: Millis) -> bool {
        self.servers
            .iter()
            .any(|server| server.disk.loaded_at >= Some(since))
    }

    /// Returns whether a crash may have undone the write of a call that has lasted for this time.
    pub(crate) fn may_have_undone(&self, call: &RangeInclusive<Millis>) -> bool {
        let mut undone = self.servers.iter().flat_map(|server| &server.disk.undone);
        undone.any(|writes| writes.start() <= call.end() && call.start() <= writes.end())
    }

    /// Gives a node other keys, within the same run.
    pub(super) fn replace_keys(&mut self, node: usize, keys: MemoryNode) {
        let memory = &mut self.servers[node].memory;
        let restarts = std::mem::replace(memory, keys).restarts();

        // Restart guards tell runs apart by this number.
        while memory.restarts() < restarts {
            memory.restart_with_data();
        }
    }

    /// Notes that a server has lost its locks. Its replica loses them too.
    pub(super) fn on_keys_lost(&mut self, server: usize) {
        let node = self.node_of(server);
        self.servers[node].emptied_at = Some(self.now);

        self.synchronize(server);
        self.trouble(self.now);
        self.review_waits();
    }
}
