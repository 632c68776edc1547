//! The program of the README, as it is printed.

use std::env;
use std::process::{Command, Stdio};

use redlock_tests::harness::{HANG_LIMIT, Server, Stopwatch, may_own_servers};
use tokio::time::sleep;

use crate::support::{ms, queue};

mod printed {
    include!("worker.rs");

    /// Runs the worker until the input of this process is closed.
    pub(super) fn run() {
        std::thread::spawn(|| {
            std::io::stdin().lines().next();
            std::process::exit(0);
        });
        main().unwrap();
    }
}

#[test]
fn file_is_that_of_the_readme() {
    let program = include_str!("worker.rs");
    assert!(
        include_str!("../../../README.md").contains(&format!("\n{program}```")),
        "{program}"
    );
}

/// Set in the process of the worker.
const IS_WORKER: &str = "REDLOCK_README_WORKER";

#[test]
fn worker_goes_on_after_a_restart_and_a_stall() {
    if env::var_os(IS_WORKER).is_some() {
        return printed::run();
    }
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().appendonly(true).start();
    let mut worker = Command::new(env::current_exe().unwrap())
        .args(["--nocapture", "worker_goes_on_after_a_restart_and_a_stall"])
        .envs([(IS_WORKER, "1"), ("REDLOCK_NODES", &server.url())])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let queue = queue(&server.url(), "lock:{thumbnails}", |settings| settings);
        let mut completed = async |items| {
            let watch = Stopwatch::start();
            while !queue
                .counts()
                .await
                .is_ok_and(|counts| counts.completed >= items)
            {
                assert_eq!(worker.try_wait().unwrap(), None, "the worker has ended");
                assert!(
                    watch.elapsed() < 2 * HANG_LIMIT,
                    "{:?}",
                    queue.counts().await
                );
                sleep(ms(10)).await;
            }
        };
        for id in 0..20 {
            queue.add(&id.to_string(), "").await.unwrap();
        }
        completed(1).await;
        server.kill();
        sleep(ms(1_000)).await;
        server.restart();
        completed(10).await;
        server.freeze();
        sleep(ms(1_000)).await;
        server.thaw();
        completed(20).await;
    });
    assert!(worker.wait().unwrap().success());
}
