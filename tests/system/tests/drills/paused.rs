//! Planned failovers by sentinels while a client process is stopped with SIGSTOP. Played once, or 50 times with
//! `REDLOCK_LONG`.

use std::assert_matches;
use std::env;
use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};

use futures_util::future::join_all;
use redlock_tests::harness::{HANG_LIMIT, SentinelDeployment};
use redlock_tokio::{Error, Manager};

use crate::form::{config, patient};
use crate::rounds;

const URL: &str = "REDLOCK_PAUSED_CLIENT_URL";

#[test]
fn failovers_give_no_second_holder_if_the_process_is_stopped() {
    let rounds = rounds(50);
    if rounds == 0 {
        return;
    }
    let deployment = SentinelDeployment::builder().start();
    for round in 0..rounds {
        let mut client = Command::new(env::current_exe().unwrap());
        client
            .args([
                "--ignored",
                "--exact",
                "--nocapture",
                "paused::not_a_test_client",
            ])
            .env(URL, deployment.url());
        let mut client = client
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (id, mut lines) = (
            client.id().to_string(),
            BufReader::new(client.stdout.take().unwrap()).lines(),
        );
        let signal = |name: &str| {
            assert!(
                Command::new("kill")
                    .args([name, &id])
                    .status()
                    .unwrap()
                    .success()
            );
        };
        assert!(lines.any(|line| line.unwrap().ends_with("connected")));

        signal("-STOP");
        let [old, new] = deployment.promote_by(round % 3);
        let holder = redlock_blocking::Manager::single(
            deployment.all_servers()[new].url(),
            patient().build().unwrap(),
        );
        let lease = holder.unwrap().lock("held").acquire().unwrap();
        drop(client.stdin.take());
        signal("-CONT");
        assert!(client.wait().unwrap().success(), "round {round}");

        lease.release().unwrap();
        deployment.demote(old);
        deployment.wait_until_ready();
    }
}

/// Connects with eight managers. At the end of its input, none of them must get the resource.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by the other test, in a process of its own"]
async fn not_a_test_client() {
    let managers = [(); 8]
        .map(|()| Manager::single(env::var(URL).unwrap(), config().build().unwrap()).unwrap());
    for manager in &managers {
        manager
            .lock("connect")
            .acquire_within(HANG_LIMIT)
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
    }
    println!("connected");
    io::read_to_string(io::stdin()).unwrap();
    for result in join_all(
        managers
            .iter()
            .map(async |manager| manager.lock("held").acquire().await),
    )
    .await
    {
        assert_matches!(&result, Err(Error::NotAcquired(failure)) if failure.is_taken());
    }
}
