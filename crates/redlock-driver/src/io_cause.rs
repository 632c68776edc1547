//! Finds the cause in an I/O error. For the crates of this workspace, and not part of the API.

use std::io;

use redlock_core::{Cause, Problem};
use thiserror::Error;

/// Returns the cause of an error that reports a shortage, or was made by [`io_error_with`].
#[must_use]
pub fn io_cause(error: &io::Error) -> Option<Cause> {
    #[cfg(unix)]
    if let Some(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE) =
        rustix::io::Errno::from_io_error(error)
    {
        return Some(Problem::NoDescriptor.cause());
    }
    match error.kind() {
        // The system reports a lack of free ports and a missing local address alike.
        io::ErrorKind::AddrNotAvailable => Some(
            Problem::NoPort
                .cause()
                .and(", or no local address of this IP version"),
        ),
        _ => Some(error.get_ref()?.downcast_ref::<WithCause>()?.0.clone()),
    }
}

/// Makes an error that carries a cause through a library.
#[must_use]
pub fn io_error_with(cause: Cause) -> io::Error {
    io::Error::other(WithCause(cause))
}

#[derive(Debug, Error)]
#[error("{}", .0.brief())]
struct WithCause(Cause);
