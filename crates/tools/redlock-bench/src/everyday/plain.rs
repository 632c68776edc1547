//! Sends commands as a careful user of redis-rs does: on a `ConnectionManager`, with three tries.

use std::time::Duration;

use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{Cmd, FromRedisValue, RedisResult};
use redlock_tests::harness::unique;
use tokio::time::sleep;

use crate::subject::COMPARE_AND_DELETE;

#[derive(Clone)]
pub(super) struct Plain(ConnectionManager);

/// A key with the token of one acquire.
pub(super) struct PlainLock {
    client: Plain,
    key: String,
    token: String,
    ttl: Duration,
}

impl Plain {
    /// Connects with the default timeouts, unless `timeout` is given.
    pub(super) async fn connect(url: &str, timeout: Option<Duration>) -> RedisResult<Self> {
        let mut config = ConnectionManagerConfig::new();
        if timeout.is_some() {
            config = config.set_response_timeout(timeout);
        }

        let client = redis::Client::open(url)?;
        let connection = ConnectionManager::new_with_config(client, config).await?;
        Ok(Self(connection))
    }

    pub(super) async fn query<T: FromRedisValue>(&self, command: &Cmd) -> RedisResult<T> {
        let mut connection = self.0.clone();
        for _ in 1..TRIES {
            if let Ok(reply) = command.query_async(&mut connection).await {
                return Ok(reply);
            }
            sleep(RETRY_DELAY).await;
        }
        command.query_async(&mut connection).await
    }

    pub(super) async fn acquire(&self, key: &str, ttl: Duration) -> Option<PlainLock> {
        let lock = PlainLock {
            client: self.clone(),
            key: key.to_owned(),
            token: unique("token"),
            ttl,
        };

        match lock.eval(ACQUIRE).await {
            Ok(true) => Some(lock),
            Ok(false) => None,
            Err(_) => {
                // An unanswered try may have set the key.
                tokio::spawn(lock.release());
                None
            }
        }
    }
}

impl PlainLock {
    /// Extends the key, and returns whether the server has confirmed that.
    pub(super) async fn extend(&self) -> bool {
        matches!(self.eval(EXTEND).await, Ok(true))
    }

    pub(super) async fn release(self) {
        // A failure shows as a key that is left.
        let _ = self.eval(COMPARE_AND_DELETE).await;
    }

    async fn eval(&self, script: &str) -> RedisResult<bool> {
        let mut command = redis::cmd("EVAL");
        command.arg(script).arg(1).arg(&self.key);
        command.arg(&self.token).arg(self.ttl.as_millis() as u64);
        self.client.query(&command).await
    }
}

/// As many as redlock and `rslock` make for an acquire.
const TRIES: usize = 3;
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Accepts the key of an earlier try, which a repeated `SET NX` would take for another client's.
const ACQUIRE: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] \
    or redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 1 end return 0";

const EXTEND: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] \
    then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return 0";
