//! `cargo xtask dist`: makes an archive with a static `redlock`, the manual, man pages, completions and licences.

mod licences;
pub(crate) mod manual;
mod markdown;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::{Workspace, cargo, execute, output, workspace_root};
use crate::cleanup;

/// Builds the program, and fills `target/dist` with `bin`, `share`, an archive of both, and its checksum.
pub(crate) fn run(target: Option<&str>) -> Result<(), String> {
    let native = native_target()?;
    let (target, folder) = (
        for_linux(target.unwrap_or(&native))?,
        Workspace::read()?.target_directory(),
    );
    let selection = [
        "--locked",
        "--package=redlock-cli",
        "--features=etcd,tls",
        "--target",
        target,
    ];
    let flags = ["--", "-Ctarget-feature=+crt-static", "-Cstrip=symbols"];
    execute(
        cargo(&["rustc", "--release", "--bin=redlock"])
            .args(selection)
            .args(flags),
    )?;

    let dist = folder.join("dist");
    if dist.exists() {
        fs::remove_dir_all(&dist).map_err(|error| format!("{}: {error}", dist.display()))?;
    }
    let program = dist.join("bin/redlock");
    copy(&folder.join(target).join("release/redlock"), &program)?;
    for (file, arguments) in generated() {
        // A program for another machine cannot run here, so a build for this one prints the files.
        let mut generator = if target == native {
            Command::new(&program)
        } else {
            cargo(&[
                "run",
                "--locked",
                "--package=redlock-cli",
                "--features=etcd,tls",
                "--",
            ])
        };
        write(&dist.join(file), &output(generator.args(arguments))?)?;
    }
    manual::copy_to(&dist.join("share/doc/redlock"))?;
    let licences = dist.join("share/licenses/redlock");
    for name in ["LICENSE-APACHE", "LICENSE-MIT"] {
        copy(&workspace_root().join(name), &licences.join(name))?;
    }
    write(
        &licences.join("THIRD-PARTY"),
        &licences::of_dependencies(&selection, target)?,
    )?;
    pack(
        &dist,
        &format!("redlock-{}-{target}", env!("CARGO_PKG_VERSION")),
    )
}

/// Refuses a target for another system than Linux, because the container image takes its program from `target/dist`.
fn for_linux(target: &str) -> Result<&str, String> {
    if target.contains("-linux-musl") || target.contains("-linux-gnu") {
        return Ok(target);
    }
    Err(format!(
        "the archive and the image are for Linux, and {target} is not. Name a target such as \
         `--target x86_64-unknown-linux-musl`, or use `cargo install`: see docs/installing.md#the-cli"
    ))
}

/// Returns the musl target for this machine if it is installed, and otherwise the target of the compiler.
fn native_target() -> Result<String, String> {
    let print = |what| {
        output(Command::new("rustc").args(["--print", what])).map(|text| text.trim().to_owned())
    };
    let host = print("host-tuple")?;
    let musl = host.replace("-linux-gnu", "-linux-musl");
    Ok(
        if Path::new(&print("sysroot")?)
            .join("lib/rustlib")
            .join(&musl)
            .exists()
        {
            musl
        } else {
            host
        },
    )
}

/// Adds an archive of `dist` to that folder, and a checksum. In the archive, the folder is called `name`.
fn pack(dist: &Path, name: &str) -> Result<(), String> {
    let (staging, archive) = (cleanup::temporary_folder()?, format!("{name}.tar.gz"));
    output(
        Command::new("cp")
            .arg("-R")
            .arg(dist)
            .arg(staging.join(name)),
    )?;
    // If root unpacks the archive, tar restores owners and permissions. They must not be those of the build machine.
    output(
        Command::new("chmod")
            .args(["-R", "u=rwX,go=rX", name])
            .current_dir(&staging),
    )?;
    let options = ["--owner=0", "--group=0", "--numeric-owner", "-czf"];
    output(
        Command::new("tar")
            .args(options)
            .arg(dist.join(&archive))
            .arg(name)
            .current_dir(&staging),
    )?;
    let checksum = output(Command::new("sha256sum").arg(&archive).current_dir(dist))?;
    write(&dist.join(format!("{archive}.sha256")), &checksum)?;
    println!("made {}", dist.join(archive).display());
    Ok(())
}

/// The files that the program generates, and the arguments for each. The names are those that the shells and `man` look
/// for.
fn generated() -> Vec<(PathBuf, Vec<&'static str>)> {
    let completions = [
        ("share/bash-completion/completions/redlock", "bash"),
        ("share/zsh/site-functions/_redlock", "zsh"),
        ("share/fish/vendor_completions.d/redlock.fish", "fish"),
        ("share/elvish/lib/redlock.elv", "elvish"),
        ("share/powershell/redlock.ps1", "powershell"),
    ];
    let completions =
        completions.map(|(file, shell)| (PathBuf::from(file), vec!["completions", shell]));
    let pages = [
        "run",
        "acquire",
        "release",
        "list",
        "status",
        "check",
        "fence",
        "queue",
        "bench",
        "completions",
        "man",
    ]
    .map(|name| {
        (
            PathBuf::from(format!("share/man/man1/redlock-{name}.1")),
            vec!["man", name],
        )
    });
    let page = (PathBuf::from("share/man/man1/redlock.1"), vec!["man"]);
    completions.into_iter().chain([page]).chain(pages).collect()
}

fn copy(from: &Path, to: &Path) -> Result<(), String> {
    create_parent(to)?;
    fs::copy(from, to)
        .map(drop)
        .map_err(|error| format!("{}: {error}", from.display()))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    create_parent(path)?;
    fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}

fn create_parent(path: &Path) -> Result<(), String> {
    let Some(parent) = path.parent() else {
        return Ok(());
    };
    fs::create_dir_all(parent).map_err(|error| format!("{}: {error}", parent.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_systems_are_refused_before_the_build() {
        for target in [
            "aarch64-apple-darwin",
            "x86_64-pc-windows-msvc",
            "aarch64-linux-android",
        ] {
            assert!(
                run(Some(target)).unwrap_err().contains("are for Linux"),
                "{target}"
            );
        }
        assert!(for_linux("armv7-unknown-linux-musleabihf").is_ok());
    }

    #[test]
    fn every_file_has_its_own_path() {
        let mut files: Vec<PathBuf> = generated().into_iter().map(|(file, _)| file).collect();
        let count = files.len();
        files.sort();
        files.dedup();
        assert_eq!(files.len(), count);
        assert!(files.iter().all(|file| file.starts_with("share")));
    }
}
