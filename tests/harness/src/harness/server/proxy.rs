//! A proxy program between a server and its clients.

use std::ffi::{OsStr, OsString};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;
use std::{env, fs, thread};

use super::supervisor::{Supervisor, tail};
use crate::harness::util::clock::{HANG_LIMIT, Stopwatch};
use crate::harness::util::ports::{ATTEMPTS, free_port};
use crate::harness::util::unique::server_folder;

/// A running proxy on a loopback port of its own. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Proxy {
    address: String,
    _supervisor: Supervisor,
}

/// The proxies that the harness can start.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Envoy,
    HaProxy,
    Twemproxy,
}

impl Proxy {
    /// Starts the proxy that the environment names, if any, in front of the server on port `target`. The name is a path
    /// that ends in `envoy`, `haproxy` or `nutcracker`.
    ///
    /// # Panics
    /// If it does not start, with its output.
    #[track_caller]
    pub(super) fn of_the_environment(target: u16) -> Option<Self> {
        let program = env::var_os("REDLOCK_REDIS_PROXY").filter(|program| !program.is_empty())?;
        let configure = |kind: Kind, port| kind.configuration(port, target);
        Some(Self::on_a_free_port(&program, configure))
    }

    /// Starts a proxy program with the configuration that `configure` returns for its port.
    ///
    /// # Panics
    /// If it does not start, with its output.
    #[track_caller]
    pub(super) fn on_a_free_port(program: &OsStr, configure: impl Fn(Kind, u16) -> String) -> Self {
        for _ in 0..ATTEMPTS {
            match Self::start(program, free_port(), &configure) {
                Ok(proxy) => return proxy,
                // Another process has taken the port. Try the next one.
                Err(log) if log.to_lowercase().contains("address already in use") => {}
                Err(log) => panic!("the proxy {}: {log}", program.display()),
            }
        }
        panic!("{ATTEMPTS} ports, and each was taken by another process");
    }

    /// `host:port`, for clients.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    fn start(
        program: &OsStr,
        port: u16,
        configure: impl Fn(Kind, u16) -> String,
    ) -> Result<Self, String> {
        let kind = Kind::of(program)?;
        let dir = server_folder();
        // Envoy tells the format by the ending.
        let config = dir.join("proxy.yaml");
        let mut supervisor = Supervisor::new(&dir, program, &kind.arguments(&config, &dir));
        // The supervisor replies after it has created the directory.
        supervisor.is_alive();
        fs::write(&config, configure(kind, port)).map_err(|error| error.to_string())?;
        supervisor.start();
        let (address, watch) = (format!("127.0.0.1:{port}"), Stopwatch::start());
        loop {
            let ended = !supervisor.is_alive();
            if !ended && TcpStream::connect(&address).is_ok() {
                return Ok(Self {
                    address,
                    _supervisor: supervisor,
                });
            }
            if ended || watch.elapsed() > HANG_LIMIT {
                let log = fs::read(dir.join("log")).unwrap_or_default();
                return Err(format!(
                    "it has not started: {}",
                    tail(&String::from_utf8_lossy(&log))
                ));
            }
            thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Kind {
    fn of(program: &OsStr) -> Result<Self, String> {
        match Path::new(program).file_name().and_then(OsStr::to_str) {
            Some("envoy") => Ok(Self::Envoy),
            Some("haproxy") => Ok(Self::HaProxy),
            Some("nutcracker") => Ok(Self::Twemproxy),
            _ => Err("none of envoy, haproxy, nutcracker".to_owned()),
        }
    }

    fn arguments(self, config: &Path, dir: &Path) -> Vec<OsString> {
        let words: &[&OsStr] = match self {
            Self::Envoy => &[
                "--concurrency",
                "1",
                "--disable-hot-restart",
                "--log-level",
                "warning",
                "-c",
            ]
            .map(OsStr::new),
            Self::HaProxy => &["-db", "-f"].map(OsStr::new),
            // By default it offers statistics on a fixed port, and writes to the system's directories.
            Self::Twemproxy => {
                let pid = dir.join("pid");
                let statistics = free_port().to_string();
                let options = [
                    "-a",
                    "127.0.0.1",
                    "-s",
                    &statistics,
                    "-o",
                    "/dev/stderr",
                    "-p",
                ]
                .map(OsString::from);
                return [&options[..], &[pid.into(), "-c".into(), config.into()]].concat();
            }
        };
        words
            .iter()
            .copied()
            .chain([config.as_os_str()])
            .map(OsStr::to_owned)
            .collect()
    }

    fn configuration(self, port: u16, target: u16) -> String {
        let text = match self {
            Self::Envoy => ENVOY,
            Self::HaProxy => HAPROXY,
            Self::Twemproxy => TWEMPROXY,
        };
        text.replace("PORT", &port.to_string())
            .replace("TARGET", &target.to_string())
    }
}

const ENVOY: &str = r#"
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: PORT}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.redis_proxy
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3.RedisProxy
          stat_prefix: redis
          settings: {op_timeout: 5s}
          prefix_routes: {catch_all_route: {cluster: redis}}
  clusters:
  - name: redis
    type: STATIC
    connect_timeout: 1s
    load_assignment:
      cluster_name: redis
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: TARGET}}}
"#;

const HAPROXY: &str = "
defaults
  mode tcp
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen redis
  bind 127.0.0.1:PORT
  server redis 127.0.0.1:TARGET
";

const TWEMPROXY: &str = "
redis:
  listen: 127.0.0.1:PORT
  redis: true
  hash: fnv1a_64
  distribution: ketama
  servers:
  - 127.0.0.1:TARGET:1
";
