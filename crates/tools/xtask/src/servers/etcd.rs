//! Finds etcd for the tests. Fetches Debian's if there is none.

use std::env;
use std::path::{Path, PathBuf};

use super::cache::Cache;
use super::debian::Package;
use super::program::Program;
use super::system::on_the_path;

/// Finds the program that the environment names, the one on the `PATH`, or the one that was fetched for the tests. If there is
/// none, fetches it.
///
/// The packages are not installed, because they have a service that would go on running after the tests.
pub(crate) fn provide() -> Result<Program, String> {
    if let Some(name) = env::var_os(VARIABLE) {
        return Program::at(Path::new(&name)).map_err(|reason| format!("{VARIABLE}: {reason}"));
    }
    Program::at(&on_the_path(Path::new("etcd")))
        .or_else(|_| fetch())
        .map_err(|reason| format!("{reason}\n{ADVICE}"))
}

fn fetch() -> Result<Program, String> {
    let folder =
        Cache::of_the_environment()?.folder(&PACKAGE.folder(), |folder| PACKAGE.fetch(folder).map(drop))?;
    // The tests look for it there.
    let program: PathBuf = folder.join(PACKAGE.program);
    Program::at(&program)
}

const PACKAGE: Package =
    Package { suite: "bookworm", packages: &["etcd-server", "etcd-client"], program: "usr/bin/etcd" };

const VARIABLE: &str = "REDLOCK_ETCD_SERVER";

const ADVICE: &str = "\
The tests of redlock-etcd need etcd and etcdctl. Install them (Debian, Ubuntu: apt-get install etcd-server etcd-client),
or name the server in REDLOCK_ETCD_SERVER.";
