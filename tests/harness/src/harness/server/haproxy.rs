//! HAProxy in front of a primary and its replicas.

use std::collections::BTreeSet;
use std::process::Command;

use redis::cmd;

use super::Server;
use super::program::on_the_path_or_fetched;
use super::proxy::Proxy;
use crate::harness::nodes::report_not_run;
use crate::harness::primary::{Primary, field_of};
use crate::harness::util::clock::{HANG_LIMIT, wait_until};

/// One address that leads to each server that says `role:master`, in turn.
///
/// It keeps the open connections of a server whose check fails, as HAProxy does by default.
#[derive(Debug)]
pub struct HaProxy(Proxy);

impl HaProxy {
    /// Starts the `haproxy` on the `PATH`, or the one that `cargo xtask` has fetched. It checks each
    /// server with its default timing. Without that program, reports the test as not run and returns `None`.
    #[track_caller]
    pub fn start(servers: &[Server]) -> Option<Self> {
        let program = on_the_path_or_fetched("haproxy", "debian-haproxy/haproxy");
        if Command::new(&program).arg("-v").output().is_err() {
            report_not_run("it needs HAProxy, which `cargo xtask servers` fetches");
            return None;
        }

        let lines = servers.iter().map(|server| {
            let (name, address) = (server.port(), server.public_address());
            format!("  server {name} {address} check\n")
        });
        let lines: String = lines.collect();

        let configure = |_, port: u16| CONFIGURATION.replace("PORT", &port.to_string()) + &lines;
        Some(Self(Proxy::on_a_free_port(&program, configure)))
    }

    /// Returns the URL for clients.
    pub fn url(&self) -> String {
        format!("redis://{}/", self.0.address())
    }

    /// Waits until new connections reach all of these servers, and no other.
    #[track_caller]
    pub fn wait_until_it_leads_to(&self, servers: &[&Server]) {
        let expected: BTreeSet<_> = servers.iter().map(|it| it.info("run_id")).collect();

        wait_until("HAProxy has followed the roles", HANG_LIMIT, || {
            let reached: BTreeSet<_> = (0..6).map(|_| self.next_run_id()).collect();
            reached == expected
        });
    }

    /// Opens a connection, and returns the run id of the server that it reaches, if there is one.
    pub fn next_run_id(&self) -> Option<String> {
        let address = Primary::new(self.0.address().to_owned(), None);
        let mut connection = address.try_connection(HANG_LIMIT).ok()?;
        let info: String = cmd("INFO").arg("server").query(&mut connection).ok()?;
        field_of(&info, "run_id")
    }
}

/// The timeouts are those of Debian's `haproxy.cfg`.
const CONFIGURATION: &str = r"
global
  maxconn 200
  nbthread 1
defaults
  mode tcp
  timeout connect 5s
  timeout client 50s
  timeout server 50s
listen redis
  bind 127.0.0.1:PORT
  option tcp-check
  tcp-check send info\ replication\r\n
  tcp-check expect string role:master
";
