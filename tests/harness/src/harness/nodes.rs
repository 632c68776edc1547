//! Servers for a test: its own, or shared with other tests.
//!
//! The first call of a test waits while a [serial](super::util::serial) test runs.

use std::assert_matches;
use std::env;
use std::fs::OpenOptions;
use std::io::{Write, stderr};
use std::panic::{Location, resume_unwind};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;

use crate::harness::primary::Primary;
use crate::harness::server::Server;
use crate::harness::util::serial::wait_for_turn;

/// Starts `count` servers at the same time.
///
/// Tests call [`own_servers`] instead, which respects `REDLOCK_REDIS_ADDRS`.
#[track_caller]
#[allow(
    clippy::needless_collect,
    reason = "all of them are started before the first one is waited for"
)]
pub fn servers(count: usize) -> Vec<Server> {
    thread::scope(|scope| {
        let started: Vec<_> = (0..count).map(|_| scope.spawn(Server::start)).collect();
        started
            .into_iter()
            .map(|server| server.join().unwrap_or_else(|reason| resume_unwind(reason)))
            .collect()
    })
}

/// Starts `count` servers that the test may stop, kill or reconfigure. `None` if the test must not run.
///
/// ```no_run
/// # use redlock_tests::harness::own_servers;
/// # fn some_test() {
/// let Some(nodes) = own_servers(3) else { return };
/// nodes[0].freeze();
/// # }
/// ```
#[track_caller]
pub fn own_servers(count: usize) -> Option<Vec<Server>> {
    may_own_servers().then(|| servers(count))
}

/// Whether the test may start its own servers. It must not if `REDLOCK_REDIS_ADDRS` names the servers to use. The test
/// is then reported as not run: its name is appended to the file that `REDLOCK_SKIPPED_FILE` names, or else printed.
///
/// ```no_run
/// # use redlock_tests::harness::{Server, may_own_servers};
/// # fn some_test() {
/// if !may_own_servers() {
///     return;
/// }
/// let node = Server::builder().appendonly(true).start();
/// # }
/// ```
#[track_caller]
pub fn may_own_servers() -> bool {
    if external().is_empty() {
        wait_for_turn();
        return true;
    }
    let name = test_name(thread::current().name(), Location::caller());
    record_not_run(&format!("{name} (REDLOCK_REDIS_ADDRS is set)"));
    false
}

/// Whether the test may start servers with a [clock](super::ServerBuilder::clock) of their own. If not, it is reported as
/// not run.
#[track_caller]
pub fn may_shift_clocks() -> bool {
    if cfg!(target_os = "linux") {
        return may_own_servers();
    }
    report_not_run("it needs the LD_PRELOAD of Linux");
    false
}

/// Reports that the test, or a part of it, is not run, as [`may_own_servers`] does.
#[track_caller]
pub fn report_not_run(reason: &str) {
    let entry = format!(
        "{} ({reason})",
        test_name(thread::current().name(), Location::caller())
    );
    record_not_run(&entry);
}

/// Each entry is one write, so that the lines of concurrent tests do not mix.
fn record_not_run(entry: &str) {
    let Some(path) = env::var_os("REDLOCK_SKIPPED_FILE") else {
        // The test runner captures `eprintln!`, and drops the output of a test that passes.
        let line = format!("{NOT_RUN}{entry}\n");
        stderr().write_all(line.as_bytes()).unwrap();
        return;
    };

    let line = format!("{entry}\n");
    let file = OpenOptions::new().create(true).append(true).open(&path);
    let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
    written.unwrap_or_else(|error| panic!("REDLOCK_SKIPPED_FILE {}: {error}", path.display()));
}

/// Prints the reports in the captured output of a test that has run in a process of its own.
pub(in crate::harness) fn forward_not_run(output: &str) {
    output
        .lines()
        .filter_map(|line| line.strip_prefix(NOT_RUN))
        .for_each(record_not_run);
}

/// The beginning of a printed report.
const NOT_RUN: &str = "not run: ";

/// `count` nodes that tests share: the first ones that `REDLOCK_REDIS_ADDRS` names, or, if it names too few, servers
/// that run until the end of the test process.
///
/// A test may only use keys of its own there, with names from [`unique`](super::unique).
#[track_caller]
pub fn shared_primaries(count: usize) -> Vec<Primary> {
    static STARTED: Mutex<Vec<Server>> = Mutex::new(Vec::new());

    wait_for_turn();
    if let Some(named) = external().get(..count) {
        return named
            .iter()
            .map(|address| Primary::new(address.clone(), None))
            .collect();
    }
    // Poisoned if a server did not start. The others can still be used.
    let mut started = STARTED.lock().unwrap_or_else(PoisonError::into_inner);
    let missing = count.saturating_sub(started.len());
    started.extend(servers(missing));
    started[..count]
        .iter()
        .map(|server| Primary::clone(server))
        .collect()
}

