//! Runs a server program to find out its version.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cargo::output;

/// A program that runs on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    pub(crate) path: PathBuf,
    /// For example `Redis 7.0.15`.
    pub(crate) version: String,
}

impl Program {
    /// Asks the program at `path` for its version.
    pub(super) fn at(path: &Path) -> Result<Self, String> {
        // HAProxy and nginx do not support the long option.
        let option = if path.ends_with("haproxy") || path.ends_with("nginx") {
            "-v"
        } else {
            "--version"
        };
        let command = || {
            let mut command = Command::new(path);
            command.arg(option);
            command
        };
        let mut words = output(&mut command())?;
        if words.is_empty() {
            // Some, such as Twemproxy, print their version to standard error.
            words = command()
                .output()
                .map(|output| String::from_utf8_lossy(&output.stderr).into_owned())
                .unwrap_or_default();
        }
        Ok(Self {
            path: path.to_owned(),
            version: version_in(&words),
        })
    }
}

/// Parses `Redis server v=7.0.15 sha=00000000:0 ...`, and what other programs print. Returns any other text unchanged.
fn version_in(words: &str) -> String {
    let mut all = words.split_whitespace();
    if let Some(number) = words
        .split_whitespace()
        .find_map(|word| word.strip_prefix("v="))
    {
        return format!("{} {number}", all.next().unwrap_or_default());
    }
    let version = OTHERS.iter().find_map(|(name, before)| {
        let number = words
            .split_once(before)?
            .1
            .split(|c: char| !c.is_ascii_digit() && c != '.')
            .next()?;
        Some(format!("{name} {number}"))
    });
    version.unwrap_or_else(|| words.trim().to_owned())
}

/// Other programs, and what each prints before its version.
const OTHERS: [(&str, &str); 6] = [
    ("etcd", "etcd Version: "),
    ("HAProxy", "HAProxy version "),
    ("Kvrocks", "kvrocks version "),
    ("PostgreSQL", "(PostgreSQL) "),
    ("Twemproxy", "nutcracker-"),
    ("promtool", "promtool, version "),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_parsed() {
        let redis =
            "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64 build=6d5e9b9\n";
        assert_eq!(version_in(redis), "Redis 7.0.15");
        let valkey = "Valkey server v=9.1.2 sha=00000000:1 malloc=libc bits=64 build=1ac57b2\n";
        assert_eq!(version_in(valkey), "Valkey 9.1.2");
        let others = [
            (
                "kvrocks version 2.14.0 (commit 2fca4ea)\n",
                "Kvrocks 2.14.0",
            ),
            (
                "etcd Version: 3.4.23\nGit SHA: Not provided (use ./build instead of go build)\n",
                "etcd 3.4.23",
            ),
            (
                "HAProxy version 3.0.11-1+deb13u4 2026/10/17 - https://haproxy.org/\n",
                "HAProxy 3.0.11",
            ),
            (
                "This is nutcracker-0.5.0\nasync event backend: epoll\n",
                "Twemproxy 0.5.0",
            ),
        ];
        for (words, version) in others {
            assert_eq!(version_in(words), version);
        }
        assert_eq!(version_in("something else\n"), "something else");
    }

    #[test]
    fn program_that_does_not_run_is_named() {
        let error = Program::at(Path::new("/no/such/server")).unwrap_err();
        assert!(
            error.starts_with("`/no/such/server --version` cannot be run: "),
            "{error}"
        );
    }
}
