//! `POST /orders/{order}/ship`: ships an order, which only one request at a time may do.

use std::num::TryFromIntError;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use deadpool_postgres::{Pool, PoolError, tokio_postgres};
use redlock_tokio::{Error, Lease, Lock, Manager, Renewal, RunError};
use tokio::task::JoinError;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

/// Returns the lock that all handlers take for an order.
pub(crate) fn lock_of(manager: &Manager, order: i64) -> Lock {
    manager
        .lock(format!("lock:{{orders}}:{order}")) // such as lock:{orders}:42
        .shared_fencing("lock:{orders}:fence")
        .auto_renew(Renewal::ThirdOfTtl)
        .configure(|settings| {
            settings
                .fencing_by_clock(true)
                .max_hold(Duration::from_secs(60))
        })
}

pub(crate) async fn ship(
    State((manager, database, tasks)): State<(Manager, Pool, TaskTracker)>,
    Path(order): Path<i64>,
) -> Result<String, NotShipped> {
    let task = tasks.spawn(async move {
        let result = lock_of(&manager, order)
            .run(async |lease| work(&database, order, lease).await)
            .await;
        let shipped = match result {
            // In both cases the work has finished, and `done` is its result.
            Ok(done) | Err(RunError::LostMeanwhile { done, .. }) => done,
            Err(error) => Err(NotShipped::Lease(error.into())),
        };
        // After a disconnect, only the task sees the error.
        shipped.inspect_err(|error| warn!("not shipped: {error}"))
    });
    task.await??;
    Ok(format!("order {order} is shipped\n"))
}

async fn work(database: &Pool, order: i64, lease: &Lease) -> Result<(), NotShipped> {
    let fence = i64::try_from(lease.require_fencing_token()?)?;

    let begin =
        "UPDATE orders SET fence = GREATEST(fence, $2) WHERE id = $1 RETURNING fence, state";
    let row = database
        .get()
        .await?
        .query_opt(begin, &[&order, &fence])
        .await?;
    let row = row.ok_or(NotShipped::NoSuchOrder)?;
    if row.try_get::<_, &str>("state")? == "shipped" {
        return Ok(());
    }
    if row.try_get::<_, i64>("fence")? > fence {
        return Err(NotShipped::Stale);
    }

    book_carrier(order).await;

    let finish = "UPDATE orders SET state = 'shipped' WHERE id = $1 AND fence = $2";
    if database
        .get()
        .await?
        .execute(finish, &[&order, &fence])
        .await?
        == 0
    {
        return Err(NotShipped::Stale);
    }
    info!(order, "shipped");
    Ok(())
}

/// Your work outside of the database. It may be repeated, so give the carrier the order as an idempotency key.
async fn book_carrier(order: i64) {
    info!(order, "packing");
    sleep(Duration::from_secs(2)).await;
}

/// Why a request did not ship its order.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotShipped {
    #[error("{0}")]
    Lease(#[from] Error),
    #[error("the fencing token is too large for the database")]
    LargeToken(#[from] TryFromIntError),
    #[error("the database has seen a later holder")]
    Stale,
    #[error("no such order")]
    NoSuchOrder,
    #[error("{0}")]
    Panicked(#[from] JoinError),
    // `Display` of these two leaves out the cause.
    #[error("no connection to the database: {0:?}")]
    Pool(#[from] PoolError),
    #[error("a statement has failed: {0:?}")]
    Statement(#[from] tokio_postgres::Error),
}

impl IntoResponse for NotShipped {
    fn into_response(self) -> Response {
        // The error names the servers. That is for the log, and not for the client.
        let unavailable = StatusCode::SERVICE_UNAVAILABLE;
        let (status, text) = match self {
            Self::NoSuchOrder => return StatusCode::NOT_FOUND.into_response(),
            Self::Lease(Error::NotAcquired(failure)) if failure.is_taken() => (
                StatusCode::CONFLICT,
                "another request is shipping this order\n",
            ),
            Self::Lease(Error::NotAcquired(_)) => (unavailable, "Redis is not available\n"),
            Self::Lease(Error::Closed) => (unavailable, "shutting down\n"),
            Self::Lease(Error::LockLost(_)) | Self::Stale | Self::Pool(_) | Self::Statement(_) => {
                (unavailable, "stopped, and may be half done\n")
            }
            // A setting that cannot work, for example. It would fail again.
            Self::Lease(_) | Self::LargeToken(_) | Self::Panicked(_) => {
                return StatusCode::INTERNAL_SERVER_ERROR.into_response();
            }
        };
        (status, [(RETRY_AFTER, "5")], text).into_response()
    }
}
