//! Starts programs, waits for them, and collects their output.

use std::io::Read;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, ExitStatus};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, Stopwatch, wait_until};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

/// A running program. It is killed when this is dropped.
pub(crate) struct Running {
    child: Child,
    stdout: Option<JoinHandle<String>>,
    stderr: Option<JoinHandle<String>>,
    watch: Stopwatch,
}

/// The result of a program that has ended.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    /// Time from its start to its end.
    pub(crate) taken: Duration,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let watch = Stopwatch::start();
        let mut child = command.spawn().unwrap();
        let stdout = child.stdout.take().map(collect);
        let stderr = child.stderr.take().map(collect);
        Self {
            child,
            stdout,
            stderr,
            watch,
        }
    }

    pub(crate) fn pid(&self) -> i32 {
        i32::try_from(self.child.id()).unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        send(self.pid(), signal);
    }

    /// Waits until the program has installed a handler for the signal.
    #[track_caller]
    pub(crate) fn await_handler(&self, signal: Signal) {
        if !cfg!(target_os = "linux") {
            // Other systems have no portable way to see it. It takes milliseconds.
            return thread::sleep(Duration::from_secs(2));
        }
        wait_until("it listens to signals", HANG_LIMIT, || {
            let status =
                std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
            let caught = status
                .lines()
                .find_map(|line| line.strip_prefix("SigCgt:"))
                .unwrap_or_default();
            let caught = u64::from_str_radix(caught.trim(), 16).unwrap_or_default();
            caught & (1 << (signal.as_raw() - 1)) != 0
        });
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Waits until the program has ended.
    #[track_caller]
    pub(crate) fn finish(&mut self) -> Finished {
        self.finish_within(HANG_LIMIT)
    }

    #[track_caller]
    pub(crate) fn finish_within(&mut self, limit: Duration) -> Finished {
        let mut status = None;
        wait_until("redlock has ended", limit, || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        let taken = self.watch.elapsed();
        let text = |output: &mut Option<JoinHandle<String>>| {
            output
                .take()
                .map_or_else(String::new, |output| output.join().unwrap())
        };
        let (stdout, stderr) = (text(&mut self.stdout), text(&mut self.stderr));
        Finished {
            code: code(status.unwrap()),
            stdout,
            stderr,
            taken,
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Finished {
    /// Runs a program to its end.
    #[track_caller]
    pub(crate) fn of(command: &mut Command) -> Self {
        Running::start(command).finish()
    }

    /// Checks the exit code, and that standard output or standard error has these words.
    #[track_caller]
    pub(crate) fn assert(&self, code: i32, words: &str) {
        let has_words = self.stdout.contains(words) || self.stderr.contains(words);
        assert!(
            self.code == code && has_words,
            "expected {code} and {words:?}: {self:?}"
        );
    }

    /// Checks that the exit code is 0, and returns standard output.
    #[track_caller]
    pub(crate) fn succeeded(self) -> String {
        assert_eq!(self.code, 0, "{self:?}");
        self.stdout
    }
}

/// Returns the exit code, or -N for a program that was killed by signal N.
fn code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| -status.signal().unwrap())
}

fn collect(mut output: impl Read + Send + 'static) -> JoinHandle<String> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        output.read_to_end(&mut bytes).unwrap();
        String::from_utf8(bytes).expect("all output is text")
    })
}

pub(crate) fn send(pid: i32, signal: Signal) {
    kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
}

/// Returns whether the process exists and is not a zombie.
pub(crate) fn is_alive(pid: i32) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let zombie = state
        .rsplit_once(") ")
        .is_some_and(|(_, rest)| rest.starts_with('Z'));
    test_kill_process(Pid::from_raw(pid).unwrap()).is_ok() && !zombie
}
