//! Waits for the replicas of a primary, promotes one, and makes one load its copy slowly.

use std::time::Duration;

use redis::cmd;

use super::Server;
use crate::harness::primary::millis;
use crate::harness::util::clock::{HANG_LIMIT, wait_until};

impl Server {
    /// Waits until this many replicas of the primary confirm a write.
    pub fn wait_for_confirmation(&self, replicas: usize) {
        // Replicas get a message like a write, and it leaves no key.
        let mut write = redis::pipe();
        write.cmd("PUBLISH").arg("ready").arg("").ignore();
        write.cmd("WAIT").arg(replicas).arg(100);

        // The first replica of a server may confirm a message that came before it, at the offset 0.
        // It then looks like one that loads its copy, so a second message follows.
        for _ in 0..2 {
            wait_until("the replicas confirm a write", HANG_LIMIT, || {
                let (confirming,): (usize,) = write.query(&mut self.connection()).unwrap();
                confirming == replicas
            });
        }
    }

    /// Makes a replica a primary. Its old primary is not told.
    pub fn promote(&self) {
        self.ask_repeatable::<()>(cmd("REPLICAOF").arg("NO").arg("ONE"));
    }

    /// Makes a replica load a new copy from `primary` for at least `duration`, as if it had much data.
    /// Returns when the replica is loading, and its primary lists it as online.
    ///
    /// The primary gets keys that begin with `prefix`. In a cluster, that must have a hash tag.
    pub fn resynchronize_slowly(&self, primary: &Self, prefix: &str, duration: Duration) {
        // The replica answers commands after each 1,024 bytes of the copy, which is every 60 ms.
        self.config_set("key-load-delay", &(1_000 * MILLIS_PER_KEY).to_string());
        self.config_set("loading-process-events-interval-bytes", "1024");
        primary.config_set("rdbcompression", "no");

        let mut steps = redis::pipe();
        steps.atomic();
        steps.cmd("CLIENT").arg(&["KILL", "TYPE", "replica"]);
        let keys = millis(duration) / MILLIS_PER_KEY;
        steps.cmd("EVAL").arg(FILL).arg(1).arg(prefix).arg(keys);
        steps.exec(&mut primary.connection()).unwrap();

        wait_until("the replica loads its copy", HANG_LIMIT, || {
            let is_online = primary
                .info("slave0")
                .is_some_and(|it| it.contains("state=online"));
            is_online && self.is_loading()
        });
    }

    /// Returns whether it is loading a snapshot.
    pub fn is_loading(&self) -> bool {
        self.info("loading").as_deref() == Some("1")
    }
}

const MILLIS_PER_KEY: u64 = 20;

/// Writes the keys of the copy. Then it writes more than the backlog holds, so that the replica
/// cannot continue where it was.
const FILL: &str = "
for number = 1, tonumber(ARGV[1]) do
    redis.call('SET', KEYS[1] .. number, string.rep('x', 300))
end
for _ = 1, 200 do
    redis.call('SET', KEYS[1], string.rep('x', 60000))
end
redis.call('DEL', KEYS[1])
";
