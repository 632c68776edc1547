//! Work that one of all processes does for as long as it runs.

use std::future::pending;
use std::time::Duration;

use redlock_tokio::{Error, Lease, Manager};
use tracing::{error, info, warn};

/// The resource of the leader. Its lease is held for good, so the alert for hung work leaves it out.
pub(crate) const RESOURCE: &str = "lock:importer";

/// Leads whenever no other process does, until the manager is closed.
pub(crate) async fn run(manager: Manager) {
    // A `max_hold` in the manager's settings would end the leader too.
    let lock = manager
        .lock(RESOURCE)
        .configure(|settings| settings.max_hold(Duration::MAX));

    loop {
        let lead = async |_: &Lease| {
            info!("this process imports new orders");
            pending::<()>().await;
        };

        let result = lock.run_within(Duration::from_secs(60), lead).await;
        match result.map_err(Error::from) {
            Ok(()) | Err(Error::Closed) => return,
            Err(error) if error.is_taken() => {}
            Err(Error::NotAcquired(failure)) => warn!("cannot become the leader: {failure}"),
            Err(Error::LockLost(lost)) => info!("standing by again: {lost}"),
            Err(other) => return error!("cannot become the leader: {other}"),
        }
    }
}
