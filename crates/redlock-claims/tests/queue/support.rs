//! Helpers for all tests of this program.

use std::time::Duration;

use redis::{Cmd, Commands as _, FromRedisValue};
use redlock_claims::{Claims, Counts};
use redlock_tests::harness::{HANG_LIMIT, Primary, Stopwatch, shared_primaries, unique};
use redlock_tokio::{Config, ConfigBuilder, Manager, Renewal, Tokio};

pub(crate) type Queue = Claims<Tokio>;
pub(crate) type Claim = redlock_claims::Claim<Tokio>;

/// A queue of its own on a server that other tests use too.
pub(crate) struct Fixture {
    pub(crate) node: Primary,
    pub(crate) name: String,
    pub(crate) queue: Queue,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let node = shared_primaries(1).remove(0);
        let name = unique("queue");
        let queue = queue(&node.url(), &name, |settings| settings);
        Self { node, name, queue }
    }

    /// Another client with its own connections and other settings.
    pub(crate) fn client(&self, change: impl FnOnce(ConfigBuilder) -> ConfigBuilder) -> Queue {
        queue(&self.node.url(), &self.name, change)
    }

    pub(crate) fn key(&self, name: &str) -> String {
        format!("{{{}}}:{name}", self.name)
    }

    pub(crate) fn ask<T: FromRedisValue>(&self, command: &Cmd) -> T {
        command.query(&mut self.node.connection()).unwrap()
    }

    pub(crate) fn expire_claims(&self) {
        expire_claims(&self.node, &self.name);
    }
}

/// Makes all claims of a queue run out on the server. Their workers are not told.
pub(crate) fn expire_claims(node: &Primary, name: &str) {
    let key = format!("{{{name}}}:claimed");
    let mut connection = node.connection();
    let tokens: Vec<String> = connection.zrange(&key, 0, -1).unwrap();
    for token in tokens {
        let () = connection.zadd(&key, token, 1).unwrap();
    }
}

/// A client whose claims end only because of the test, however busy the machine is.
pub(crate) fn queue(
    url: &str,
    name: &str,
    change: impl FnOnce(ConfigBuilder) -> ConfigBuilder,
) -> Queue {
    let config = Config::builder()
        .ttl(HANG_LIMIT)
        .operation_timeout(HANG_LIMIT)
        .build()
        .unwrap();
    let manager = Manager::single(url, config).unwrap();
    Claims::new(&manager, name)
        .unwrap()
        .configure(change)
        .unwrap()
}

/// Returns the settings of a worker that stalls or crashes: it does not renew its claims.
pub(crate) fn unrenewed(settings: ConfigBuilder) -> ConfigBuilder {
    settings.ttl(10 * HANG_LIMIT).auto_renew(Renewal::Off)
}

/// Returns settings for claims that run out soon. A real server may reply later than that, so
/// they are for paused time.
pub(crate) fn short(settings: ConfigBuilder) -> ConfigBuilder {
    settings.ttl(ms(200)).auto_renew(Renewal::Off)
}

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Claims an item that must be there.
pub(crate) async fn claim(queue: &Queue) -> Claim {
    queue.try_claim().await.unwrap().expect("an item")
}

/// Claims an item that must come.
pub(crate) async fn next(queue: &Queue) -> Claim {
    queue
        .claim_within(HANG_LIMIT)
        .await
        .unwrap()
        .expect("an item")
}

/// The numbers of items that are ready, delayed, claimed and set aside.
pub(crate) async fn numbers(queue: &Queue) -> [u64; 4] {
    let Counts {
        ready,
        later,
        claimed,
        failed,
        ..
    } = queue.counts().await.unwrap();
    [ready, later, claimed, failed]
}

/// Waits until the queue has these numbers of items.
pub(crate) async fn eventually(queue: &Queue, expected: [u64; 4]) {
    let watch = Stopwatch::start();
    loop {
        let seen = numbers(queue).await;
        if seen == expected {
            return;
        }
        assert!(
            watch.elapsed() < HANG_LIMIT,
            "{seen:?} instead of {expected:?}"
        );
        tokio::time::sleep(ms(5)).await;
    }
}
