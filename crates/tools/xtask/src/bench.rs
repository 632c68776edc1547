//! `cargo xtask bench`: measures what a lease costs, beside the bare commands.

use std::process::Command;

use crate::cargo::{Workspace, cargo, execute};
use crate::servers;

/// Builds and runs `redlock-bench`, which parses the options and starts its own servers.
pub(crate) fn run(options: &[String]) -> Result<(), String> {
    // Checked here, because the build takes minutes.
    if options.iter().any(|option| option == "--instructions")
        && Command::new("valgrind").arg("--version").output().is_err()
    {
        return Err(
            "counting instructions takes valgrind: apt-get install valgrind, or the like"
                .to_owned(),
        );
    }
    let servers = servers::provide()?;
    println!("{}", servers.description);
    // Only one group needs it.
    println!(
        "{}",
        servers::provide_etcd().map_or_else(|reason| reason, |etcd| etcd.version)
    );
    // The bench runs the other programs of its package, and `redlock`.
    let packages = [
        "-p",
        "redlock-bench",
        "-p",
        "redlock-cli",
        "--features",
        "redlock-cli/etcd",
    ];
    execute(cargo(&["build", "--release", "--locked"]).args(packages))?;
    let mut command = Command::new(
        Workspace::read()?
            .target_directory()
            .join("release/redlock-bench"),
    );
    if let Some(program) = &servers.program {
        command.env("REDLOCK_REDIS_SERVER", program);
    }
    execute(command.args(options))
}
