//! Finds the programs of etcd.

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use crate::harness::server::on_the_path_or_fetched;

/// The server that the environment names, the one on the `PATH`, or the one that `cargo xtask servers` has fetched.
pub(super) fn server() -> OsString {
    env::var_os(VARIABLE)
        .unwrap_or_else(|| on_the_path_or_fetched("etcd", "debian-13-etcd/usr/bin/etcd"))
}

/// The `etcdctl` beside the server, or the one on the `PATH`.
pub(super) fn client() -> OsString {
    let beside = PathBuf::from(server()).with_file_name("etcdctl");
    if beside.exists() {
        beside.into_os_string()
    } else {
        "etcdctl".into()
    }
}

/// # Panics
/// If a program cannot be run, with the packages to install.
#[track_caller]
pub(super) fn assert_usable() {
    for (program, argument) in [(server(), "--version"), (client(), "version")] {
        if let Err(error) = Command::new(&program).arg(argument).output() {
            panic!(
                "these tests need etcd, and `{} {argument}` failed: {error}\nFetch it with `cargo xtask servers`, install it \
                 (Debian 13: `apt-get install etcd-server etcd-client`), or name the server in {VARIABLE}.",
                program.display()
            );
        }
    }
}

const VARIABLE: &str = "REDLOCK_ETCD_SERVER";
