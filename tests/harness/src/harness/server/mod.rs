//! One `redis-server` process.

mod builder;
mod clock_shift;
mod haproxy;
mod monitor;
mod needs;
mod program;
mod proxy;
mod relays;
mod replication;
mod supervisor;

use std::ffi::{OsStr, OsString};
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, thread};

pub use builder::ServerBuilder;
use clock_shift::ClockShift;
pub use haproxy::HaProxy;
pub use monitor::Monitor;
pub use needs::Need;
pub(crate) use program::on_the_path_or_fetched;
pub use program::{pg_ctl, promtool, service_program, system_program};
use proxy::Proxy;
use redis::cmd;
use redlock_core::script::MARK;
use relays::Relays;
pub(crate) use supervisor::{Supervisor, tail};

use crate::harness::primary::{Primary, field_of, millis};
use crate::harness::util::clock::{HANG_LIMIT, Stopwatch, wait_until};
use crate::harness::util::ports::{ATTEMPTS, free_port};
use crate::harness::util::unique::server_folder;

/// A `redis-server` that belongs to one test, on a loopback port and in a temporary directory of its own.
///
/// The process and its directory are removed when this is dropped, and also when the test process ends in any other
/// way, by a signal for example: the server's parent is a small supervisor, which notices that end.
///
/// All methods take `&self`, so that one thread can disturb a server while another one uses it. By [`Deref`] it has the
/// methods of [`Primary`].
///
/// Unless the builder says otherwise, a server keeps nothing on disk: it is empty after a [`restart`](Self::restart).
#[derive(Debug)]
pub struct Server {
    primary: Primary,
    port: u16,
    tls_port: Option<u16>,
    dir: PathBuf,
    supervisor: Mutex<Supervisor>,
    clock: Option<ClockShift>,
    relays: Option<Relays>,
    _proxy: Option<Proxy>,
}

impl ServerBuilder {
    /// Starts the server and waits until it replies.
    ///
    /// # Panics
    /// If there is no `redis-server`, with the package to install. If it does not start, with the end of its log.
    #[track_caller]
    pub fn start(self) -> Server {
        for _ in 0..ATTEMPTS {
            let server = self.prepare(free_port());
            let started = server.start_process(&mut server.supervisor());
            match started {
                Ok(()) => {
                    if !self.is_new && !self.sentinel {
                        server.end_restart_guard();
                    }
                    return server;
                }
                // Another process has taken the port. Try the next one.
                Err(Failure::PortTaken) => {}
                Err(Failure::Other(reason)) => panic!("redis-server did not start: {reason}"),
            }
        }
        panic!(
            "redis-server did not start: {ATTEMPTS} ports, and each was taken by another process"
        );
    }

    /// Creates the server's directory, supervisor and proxy, and does not start the server yet.
    fn prepare(&self, port: u16) -> Server {
        let dir = server_folder();
        let program = if self.of_the_system {
            system_program()
        } else {
            program::program()
        };
        let clock = self.clock.then(ClockShift::new);
        let mut command_line = self.command_line(program.as_ref(), port, &dir);
        let tls_port = self.tls.then(free_port);
        command_line.extend(
            tls_port
                .iter()
                .flat_map(|port| ["--tls-port".to_owned(), port.to_string()]),
        );
        let relays = self.relayed.then(|| Relays::start(port));
        command_line.extend(relays.iter().flat_map(Relays::announcements));
        let mut supervisor = match &clock {
            None => Supervisor::new(&dir, program, &command_line),
            Some(clock) => {
                // `env` replaces itself by the server, so signals still reach the server.
                let mut words = clock.prefix();
                words.push(program.clone());
                words.extend(command_line.into_iter().map(OsString::from));
                Supervisor::new(&dir, OsStr::new("env"), &words)
            }
        };
        // The supervisor replies after it has created the directory.
        supervisor.is_alive();
        for (name, content) in self.files() {
            let path = dir.join(name);
            fs::write(&path, content).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
        let mut primary = Primary::new(format!("127.0.0.1:{port}"), self.password.clone());
        if let Some(user) = &self.operator {
            primary = primary.with_user(user);
        }
        let proxy = if self.direct || self.sentinel {
            None
        } else {
            Proxy::of_the_environment(port)
        };
        if let Some(proxy) = &proxy {
            primary = primary.behind(proxy.address());
        }
        Server {
            primary,
            port,
            tls_port,
            dir,
            supervisor: Mutex::new(supervisor),
            clock,
            relays,
            _proxy: proxy,
        }
    }
}

impl Server {
    /// Starts a server without options. Panics like [`ServerBuilder::start`].
    #[track_caller]
    pub fn start() -> Self {
        Self::builder().start()
    }

