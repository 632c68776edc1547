//! Watches a key for a caller that waits for it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::{StreamExt as _, stream};
use redlock_driver::Stream;

use crate::api::event::EventType;
use crate::api::{Event, RangeRequest};
use crate::cluster::Cluster;

/// Returns the value of the key, and then each new value, or `None` if it is deleted.
///
/// The watch begins before the key is read, so no change is missed. The other order needs a watch from a past revision,
/// which etcd serves only every 100 ms. The stream ends if its member fails or loses the leader.
pub(crate) fn watch(
    cluster: Arc<Cluster>,
    key: Vec<u8>,
) -> impl Stream<Item = Option<Vec<u8>>> + Send + 'static {
    let values = async move {
        let end = cluster.after(TIMEOUT);
        let responses = cluster
            .until(end, cluster.watch(key.clone(), end))
            .await?
            .ok()?;
        let mut responses = responses
            .take_while(|response| ready(matches!(response, Ok(response) if !response.canceled)));
        cluster.until(end, responses.next()).await??.ok()?;
        let reply = cluster.call(&RangeRequest::of(&key), end).await.ok()?;
        let (read_at, value) = (
            reply.header?.revision,
            reply.kvs.into_iter().next().map(|found| found.value),
        );
        let events = responses
            .flat_map(|response| {
                stream::iter(response.map(|response| response.events).unwrap_or_default())
            })
            .filter(move |event| {
                ready(
                    event
                        .kv
                        .as_ref()
                        .is_some_and(|kv| kv.mod_revision > read_at),
                )
            });
        Some(stream::once(ready(value)).chain(events.map(value_after)))
    };
    stream::once(values).filter_map(ready).flatten()
}

fn value_after(event: Event) -> Option<Vec<u8>> {
    if event.r#type() == EventType::Delete {
        None
    } else {
        event.kv.map(|kv| kv.value)
    }
}

/// How long the watch may take to begin.
const TIMEOUT: Duration = Duration::from_secs(5);
