//! Unpacks packages into a folder: those of the system's Debian or Ubuntu, or those of Debian 13.
//! It needs no root, and installs nothing.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

use super::cache::Cache;
use crate::cargo::output;

/// Returns the path of a script that starts `program`. Fetches the packages if they are not in the cache.
pub(super) fn unpack(program: &str, packages: &[&str]) -> Result<PathBuf, String> {
    let cache = Cache::of_the_environment()?;

    // The harness of the tests looks for this name.
    let folder = cache.folder(&format!("debian-{program}"), |folder| {
        create_archives(folder)?;
        download(packages, folder, &cache)?;
        extract(folder, program)
    })?;
    Ok(folder.join(program))
}

/// Does the same with the packages of Debian 13, whatever the system is. They must need only the C library.
pub(super) fn unpack_from_debian_13(program: &str, packages: &[&str]) -> Result<PathBuf, String> {
    let cache = Cache::of_the_environment()?;

    // The harness of the tests looks for this name.
    let folder = cache.folder(&format!("debian-13-{program}"), |folder| {
        create_archives(folder)?;
        download_from_debian_13(packages, &folder.join("archives"))?;
        extract(folder, program)
    })?;
    Ok(folder.join(program))
}

fn create_archives(folder: &Path) -> Result<(), String> {
    let partial = folder.join("archives/partial");
    fs::create_dir_all(&partial).map_err(|error| format!("{}: {error}", partial.display()))
}

/// Replaces the `archives` in `folder` with the files of their packages, and a script that starts `program`.
fn extract(folder: &Path, program: &str) -> Result<(), String> {
    let text = |error: io::Error| format!("{}: {error}", folder.display());
    let archives = folder.join("archives");

    for entry in fs::read_dir(&archives).map_err(text)?.flatten() {
        let file = entry.path();
        if file.extension().is_some_and(|extension| extension == "deb") {
            output(
                Command::new("dpkg-deb")
                    .arg("--extract")
                    .args([&file, folder]),
            )?;
        }
    }

    fs::remove_dir_all(archives).map_err(text)?;
    write_script(folder, program).map_err(text)
}

/// Downloads packages without their dependencies. The lists of apt go to `archives` too.
fn download_from_debian_13(packages: &[&str], archives: &Path) -> Result<(), String> {
    const SOURCE: &str = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] \
        http://deb.debian.org/debian trixie main\n";

    println!(
        "  fetching {} of Debian 13 with apt-get, without installing",
        packages.join(", ")
    );
    let place = archives.display();
    let settings = format!(
        "{SETTINGS}Dir::State::lists \"{place}/partial\";\nDir::Etc::sourcelist \"{place}/sources.list\";\n\
         Dir::Etc::sourceparts \"-\";\n"
    );
    for (name, text) in [("sources.list", SOURCE), ("apt.conf", &settings)] {
        fs::write(archives.join(name), text).map_err(|error| format!("{place}/{name}: {error}"))?;
    }

    let apt_get = || {
        let mut command = Command::new("apt-get");
        command
            .current_dir(archives)
            .args(["-qq", "--config-file"])
            .arg(archives.join("apt.conf"));
        command
    };
    output(apt_get().arg("update"))?;
    output(apt_get().arg("download").args(packages)).map(drop)
}

/// Downloads packages to `archives` in `folder`, with those of their dependencies that the system lacks.
fn download(packages: &[&str], folder: &Path, cache: &Cache) -> Result<(), String> {
    output(Command::new("apt-get").arg("--version"))?;
    println!(
        "  fetching {} with apt-get, without installing",
        packages.join(", ")
    );
    let file = folder.join("apt.conf");
    let apt_get = |more: &str, arguments: &[&str]| {
        let settings = format!(
            "{SETTINGS}Dir::Cache::archives \"{}/archives\";\n{more}",
            folder.display()
        );
        fs::write(&file, settings).map_err(|error| format!("{}: {error}", file.display()))?;
        output(
            Command::new("apt-get")
                .arg("-qq")
                .arg("--config-file")
                .arg(&file)
                .args(arguments),
        )
        .map(drop)
    };
    let get = [
        &[
            "--download-only",
            "--reinstall",
            "--no-install-recommends",
            "install",
        ],
        packages,
    ]
    .concat();
    apt_get("", &get).or_else(|_| {
        // The system's lists of packages may be missing or outdated, and only root can update those.
        let lists = format!(
            "Dir::State::lists \"{}\";\n",
            cache.folder("apt-lists", |_| Ok(()))?.display()
        );
        // A source that fails may be one that is not needed.
        let failure = apt_get(&lists, &["update"]).err().unwrap_or_default();
        apt_get(&lists, &get).map_err(|reason| format!("{reason}\n{failure}").trim_end().to_owned())
    })
}

/// Keeps apt from the locks, caches and hooks of the system, and from lists that are not needed.
const SETTINGS: &str = r#"
#clear APT::Update;
APT::Sandbox::User "";
Debug::NoLocking "true";
Dir::Cache::pkgcache "";
Dir::Cache::srcpkgcache "";
Acquire::Languages "none";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
Acquire::Retries::Delay "false";
"#;

/// Writes a script that replaces itself by the program, and lets it find the libraries that came with it.
fn write_script(folder: &Path, program: &str) -> io::Result<()> {
    const MODULES: &str = "usr/lib/python3/dist-packages";
    // Debian's scripts for programs in Python work only when they are installed.
    let is_module = folder.join(MODULES).join(program).exists();
    let (file, arguments) = if is_module {
        ("python3", format!(" -m {program}"))
    } else {
        (program, String::new())
    };
    let path = match path_in(folder, file) {
        Some(path) => format!("${{0%/*}}/{path}"),
        // Python and the server of PostgreSQL are dependencies, which are not downloaded if the system has them.
        None => format!(
            "/{}",
            path_in(Path::new("/"), file).ok_or(io::ErrorKind::NotFound)?
        ),
    };
    let libraries = format!("${{0%/*}}/usr/lib/{}-linux-gnu", env::consts::ARCH);
    let variables = format!("LD_LIBRARY_PATH=\"{libraries}\" PYTHONPATH=\"${{0%/*}}/{MODULES}\"");
    let script = format!("#!/bin/sh\nexport {variables}\nexec \"{path}\"{arguments} \"$@\"\n");
    // A file that this process has written may still be open in a child of another thread, and could not be started.
    let text = folder.join("script");
    fs::write(&text, script)?;
    output(Command::new("install").args([text, folder.join(program)]))
        .map(drop)
        .map_err(io::Error::other)
}

/// Returns where a program is below `root`. Those of PostgreSQL are in a folder for each version.
fn path_in(root: &Path, program: &str) -> Option<String> {
    let versions = fs::read_dir(root.join("usr/lib/postgresql"))
        .into_iter()
        .flatten()
        .flatten();
    let versions =
        versions.map(|version| format!("lib/postgresql/{}/bin", version.file_name().display()));
    let folders = ["sbin", "bin"]
        .map(str::to_owned)
        .into_iter()
        .chain(versions);
    folders
        .map(|folder| format!("usr/{folder}/{program}"))
        .find(|path| root.join(path).exists())
}