    /// Options for a server.
    pub fn builder() -> ServerBuilder {
        ServerBuilder::default()
    }

    /// Its port on 127.0.0.1, which stays the same over a [`restart`](Self::restart).
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port that other servers use and announce: that of its [relay](ServerBuilder::relayed), or the one
    /// with [TLS](ServerBuilder::tls), if there is one.
    pub fn public_port(&self) -> u16 {
        match &self.relays {
            Some(relays) => relays.port(),
            None => self.tls_port.unwrap_or(self.port),
        }
    }

    /// `host:port` with that port, past any proxy.
    pub fn public_address(&self) -> String {
        format!("127.0.0.1:{}", self.public_port())
    }

    /// `rediss` with TLS, otherwise `redis`.
    pub fn scheme(&self) -> &'static str {
        if self.tls_port.is_some() {
            "rediss"
        } else {
            "redis"
        }
    }

    /// Replaces a file in its directory.
    pub fn write_file(&self, name: &str, content: &str) {
        fs::write(self.dir.join(name), content).unwrap_or_else(|error| panic!("{name}: {error}"));
    }

    /// Appends a line to its configuration file, for its next start.
    pub fn append_config(&self, line: &str) {
        let lines = fs::read_to_string(self.dir.join(builder::CONFIG_FILE)).expect("it has a file");
        self.write_file(builder::CONFIG_FILE, &format!("{lines}\n{line}\n"));
    }

    /// The path of its Unix socket, which a sentinel does not have.
    pub fn socket(&self) -> PathBuf {
        self.dir.join(builder::SOCKET)
    }

    /// Makes it a replica of `primary`, and waits until it has the primary's data.
    pub fn follow(&self, primary: &Self) {
        self.ask_repeatable::<()>(cmd("REPLICAOF").arg("127.0.0.1").arg(primary.public_port()));
        wait_until("the replica has the data", HANG_LIMIT, || {
            self.info("master_link_status").as_deref() == Some("up")
        });
    }

    /// Cuts a replica off from its primary, until [`resume_replication`](Self::resume_replication). Sentinels still see
    /// it as a replica of that primary, which must have a password.
    pub fn cut_replication(&self) {
        self.config_set("masterauth", "not-the-password");
        self.ask::<()>(cmd("CLIENT").arg(&["KILL", "TYPE", "master"]));
    }

    /// Lets a replica log in at its primary again, with its own password.
    pub fn resume_replication(&self) {
        self.config_set("masterauth", &self.config_get("requirepass"));
    }

    /// Stops the process (`SIGSTOP`), and returns when it has stopped. The system still accepts connections for it, but
    /// no command gets a reply.
    ///
    /// # Panics
    /// If the server is not running.
    #[track_caller]
    pub fn freeze(&self) {
        assert!(
            self.supervisor().freeze(),
            "{}: a server that is not running cannot be frozen",
            self.address()
        );
    }

    /// Continues a frozen process (`SIGCONT`), which then executes the commands that have arrived. Does nothing to a
    /// server that is not frozen.
    pub fn thaw(&self) {
        self.supervisor().thaw();
    }

    /// Kills the process (`SIGKILL`), frozen or not. When this returns, its connections are reset and its port refuses
    /// new ones. Does nothing to a server that is not running.
    pub fn kill(&self) {
        self.supervisor().kill();
    }

    /// Ends the process as a service manager does (`SIGTERM`), and returns when it is gone.
    pub fn shut_down(&self) {
        self.supervisor().shut_down();
    }

    /// Kills the process if it runs, then starts it on the same port, in the same directory and with the same options,
    /// and waits until it replies.
    ///
    /// # Panics
    /// If it does not start, with the end of its log.
    #[track_caller]
    pub fn restart(&self) {
        let mut supervisor = self.supervisor();
        for _ in 0..ATTEMPTS {
            supervisor.kill();
            match self.start_process(&mut supervisor) {
                Ok(()) => return,
                Err(Failure::PortTaken) => thread::sleep(Duration::from_millis(100)),
                Err(Failure::Other(reason)) => panic!("redis-server did not start again: {reason}"),
            }
        }
        panic!(
            "redis-server did not start again: its port {} was taken by another process",
            self.port
        );
    }

