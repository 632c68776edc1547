//! The listings and commands of the chapter on Redlock mode, on three real servers.

use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::manual::commands;
use redlock_tokio::{Error, Outcome};

use super::hello::OUTPUT;
use crate::readmes::set_urls;

mod locking {
    use crate::guide::hello::capture as println;

    include_examples!("guide/5-redlock-mode": 0 1);

    pub(super) const MAIN: super::Main = main;
}

mod from_the_environment {
    use redlock_tokio::{Config, Manager};

    use crate::guide::hello::capture as println;

    include_examples!("guide/5-redlock-mode": 1 2);

    /// A test cannot set a variable of its own process, so this is only compiled.
    const _: super::Main = main;

    #[tokio::test]
    async fn program_takes_one_node_or_five() {
        let Some(servers) = redlock_tests::harness::own_servers(5) else {
            return;
        };
        let urls: Vec<_> = servers.iter().map(|server| server.url()).collect();

        for count in [1, 5] {
            let manager = manager_for(&urls[..count].join(",")).unwrap();
            assert_eq!(manager.health().nodes().len(), count);

            let lock = manager.lock(format!("lock:{count}"));
            let lease = lock.acquire_within(super::HANG_LIMIT).await.unwrap();
            drop(lease);
            manager.close().await;
        }

        let sentinel = manager_for("redis+sentinel://a:26379,b:26379/main").unwrap();
        assert_eq!(sentinel.health().nodes().len(), 1);
    }
}

type Main = fn() -> anyhow::Result<()>;

/// The ports that the chapter shows in place of those of the test's servers.
const PORTS: [&str; 3] = ["6381", "6382", "6383"];

#[test]
fn lease_needs_two_of_three_servers_and_the_error_names_each() {
    if !may_own_servers() {
        return;
    }
    let servers = PORTS.map(|_| Server::builder().direct().start());
    let page = super::chapter("guide/5-redlock-mode");
    let [all_up, stop_one, one_down, stop_two, two_down] = commands(&page);

    assert_prints(locking::MAIN, &servers, all_up.1);

    stop(&servers, stop_one.0);
    assert_prints(locking::MAIN, &servers, one_down.1);

    stop(&servers, stop_two.0);
    assert_prints(locking::MAIN, &servers, two_down.1);
    wait_until("each node has its outcome", HANG_LIMIT, || {
        matches!(
            outcomes(&servers)[..],
            [Outcome::Yes, Outcome::Fault(_), Outcome::Fault(_)]
        )
    });
    wait_until("the key is deleted", HANG_LIMIT, || {
        servers[0].get("lock:hello").is_none()
    });
}

/// Runs the program without a quorum, and returns the outcome of each node.
fn outcomes(servers: &[Server]) -> Vec<Outcome> {
    set_urls(servers.iter().map(|server| server.url()));
    let Ok(Error::NotAcquired(failure)) = locking::MAIN().unwrap_err().downcast() else {
        panic!("the acquire has failed in another way");
    };

    let nodes = failure.quorum.nodes.into_iter();
    nodes.map(|node| node.outcome).collect()
}

/// Stops the server whose port is in a line of the chapter.
fn stop(servers: &[Server], line: &str) {
    let is_named = |port: &&str| line == format!("redis-cli -p {port} shutdown nosave");
    let index = PORTS.iter().position(is_named).unwrap();
    servers[index].shut_down();
}

/// Runs a program until it prints this. The output has a measured time, and depends on the order
/// of the replies, so a run on a busy machine may differ.
fn assert_prints(main: Main, servers: &[Server], printed: &str) {
    wait_until(printed, HANG_LIMIT, || {
        let output = run(main, servers);
        eprint!("{output}");
        output == printed
    });
}

/// Returns the output of a program, with the ports of the chapter.
fn run(main: Main, servers: &[Server]) -> String {
    set_urls(servers.iter().map(|server| server.url()));
    let result = main();

    let mut output = OUTPUT.take();
    if let Err(error) = result {
        output += &format!("Error: {error:#}\n");
    }
    for (server, port) in servers.iter().zip(PORTS) {
        output = output.replace(server.address(), &format!("127.0.0.1:{port}"));
    }
    output
}
