//! The example of readers and writers.

#[path = "../../examples/readers_writers.rs"]
#[expect(dead_code, reason = "the tests do not call `main`")]
mod example;

use std::cell::Cell;
use std::time::Duration;

use example::ReadWriteLock;
use futures_util::future::join_all;
use redlock_tokio::{Config, Manager, MemoryServer, Tokio};
use tokio::time::{Instant, sleep};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[tokio::test(start_paused = true)]
async fn example_runs_its_first_two_readers_together() {
    let start = Instant::now();
    example::example(None).await.unwrap();
    assert!(
        (ms(900)..ms(1_000)).contains(&start.elapsed()),
        "{:?}",
        start.elapsed()
    );
}

/// Six processes read without a pause for several seconds, and two write now and then.
#[tokio::test(start_paused = true)]
async fn readers_share_and_writers_are_alone_and_not_starved() {
    for (count, one_is_down) in [(1, false), (3, false), (3, true)] {
        let servers: Vec<_> = (0..count)
            .map(|_| MemoryServer::new(Tokio::default()))
            .collect();
        servers
            .iter()
            .for_each(|server| server.set_reply_delay(ms(2)));
        servers[0].refuse(one_is_down);
        let (readers, most_readers, is_written) = (Cell::new(0), Cell::new(0), Cell::new(false));
        join_all((0..8).map(async |process| {
            let manager = match &servers[..] {
                [only] => Manager::single(only, Config::default()),
                _ => Manager::redlock(&servers, Config::default()),
            };
            let document = ReadWriteLock::new(&manager.unwrap(), "document");
            let (reads, writes) = if process < 6 { (15, 0) } else { (0, 3) };
            for _ in 0..reads {
                let _lease = document.read(ms(60_000)).await.unwrap();
                assert!(!is_written.get());
                readers.update(|readers| readers + 1);
                most_readers.update(|most| most.max(readers.get()));
                sleep(ms(200 + 37 * process)).await;
                readers.update(|readers| readers - 1);
            }
            for _ in 0..writes {
                sleep(ms(1_000)).await;
                let _lease = document.write(ms(4_000)).await.unwrap();
                assert!(readers.get() == 0 && !is_written.replace(true));
                sleep(ms(50)).await;
                is_written.set(false);
            }
        }))
        .await;
        assert_eq!(most_readers.get(), 4);
    }
}