/// The addresses in `REDLOCK_REDIS_ADDRS`.
fn external() -> &'static [String] {
    static NAMED: OnceLock<Vec<String>> = OnceLock::new();
    NAMED.get_or_init(|| addresses(&env::var("REDLOCK_REDIS_ADDRS").unwrap_or_default()))
}

/// Parses `host:port,host:port`.
fn addresses(list: &str) -> Vec<String> {
    list.split(',')
        .map(str::trim)
        .filter(|address| !address.is_empty())
        .inspect(|address| {
            let port = address
                .rsplit_once(':')
                .map(|(_, port)| port.parse::<u16>());
            assert_matches!(
                port,
                Some(Ok(_)),
                "REDLOCK_REDIS_ADDRS: not host:port: {address:?}"
            );
        })
        .map(str::to_owned)
        .collect()
}

/// The test runner names each thread after its test, unless all tests run on the main thread.
fn test_name(thread: Option<&str>, caller: &Location<'_>) -> String {
    match thread {
        Some(name) if name != "main" => name.to_owned(),
        _ => format!("{}:{}", caller.file(), caller.line()),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::Duration;

    use redis::cmd;

    use super::*;
    use crate::harness::util::unique::unique;

    #[test]
    fn addresses_are_split_at_commas() {
        assert_eq!(
            addresses("127.0.0.1:6381, redis-b:6382,"),
            ["127.0.0.1:6381", "redis-b:6382"]
        );
        assert_eq!(addresses("[::1]:6381"), ["[::1]:6381"]);
        assert_eq!(addresses(" "), Vec::<String>::new());
    }

    #[test]
    #[should_panic(expected = "not host:port: \"redis-b\"")]
    fn address_without_a_port_is_rejected() {
        addresses("127.0.0.1:6381,redis-b");
    }

    #[test]
    fn test_is_named_after_its_thread_or_line() {
        let here = Location::caller();
        assert_eq!(
            test_name(Some("suite::tokio::a3"), here),
            "suite::tokio::a3"
        );
        assert!(test_name(Some("main"), here).ends_with(&format!("nodes.rs:{}", here.line())));
        assert_eq!(test_name(None, here), test_name(Some("main"), here));
    }

    /// Runs itself in a new process, as plain `cargo test` does: with captured output.
    #[test]
    fn test_that_is_not_run_is_printed_although_it_passes() {
        const INNER: &str = "REDLOCK_TEST_NEW_PROCESS";
        if env::var_os(INNER).is_some() {
            report_not_run("a reason");
            return;
        }

        let name = "harness::nodes::tests::test_that_is_not_run_is_printed_although_it_passes";
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", name])
            .env(INNER, "1")
            .env_remove("REDLOCK_SKIPPED_FILE")
            .env_remove("RUST_TEST_NOCAPTURE")
            .output()
            .unwrap();

        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(printed, format!("not run: {name} (a reason)\n"));
    }

    #[test]
    fn own_servers_are_independent() {
        let Some(nodes) = own_servers(3) else { return };
        nodes[0].set("key", "first");
        nodes[1].set("key", "second");
        let values: Vec<_> = nodes.iter().map(|node| node.get("key")).collect();
        assert_eq!(
            values,
            [Some("first".to_owned()), Some("second".to_owned()), None]
        );
    }

    #[test]
    fn shared_primaries_are_the_same_for_all_tests() {
        let (few, more) = (shared_primaries(1), shared_primaries(2));
        assert_eq!(few[0].address(), more[0].address());
        assert_ne!(more[0].address(), more[1].address());
    }

    #[test]
    fn keys_can_be_set_and_read() {
        let [node] = &shared_primaries(1)[..] else {
            panic!("one node")
        };
        let (lasting, expiring) = (unique("keys:lasting"), unique("keys:expiring"));

        node.set(&lasting, "no expiry");
        node.set_px(&expiring, "an expiry", Duration::from_secs(60));

        assert_eq!(node.get(&lasting).as_deref(), Some("no expiry"));
        assert_eq!(node.pttl(&lasting), -1);
        assert!(
            (1..=60_000).contains(&node.pttl(&expiring)),
            "{}",
            node.pttl(&expiring)
        );
        assert_eq!(
            node.keys_matching(&format!("{lasting}*")),
            [lasting.as_str()]
        );
        assert!(node.del(&lasting));
        assert!(!node.del(&lasting));
        assert!(node.del(&expiring));
        assert_eq!(node.get(&lasting), None);
        assert_eq!(node.pttl(&lasting), -2);
    }

    #[test]
    fn statistics_can_be_read() {
        let [node] = &shared_primaries(1)[..] else {
            panic!("one node")
        };
        let before = node.command_calls("STRLEN");
        node.ask::<u64>(cmd("STRLEN").arg(unique("statistics")));

        // Other tests use the same node, so there may be more calls.
        assert!(node.command_calls("strlen") > before);
        assert_eq!(node.command_calls("no-such-command"), 0);
        assert!(node.info("redis_version").is_some());
        assert_eq!(node.info("no_such_field"), None);
    }
}
