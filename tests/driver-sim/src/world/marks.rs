//! Keeps the marks that name a promotion or a count of evictions.

use redlock_core::script::MARK;
use redlock_tests::harness::bulk;

use super::protocol::{Script, digest};
use super::state::State;

impl State {
    /// Leaves such a mark with `EVAL`, or reads it with `EVALSHA`.
    pub(super) fn run_named_mark(&mut self, link: usize, command: &str, script: &str) -> String {
        let number = self.links[link].server;
        let of_promotion = digest(&format!("{MARK} -- {}", self.stream_id(number)));
        let server = &mut self.servers[number];

        // Faults clear the list of all scripts.
        if !server.scripts.contains(&Script::NamedMark) {
            server.scripts.push(Script::NamedMark);
            server.marks.clear();
        }
        let mark = if command == "EVAL" {
            server.marks.push(digest(script));
            digest(script)
        } else {
            script.to_owned()
        };

        let is_of_promotion = mark == of_promotion;
        if !server.marks.contains(&mark) {
            if is_of_promotion {
                self.on_guard(link);
            }
            return "-NOSCRIPT No matching script. Please use EVAL.\r\n".to_owned();
        }

        self.count(Script::NamedMark.name());
        if is_of_promotion {
            bulk("redlock: open")
        } else {
            bulk("redlock: evicted")
        }
    }
}
