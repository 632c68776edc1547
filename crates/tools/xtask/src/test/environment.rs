//! Runs a test command with a server program, and checks what its tests leave behind.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, io, thread};

use super::not_run::NotRun;
use crate::cargo::{execute, output};
use crate::cleanup;
use crate::servers::{self, Program};

/// The servers that tests start, and the form in which they run.
pub(super) struct TestEnvironment {
    /// `None` if there are only the running servers of `REDLOCK_REDIS_ADDRS`.
    server: Option<PathBuf>,
    form: Form,
}

/// How much a test tries, if it has a long form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Short,
    Long,
}

impl TestEnvironment {
    /// Uses the system's Redis, or the servers that variables name. Fetches Redis if there is none.
    pub(super) fn with_redis(form: Form) -> Result<Self, String> {
        let servers = servers::provide()?;
        println!("servers: {}", servers.description);
        Ok(Self {
            server: servers.program,
            form,
        })
    }

    /// Uses this server program.
    pub(super) fn with_server(program: &Program, form: Form) -> Self {
        Self {
            server: Some(program.path.clone()),
            form,
        }
    }

    /// Prints and runs a command, and returns the tests that could not run. Fails too if a server
    /// outlives its test.
    pub(super) fn run(&self, command: &mut Command) -> Result<NotRun, String> {
        let folder = temporary_folder()?;
        let not_run_file = folder.join("not-run");

        // Servers keep their files in the temporary folder, so all that is left in this one comes from these tests.
        command.env("TMPDIR", &folder);
        command.env("REDLOCK_SKIPPED_FILE", &not_run_file);
        // This replaces the fixed seed of .cargo/config.toml, so that weekly runs try new cases.
        if let Some(seed) = env::var_os("REDLOCK_FIRST_SEED") {
            command.env("PROPTEST_RNG_SEED", seed);
        }
        if let Some(server) = &self.server {
            command.env("REDLOCK_REDIS_SERVER", server);
        }
        if self.form == Form::Long {
            command.env("REDLOCK_LONG", "1");
        }

        execute(command)?;
        wait_for_servers(&folder)?;
        read_not_run(&not_run_file)
    }
}

/// Creates the folder for the files of servers: in memory if possible, unless `TMPDIR` is set.
fn temporary_folder() -> Result<PathBuf, String> {
    if env::var_os("TMPDIR").is_none() && is_memory_usable() {
        cleanup::temporary_folder_in(Path::new(MEMORY))
    } else {
        cleanup::temporary_folder()
    }
}

fn read_not_run(file: &Path) -> Result<NotRun, String> {
    match fs::read_to_string(file) {
        Ok(lines) => Ok(NotRun::from_lines(&lines)),
        // The file is missing if all tests could run.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(NotRun::default()),
        Err(error) => Err(format!("{}: {error}", file.display())),
    }
}

/// A folder in memory, on Linux. On a disk to which a build writes, the `fsync` of a server can take seconds.
const MEMORY: &str = "/dev/shm";

/// Returns whether that folder may have programs, and has room for the logs of etcd. In a container it often has not.
fn is_memory_usable() -> bool {
    let mounts = output(Command::new("findmnt").args(["-nb", "-o", "AVAIL,OPTIONS", MEMORY]))
        .unwrap_or_default();
    let room = mounts
        .lines()
        .last()
        .and_then(|mount| mount.split_whitespace().next()?.parse::<u64>().ok());
    room > Some(4 << 30) && !mounts.contains("noexec")
}

/// Waits up to 10 s for all servers to end. They end shortly after the test process that started them.
fn wait_for_servers(dir: &Path) -> Result<(), String> {
    for _ in 0..100 {
        if servers_in(dir)?.is_empty() {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(100));
    }
    Err(format!(
        "servers that outlived their tests: {:?}",
        servers_in(dir)?
    ))
}

/// Returns the folders of servers that are still running, or were not stopped properly.
fn servers_in(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let is_server = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default();
        name.to_string_lossy().starts_with("server-")
    };
    Ok(paths.filter(is_server).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a script in the place of tests.
    fn run(script: &str) -> Result<NotRun, String> {
        let program = Program {
            path: "/opt/redis-server".into(),
            version: "Redis 7.0.15".to_owned(),
        };
        let environment = TestEnvironment::with_server(&program, Form::Long);
        environment.run(Command::new("sh").args(["-ec", script]))
    }

    #[test]
    fn remaining_servers_are_found() {
        assert_eq!(run("mkdir $TMPDIR/rustdoctest"), Ok(NotRun::default()));

        let error = run("mkdir $TMPDIR/server-1").unwrap_err();
        assert!(error.starts_with("servers that outlived"), "{error}");
        assert!(error.contains("/server-1"), "{error}");
    }

    #[test]
    fn variables_name_the_server_and_the_form() {
        let script = "test $REDLOCK_REDIS_SERVER = /opt/redis-server; test $REDLOCK_LONG = 1";
        assert_eq!(run(script), Ok(NotRun::default()));
    }

    #[test]
    fn tests_that_could_not_run_are_returned() {
        let not_run = run("echo a::one >> $REDLOCK_SKIPPED_FILE").unwrap();
        assert_eq!(not_run, NotRun::from_lines("a::one"));
    }
}
