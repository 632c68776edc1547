//! `cargo xtask bench`: measures what a lease costs, beside the bare commands.

use std::process::Command;

use crate::cargo::{cargo, execute};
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
    // `cargo run` builds one program only, but that program runs the others of the package.
    for task in ["build", "run"] {
        let mut command = cargo(&[task, "--release", "--locked", "--package", "redlock-bench"]);
        if let Some(program) = &servers.program {
            command.env("REDLOCK_REDIS_SERVER", program);
        }
        if task == "run" {
            command.arg("--").args(options);
        }
        execute(&mut command)?;
    }
    Ok(())
}
