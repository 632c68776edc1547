//! The shell recipes of the manual, as they are printed, under `bash -e`. Only paths and addresses are changed.

mod first_lock;
mod flock;
mod leader;
mod migration;
mod pipeline;
mod queue_worker;
mod scheduled_job;

use std::process::{Command, Stdio};
use std::{env, fs};

use redlock_tests::harness::{Server, may_own_servers};
use redlock_tests::manual::{assert_output, code_blocks, locker};

use crate::support::{Files, Finished, Pty, Running};

const PASSWORD: &str = "right";
const END: &str = "end-of-output";
const SYSTEMD: &str = include_str!("../../../../../../docs/recipes/systemd.md");
const KUBERNETES: &str = include_str!("../../../../../../docs/recipes/kubernetes.md");

/// Returns all blocks of a page that are in this language. A new block fails the tests until they name it.
fn blocks<const N: usize>(page: &'static str, language: &str) -> [&'static str; N] {
    let blocks = code_blocks(page)
        .filter(|block| block.0 == language)
        .map(|block| block.1);
    blocks.collect::<Vec<_>>().try_into().unwrap()
}

/// Returns each `command` of a Kubernetes manifest as a line for a shell.
fn pod_commands<const N: usize>(manifest: &str) -> [String; N] {
    let lists = manifest
        .split("command: [")
        .skip(1)
        .map(|rest| rest.split_once(']').unwrap().0);
    lists
        .map(|list| {
            format!(
                "unset REDLOCK_PASSWORD; exec {}",
                list.replace([',', '\n'], " ")
            )
        })
        .collect::<Vec<_>>()
        .try_into()
        .unwrap()
}

/// A server that has the documented ACL user and keeps its data, and a folder in place of `/usr/local/bin` and `/etc/redlock`.
struct Site {
    server: Server,
    files: Files,
}

impl Site {
    fn start() -> Option<Self> {
        may_own_servers().then(|| {
            let user = locker(PASSWORD, &["+client", "+time"]);
            let server = Server::builder()
                .direct()
                .appendonly(true)
                .password("admin")
                .config(&user)
                .start();
            let site = Self {
                server,
                files: Files::new(),
            };
            site.write("password", PASSWORD);
            // A busy machine can miss the default timeout.
            let program = env!("CARGO_BIN_EXE_redlock");
            site.install(
                "redlock",
                &format!("#!/bin/bash\nexec '{program}' \"$1\" --timeout 60s \"${{@:2}}\""),
            );
            site
        })
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.files.path(name), text).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.files.path(name)).unwrap();
    }

    fn install(&self, name: &str, script: &str) {
        // A file that this process has written may still be open in a child of another test, and fail to start.
        self.write("script", &self.local(script));
        Finished::of(
            Command::new("install")
                .args(["script", name])
                .current_dir(&self.files),
        )
        .succeeded();
    }

    /// Installs a program of the user. It adds its name to the file `steps`, waits while there is a file `NAME.waits`, and
    /// exits with 3 if there is a file `NAME.fails`.
    fn install_step(&self, name: &str) {
        let wait = format!("while [ -e {name}.waits ]; do sleep 0.02; done");
        self.install(
            name,
            &format!("#!/bin/sh\necho {name} >>steps\n{wait}\n[ ! -e {name}.fails ] || exit 3"),
        );
    }

    /// Installs a step that runs until it gets SIGINT or SIGTERM, and then exits with 0.
    fn install_step_that_hides_a_stop(&self, name: &str) {
        self.install(
            name,
            &format!(
                "#!/bin/sh\ntrap 'exit 0' INT TERM\necho {name} >>steps\nwhile :; do sleep 0.02; done"
            ),
        );
    }

    /// Returns the steps that have begun, between spaces.
    fn steps(&self) -> String {
        self.files.read("steps").trim().replace('\n', " ")
    }

    fn local(&self, script: &str) -> String {
        let folder = self.files.text("");
        let url = format!("redis://locker@{}", self.server.address());
        script
            .replace("/usr/local/bin/", &folder)
            .replace("/etc/redlock/", &folder)
            .replace("redis://locker@redis-a:6379", &url)
    }

    /// Returns a shell for the script. As under cron, it has no variable of redlock.
    fn bare_shell(&self, script: &str) -> Command {
        let mut command = Command::new("env");
        command
            .args(["--default-signal", "bash", "-ec", &self.local(script)])
            .current_dir(&self.files);
        command.env_clear().env(
            "PATH",
            format!("{}:{}", self.files.text(""), env::var("PATH").unwrap()),
        );
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Returns a shell with the address of the server, and the password that is in the file `password`.
    fn shell(&self, script: &str) -> Command {
        let mut command = self.bare_shell(script);
        command
            .env("REDLOCK_NODES", self.local("redis://locker@redis-a:6379"))
            .env("BUILD", "88");
        command.env("REDLOCK_PASSWORD", self.files.read("password"));
        command
    }

    fn spawn(&self, script: &str) -> Running {
        Running::start(&mut self.shell(script))
    }

    /// Starts lines as a reader types them: on a terminal, and without `-e`. [`END`] follows their output.
    fn type_in(&self, lines: &str) -> Pty {
        Pty::start(&self.shell(&format!(
            "cd '{}'; set +e\n{lines}\necho {END}",
            self.files.text("")
        )))
    }

    /// Runs commands of a page on one terminal, and compares their output with the page.
    #[track_caller]
    fn assert_session(&self, commands: &[(&str, &str)]) {
        let (lines, printed): (Vec<_>, String) = commands.iter().copied().unzip();
        assert_output(&printed, &self.type_in(&lines.join("\n")).expect(END));
    }

    #[track_caller]
    fn run(&self, script: &str) -> Finished {
        self.spawn(script).finish()
    }

    /// Returns the process id in the label of a lease.
    fn holder(&self, resource: &str) -> i32 {
        self.server
            .get(resource)
            .unwrap()
            .split(' ')
            .nth(3)
            .unwrap()
            .parse()
            .unwrap()
    }
}
