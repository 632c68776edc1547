//! A streamed body that owns a lease.

use axum::body::Body;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use redlock_tokio::{Error, Lease};

/// Sends the pages, and then releases the lease. The body fails if the lease is lost.
pub(crate) fn body_with_lease(lease: Lease, pages: BoxStream<'static, String>) -> Body {
    let pages = stream::try_unfold((lease, pages), |(lease, mut pages)| async move {
        if let Some(page) = lease.run(pages.next()).await? {
            return Ok(Some((page, (lease, pages))));
        }
        match lease.release().await {
            Err(Error::LockLost(lost)) => Err(lost),
            _ => Ok(None),
        }
    });
    Body::from_stream(pages)
}
