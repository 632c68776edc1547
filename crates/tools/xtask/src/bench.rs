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
        return Err("counting instructions takes valgrind: apt-get install valgrind, or the like".to_owned());
    }
    let servers = servers::provide()?;
    println!("{}", servers.description);
    // The bench runs the other programs of its package, and `redlock`.
    execute(&mut cargo(&["build", "--release", "--locked", "-p", "redlock-bench", "-p", "redlock-cli"]))?;
    let mut command = Command::new(Workspace::read()?.target_directory().join("release/redlock-bench"));
    if let Some(program) = &servers.program {
        command.env("REDLOCK_REDIS_SERVER", program);
    }
    execute(command.args(options))
}
