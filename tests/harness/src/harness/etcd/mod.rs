//! Real etcd servers, which tests can kill, freeze and restart.

mod member;
mod program;
mod proxy;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;
use std::{fs, thread};

use self::member::Member;
pub use self::proxy::EtcdProxy;
use super::server::tail;
use super::util::clock::{HANG_LIMIT, Stopwatch, wait_until};
use super::util::ports::{ATTEMPTS, free_port};
use super::util::serial::wait_for_turn;

/// The members of an etcd cluster, on loopback ports and in temporary directories of their own.
///
/// Like a [`Server`](super::Server), they end with the test process. Members are numbered from 0 on, and keep their data when
/// they are restarted.
#[derive(Debug)]
pub struct EtcdCluster {
    members: Vec<Member>,
    options: EtcdBuilder,
    /// `name:password` for `etcdctl`, once authentication is on.
    root: OnceLock<String>,
}

/// Options for an [`EtcdCluster`].
#[derive(Clone, Debug, Default)]
pub struct EtcdBuilder {
    arguments: Vec<String>,
    tls: Option<[String; 3]>,
}

impl EtcdBuilder {
    /// Adds an argument to the command line of each member.
    #[must_use]
    pub fn arg(mut self, name: &str, value: &str) -> Self {
        self.arguments.extend([name.to_owned(), value.to_owned()]);
        self
    }

    /// Lets clients connect only with TLS and with a certificate of this authority. The certificate is used by the members and
    /// by [`EtcdCluster::ctl`]. All of them are in PEM format.
    #[must_use]
    pub fn tls(mut self, authority: &str, certificate: &str, key: &str) -> Self {
        self.tls = Some([authority, certificate, key].map(str::to_owned));
        self
    }

    /// Starts the members, and waits until all of them reply.
    ///
    /// # Panics
    /// If there is no `etcd`, with the package to install. If it does not start, with the end of its log.
    #[track_caller]
    pub fn start(self, count: usize) -> EtcdCluster {
        program::assert_usable();
        wait_for_turn();

        for _ in 0..ATTEMPTS {
            let cluster = EtcdCluster::prepare(count, self.clone());
            for member in &cluster.members {
                member.supervisor().start();
            }
            match cluster.wait() {
                Ok(()) => return cluster,
                // Another process has taken a port. Try the next ones.
                Err(log) if log.contains("address already in use") => {}
                Err(log) => panic!("etcd did not start; the end of its log:\n{log}"),
            }
        }
        panic!("etcd did not start: its ports were taken by other processes {ATTEMPTS} times");
    }
}

impl EtcdCluster {
    /// Starts a cluster without options. Panics like [`EtcdBuilder::start`].
    #[track_caller]
    pub fn start(count: usize) -> Self {
        Self::builder().start(count)
    }

    /// Options for a cluster.
    pub fn builder() -> EtcdBuilder {
        EtcdBuilder::default()
    }

    fn prepare(count: usize, options: EtcdBuilder) -> Self {
        let ports: Vec<_> = (0..count).map(|_| [free_port(), free_port()]).collect();
        let peers: Vec<_> = ports
            .iter()
            .map(|[_, peer]| format!("http://127.0.0.1:{peer}"))
            .collect();
        let all = peers
            .iter()
            .enumerate()
            .map(|(number, url)| format!("m{number}={url}"));
        let all = all.collect::<Vec<_>>().join(",");
        let members =
            ports
                .iter()
                .zip(&peers)
                .enumerate()
                .map(|(number, ([port, _], peer_url))| {
                    Member::prepare(&format!("m{number}"), *port, peer_url, &all, &options)
                });
        Self {
            members: members.collect(),
            options,
            root: OnceLock::new(),
        }
    }

    /// The program `etcdctl`.
    pub fn etcdctl() -> std::ffi::OsString {
        program::client()
    }

    /// The URLs of all members.
    pub fn urls(&self) -> Vec<String> {
        self.members
            .iter()
            .map(|member| self.options.url(member.port))
            .collect()
    }

    /// The number of the member that leads, if the members that run agree on one.
    pub fn leader(&self) -> Option<usize> {
        // The fifth field says whether the member leads. A member that was deposed while it was frozen may still say so.
        let leads = |url: &String| {
            self.ctl_at(url, &["endpoint", "status"]).split(", ").nth(4) == Some("true")
        };
        let leaders: Vec<_> = self
            .urls()
            .iter()
            .enumerate()
            .filter(|(_, url)| leads(url))
            .map(|(i, _)| i)
            .collect();
        <[usize; 1]>::try_from(leaders).ok().map(|[leader]| leader)
    }

