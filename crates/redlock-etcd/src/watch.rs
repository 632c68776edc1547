//! Watches a key for a caller that waits for it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::{StreamExt as _, stream};
use redlock_driver::{Runtime as _, Stream};

use crate::api::event::EventType;
use crate::api::{Event, RangeRequest};
use crate::cluster::Cluster;

/// Returns the value of the key, and then each new value, or `None` if it is deleted.
///
/// The key is read first and watched from the next revision on, so no change is missed in between. The stream ends if its
/// member fails or loses the leader.
pub(crate) fn watch(
    cluster: Arc<Cluster>,
    key: Vec<u8>,
) -> impl Stream<Item = Option<Vec<u8>>> + Send + 'static {
    let values = async move {
        let end = cluster.runtime().now().saturating_add(TIMEOUT);
        let reply = cluster.call(&RangeRequest { key: key.clone() }, end).await.ok()?;
        let value = reply.kvs.into_iter().next().map(|found| found.value);
        let responses = cluster.watch(key, reply.header?.revision + 1, end).await.ok()?;
        let events = responses
            .take_while(|response| ready(matches!(response, Ok(response) if !response.canceled)))
            .flat_map(|response| stream::iter(response.map(|response| response.events).unwrap_or_default()));
        Some(stream::once(ready(value)).chain(events.map(value_after)))
    };
    stream::once(values).filter_map(ready).flatten()
}

fn value_after(event: Event) -> Option<Vec<u8>> {
    if event.r#type() == EventType::Delete { None } else { event.kv.map(|kv| kv.value) }
}

/// How long the watch may take to begin.
const TIMEOUT: Duration = Duration::from_secs(5);
