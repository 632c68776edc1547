//! The commands for dead letters.

use redlock_tests::harness::HANG_LIMIT;
use redlock_tokio::claims::Claims;
use redlock_tokio::{Config, Manager};

use super::{Site, blocks};

#[test]
fn dead_letters_are_listed_revived_and_removed() {
    let Some(site) = Site::start() else { return };
    let [script] = blocks(include_str!("../../../../../../docs/guide/queue-worker.md"), "sh");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let config = Config::builder().ttl(10 * HANG_LIMIT).operation_timeout(HANG_LIMIT).build().unwrap();
    let images = Claims::new(&Manager::single(site.server.url(), config).unwrap(), "thumbnails").unwrap();
    runtime.block_on(async {
        for id in ["image-17", "image-18"] {
            images.add(id, "").await.unwrap();
            images.try_claim().await.unwrap().unwrap().set_aside("the file is no image").await.unwrap();
        }
    });

    let finished = site.run(script);
    finished.assert(0, "the file is no image");
    finished.assert(0, r#""oldest_age_ms":null"#);
    let counts = runtime.block_on(images.counts()).unwrap();
    assert_eq!((counts.ready, counts.failed), (1, 0));
    site.run(script).assert(1, "image-17");
    site.write("password", "wrong");
    site.run(script).assert(69, "password");
}
