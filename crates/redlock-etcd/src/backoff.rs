//! Holds acquires and reads back while the cluster is too late for them.
//!
//! A command that times out has cost the cluster more than one that succeeds, and its caller tries
//! again. With many clients, that alone keeps the cluster late. So after a timeout, one read at a
//! time measures the latency: the *ping*. A command is sent only if it has time enough for that
//! latency. Releases do not wait, nor does an extension unless its lease has one in flight.

use std::sync::Arc;
use std::time::Duration;

use redlock_driver::{Instant, Runtime as _};
use tokio::sync::watch;

use crate::api::RangeRequest;
use crate::cluster::{CallError, Cluster, jittered};

/// Decides when the acquires and reads of one transport are sent.
#[derive(Clone)]
pub(crate) struct Backoff {
    cluster: Arc<Cluster>,
    /// `None` unless the last command has timed out.
    late: watch::Sender<Option<Late>>,
}

#[derive(Clone, Copy, Default)]
struct Late {
    /// How long the last ping took, if one has had a reply since the timeout.
    latency: Option<Duration>,
    /// When a waiting command may send the next ping.
    ping_at: Instant,
}

impl Backoff {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self {
            cluster,
            late: watch::Sender::new(None),
        }
    }

    /// Runs a command on `key` as soon as its round trips fit into the time until `end`. Otherwise
    /// fails at `end`, without having polled it.
    pub(crate) async fn run<T>(
        &self,
        key: &str,
        round_trips: u32,
        end: Instant,
        command: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        self.wait(key, round_trips, end).await?;

        let result = command.await;
        match &result {
            Err(error) if error.is_silence() => self.on_timeout(),
            _ => _ = self.late.send_replace(None),
        }
        result
    }

    /// Lets further commands wait for a new ping.
    pub(crate) fn on_timeout(&self) {
        self.late
            .send_modify(|late| late.get_or_insert_default().latency = None);
    }

    async fn wait(&self, key: &str, round_trips: u32, end: Instant) -> Result<(), CallError> {
        let timeout = end.saturating_since(self.now());
        let mut changes = self.late.subscribe();

        loop {
            let time_left = end.saturating_since(self.now());
            if time_left.is_zero() {
                return Err(CallError::timeout());
            }

            let Some(late) = *changes.borrow_and_update() else {
                return Ok(());
            };
            if late.latency.is_some_and(|it| it * round_trips <= time_left) {
                return Ok(());
            }

            self.ping_if_due(key, timeout);
            let wake_at = late.ping_at.min(end);
            self.cluster.until(wake_at, changes.changed()).await;
        }
    }

    /// Starts a ping in a task, because the command that needs it may have little time left.
    fn ping_if_due(&self, key: &str, timeout: Duration) {
        let start = self.now();
        let is_due = self.late.send_if_modified(|late| match late {
            Some(late) if late.ping_at <= start => {
                late.ping_at = start.saturating_add(timeout.min(MAX_PING_WAIT));
                true
            }
            _ => false,
        });
        if !is_due {
            return;
        }

        let this = self.clone();
        let read = RangeRequest::of(key.as_bytes());
        // This fails only if the runtime stops.
        let _ = self.cluster.runtime().spawn(async move {
            match this
                .cluster
                .call(&read, start.saturating_add(timeout))
                .await
            {
                Ok(_) => this.on_ping_reply(start),
                Err(error) if error.is_silence() => {}
                // The commands are sent, so that their callers learn of this cause.
                Err(_) => _ = this.late.send_replace(None),
            }
        });
    }

    fn on_ping_reply(&self, sent_at: Instant) {
        let now = self.now();
        let latency = now.saturating_since(sent_at);

        self.late.send_modify(|late| {
            let Some(late) = late else { return };

            // One slow ping may have waited for an election, so the pause follows the faster of
            // the last two.
            let previous = late.latency.replace(latency).unwrap_or_default();
            late.ping_at = now.saturating_add(jittered(2 * latency.min(previous)));
        });
    }

    fn now(&self) -> Instant {
        self.cluster.runtime().now()
    }
}

/// How long a ping without a reply keeps the next one back. It may be on a dead connection.
const MAX_PING_WAIT: Duration = Duration::from_secs(2);
