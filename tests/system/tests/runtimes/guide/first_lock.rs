//! The listings of the first chapter. They work for ten seconds, so they run on a paused clock.

use std::time::Duration;

use redlock_tests::manual::commands;
use redlock_tokio::{Config, Manager, MemoryServer, Tokio};

use super::hello::OUTPUT;

in_memory!("guide/1-first-lock": plain = 1, renewed = 2, short_ttl = 4);

#[tokio::test(start_paused = true)]
async fn lock_renewal_and_loss_print_what_the_chapter_shows() {
    let server = MemoryServer::new(Tokio::default());
    let page = super::chapter("guide/1-first-lock");
    let [locked, kept, lost, expired] = commands(&page).map(|(_, printed)| printed);

    tokio::join!(plain::run(&server), plain::run(&server));
    assert_eq!(OUTPUT.take(), locked.repeat(2));

    short_ttl::run(&server).await;
    assert_eq!(OUTPUT.take(), expired);

    renewed::run(&server).await;
    assert_eq!(OUTPUT.take(), kept);

    tokio::join!(renewed::run(&server), async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        server.remove("lock:hello");
    });
    assert_eq!(OUTPUT.take(), lost);
}

#[tokio::test(start_paused = true)]
async fn config_renews_a_lock_that_has_no_settings_of_its_own() -> anyhow::Result<()> {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single(&server, fragment!("guide/1-first-lock": 3))?;
    let lease = manager.lock("lock:hello").acquire().await?;

    lease
        .run(tokio::time::sleep(Duration::from_secs(60)))
        .await?;

    assert!((31..50).contains(&lease.valid_for().as_secs()));
    Ok(())
}
