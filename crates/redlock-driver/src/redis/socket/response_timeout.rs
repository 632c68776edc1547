//! Turns off the response timeout of the `redis` crate on a user's connection.
//!
//! That timeout discards a late reply, and looks like a broken connection. A late renewal would not
//! count, and a delete on the next connection could overtake its acquire, which leaves the key.

use super::traits::Connection;

/// Returns the connection without a response timeout, if its type allows that. Its other clones
/// keep theirs.
#[cfg(feature = "aio")]
pub(crate) fn without_response_timeout<C: Connection>(mut connection: C) -> C {
    use std::any::Any;
    use std::time::Duration;

    use redis::aio::MultiplexedConnection;

    use super::traits::AioConnection;

    /// An open connection can only get another timeout, and not none.
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3_600);

    let any: &mut dyn Any = &mut connection;
    if let Some(AioConnection::<MultiplexedConnection>(inner)) = any.downcast_mut() {
        // A connection without a timeout may run on a runtime on which a timer of the `redis` crate
        // panics. Only `Debug` shows the setting.
        let has_none = format!("{inner:?}").contains("response_timeout: None");
        if !has_none {
            inner.set_response_timeout(YEAR);
        }
    }
    connection
}

/// Returns the connection as it is, because it cannot be one of the `redis` crate.
#[cfg(not(feature = "aio"))]
pub(crate) const fn without_response_timeout<C: Connection>(connection: C) -> C {
    connection
}
