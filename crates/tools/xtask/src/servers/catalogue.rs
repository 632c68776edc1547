//! Lists the servers that the library is tested with, and where each comes from.

use super::conda;
use super::program::Program;
use super::system::{Packages, SystemProgram};

/// A server that tests can be run with, or a proxy in front of servers.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The kind, and the version unless it is the system's.
    pub(crate) name: &'static str,
    source: Source,
    pub(crate) kind: EntryKind,
}

/// What a program is, which decides the test programs that run with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryKind {
    /// Redis, or a fork with its options, users, sentinels and clusters.
    Redis,
    /// Another server with the protocol of Redis.
    Compatible,
    Proxy,
}

/// Where a program comes from.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    System(SystemProgram),
    /// A package of conda-forge, and its version.
    Conda(&'static str, &'static str),
}

impl Entry {
    /// Finds or fetches the program.
    pub(crate) fn obtain(&self) -> Result<Program, String> {
        match &self.source {
            Source::System(program) => program.provide(),
            Source::Conda(package, version) => Program::at(&conda::install(package, version)?),
        }
    }

    const fn redis(name: &'static str, source: Source) -> Self {
        Self {
            name,
            source,
            kind: EntryKind::Redis,
        }
    }
}

/// All servers and proxies.
static CATALOGUE: [&Entry; 7] = [
    &Entry::redis("redis-6.2", Source::Conda("redis-server", "6.2.6")),
    &Entry::redis("redis", Source::System(REDIS)),
    // Supports DELEX and SET IFEQ.
    &Entry::redis("redis-8.8", Source::Conda("redis-server", "8.8.0")),
    &DEFAULT_VALKEY,
    &Entry {
        name: "kvrocks-2.14",
        source: Source::Conda("kvrocks", "2.14.0"),
        kind: EntryKind::Compatible,
    },
    &Entry {
        name: "haproxy",
        source: Source::System(HAPROXY),
        kind: EntryKind::Proxy,
    },
    &Entry {
        name: "twemproxy",
        source: Source::System(SystemProgram {
            name: "nutcracker",
            packages: Packages::System(&["nutcracker"]),
        }),
        kind: EntryKind::Proxy,
    },
];

/// The Valkey that `cargo xtask check` uses beside the system's Redis. Supports DELIFEQ and SET IFEQ.
pub(super) static DEFAULT_VALKEY: Entry =
    Entry::redis("valkey-9.1", Source::Conda("valkey-server", "9.1.0"));

// The server is a link to a program of the tools. So those are needed beside it, also if the system has them.
pub(super) const REDIS: SystemProgram = SystemProgram {
    name: "redis-server",
    packages: Packages::System(&["redis-server", "redis-tools"]),
};
pub(super) const VALKEY: SystemProgram = SystemProgram {
    name: "valkey-server",
    packages: Packages::System(&["valkey-server", "valkey-tools"]),
};

pub(super) const ETCD: SystemProgram = SystemProgram {
    name: "etcd",
    packages: Packages::Debian13(&["etcd-server", "etcd-client"]),
};

/// Follows the primary in the tests of failovers behind one address.
pub(super) const HAPROXY: SystemProgram = SystemProgram {
    name: "haproxy",
    packages: Packages::System(&["haproxy"]),
};

/// Checks the metrics and alerts of the example service.
pub(super) const PROMTOOL: SystemProgram = SystemProgram {
    name: "promtool",
    packages: Packages::System(&["prometheus"]),
};

/// Starts the database of the example service.
pub(super) const POSTGRES: SystemProgram = SystemProgram {
    name: "pg_ctl",
    packages: Packages::System(&["postgresql"]),
};

/// The programs that the long job `program` runs under `redlock run`.
pub(super) const SERVICES: [SystemProgram; 6] = [
    POSTGRES,
    SystemProgram {
        name: "celery",
        packages: Packages::System(&["python3-celery", "python3-redis"]),
    },
    SystemProgram {
        name: "gunicorn",
        packages: Packages::System(&["python3-gunicorn"]),
    },
    SystemProgram {
        name: "nginx",
        packages: Packages::System(&["nginx"]),
    },
    SystemProgram {
        name: "tini",
        packages: Packages::System(&["tini"]),
    },
    SystemProgram {
        name: "dumb-init",
        packages: Packages::System(&["dumb-init"]),
    },
];

/// Parses `all`, or names between commas, and returns the entries in the order of the catalogue.
pub(crate) fn select(words: &str) -> Result<Vec<&'static Entry>, String> {
    let names: Vec<&str> = words
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .collect();
    let known = || {
        CATALOGUE
            .iter()
            .map(|entry| entry.name)
            .collect::<Vec<_>>()
            .join(", ")
    };
    if names.is_empty() {
        return Err(format!("which servers? There are {}", known()));
    }
    let is_known =
        |name: &&str| *name == "all" || CATALOGUE.iter().any(|entry| entry.name == *name);
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        return Err(format!("no such server: {unknown}; there are {}", known()));
    }
    let all = names.contains(&"all");
    Ok(CATALOGUE
        .into_iter()
        .filter(|entry| all || names.contains(&entry.name))
        .collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn names(words: &str) -> Vec<&'static str> {
        select(words)
            .unwrap()
            .iter()
            .map(|entry| entry.name)
            .collect()
    }

    #[test]
    fn servers_are_selected_by_name() {
        let distinct: BTreeSet<_> = names("all").into_iter().collect();
        assert_eq!(distinct.len(), CATALOGUE.len());
        assert_eq!(
            names("valkey-9.1, redis-6.2,valkey-9.1"),
            ["redis-6.2", "valkey-9.1"]
        );
        assert_eq!(names("redis-6.2,all").len(), CATALOGUE.len());
        let error = select("redis-6.2,redis-5").unwrap_err();
        assert!(
            error.starts_with("no such server: redis-5; there are redis-6.2, redis,"),
            "{error}"
        );
        assert!(
            select(" , ")
                .unwrap_err()
                .starts_with("which servers? There are redis-6.2,")
        );
    }
}
