//! A process that a shell script starts without `exec`, and that outlives the script.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use redlock_tests::harness::{HANG_LIMIT, wait_until};

use crate::support::{Files, Running};

/// A part of the message that `redlock` prints while it waits for the worker.
pub(super) const WAITS: &str = "still has processes";

/// The files of a worker that survives each forwarded signal. It ends at [`Worker::end`], or when this is dropped.
pub(super) struct Worker(pub(super) Files);

impl Worker {
    pub(super) fn new() -> Self {
        let files = Files::new();
        let script = format!(
            "ulimit -c 0; for name in INT TERM HUP QUIT USR1 USR2; do trap \"echo >>{}$name\" $name; done\n\
             echo $$ >{pid}; while [ -e {pid} ]; do sleep 0.05; done; echo >{}",
            files.text("got-"),
            files.text("ended"),
            pid = files.text("pid"),
        );
        fs::write(files.path("worker"), script).unwrap();
        Self(files)
    }

    /// Returns the command that runs the worker.
    pub(super) fn command(&self) -> String {
        format!("sh {}", self.0.text("worker"))
    }

    /// Returns a script that runs the worker and waits for it.
    pub(super) fn script(&self) -> String {
        format!("{}; exit 3", self.command())
    }

    /// Starts `redlock` with its messages in a file, and waits until the worker runs.
    pub(super) fn start(&self, redlock: &mut Command) -> Running {
        let messages = File::create(self.0.path("messages")).unwrap();
        let running = Running::start(redlock.stdout(Stdio::null()).stderr(messages));
        self.0.await_pid("pid");
        running
    }

    pub(super) fn messages(&self) -> String {
        self.0.read("messages")
    }

    /// Waits until `redlock` says that it waits for the worker.
    #[track_caller]
    pub(super) fn await_message(&self, redlock: &mut Running) {
        wait_until("redlock says why it waits", HANG_LIMIT, || {
            assert!(
                redlock.is_running(),
                "redlock has ended before the worker: {}",
                self.messages()
            );
            self.messages().contains(WAITS)
        });
    }

    pub(super) fn end(&self) {
        fs::remove_file(self.0.path("pid")).unwrap();
    }
}
