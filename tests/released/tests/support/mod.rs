//! Runs programs beside a test.

use std::ffi::OsStr;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use redlock_tests::harness::wait_until;

/// How long a program may take for a line. Long enough for a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// A running program, which is killed when this is dropped.
pub(crate) struct Program {
    child: Child,
    lines: Receiver<String>,
}

impl Program {
    pub(crate) fn start(path: impl AsRef<OsStr>, arguments: &[String]) -> Self {
        Self::spawn(Command::new(path).args(arguments))
    }

    pub(crate) fn spawn(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                // Fails after the test has ended.
                let _ = sender.send(line);
            }
        });
        Self { child, lines }
    }

    /// Waits for the next line of its output.
    #[track_caller]
    pub(crate) fn line(&self) -> String {
        self.lines.recv_timeout(LIMIT).expect("another line")
    }

    /// Waits for a line that contains `part`.
    #[track_caller]
    pub(crate) fn await_line(&self, part: &str) {
        while !self.line().contains(part) {}
    }

    /// Writes a line to its input.
    pub(crate) fn tell(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Writes a line to its input, and returns the next line of its output.
    #[track_caller]
    pub(crate) fn ask(&mut self, line: &str) -> String {
        self.tell(line);
        self.line()
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    pub(crate) fn interrupt(&self) {
        let sent = Command::new("kill")
            .args(["-INT", &self.child.id().to_string()])
            .status();
        assert!(sent.unwrap().success());
    }

    /// Closes its input, waits for its end, and panics if it fails.
    #[track_caller]
    pub(crate) fn finish(mut self) {
        drop(self.child.stdin.take());
        let mut status = None;
        wait_until("the program has ended", LIMIT, || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        assert!(status.unwrap().success(), "{status:?}");
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process has already ended, unless the test has failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
