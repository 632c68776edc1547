//! `POST /orders/{order}/labels`: prints the labels of an order on a thread.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use redlock_tokio::{Error, Manager};
use tokio_util::task::TaskTracker;
use tracing::info;

use crate::orders::lock_of;

pub(crate) async fn print_labels(
    State((manager, tasks)): State<(Manager, TaskTracker)>,
    Path(order): Path<i64>,
) -> StatusCode {
    let lease = match lock_of(&manager, order).acquire().await {
        Ok(lease) => lease,
        Err(error) if error.is_taken() => return StatusCode::CONFLICT,
        Err(_) => return StatusCode::SERVICE_UNAVAILABLE,
    };

    // The thread owns the lease, so it stays held if the client disconnects.
    let printed = tasks.spawn_blocking(move || {
        for parcel in 1..=3 {
            lease.check()?;
            print_label(order, parcel);
        }
        lease.check().map(|()| lease)
    });
    let Ok(Ok(lease)) = printed.await else {
        return StatusCode::SERVICE_UNAVAILABLE; // the lease was lost, or the thread has panicked
    };

    // Unlike `check`, the release asks Redis whether it still had the key.
    match lease.release().await {
        Err(Error::LockLost(_)) => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::OK,
    }
}

/// Your blocking work. Standard error stands for the printer.
fn print_label(order: i64, parcel: u8) {
    info!(order, parcel, "printing");
    eprintln!("order {order}, parcel {parcel}");
}
