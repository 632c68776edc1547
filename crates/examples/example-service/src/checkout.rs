//! `POST /orders/{order}/checkout`: pays for an order, and streams its receipt under the same lease.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use deadpool_postgres::Pool;
use futures_util::{StreamExt as _, stream};
use redlock_tokio::{Lease, Manager};
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, warn};

use crate::body::body_with_lease;
use crate::error::OrderError;
use crate::orders::lock_of;
use crate::payments::insert_payment;

pub(crate) async fn check_out(
    State((manager, database, tasks)): State<(Manager, Pool, TaskTracker)>,
    Path(order): Path<i64>,
) -> Result<Body, OrderError> {
    let task = async move {
        let paid = lock_and_pay(&manager, &database, order).await;
        paid.inspect_err(|error| warn!("not known to be paid: {error}"))
    };
    let lease = tasks.spawn(task.in_current_span()).await??;

    let pages = stream::iter(1..=3).then(move |page| render(order, page));
    Ok(body_with_lease(lease, pages.boxed()))
}

async fn lock_and_pay(manager: &Manager, database: &Pool, order: i64) -> Result<Lease, OrderError> {
    let lease = lock_of(manager, order).acquire().await?;
    lease.run(insert_payment(database, order, &lease)).await??;
    Ok(lease)
}

/// Your work for one page of the receipt. It must not write, because a disconnect cancels it.
async fn render(order: i64, page: u8) -> String {
    sleep(Duration::from_millis(200)).await;
    format!("order {order}, page {page}\n")
}
