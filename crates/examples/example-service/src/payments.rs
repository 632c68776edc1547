//! `POST /orders/{order}/pay`: pays for an order in a transaction, at most once.

use axum::extract::{Path, State};
use deadpool_postgres::Pool;
use redlock_tokio::{Lease, Manager, RunError};
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, warn};

use crate::error::OrderError;
use crate::orders::lock_of;

pub(crate) async fn pay(
    State((manager, database, tasks)): State<(Manager, Pool, TaskTracker)>,
    Path(order): Path<i64>,
) -> Result<String, OrderError> {
    let task = async move {
        let result = lock_of(&manager, order)
            .run(async |lease| insert_payment(&database, order, lease).await)
            .await;
        let paid = match result {
            // In both cases the work has finished, and `done` is its result.
            Ok(done) | Err(RunError::LostMeanwhile { done, .. }) => done,
            Err(error) => Err(error.into()),
        };
        // A `COMMIT` that was under way may still succeed.
        paid.inspect_err(|error| warn!("not known to be paid: {error}"))
    };
    tasks.spawn(task.in_current_span()).await??;
    Ok(format!("order {order} is paid\n"))
}

/// Stores the payment, unless the order has one.
pub(crate) async fn insert_payment(
    database: &Pool,
    order: i64,
    lease: &Lease,
) -> Result<(), OrderError> {
    let fence = i64::try_from(lease.require_fencing_token()?)?;
    let mut client = database.get().await?;
    let transaction = client.transaction().await?;

    let begin = "UPDATE orders SET fence = GREATEST(fence, $2) WHERE id = $1 RETURNING fence";
    let row = transaction.query_opt(begin, &[&order, &fence]).await?;
    let row = row.ok_or(OrderError::NoSuchOrder)?;
    if row.try_get::<_, i64>("fence")? > fence {
        return Err(OrderError::Stale);
    }

    let select = "SELECT 1 FROM payments WHERE order_id = $1";
    if transaction.query(select, &[&order]).await?.is_empty() {
        let insert = "INSERT INTO payments (order_id) VALUES ($1)";
        transaction.execute(insert, &[&order]).await?;
    }
    Ok(transaction.commit().await?)
}
