//! Counts the functions that a release build of a small program compiles in the program's own crate.
//!
//! A user pays for them after each edit. Unlike a time, their number does not depend on the machine.
//! `docs/internals/architecture.md#build-time` says what keeps it low.

use std::path::Path;
use std::{fs, io};

use crate::cargo::{Workspace, cargo, execute, workspace_root};

/// A program, and the most functions that it may compile.
struct Program {
    name: &'static str,
    source: String,
    limit: usize,
}

/// Each limit is about a third above the count with Rust 1.100. The Redis client alone has more functions than any limit.
fn programs() -> Result<[Program; 5], String> {
    let program = |name, source: &str, limit| Program {
        name,
        source: source.to_owned(),
        limit,
    };
    Ok([
        program("readme", &readme_program()?, 2_000),
        program("queue", QUEUE, 3_000),
        program("smol", SMOL, 1_750),
        program("async_std", ASYNC_STD, 2_050),
        program("threads", THREADS, 700),
    ])
}

/// Prints the count of each program, and fails if one is above its limit.
pub(super) fn check() -> Result<(), String> {
    let package = Workspace::read()?.target_directory().join("rebuild");
    let programs = programs()?;
    write_package(&package, &programs)
        .map_err(|error| format!("{}: {error}", package.display()))?;

    let mut too_large = Vec::new();
    for Program { name, limit, .. } in programs {
        let count = count_functions(&package, name)?;
        println!("{name}: {count} functions, and the limit is {limit}");
        if count > limit {
            too_large.push(name);
        }
    }

    if too_large.is_empty() {
        return Ok(());
    }
    Err(format!(
        "these programs compile too many functions: {}",
        too_large.join(", ")
    ))
}

/// Builds a program, and returns how many functions rustc passes to LLVM.
fn count_functions(package: &Path, name: &str) -> Result<usize, String> {
    let file = package.join(format!("{name}.ll"));
    let mut build = cargo(&["rustc", "--release", "--bin", name, "--"]);
    build.arg(format!("--emit=llvm-ir={}", file.display()));
    // One file with all functions, before LLVM inlines any.
    build.args([
        "-Ccodegen-units=1",
        "-Cno-prepopulate-passes",
        "-Cpasses=name-anon-globals",
    ]);
    execute(build.current_dir(package))?;

    let code = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    let definitions = code.lines().filter(|line| line.starts_with("define "));
    Ok(definitions.count())
}

/// Writes a package with these programs, and with the versions of the workspace's `Cargo.lock`.
fn write_package(package: &Path, programs: &[Program]) -> io::Result<()> {
    let sources = package.join("src/bin");
    fs::create_dir_all(&sources)?;
    for Program { name, source, .. } in programs {
        fs::write(sources.join(format!("{name}.rs")), source)?;
    }

    let crates = workspace_root().join("crates");
    let manifest = MANIFEST.replace("CRATES", &crates.to_string_lossy());
    fs::write(package.join("Cargo.toml"), manifest)?;

    let lock_file = workspace_root().join("Cargo.lock");
    fs::copy(lock_file, package.join("Cargo.lock")).map(drop)
}

/// Returns the first program of the README.
fn readme_program() -> Result<String, String> {
    let readme = fs::read_to_string(workspace_root().join("README.md"))
        .map_err(|error| format!("README.md: {error}"))?;
    readme
        .split_once("```rust,no_run\n")
        .and_then(|(_, rest)| rest.split_once("```"))
        .map(|(program, _)| program.to_owned())
        .ok_or_else(|| "README.md has no program".to_owned())
}

const MANIFEST: &str = r#"[package]
name = "rebuild"
edition = "2024"

[workspace]

[dependencies]
anyhow = "1"
async-std = "1"
redlock-async-std = { path = 'CRATES/redlock-async-std' }
redlock-blocking = { path = 'CRATES/redlock-blocking' }
redlock-smol = { path = 'CRATES/redlock-smol' }
redlock-tokio = { path = 'CRATES/redlock-tokio', features = ["claims"] }
smol = "2"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
"#;

const QUEUE: &str = r#"use redlock_tokio::{Config, Manager, claims::Claims};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let manager = Manager::single("redis://127.0.0.1", Config::default())?;
    let mails = Claims::new(&manager, "mails")?;
    mails.add("welcome-7", "ann@example.com").await?;
    while let Some(claim) = mails.claim_within(std::time::Duration::from_secs(1)).await? {
        claim.run(async { println!("{}", claim.id()) }).await?;
        claim.complete().await?;
    }
    manager.close().await;
    Ok(())
}
"#;

const SMOL: &str = r#"use redlock_smol::{Config, Manager};

fn main() -> anyhow::Result<()> {
    smol::block_on(async {
        let manager = Manager::single("redis://127.0.0.1", Config::default())?;
        let result = manager.lock("lock:a").run(async |_| println!("held")).await;
        manager.close().await;
        Ok(result?)
    })
}
"#;

const ASYNC_STD: &str = r#"use redlock_async_std::{Config, Manager};

fn main() -> anyhow::Result<()> {
    async_std::task::block_on(async {
        let manager = Manager::single("redis://127.0.0.1", Config::default())?;
        let result = manager.lock("lock:a").run(async |_| println!("held")).await;
        manager.close().await;
        Ok(result?)
    })
}
"#;

const THREADS: &str = r#"use redlock_blocking::{Config, Manager};

fn main() -> anyhow::Result<()> {
    let manager = Manager::single("redis://127.0.0.1", Config::default())?;
    Ok(manager.lock("lock:a").run(|_| println!("held"))?)
}
"#;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_of_the_readme_is_found() {
        assert!(readme_program().unwrap().contains("async fn main()"));
    }
}
