//! A task that a lease gets when it has to wait: it watches the key between attempts.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use super::inner::LeaseInner;
use crate::contention::{Contention, ReleaseWatch};
use crate::runtime::Runtime;

/// Watches the key of a lease until the lease is acquired or given up.
pub(super) async fn run<R: Runtime>(lease: Arc<LeaseInner<R>>) {
    let mut watch = lease.take_release_watch();
    let mut released = Vec::new();
    while let Some((nodes, has_failed)) = lease.watched_nodes(watch.as_deref().map(ReleaseWatch::contention))
    {
        if has_failed && let Some(watch) = &mut watch {
            watch.on_attempt();
        }
        // Another of the resources may be taken than in the attempt before.
        watch = watch.filter(|watch| lease.is_awaited(watch.key()));
        if !nodes.is_empty() {
            watch.get_or_insert_with(|| Box::new(lease.release_watch()));
        }
        poll_fn(|cx| {
            let has_changed = lease.poll_changed(cx);
            if let Some(watch) = &mut watch {
                released.extend(nodes.iter().filter(|node| watch.poll(**node, cx).is_ready()));
            }
            if has_changed || !released.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        for node in released.drain(..) {
            lease
                .on_key_released(node, watch.as_deref().map_or(Contention::Unseen, ReleaseWatch::contention));
        }
    }
}
