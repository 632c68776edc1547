//! A waiting line from bare commands: the baseline for many waiting clients. It handles no faults.
//!
//! Each waiter watches the place of the waiter before it, at one node. Only the first watches the lock.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Script, cmd};
use tokio::sync::Notify;

use crate::failure::Failure;
use crate::measure::monotonic::now;
use crate::subject::COMPARE_AND_DELETE;

/// One client of the line.
#[derive(Clone)]
pub(crate) struct BareLine {
    /// The first has the line.
    nodes: Vec<MultiplexedConnection>,
    tracking: MultiplexedConnection,
    changed: Arc<Notify>,
    key: String,
    id: usize,
}

impl BareLine {
    pub(crate) async fn connect(urls: &[String], key: &str, id: usize) -> Result<Self, Failure> {
        let config = || {
            AsyncConnectionConfig::new()
                .set_response_timeout(None)
                .set_connection_timeout(None)
        };
        let mut nodes = Vec::new();
        for url in urls {
            let client = Client::open(url.as_str())?;
            nodes.push(
                client
                    .get_multiplexed_async_connection_with_config(&config())
                    .await?,
            );
        }
        let changed = Arc::new(Notify::new());
        let notify = Arc::clone(&changed);
        let config = config().set_push_sender(move |_| {
            notify.notify_one();
            Ok::<_, ()>(())
        });
        let client = Client::open(format!("{}?protocol=resp3", urls[0]))?;
        let mut tracking = client
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        cmd("CLIENT")
            .arg("TRACKING")
            .arg("ON")
            .exec_async(&mut tracking)
            .await?;
        Ok(Self {
            nodes,
            tracking,
            changed,
            key: key.to_owned(),
            id,
        })
    }

    pub(crate) async fn acquire(&mut self) -> Result<(), Failure> {
        let mut home = self.nodes[0].clone();
        let last = format!("{}:last", self.key);
        let place = format!("{}:place:{}:{}", self.key, self.id, now()?.as_nanos());
        let before: Option<String> = Script::new(JOIN)
            .key(last)
            .key(&place)
            .invoke_async(&mut home)
            .await?;
        if let Some(before) = before {
            self.until_changed(&before).await?;
        }
        let mut set = cmd("SET");
        set.arg(&self.key)
            .arg(self.id)
            .arg("NX")
            .arg("PX")
            .arg(30_000);
        loop {
            self.until_changed(&self.key).await?;
            let votes = self
                .nodes
                .iter_mut()
                .map(|node| set.query_async::<Option<String>>(node));
            if try_join_all(votes).await?.iter().flatten().count() > self.nodes.len() / 2 {
                tokio::spawn(async move { cmd("DEL").arg(place).exec_async(&mut home).await });
                return Ok(());
            }
            self.release().await?;
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub(crate) async fn release(&mut self) -> Result<(), Failure> {
        let script = Script::new(COMPARE_AND_DELETE);
        let mut delete = script.key(&self.key);
        delete.arg(self.id);
        try_join_all(
            self.nodes
                .iter_mut()
                .map(|node| delete.invoke_async::<i64>(node)),
        )
        .await?;
        Ok(())
    }

    /// Waits for a change of the key, if it exists.
    async fn until_changed(&self, key: &str) -> Result<(), Failure> {
        // Discards a report of an earlier change.
        self.changed.notified().now_or_never();
        if cmd("EXISTS")
            .arg(key)
            .query_async(&mut self.tracking.clone())
            .await?
        {
            self.changed.notified().await;
        }
        Ok(())
    }
}

/// Writes a place, and returns the one before it.
const JOIN: &str = "redis.call('SET', KEYS[2], 1, 'PX', 30000) return redis.call('SET', KEYS[1], KEYS[2], 'PX', 30000, 'GET')";
