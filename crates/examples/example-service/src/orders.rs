//! `POST /orders/{order}/ship`: ships an order, which only one request at a time may do.

use std::time::Duration;

use axum::extract::{Path, State};
use deadpool_postgres::Pool;
use redlock_tokio::{Lease, Lock, Manager, RunError};
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, info, warn};

use crate::error::OrderError;

/// Returns the lock that all handlers take for an order.
pub(crate) fn lock_of(manager: &Manager, order: i64) -> Lock {
    manager
        .lock(format!("lock:{{orders}}:{order}")) // such as lock:{orders}:42
        .shared_fencing("lock:{orders}:fence")
        .configure(|settings| settings.max_hold(Duration::from_secs(60)))
}

pub(crate) async fn ship(
    State((manager, database, tasks)): State<(Manager, Pool, TaskTracker)>,
    Path(order): Path<i64>,
) -> Result<String, OrderError> {
    let task = async move {
        let result = lock_of(&manager, order)
            .run(async |lease| work(&database, order, lease).await)
            .await;
        let shipped = match result {
            // In both cases the work has finished, and `done` is its result.
            Ok(done) | Err(RunError::LostMeanwhile { done, .. }) => done,
            Err(error) => Err(error.into()),
        };
        // After a disconnect, only the task sees the error.
        shipped.inspect_err(|error| warn!("not shipped: {error}"))
    };
    tasks.spawn(task.in_current_span()).await??;
    Ok(format!("order {order} is shipped\n"))
}

async fn work(database: &Pool, order: i64, lease: &Lease) -> Result<(), OrderError> {
    let fence = i64::try_from(lease.require_fencing_token()?)?;

    let begin =
        "UPDATE orders SET fence = GREATEST(fence, $2) WHERE id = $1 RETURNING fence, state";
    let row = database
        .get()
        .await?
        .query_opt(begin, &[&order, &fence])
        .await?;
    let row = row.ok_or(OrderError::NoSuchOrder)?;
    if row.try_get::<_, &str>("state")? == "shipped" {
        return Ok(());
    }
    if row.try_get::<_, i64>("fence")? > fence {
        return Err(OrderError::Stale);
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
        return Err(OrderError::Stale);
    }
    info!(order, "shipped");
    Ok(())
}

/// Your work outside of the database. It may be repeated, so give the carrier the order as an idempotency key.
async fn book_carrier(order: i64) {
    info!(order, "packing");
    sleep(Duration::from_secs(2)).await;
}
