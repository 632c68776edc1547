//! The listings of the chapter on waiting and errors.

use std::assert_matches;
use std::time::Duration;

use redlock_tests::manual::commands;
use redlock_tokio::{Error, MemoryServer, Tokio};
use tokio::time::{sleep, timeout};

use super::hello::{OUTPUT, manager};
use super::process::Site;

in_memory!("guide/3-waiting-and-errors": skipping = 0);
as_process!("guide/3-waiting-and-errors": reporting = 0, failing = 1);

#[allow(dead_code, reason = "`main` is run in `failing`")]
mod converting {
    include_examples!("guide/1-first-lock": 0);
    include_examples!("guide/3-waiting-and-errors": 1);

    pub(super) async fn error(manager: &Manager) -> anyhow::Error {
        hello(manager).await.unwrap_err()
    }
}

in_memory!("guide/1-first-lock": renewed = 2);

const RESOURCE: &str = "lock:hello";

/// Returns the output that the chapter shows for each of its commands.
fn printed() -> [String; 3] {
    commands(&super::chapter("guide/3-waiting-and-errors")).map(|(_, printed)| printed.to_owned())
}

#[tokio::test(start_paused = true)]
async fn second_process_skips_the_work() {
    let server = MemoryServer::new(Tokio::default());
    let [taken, ..] = printed();

    tokio::join!(skipping::run(&server), async {
        sleep(Duration::from_secs(1)).await;
        skipping::run(&server).await;
    });

    assert_eq!(OUTPUT.take(), format!("working\n{taken}done\n"));
}

#[test]
fn outage_ends_the_program_with_the_server_and_the_cause() {
    let Some(site) = Site::start(reporting::MAIN) else {
        return;
    };
    let [_, outage, _] = printed();
    site.server.kill();

    assert_eq!(site.spawn().finish(), 1);

    site.assert_begins_with(&outage.replace("127.0.0.1:1", site.server.address()));
}

#[test]
fn error_of_the_work_ends_the_program_and_releases_the_lease() {
    let Some(site) = Site::start(failing::MAIN) else {
        return;
    };
    let [.., missing_file] = printed();

    assert_eq!(site.spawn().finish(), 1);

    assert_eq!(site.server.get(RESOURCE), None);
    site.assert_begins_with(&missing_file);
}

#[tokio::test(start_paused = true)]
async fn taken_lock_is_found_in_an_anyhow_error_only_after_map_err() {
    let server = MemoryServer::new(Tokio::default());
    server.set(RESOURCE, "another client", None);
    let manager = manager(&server);

    let converted = converting::error(&manager).await;
    assert_matches!(
        converted.downcast_ref::<Error>(),
        Some(Error::NotAcquired(failure)) if failure.is_taken()
    );

    let result = manager.lock(RESOURCE).run(async |_lease| ()).await;
    let unconverted = anyhow::Error::from(result.unwrap_err());
    assert_eq!(unconverted.downcast_ref::<Error>(), None);
}

#[tokio::test(start_paused = true)]
async fn cancelled_call_loses_its_turn_and_a_pinned_call_keeps_it() {
    const TICK: Duration = Duration::from_secs(1);

    for is_pinned in [false, true] {
        let server = MemoryServer::new(Tokio::default());
        let lock = manager(&server).lock(RESOURCE);
        let holder = lock.acquire().await.unwrap();

        let mut first = Box::pin(lock.acquire_within(Duration::MAX));
        let mut second = Box::pin(lock.acquire_within(Duration::MAX));
        timeout(TICK, &mut first).await.unwrap_err();
        timeout(TICK, &mut second).await.unwrap_err();
        if !is_pinned {
            first = Box::pin(lock.acquire_within(Duration::MAX));
        }
        timeout(TICK, &mut first).await.unwrap_err();

        holder.release().await.unwrap();
        let is_first_served = tokio::select! {
            lease = first => lease.map(|_| true),
            lease = second => lease.map(|_| false),
        };
        assert_eq!(is_first_served, Ok(is_pinned));
    }
}

#[test]
fn log_has_the_cause_if_an_outage_ends_a_renewed_lease() {
    // The log is global, so this runs in a process of its own.
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    async fn main() {
        fragment!("guide/3-waiting-and-errors": 2);
        let server = MemoryServer::new(Tokio::default());
        tokio::join!(renewed::run(&server), async {
            sleep(Duration::from_secs(2)).await;
            server.refuse(true);
        });
        print!("{}", OUTPUT.take());
    }

    let Some(site) = Site::start(main) else {
        return;
    };

    assert_eq!(site.spawn().finish(), 0);

    let log = site.log();
    let renewal = log.lines().find(|line| line.contains("renewal failed"));
    assert!(renewal.unwrap().contains("connection refused"));
    assert!(log.ends_with("Error: the lease was lost: its validity ran out\n"));
}
