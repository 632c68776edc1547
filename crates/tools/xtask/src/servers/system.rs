//! Finds the system's `redis-server`, or the one that the environment names. Installs one if there is none.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, path};

use super::cache::Cache;
use super::packages;
use super::program::Program;

/// Finds the program. If there is none and the environment names none, installs it.
pub(super) fn provide() -> Result<Program, String> {
    find().or_else(|reason| {
        install(&reason)?;
        find()
    })
}

/// Finds the program that the environment names, the one on the `PATH`, or the one that was installed for the tests.
pub(super) fn find() -> Result<Program, String> {
    let Some(name) = env::var_os(PROGRAM_VARIABLE) else {
        let found = Program::at(&on_the_path(Path::new(SERVER)));
        return found.or_else(|reason| link().and_then(|link| Program::at(&link)).map_err(|_| reason));
    };
    let program = match Path::new(&name).components().count() {
        1 => on_the_path(Path::new(&name)),
        // Absolute, because tests run in the directories of their packages. Links are not resolved, because the program
        // chooses what to do by the name that it is called by.
        _ => path::absolute(&name).map_err(|error| format!("{}: {error}", name.display()))?,
    };
    Program::at(&program)
}

/// Returns the path of the program `name`, or the name itself if it is not on the `PATH`.
pub(super) fn on_the_path(name: &Path) -> PathBuf {
    let path = env::var_os("PATH").unwrap_or_default();
    let mut candidates = env::split_paths(&path).map(|directory| directory.join(name));
    candidates.find(|candidate| candidate.is_file()).unwrap_or_else(|| name.to_owned())
}

/// Installs the server with the system's package manager, if that needs no password.
fn install(reason: &str) -> Result<(), String> {
    if env::var_os(PROGRAM_VARIABLE).is_some() {
        return Err(format!("{PROGRAM_VARIABLE} does not name a Redis server: {reason}"));
    }
    let installed = packages::install(reason, TOOLS).unwrap_or_else(|| Err(reason.to_owned()));
    installed.and_then(|()| link().map(drop)).map_err(|error| format!("{error}\n{ADVICE}"))
}

/// Links the program of the package [`TOOLS`] to the name that makes it a server.
fn link() -> Result<PathBuf, String> {
    let program = on_the_path(Path::new("redis-check-rdb"));
    if !program.is_absolute() {
        return Err(format!("no redis-check-rdb; it is in the package {TOOLS}"));
    }
    let folder = Cache::of_the_environment()?.folder(TOOLS, |folder| {
        symlink(&program, folder.join(SERVER)).map_err(|error| format!("{}: {error}", folder.display()))
    });
    Ok(folder?.join(SERVER))
}

const SERVER: &str = "redis-server";

/// Debian's package of the tools. Its `redis-check-rdb` is the whole server, and runs as one if it is called
/// `redis-server`. The package redis-server adds only a link and a service, and that service would go on running after
/// the tests.
const TOOLS: &str = "redis-tools";

pub(super) const PROGRAM_VARIABLE: &str = "REDLOCK_REDIS_SERVER";

const ADVICE: &str = "\
The tests need a Redis server. Install one:
  Debian, Ubuntu:  apt-get install redis-server
  Fedora:          dnf install redis
  macOS:           brew install redis
or name its program in REDLOCK_REDIS_SERVER, or name running servers in REDLOCK_REDIS_ADDRS=host:port,...
(for example those of docker-compose.yml).";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_found_on_the_path() {
        let shell = on_the_path(Path::new("sh"));
        assert!(shell.is_absolute() && shell.is_file(), "{}", shell.display());
        assert_eq!(on_the_path(Path::new("no-such-program")), Path::new("no-such-program"));
    }
}
