//! The commands for dead letters.

use std::time::Duration;

use redlock_tests::harness::HANG_LIMIT;
use redlock_tests::manual::commands;
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager};

use super::Site;

#[test]
fn dead_letters_are_listed_revived_and_removed() {
    let Some(site) = Site::start() else { return };
    let [.., counts, list, revive, remove, clear] = commands::<12>(include_str!(
        "../../../../../../docs/recipes/queue-worker.md"
    ));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = Config::builder()
        .ttl(10 * HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let images = Claims::new(
        &Manager::single(site.server.url(), config).unwrap(),
        "lock:{thumbnails}",
    )
    .unwrap();
    // Leaves the queue as the worker of the chapter does, without its delays.
    runtime.block_on(async {
        for image in 17..=19 {
            let job = format!(r#"{{"path":"uploads/{image}.png","width":200}}"#);
            images.add(&format!("image-{image}"), job).await.unwrap();
        }
        let next = async || images.claim_within(HANG_LIMIT).await.unwrap().unwrap();
        next().await.complete().await.unwrap();
        next().await.set_aside("not a PNG file").await.unwrap();
        for _ in 0..4 {
            next().await.retry_in(Duration::ZERO).await.unwrap();
        }
        next()
            .await
            .set_aside("No such file or directory (os error 2)")
            .await
            .unwrap();
    });

    site.run(&format!("{} --json", counts.0))
        .assert(0, r#""oldest_age_ms":null"#);
    site.assert_session(&[counts, list, revive, remove, clear]);
    let left = runtime.block_on(images.counts()).unwrap();
    assert_eq!((left.ready, left.failed), (1, 0));
    site.run(revive.0).assert(1, "image-19");
    site.write("password", "wrong");
    site.run(counts.0).assert(69, "password");
}
