//! Sets `REDLOCK_VERSION`, the text of `redlock --version`: the version, the commit if it is known, and the features.
//!
//! Refuses a system that is not Unix-like with one error, in place of an error for each missing import.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the program redlock needs the signals, process groups and terminals of a Unix-like system. \
             The libraries do not: build one by its name, as in `cargo build -p redlock-tokio`"
        );
    }
    let commit = commit_of_package().or_else(commit_of_checkout);
    let commit = commit
        .map(|id| format!("commit {id:.9}, "))
        .unwrap_or_default();
    let features = env::var("CARGO_CFG_FEATURE")
        .unwrap_or_default()
        .replace(',', ", ");
    let features = if features.is_empty() {
        "none"
    } else {
        &features
    };
    println!(
        "cargo::rustc-env=REDLOCK_VERSION={} ({commit}features: {features})",
        env!("CARGO_PKG_VERSION")
    );
}

/// Reads the commit that `cargo package` has recorded.
fn commit_of_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(info.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn commit_of_checkout() -> Option<String> {
    // If the sources were copied into another repository, its commit says nothing about them.
    rev_parse(&["--show-prefix"]).filter(|folder| folder == "crates/redlock-cli/")?;
    for name in ["HEAD", "logs/HEAD"] {
        // If a named file is missing, cargo runs this script in each build.
        if let Some(file) = rev_parse(&["--git-path", name]).filter(|file| Path::new(file).exists())
        {
            println!("cargo::rerun-if-changed={file}");
        }
    }
    rev_parse(&["HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("rev-parse")
        .args(arguments)
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
