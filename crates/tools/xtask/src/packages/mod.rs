//! `cargo xtask packages`: builds and runs programs as users do, with the crates from the packages that would be
//! published, and from git. Publishes nothing.
//!
//! 1. Makes the packages, and checks that each has its README and licences, and no files that users do not need.
//! 2. Outside of the checkout, builds the example `quickstart`, installs the program `redlock`, and runs both on a real
//!    server: first with the crates from the packages, and then from the git URL of the checkout.
//! 3. Builds each package alone.
//!
//! From git, this takes the last commit, without uncommitted changes. Other crates come from crates.io, or from the
//! mirror in cargo's configuration, in their newest versions.

mod contents;
mod origin;
mod server;

use std::fs;
use std::path::Path;
use std::process::Command;

use self::origin::{Origin, QUICKSTART};
use self::server::Server;
use crate::cargo::{Workspace, cargo, execute, output, workspace_root};
use crate::{cleanup, servers};

/// Makes the packages, checks their files, and uses them and the git repository in programs outside of this checkout.
pub(crate) fn run() -> Result<(), String> {
    let program = servers::provide()?
        .program
        .ok_or("this needs a redis-server")?;
    let workspace = Workspace::read()?;
    let folder = cleanup::temporary_folder()?;
    let packages = folder.join("packages");
    unpack(&workspace, &packages)?;

    let server = Server::start(&program, &folder)?;
    // Kept from one run to the next, so that other crates are built only once.
    let target = workspace.target_directory().join("packages");
    // Cargo takes the build of an earlier commit as up to date: files in a package have a fixed time, and `cargo install`
    // does not compare those of a git checkout.
    let ours = workspace
        .published()
        .into_iter()
        .flat_map(|name| ["--package", name]);
    execute(cargo(&["clean"]).args(ours).env(TARGET, &target))?;
    let packages = Origin::packages(packages, &workspace)?;
    let git = Origin::git(folder.join("git"), &workspace_root())?;
    for origin in [&packages, &git] {
        println!("\n---- a user who takes the crates from {}", origin.name);
        run_quickstart(origin, &target, &server.url)
            .and_then(|()| install_and_run(origin, &target, &server.url))
            .map_err(|reason| format!("with the crates from {}: {reason}", origin.name))?;
    }

    println!("\n---- each package alone");
    // One by one, because a package that lacks a feature can be built together with one that turns it on.
    workspace.published().into_iter().try_for_each(|name| {
        execute(
            cargo(&["build", "--package", name])
                .current_dir(&packages.folder)
                .env(TARGET, &target),
        )
    })
}

/// Makes the packages and checks their files, without building them.
pub(crate) fn make() -> Result<(), String> {
    unpack(&Workspace::read()?, &cleanup::temporary_folder()?)
}

/// Makes the package of each published crate, checks its files, and unpacks it into `folder`.
fn unpack(workspace: &Workspace, folder: &Path) -> Result<(), String> {
    fs::create_dir_all(folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    // Cargo itself builds packages that depend on each other only if it uses crates.io without a mirror. So it must
    // neither build them here nor look for their dependencies, which it does for the lock file.
    // Those that are not published are made too, so that they do not break `cargo package --workspace`.
    execute(&mut cargo(&[
        "package",
        "--workspace",
        "--allow-dirty",
        "--no-verify",
        "--exclude-lockfile",
    ]))?;
    workspace
        .published()
        .into_iter()
        .map(origin::package)
        .try_for_each(|package| {
            let archive = workspace
                .target_directory()
                .join("package")
                .join(format!("{package}.crate"));
            let files = output(
                Command::new("tar")
                    .arg("-xvzf")
                    .arg(archive)
                    .arg("-C")
                    .arg(folder),
            )?;
            contents::check(&package, &files)
        })
}

/// Runs the example `quickstart` in a package of its own.
fn run_quickstart(origin: &Origin, target: &Path, server: &str) -> Result<(), String> {
    let package = origin.folder.join(QUICKSTART);
    let example = workspace_root().join("crates/redlock-tokio/examples/quickstart.rs");
    fs::create_dir_all(package.join("src"))
        .and_then(|()| fs::copy(example, package.join("src/main.rs")))
        .and_then(|_| fs::write(package.join("Cargo.toml"), manifest(&origin.dependency)))
        .map_err(|error| format!("{}: {error}", package.display()))?;
    execute(
        cargo(&["run", "--", server])
            .current_dir(&package)
            .env(TARGET, target),
    )
}

fn manifest(dependency: &str) -> String {
    format!(
        r#"[package]
name = "{QUICKSTART}"
edition = "2024"

[dependencies]
redlock-tokio = {dependency}
tokio = {{ version = "1", features = ["macros", "rt-multi-thread", "time"] }}
"#
    )
}

/// Installs the program `redlock`, and runs a command under a lease.
fn install_and_run(origin: &Origin, target: &Path, server: &str) -> Result<(), String> {
    // Without optimisations, so that it uses the crates that were built for the quickstart.
    let mut install = cargo(&["install", "--debug", "--root", "."]);
    execute(
        install
            .args(&origin.program)
            .current_dir(&origin.folder)
            .env(TARGET, target),
    )?;
    let redlock = || Command::new(origin.folder.join("bin/redlock"));
    let (version, commit) = (
        output(redlock().arg("--version"))?,
        origin::last_commit(&workspace_root())?,
    );
    if !version.contains(&format!("(commit {commit:.9},")) {
        return Err(format!(
            "`redlock --version` does not name the commit {commit}: {version}"
        ));
    }
    execute(redlock().args([
        "run",
        "--node",
        server,
        "--resource",
        "report",
        "--",
        "true",
    ]))
}

/// The variable that names the folder into which cargo builds.
const TARGET: &str = "CARGO_TARGET_DIR";
