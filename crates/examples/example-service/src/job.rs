//! A job that one of all processes does, once per interval.

use std::time::Duration;

use redlock_tokio::{Error, Lease, Manager};
use tokio::time::sleep;
use tracing::{info, warn};

const INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Does the job whenever its lock is free. The lock stays for an interval from the start of each
/// run, so the schedule is in Redis, and a deploy does not reset it. A run that a deploy cancels
/// counts too.
///
/// Returns only if no lease can be acquired at all, for example because of a setting.
pub(crate) async fn run(manager: &Manager) -> Result<(), Error> {
    let lock = manager
        .lock("lock:reminders")
        .configure(|settings| settings.hold_at_least(INTERVAL));

    loop {
        let remind = async |_: &Lease| info!("customers are reminded of unpaid orders");

        match lock.run_within(INTERVAL, remind).await.map_err(Error::from) {
            Ok(()) => sleep(INTERVAL).await,
            Err(error) if error.is_taken() => {}
            Err(Error::NotAcquired(failure)) => warn!("the job cannot run here: {failure}"),
            Err(Error::LockLost(lost)) => warn!("the job has lost its lease: {lost}"),
            Err(other) => return Err(other),
        }
    }
}
