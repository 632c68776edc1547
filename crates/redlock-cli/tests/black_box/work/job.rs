//! A resource, and a folder with a worker that writes to a log.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use redlock_tests::harness::{HANG_LIMIT, Primary, unique, wait_until};

use super::host::Host;
use crate::support::{Files, Running, is_alive, is_anywhere, run_script, shared};

/// Its scripts end when this is dropped, so that no test has to send them a signal.
pub(crate) struct Job {
    pub(crate) files: Files,
    pub(crate) resource: String,
    pub(super) host: Host,
    nodes: Vec<Primary>,
    pub(crate) urls: Vec<String>,
}

impl Job {
    /// Creates the scripts `worker`, which writes for a moment after SIGTERM or SIGINT, and `stubborn` and `daemon`, which
    /// go on. Each writes its id to the file `pids`, or `daemons`, and a line to `signals` for each signal.
    ///
    /// If GNU `timeout` 9.1 gets a signal before its `fork` has returned, it exits without forwarding it. If bash gets
    /// one then, its EXIT trap waits for the new child too. So a script writes its id only when such a parent is waiting.
    pub(crate) fn new() -> Self {
        let ((nodes, urls), files) = (shared(1), Files::new());
        for (name, pids, line, rounds) in [
            ("worker", "pids", "echo work >>log", "6"),
            ("stubborn", "pids", "echo work >>log", "-1"),
            ("daemon", "daemons", ":", "-1"),
        ] {
            let script = format!(
                "exec >/dev/null 2>&1; cd {folder}; left=-1\n\
                 while read -r _ parent state _ </proc/$PPID/stat && case $parent$state in '(timeout)R' | '(bash)R') ;; *) false ;; esac; do sleep 0.01; done\n\
                 trap 'echo {name} >>signals; left={rounds}' TERM INT USR1; echo $$ >>{pids}\n\
                 while [ -e {folder}{name} ] && [ $left != 0 ]; do {line}; sleep 0.05; left=$((left - 1)); done",
                folder = files.text(""),
            );
            fs::write(files.path(name), script).unwrap();
        }
        Self {
            files,
            resource: unique("cli:work"),
            host: Host::Ordinary,
            nodes,
            urls,
        }
    }

    /// Returns `redlock run` for a script that runs in the folder.
    pub(crate) fn command(&self, options: &[&str], script: &str) -> Command {
        let script = format!("cd {} || exit; {script}", self.files.text(""));
        self.host.wrap(
            run_script(&self.urls, &self.resource, options, &script),
            &self.files,
        )
    }

    /// Starts a command with its messages in a file. A pipe would stay open for as long as any of its processes lives.
    pub(crate) fn start(&self, command: &mut Command) -> Running {
        Running::start(
            command
                .stdout(Stdio::null())
                .stderr(File::create(self.files.path("messages")).unwrap()),
        )
    }

    pub(crate) fn messages(&self) -> String {
        self.files.read("messages")
    }

    #[track_caller]
    pub(crate) fn await_message(&self, words: &str) {
        wait_until(words, HANG_LIMIT, || self.messages().contains(words));
    }

    /// Waits until `count` workers run, and returns their ids.
    #[track_caller]
    pub(crate) fn await_workers(&self, count: usize) -> Vec<i32> {
        wait_until("the workers run", HANG_LIMIT, || {
            self.files.read("pids").matches('\n').count() == count
        });
        self.files
            .read("pids")
            .lines()
            .map(|line| line.parse().unwrap())
            .collect()
    }

    pub(crate) fn has_workers(&self) -> bool {
        self.files
            .read("pids")
            .lines()
            .any(|line| is_alive(line.parse().unwrap()))
    }

    #[track_caller]
    pub(crate) fn await_end_of_workers(&self) {
        wait_until("the workers have ended", HANG_LIMIT, || !self.has_workers());
    }

    pub(crate) fn is_locked(&self) -> bool {
        is_anywhere(&self.resource, &self.nodes)
    }

    pub(crate) fn delete_key(&self) {
        self.nodes[0].del(&self.resource);
    }
}