    /// Waits until one member leads.
    pub fn wait_for_leader(&self) -> usize {
        let mut leader = None;
        wait_until("one member leads", HANG_LIMIT, || {
            leader = self.leader();
            leader.is_some()
        });
        leader.expect("there is a leader")
    }

    /// Kills a member (`SIGKILL`), frozen or not.
    pub fn kill(&self, member: usize) {
        self.members[member].supervisor().kill();
    }

    /// Ends a member as a service manager does (`SIGTERM`), and returns when it is gone.
    pub fn shut_down(&self, member: usize) {
        self.members[member].supervisor().shut_down();
    }

    /// Makes a member the leader.
    pub fn move_leader(&self, member: usize) {
        let id = self.id(member);
        wait_until("the member leads", HANG_LIMIT, || {
            self.ctl(&["move-leader", &id]);
            self.leader() == Some(member)
        });
    }

    /// Adds a member, and waits until it replies.
    pub fn add_member(&mut self) {
        let (port, peer_url) = (free_port(), format!("http://127.0.0.1:{}", free_port()));
        let (name, mut all) = (format!("m{port}"), None);
        // etcd refuses until all members have been connected for 5 s.
        wait_until("the member is accepted", HANG_LIMIT, || {
            let output = self.ctl(&["member", "add", &name, "--peer-urls", &peer_url]);
            let value = output
                .lines()
                .find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER="));
            all = value.map(|value| value.trim_matches('"').to_owned());
            if all.is_none() {
                thread::sleep(Duration::from_millis(500));
            }
            all.is_some()
        });
        let options = self
            .options
            .clone()
            .arg("--initial-cluster-state", "existing");
        self.members.push(Member::prepare(
            &name,
            port,
            &peer_url,
            &all.unwrap_or_default(),
            &options,
        ));
        self.restart(self.members.len() - 1);
        self.wait_until_ready();
    }

    /// Removes a member from the cluster, and ends it. Later members get lower numbers.
    pub fn remove_member(&mut self, member: usize) {
        let (id, member) = (self.id(member), self.members.remove(member));
        wait_until("the member is removed", HANG_LIMIT, || {
            let is_removed = self
                .ctl(&["member", "remove", &id])
                .contains("removed from cluster");
            if !is_removed {
                thread::sleep(Duration::from_millis(500));
            }
            is_removed
        });
        member.supervisor().shut_down();
        self.wait_until_ready();
    }

    /// Replaces the files of [`EtcdBuilder::tls`] of a member.
    pub fn write_certificates(&self, member: usize, authority: &str, certificate: &str, key: &str) {
        for (file, content) in [(CA, authority), (CERT, certificate), (KEY, key)] {
            fs::write(self.members[member].dir.join(file), content)
                .expect("the directory can be written");
        }
    }

    /// Stops a member (`SIGSTOP`). The system still accepts connections for it.
    pub fn freeze(&self, member: usize) {
        assert!(
            self.members[member].supervisor().freeze(),
            "member {member} does not run"
        );
    }

    /// Continues a frozen member (`SIGCONT`).
    pub fn thaw(&self, member: usize) {
        self.members[member].supervisor().thaw();
    }

    /// Starts a member that has ended. Does not wait until it replies.
    pub fn restart(&self, member: usize) {
        self.members[member].supervisor().start();
    }

    /// Waits until all members reply and know a leader.
    ///
    /// # Panics
    /// If that takes too long.
    #[track_caller]
    pub fn wait_until_ready(&self) {
        if let Err(log) = self.wait() {
            panic!("etcd does not reply; the end of its log:\n{log}");
        }
    }

    /// Turns authentication on. From then on [`ctl`](Self::ctl) logs in with `root`, which is `name:password`.
    pub fn enable_authentication(&self, root: &str) {
        let output = self.ctl(&["auth", "enable"]);
        assert!(output.contains("Authentication Enabled"), "{output}");
        self.root.get_or_init(|| root.to_owned());
    }

    /// Reads a metric of the first member, which must not use TLS.
    pub fn metric(&self, name: &str) -> u64 {
        self.members[0].metric(name)
    }

