//! Finds or fetches the server programs that the tests run against. The tests start and stop the servers.

mod cache;
mod catalogue;
mod conda;
mod debian;
mod program;
mod running;
mod system;

use std::env;
use std::path::PathBuf;

pub(crate) use cache::Cache;
use catalogue::{DEFAULT_VALKEY, ETCD, HAPROXY, POSTGRES, PROMTOOL, REDIS, SERVICES, VALKEY};
pub(crate) use catalogue::{Entry, EntryKind, select};
pub(crate) use conda::install as conda_install;
pub(crate) use program::Program;

/// The servers that the tests run against.
#[derive(Debug)]
pub(crate) struct Servers {
    /// The program that tests start.
    pub(crate) program: Option<PathBuf>,
    /// Printed in the summary.
    pub(crate) description: String,
}

/// Finds the servers that the environment names, or else a server program. Fetches one if there is none. The error
/// says what to do.
pub(crate) fn provide() -> Result<Servers, String> {
    let program = REDIS.provide_unless_named("REDLOCK_REDIS_SERVER");
    if let Some(description) = running::describe_running(&running_servers())? {
        if let Err(reason) = &program {
            println!("{reason}; tests that need more than the running servers will fail");
        }
        return Ok(Servers {
            program: program.ok().map(|program| program.path),
            description,
        });
    }
    let Program { path, version } = program?;
    Ok(Servers {
        program: Some(path),
        description: format!("started by the tests: {version}"),
    })
}

/// Fetches the Valkey of the catalogue. Without micromamba, provides that of the system.
pub(crate) fn provide_valkey() -> Result<Program, String> {
    DEFAULT_VALKEY.obtain().or_else(|first| {
        VALKEY
            .provide()
            .map_err(|second| format!("{first}\n{second}"))
    })
}

/// Finds or fetches etcd.
pub(crate) fn provide_etcd() -> Result<Program, String> {
    ETCD.provide_unless_named("REDLOCK_ETCD_SERVER")
}

/// Finds or fetches HAProxy.
pub(crate) fn provide_haproxy() -> Result<Program, String> {
    HAPROXY.provide()
}

/// Finds or fetches all programs that `cargo test --workspace` needs, and lists them.
pub(crate) fn provide_for_workspace() -> Result<(), String> {
    report(&[
        ("redis", REDIS.provide_unless_named("REDLOCK_REDIS_SERVER")),
        ("etcd", provide_etcd()),
        ("haproxy", provide_haproxy()),
        ("postgresql", POSTGRES.provide()),
        ("promtool", PROMTOOL.provide()),
    ])
}

/// Finds or fetches the real programs that tests run under `redlock run`.
pub(crate) fn provide_services() -> Result<(), String> {
    SERVICES.iter().try_for_each(|service| {
        service
            .provide()
            .map(|it| println!("  {}: {}", service.name, it.version))
    })
}

/// Returns the addresses in `REDLOCK_REDIS_ADDRS`, or an empty string.
pub(crate) fn running_servers() -> String {
    env::var("REDLOCK_REDIS_ADDRS").unwrap_or_default()
}

/// `cargo xtask servers NAME,...`: provides servers of the catalogue, and lists them.
pub(crate) fn provide_named(entries: &[&Entry]) -> Result<(), String> {
    let obtained: Vec<_> = entries
        .iter()
        .map(|entry| (entry.name, entry.obtain()))
        .collect();
    report(&obtained)
}

/// Lists programs with their names. Fails if one is not available.
fn report(obtained: &[(&str, Result<Program, String>)]) -> Result<(), String> {
    println!("{}", table(obtained));

    let failures: Vec<&str> = obtained
        .iter()
        .filter_map(|(_, outcome)| outcome.as_ref().err().map(String::as_str))
        .collect();
    if failures.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{} of {} servers are not available\n\n{}",
        failures.len(),
        obtained.len(),
        failures.join("\n\n")
    ))
}

/// Returns a line with name, version and path for each server.
fn table(obtained: &[(&str, Result<Program, String>)]) -> String {
    let lines = obtained.iter().map(|(name, outcome)| match outcome {
        Ok(program) => format!(
            "{name:<13} {:<15} {}",
            program.version,
            program.path.display()
        ),
        Err(_) => format!("{name:<13} {:<15} see below", "NOT AVAILABLE"),
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_servers_are_listed_too() {
        let program = Program {
            path: PathBuf::from("/usr/bin/redis-server"),
            version: "Redis 7.0.15".to_owned(),
        };
        let lines = table(&[
            ("redis-7.0", Ok(program)),
            ("valkey-9.1", Err("no network".to_owned())),
        ]);
        assert_eq!(
            lines,
            "redis-7.0     Redis 7.0.15    /usr/bin/redis-server\nvalkey-9.1    NOT AVAILABLE   see below"
        );
    }
}