    /// Leaves the mark with which clients tell each other that the restart guard is over.
    pub fn end_restart_guard(&self) {
        let run_id = self.info("run_id").unwrap_or_default();
        let mut connection = self.connection();

        // Before Redis 7, the mark names the run. A server that refuses scripts has no guard.
        for mark in [MARK.to_owned(), format!("{MARK} -- {run_id}")] {
            let _ = cmd("EVAL").arg(&mark).arg(0).exec(&mut connection);

            // Kvrocks has no run id, and keeps the script of an `EVAL` only in the thread that ran it.
            if run_id.is_empty() {
                let _ = cmd("SCRIPT").arg("LOAD").arg(mark).exec(&mut connection);
            }
        }
    }

    /// Whether its process exists, frozen or not.
    pub fn is_running(&self) -> bool {
        self.supervisor().is_alive()
    }

    /// All of its keys, in order.
    pub fn keys(&self) -> Vec<String> {
        self.keys_matching("*")
    }

    /// Delays every command of every client for `duration`, in whole milliseconds (`CLIENT PAUSE ALL`). That includes
    /// the commands of this harness, so a pause cannot be ended early.
    pub fn pause_all(&self, duration: Duration) {
        self.ask::<()>(cmd("CLIENT").arg("PAUSE").arg(millis(duration)).arg("ALL"));
    }

    /// Sets its wall clock to the system's plus this many milliseconds, and waits until `TIME` shows that. The server's
    /// timers and the clocks of all other processes stay as they are.
    ///
    /// # Panics
    /// If the server was built without [`ServerBuilder::clock`], or does not reply.
    #[track_caller]
    pub fn shift_clock(&self, millis: i64) {
        self.clock
            .as_ref()
            .expect("a server built with `clock`")
            .set(millis);
        wait_until("the server sees its new time", HANG_LIMIT, || {
            clock_shift::is_ahead_by(self, millis)
        });
    }

    /// Changes a setting of the running server, until its [`restart`](Self::restart).
    pub fn config_set(&self, name: &str, value: &str) {
        self.ask::<()>(cmd("CONFIG").arg("SET").arg(name).arg(value));
    }

    /// A setting of the running server; empty if the server does not know it.
    pub fn config_get(&self, name: &str) -> String {
        let reply: Vec<String> = self.ask(cmd("CONFIG").arg("GET").arg(name));
        reply.into_iter().nth(1).unwrap_or_default()
    }

    fn supervisor(&self) -> MutexGuard<'_, Supervisor> {
        // The lock is poisoned if a test failed while it held it. The server can still be stopped.
        self.supervisor
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the process and waits until it replies.
    fn start_process(&self, supervisor: &mut Supervisor) -> Result<(), Failure> {
        let log_before = self.log().len();
        let pid = supervisor.start();
        let watch = Stopwatch::start();
        loop {
            let seen = match self.is_ready(pid) {
                Ok(true) => return Ok(()),
                Ok(false) => "it is still loading, or another server has its port".to_owned(),
                Err(error) => error.to_string(),
            };
            let ended = !supervisor.is_alive();
            if !ended && watch.elapsed() < HANG_LIMIT {
                thread::sleep(Duration::from_millis(5));
                continue;
            }

            let log = self.log().split_off(log_before);
            if ended && log.contains("Address already in use") {
                return Err(Failure::PortTaken);
            }
            let how = if ended {
                "it ended"
            } else {
                "it did not reply in time"
            };
            return Err(Failure::Other(format!(
                "{how} ({seen}); the end of its log:\n{}",
                tail(&log)
            )));
        }
    }

    /// Whether the process `pid` replies on the port and has loaded its data. Another process may have the port.
    fn is_ready(&self, pid: u32) -> redis::RedisResult<bool> {
        let mut connection = self.try_connection(PROBE_LIMIT)?;
        let info: String = cmd("INFO").arg("all").query(&mut connection)?;
        let is = |field, value: &str| field_of(&info, field).as_deref() == Some(value);
        // A sentinel has no such field.
        let loaded = field_of(&info, "loading").is_none_or(|loading| loading == "0");
        Ok(is("process_id", &pid.to_string()) && loaded)
    }

    fn log(&self) -> String {
        fs::read(self.dir.join("log"))
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default()
    }
}

impl Deref for Server {
    type Target = Primary;

    fn deref(&self) -> &Primary {
        &self.primary
    }
}

/// Why a server did not start.
enum Failure {
    PortTaken,
    Other(String),
}

/// How long a starting server may take to reply before it is asked again. Another process may listen on its port and
/// never reply.
const PROBE_LIMIT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests;
