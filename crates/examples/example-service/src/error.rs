//! The error of the handlers, and the response for each of its kinds.

use std::num::TryFromIntError;

use axum::http::StatusCode;
use axum::http::header::RETRY_AFTER;
use axum::response::{IntoResponse, Response};
use deadpool_postgres::{PoolError, tokio_postgres};
use redlock_tokio::{Error, LockLost, RunError};
use tokio::task::JoinError;

/// Why a request for an order has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OrderError {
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

impl From<LockLost> for OrderError {
    fn from(lost: LockLost) -> Self {
        Self::Lease(lost.into())
    }
}

impl<T> From<RunError<T>> for OrderError {
    fn from(error: RunError<T>) -> Self {
        Self::Lease(error.into())
    }
}

impl IntoResponse for OrderError {
    fn into_response(self) -> Response {
        // The error names the servers. That is for the log, and not for the client.
        let unavailable = StatusCode::SERVICE_UNAVAILABLE;
        let (status, text) = match self {
            Self::NoSuchOrder => return StatusCode::NOT_FOUND.into_response(),
            Self::Lease(error) if error.is_taken() => (
                StatusCode::CONFLICT,
                "another request is working on this order\n",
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
