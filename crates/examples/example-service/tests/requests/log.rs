//! The log of one or more processes.

use std::io::{BufRead as _, BufReader, PipeWriter, pipe};
use std::process::Stdio;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use redlock_tests::harness::HANG_LIMIT;

/// The lines that processes write to their standard output, in their order.
pub(crate) struct Log {
    writer: PipeWriter,
    lines: Receiver<String>,
}

impl Log {
    pub(crate) fn new() -> Self {
        let (reader, writer) = pipe().unwrap();
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                println!("{line}");
                // Fails after the test has ended.
                let _ = sender.send(line);
            }
        });
        Self { writer, lines }
    }

    /// Returns an output for a new process.
    pub(crate) fn output(&self) -> Stdio {
        self.writer.try_clone().unwrap().into()
    }

    /// Waits for the next line that contains `part`.
    #[track_caller]
    pub(crate) fn next(&self, part: &str) -> String {
        loop {
            let line = self.lines.recv_timeout(HANG_LIMIT).expect(part);
            if line.contains(part) {
                return line;
            }
        }
    }

    /// Returns the lines that are there and were not read yet.
    pub(crate) fn so_far(&self) -> String {
        self.lines.try_iter().collect()
    }
}
