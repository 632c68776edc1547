//! The options of a server, and the command line that they lead to.

use std::path::Path;

/// Options for a [`Server`](super::Server).
#[derive(Clone, Debug, Default)]
pub struct ServerBuilder {
    appendonly: bool,
    has_defaults: bool,
    /// The user of the harness, on a server whose settings are all in its configuration file.
    pub(super) operator: Option<String>,
    pub(super) password: Option<String>,
    arguments: Vec<String>,
    config: Option<String>,
    files: Vec<(String, String)>,
    pub(super) sentinel: bool,
    pub(super) of_the_system: bool,
    pub(super) clock: bool,
    pub(super) direct: bool,
    pub(super) relayed: bool,
    pub(super) tls: bool,
    pub(super) is_new: bool,
}

impl ServerBuilder {
    /// Writes each change to disk before the reply, so that the data is there after a restart, even after a kill.
    pub fn appendonly(mut self, on: bool) -> Self {
        self.appendonly = on;
        self
    }

    /// Keeps the defaults of the server for snapshots and for the delay of a copy to a replica, which cost tests time.
    pub fn with_defaults(mut self) -> Self {
        self.has_defaults = true;
        self
    }

    /// Leaves the server as a client finds a new one, so that it grants its first lease after the restart guard. Other
    /// servers get the guard's mark at their first start, and are new only after a restart.
    pub fn new_to_clients(mut self) -> Self {
        self.is_new = true;
        self
    }

    /// Sets the password for clients. [`Primary::url`](crate::harness::Primary::url) includes it.
    ///
    /// # Panics
    /// If it is empty, which means no password to a server.
    #[track_caller]
    pub fn password(mut self, password: &str) -> Self {
        assert!(!password.is_empty(), "an empty password is none");
        self.password = Some(password.to_owned());
        self
    }

    /// Leaves persistence and passwords to the [configuration file](Self::config), as on a user's
    /// server. Arguments would override what a test saves there. The harness logs in as `user`.
    pub fn configured_by_file(mut self, user: &str, password: &str) -> Self {
        self.operator = Some(user.to_owned());
        self.password(password).direct()
    }

    /// Adds an option of the command line: `arg("--maxmemory", "1mb")`. The last one of a name applies.
    pub fn arg(mut self, name: &str, value: &str) -> Self {
        self.arguments.extend([name.to_owned(), value.to_owned()]);
        self
    }

    /// Adds lines to the configuration file, for options that a command line cannot have.
    pub fn config(mut self, lines: &str) -> Self {
        self.config.get_or_insert_default().extend([lines, "\n"]);
        self
    }

    /// Adds a file to the server's directory, where options find it by its name alone.
    pub fn file(mut self, name: &str, content: &str) -> Self {
        self.files.push((name.to_owned(), content.to_owned()));
        self
    }

    /// Adds a port with TLS, for clients and other servers. They need a certificate of `authority`. The texts are in PEM
    /// format, and become the files `ca.crt`, `own.crt` and `own.key`.
    pub fn tls(mut self, authority: &str, certificate: &str, key: &str) -> Self {
        self.tls = true;
        self.of_the_system()
            .file("ca.crt", authority)
            .file("own.crt", certificate)
            .file("own.key", key)
            .arg("--tls-ca-cert-file", "ca.crt")
            .arg("--tls-cert-file", "own.crt")
            .arg("--tls-key-file", "own.key")
            .arg("--tls-replication", "yes")
            .arg("--tls-cluster", "yes")
    }

    /// Starts a sentinel, configured by [`config`](Self::config). A sentinel rewrites that file, so it keeps what it
    /// knows over a restart.
    pub fn sentinel(mut self) -> Self {
        self.sentinel = true;
        self
    }

    /// Uses the `redis-server` on the `PATH` instead of the one that the environment names. Some features are not built
    /// into every server.
    pub fn of_the_system(mut self) -> Self {
        self.of_the_system = true;
        self
    }

    /// Lets [`Server::shift_clock`](super::Server::shift_clock) set the server's wall clock, and a file named `slow-disk` in
    /// its directory delay its `fsync`. Needs a C compiler.
    pub fn clock(mut self) -> Self {
        self.clock = true;
        self
    }

    /// Starts the server without the proxy that the environment names. Needed by servers that tell others their own
    /// address.
    pub fn direct(mut self) -> Self {
        self.direct = true;
        self
    }

    /// Makes the server announce the address of a [relay](super::Server::relay). So replicas,
    /// sentinels, the members of a cluster and their clients all reach it through that relay.
    pub fn relayed(mut self) -> Self {
        self.relayed = true;
        self.direct()
    }

    /// The files of the server's directory: names and contents.
    pub(super) fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        let config = self
            .config
            .iter()
            .map(|lines| (CONFIG_FILE, lines.as_str()));
        config.chain(
            self.files
                .iter()
                .map(|(name, content)| (name.as_str(), content.as_str())),
        )
    }

    /// The arguments of the server program.
    pub(super) fn command_line(&self, program: &Path, port: u16, dir: &Path) -> Vec<String> {
        let (port, config, socket) = (port.to_string(), dir.join(CONFIG_FILE), dir.join(SOCKET));
        let (config, socket, dir) = (
            config.to_string_lossy(),
            socket.to_string_lossy(),
            dir.to_string_lossy(),
        );
        let log = if self.appendonly { "yes" } else { "no" };
        let mut line = Vec::new();
        if self.config.is_some() {
            line.push(&*config);
        }
        if self.sentinel {
            line.push("--sentinel");
        }
        line.extend(["--port", &port, "--bind", "127.0.0.1", "--dir", &dir]);
        if program.ends_with("kvrocks") {
            // It always keeps its data, and reserves the size of a write buffer on disk.
            line.extend([
                "--unixsocket",
                &socket,
                "--log-dir",
                "stdout",
                "--rocksdb.write_buffer_size",
                "4",
            ]);
        } else if !self.sentinel && self.operator.is_none() {
            line.extend(["--unixsocket", &socket]);
            // With `always` a write is on disk before its reply is sent.
            line.extend(["--appendonly", log, "--appendfsync", "always"]);
            if !self.has_defaults {
                // By default a primary waits 5 s for more replicas before it sends its data.
                line.extend(["--save", "", "--repl-diskless-sync-delay", "0"]);
            }
        }
        if let Some(password) = &self.password
            && self.operator.is_none()
        {
            line.extend(["--requirepass", password]);
        }
        line.into_iter()
            .map(str::to_owned)
            .chain(self.arguments.iter().cloned())
            .collect()
    }
}

/// Names in a server's directory.
pub(super) const CONFIG_FILE: &str = "conf";
pub(super) const SOCKET: &str = "socket";
