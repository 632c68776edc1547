//! The listings of the chapter on holding a lease.

use std::time::Duration;

use redlock_tests::manual::commands;
use redlock_tokio::{MemoryServer, Tokio};
use rustix::process::Signal;
use tokio::time::sleep;

use super::hello::OUTPUT;
use super::process::Site;

in_memory!("guide/2-holding-a-lease":
    acquired = 0,
    in_a_struct = 1,
    extended = 3,
    acquired_twice = 4,
    on_a_thread = 8,
    locking_nothing = 9,
);
as_process!("guide/2-holding-a-lease": selecting = 2);

const RESOURCE: &str = "lock:hello";

/// Returns the output that the chapter shows for each of its commands.
fn printed() -> [String; 5] {
    commands(&super::chapter("guide/2-holding-a-lease")).map(|(_, printed)| printed.to_owned())
}

#[tokio::test(start_paused = true)]
async fn acquire_extend_and_a_second_acquire_print_what_the_chapter_shows() {
    let server = MemoryServer::new(Tokio::default());
    let [after_acquire, _, _, after_extend, not_reentrant] = printed();

    acquired::run(&server).await;
    assert_eq!(OUTPUT.take(), after_acquire);

    extended::run(&server).await;
    assert_eq!(OUTPUT.take(), after_extend);

    acquired_twice::run(&server).await;
    assert_eq!(OUTPUT.take(), not_reentrant);
}

#[tokio::test(start_paused = true)]
async fn release_reports_a_key_that_is_gone_although_no_renewal_has_noticed() {
    let server = MemoryServer::new(Tokio::default());

    tokio::join!(extended::run(&server), async {
        sleep(Duration::from_secs(5)).await;
        for key in server.keys() {
            server.remove(&key);
        }
    });

    let output = OUTPUT.take();
    assert!(
        output.contains("done\nError: the lease was lost"),
        "{output}"
    );
}

#[tokio::test(start_paused = true)]
async fn struct_holds_its_lease_until_it_is_finished() {
    let server = MemoryServer::new(Tokio::default());

    tokio::join!(in_a_struct::run(&server), async {
        sleep(Duration::from_secs(5)).await;
        assert!(server.get(RESOURCE).is_some());
    });

    assert_eq!(OUTPUT.take(), "working\ndone\n");
    assert_eq!(server.get(RESOURCE), None);
}

#[test]
fn select_ends_with_the_work() {
    let Some(site) = Site::start(selecting::MAIN) else {
        return;
    };

    assert_eq!(site.spawn().finish(), 0);

    site.assert_begins_with("working\ndone\n");
    assert_eq!(site.server.get(RESOURCE), None);
}

#[test]
fn select_ends_with_ctrl_c_or_with_a_loss() {
    let Some(site) = Site::start(selecting::MAIN) else {
        return;
    };
    let [_, cancelled, lost, ..] = printed();

    let first = site.spawn();
    site.await_text("working");
    first.signal(Signal::INT);
    assert_eq!(first.finish(), 0);
    assert_eq!(site.server.get(RESOURCE), None);

    let second = site.spawn();
    site.await_count("working", 2);
    site.server.del(RESOURCE);
    assert_eq!(second.finish(), 1);

    site.assert_begins_with(&(cancelled + &lost));
}

#[tokio::test(start_paused = true)]
async fn thread_returns_the_lease_for_the_release() {
    let server = MemoryServer::new(Tokio::default());

    on_a_thread::run(&server).await;

    // The pages are printed on the other thread, and an error would be printed on this one.
    assert_eq!(OUTPUT.take(), "");
    assert_eq!(server.get(RESOURCE), None);
}

#[tokio::test(start_paused = true)]
async fn only_the_third_form_holds_the_lease_during_the_work() {
    let server = MemoryServer::new(Tokio::default());
    let watch = async {
        let mut is_locked = Vec::new();
        for pause in [5, 10, 10] {
            sleep(Duration::from_secs(pause)).await;
            is_locked.push(server.get(RESOURCE).is_some());
        }
        is_locked
    };

    let ((), is_locked) = tokio::join!(locking_nothing::run(&server), watch);

    assert_eq!(OUTPUT.take(), "working\ndone\n".repeat(3));
    assert_eq!(is_locked, [false, false, true]);
}
