//! The environment of the tests: a server program, and a temporary folder in which no server may be left running.

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, fs, io, thread};

use crate::cargo::output;
use crate::cleanup;

/// The environment of tests that run on the same servers. Records which of them could not run.
pub(super) struct TestEnvironment {
    folder: PathBuf,
    program: Option<PathBuf>,
    long: bool,
}

impl TestEnvironment {
    /// Tests start `program`. Without one, they find one themselves.
    pub(super) fn new(program: Option<PathBuf>, long: bool) -> Result<Self, String> {
        let parent = if env::var_os("TMPDIR").is_none() && is_memory_usable() {
            MEMORY.into()
        } else {
            env::temp_dir()
        };
        Ok(Self {
            folder: cleanup::temporary_folder_in(&parent)?,
            program,
            long,
        })
    }

    /// Sets the variables that tell tests which servers to start, and where.
    pub(super) fn set_variables(&self, command: &mut Command) {
        command.env("REDLOCK_SKIPPED_FILE", self.not_run_file());
        // Servers keep their files in the temporary folder, so all that is left in this one comes from these tests.
        command.env("TMPDIR", self.folder());
        // Several programs run at a time, so each has fewer threads than .cargo/config.toml gives to `cargo test`.
        command.env("RUST_TEST_THREADS", processors().to_string());
        // This replaces the fixed seed of .cargo/config.toml, so that weekly runs try new cases.
        if let Some(seed) = env::var_os("REDLOCK_FIRST_SEED") {
            command.env("PROPTEST_RNG_SEED", seed);
        }
        if let Some(program) = &self.program {
            command.env("REDLOCK_REDIS_SERVER", program);
        }
        if self.long {
            command.env("REDLOCK_LONG", "1");
        }
    }

    /// Returns the time after which a program counts as hung. The suite reports a test by itself after ten minutes.
    pub(super) const fn time_limit(&self) -> Duration {
        Duration::from_secs(60 * if self.long { 40 } else { 15 })
    }

    /// Returns the temporary folder.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Waits until the servers of the tests have ended. Returns the names of the tests that could not run, sorted.
    pub(super) fn finish(&self) -> Result<Vec<String>, String> {
        wait_for_servers(self.folder())?;
        let file = self.not_run_file();
        match fs::read_to_string(&file) {
            Ok(names) => Ok(sorted(&names)),
            // The file is missing if all tests could run.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(format!("{}: {error}", file.display())),
        }
    }

    fn not_run_file(&self) -> PathBuf {
        self.folder().join("not-run")
    }
}

/// Returns how many processors this process may use.
pub(super) fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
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

/// Returns the lines of `names`, sorted and without duplicates. A test that asked for several servers has several
/// lines.
fn sorted(names: &str) -> Vec<String> {
    let mut names: Vec<String> = names.lines().map(str::to_owned).collect();
    names.sort();
    names.dedup();
    names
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

    #[test]
    fn names_are_sorted_without_duplicates() {
        assert_eq!(sorted("b::two\na::one\nb::two\n"), ["a::one", "b::two"]);
    }

    #[test]
    fn remaining_servers_are_found() {
        let folder = cleanup::temporary_folder().unwrap();
        fs::create_dir(folder.join("rustdoctest")).unwrap();
        assert_eq!(servers_in(&folder), Ok(vec![]));
        wait_for_servers(&folder).unwrap();
        let left = folder.join("server-1");
        fs::create_dir(&left).unwrap();
        assert_eq!(servers_in(&folder), Ok(vec![left]));
    }

    #[test]
    fn variables_name_the_server_and_the_folder() {
        let environment =
            TestEnvironment::new(Some(PathBuf::from("/opt/redis-server")), true).unwrap();
        let mut command = Command::new("true");
        environment.set_variables(&mut command);
        let value = |name: &str| {
            let mut settings = command.get_envs();
            settings
                .find(|(key, _)| *key == name)
                .and_then(|(_, value)| value)
                .map(PathBuf::from)
        };
        assert_eq!(
            value("REDLOCK_REDIS_SERVER"),
            Some(PathBuf::from("/opt/redis-server"))
        );
        assert_eq!(value("TMPDIR"), Some(environment.folder().to_owned()));
        assert_eq!(value("REDLOCK_LONG"), Some(PathBuf::from("1")));
        assert_eq!(environment.finish(), Ok(vec![]));
        fs::write(value("REDLOCK_SKIPPED_FILE").unwrap(), "a::one\n").unwrap();
        assert_eq!(environment.finish(), Ok(vec!["a::one".to_owned()]));
    }
}
