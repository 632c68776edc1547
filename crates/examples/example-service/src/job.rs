//! A job that one of all processes does, once per interval.

use std::time::Duration;

use redlock_tokio::{Error, Manager, Renewal};
use tokio::time::sleep;
use tracing::{info, warn};

const INTERVAL: Duration = Duration::from_secs(5);

/// Does the job while this process holds its lease, and waits for the lease otherwise. Returns only if no lease can be
/// acquired at all, for example because of a setting.
pub(crate) async fn run(manager: &Manager) -> Result<(), Error> {
    let lock = manager
        .lock("lock:reminders")
        .auto_renew(Renewal::ThirdOfTtl);
    loop {
        match lock.acquire_within(INTERVAL).await {
            Ok(lease) => {
                if let Err(lost) = lease.run(remind_regularly()).await {
                    warn!("the job has stopped here: {lost}");
                }
            }
            Err(Error::NotAcquired(failure)) if failure.is_taken() => {}
            Err(Error::NotAcquired(failure)) => warn!("the job cannot run here: {failure}"),
            Err(other) => return Err(other),
        }
    }
}

/// Waits before it works. So there is an interval between two runs also if another process takes over.
async fn remind_regularly() {
    loop {
        sleep(INTERVAL).await;
        info!("customers are reminded of unpaid orders");
    }
}
