//! Watches a key for a caller that waits for it.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use redlock_driver::Stream;

use crate::api::event::EventType;
use crate::api::{Event, RangeRequest};
use crate::cluster::Cluster;

/// Returns the value of the key, and then each new value, or `None` if it is deleted.
///
/// The watch begins before the key is read, so no change is missed. The other order needs a watch
/// from a past revision, which etcd serves only every 100 ms. The stream ends if its member fails
/// or loses the leader.
pub(crate) fn watch(
    cluster: Arc<Cluster>,
    key: Vec<u8>,
) -> impl Stream<Item = Option<Vec<u8>>> + Send + 'static {
    // A watch that cannot begin is an empty stream.
    stream::once(begin(cluster, key))
        .filter_map(ready)
        .flatten()
}

/// Creates the watch, reads the key, and returns the stream of its values. `None` after an error.
async fn begin(
    cluster: Arc<Cluster>,
    key: Vec<u8>,
) -> Option<impl Stream<Item = Option<Vec<u8>>> + Send + 'static> {
    let end = cluster.after(TIMEOUT);
    let opened = cluster.until(end, cluster.watch(&key, end)).await?;
    let mut responses = opened
        .ok()?
        .take_while(|response| ready(matches!(response, Ok(response) if !response.canceled)));

    // The first response confirms that the watch is created.
    let Some(Ok(_)) = cluster.until(end, responses.next()).await? else {
        return None;
    };

    let reply = cluster.call(&RangeRequest::of(&key), end).await.ok()?;
    let read_at = reply.header?.revision;
    let first_value = reply.kvs.into_iter().next().map(|found| found.value);

    // The read has seen the changes up to its revision.
    let later_values = responses
        .map(|response| response.map(|response| response.events).unwrap_or_default())
        .flat_map(stream::iter)
        .filter(move |event| ready(is_after(event, read_at)))
        .map(value_after);

    Some(stream::once(ready(first_value)).chain(later_values))
}

fn is_after(event: &Event, revision: i64) -> bool {
    let changed = event.kv.as_ref();
    changed.is_some_and(|key| key.mod_revision > revision)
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