    /// Counts the logins that all members have received, also those of [`ctl`](Self::ctl).
    pub fn logins(&self) -> u64 {
        let name = r#"grpc_server_started_total{grpc_method="Authenticate",grpc_service="etcdserverpb.Auth",grpc_type="unary"}"#;
        self.members.iter().map(|member| member.metric(name)).sum()
    }

    /// Saves a backup of the first member.
    pub fn save(&self) -> PathBuf {
        let file = self.members[0].dir.join("backup");
        let _ = fs::remove_file(&file);
        self.ctl(&["snapshot", "save", &file.display().to_string()]);
        file
    }

    /// Kills the only member, and starts it again with the data of a backup.
    ///
    /// # Panics
    /// If the backup cannot be read.
    pub fn restore(&self, backup: &Path) {
        let [member] = &self.members[..] else {
            panic!("only a cluster with one member can be restored")
        };
        self.kill(0);
        let data = member.dir.join("data");
        fs::remove_dir_all(&data).expect("the data can be deleted");
        let all = format!("m0={}", member.peer_url);
        let [backup, dir] = [backup, &data].map(|path| path.display().to_string());
        let restore = [
            "snapshot",
            "restore",
            &backup,
            "--data-dir",
            &dir,
            "--name",
            "m0",
        ];
        let cluster = [
            "--initial-cluster",
            &all,
            "--initial-advertise-peer-urls",
            &member.peer_url,
        ];
        let output = self.ctl(&[&restore[..], &cluster].concat());
        assert!(data.exists(), "the backup was not restored: {output}");
        self.restart(0);
        self.wait_until_ready();
    }

    /// Runs `etcdctl` with these arguments for all members, and returns its output and its errors.
    pub fn ctl(&self, arguments: &[&str]) -> String {
        self.ctl_at(&self.urls().join(","), arguments)
    }

    fn id(&self, member: usize) -> String {
        let status = self.ctl_at(&self.urls()[member], &["endpoint", "status"]);
        status
            .split(", ")
            .nth(1)
            .unwrap_or_else(|| panic!("no id in {status:?}"))
            .to_owned()
    }

    fn ctl_at(&self, urls: &str, arguments: &[&str]) -> String {
        let mut command = Command::new(program::client());
        command.env("ETCDCTL_API", "3").args(["--endpoints", urls]);
        command.args(["--dial-timeout", "2s", "--command-timeout", "5s"]);
        if let Some(root) = self.root.get() {
            command.args(["--user", root]);
        }
        if self.options.tls.is_some() {
            for (name, file) in [("--cacert", CA), ("--cert", CERT), ("--key", KEY)] {
                command.arg(name).arg(self.members[0].dir.join(file));
            }
        }
        let output = command
            .args(arguments)
            .output()
            .expect("`etcdctl` can be run");
        [output.stdout, output.stderr]
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .concat()
    }

    /// Waits until all members reply. Returns the end of a log if that fails.
    fn wait(&self) -> Result<(), String> {
        let watch = Stopwatch::start();
        loop {
            let healthy = self
                .ctl(&["endpoint", "health"])
                .matches("is healthy")
                .count();
            if healthy == self.members.len() {
                return Ok(());
            }
            let ended = self
                .members
                .iter()
                .find(|member| !member.supervisor().is_alive());
            if ended.is_some() || watch.elapsed() > HANG_LIMIT {
                let log =
                    fs::read(ended.unwrap_or(&self.members[0]).dir.join("log")).unwrap_or_default();
                return Err(tail(&String::from_utf8_lossy(&log)));
            }
            thread::sleep(Duration::from_millis(50));
        }
    }
}

impl EtcdBuilder {
    fn url(&self, port: u16) -> String {
        format!(
            "{}://127.0.0.1:{port}",
            if self.tls.is_some() { "https" } else { "http" }
        )
    }
}

/// The files for TLS in the directory of a member.
const CA: &str = "ca.crt";
const CERT: &str = "own.crt";
const KEY: &str = "own.key";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_member_leads_after_a_kill() {
        let cluster = EtcdCluster::start(3);
        let leader = cluster.wait_for_leader();
        cluster.ctl(&["put", "key", "value"]);
        cluster.kill(leader);
        assert_ne!(cluster.wait_for_leader(), leader);
        cluster.restart(leader);
        cluster.wait_until_ready();
        assert!(cluster.ctl(&["get", "key"]).contains("value"));
    }
}
