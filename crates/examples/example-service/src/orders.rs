//! `POST /orders/{order}/ship`: ships an order, which only one request at a time may do.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use redlock_tokio::{Error, Manager, Renewal, RunError};
use tokio::time::sleep;
use tracing::{info, warn};

pub(crate) async fn ship(
    State(manager): State<Manager>,
    Path(order): Path<u64>,
) -> Result<String, NotShipped> {
    let lock = manager
        .lock(format!("orders:{order}"))
        .auto_renew(Renewal::ThirdOfTtl)
        // Stops work that hangs. Otherwise the order stays locked, and a shutdown waits for it.
        .configure(|settings| settings.max_hold(Duration::from_secs(60)));
    // Drops the work at its next `.await` if the lease is lost. The same happens if the client disconnects.
    lock.run(async |_lease| work(order).await).await?;
    Ok(format!("order {order} is shipped\n"))
}

/// Your work. A lease does not remember what was done, so look first whether an earlier request has shipped the order,
/// or has stopped in the middle.
async fn work(order: u64) {
    info!(order, "packing");
    sleep(Duration::from_secs(2)).await;
    info!(order, "shipped");
}

/// The reply to a request that did not get its lease, or lost it.
pub(crate) struct NotShipped(Error);

impl<T> From<RunError<T>> for NotShipped {
    fn from(error: RunError<T>) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for NotShipped {
    fn into_response(self) -> Response {
        // The error names the servers. That is for the log, and not for the client.
        warn!("not shipped: {}", self.0);
        let (status, text) = match self.0 {
            Error::NotAcquired(failure) if failure.is_taken() => {
                (StatusCode::CONFLICT, "another request is shipping this order\n")
            }
            Error::NotAcquired(_) => (StatusCode::SERVICE_UNAVAILABLE, "Redis is not available\n"),
            Error::LockLost(_) => (StatusCode::SERVICE_UNAVAILABLE, "stopped, and may be half done\n"),
            Error::Closed => (StatusCode::SERVICE_UNAVAILABLE, "shutting down\n"),
            // A setting that cannot work, for example. It would fail again.
            _ => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        };
        (status, [(RETRY_AFTER, "5")], text).into_response()
    }
}
