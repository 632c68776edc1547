//! Runs async code to its end.

use std::io;
use std::os::unix::net::UnixStream;

use tokio::runtime::Builder;

use crate::exit::Failure;

/// Runs a future to its end on a runtime with one thread.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime =
        check_descriptors().and_then(|()| Builder::new_current_thread().enable_all().build());
    let runtime =
        runtime.map_err(|error| Failure::internal("cannot start the async runtime", error))?;
    let result = runtime.block_on(future);
    // Dropping the runtime would wait for pending DNS lookups, which can take long.
    runtime.shutdown_background();
    result
}

/// Fails unless the six descriptors of a runtime are free. tokio panics if it gets none for its
/// signals.
fn check_descriptors() -> io::Result<()> {
    let _open = [
        UnixStream::pair()?,
        UnixStream::pair()?,
        UnixStream::pair()?,
    ];
    Ok(())
}
