//! Times that allow for a busy runtime, and for other clients.

use std::time::Duration;

use tokio::time::sleep;

/// Sleeps until the runtime has run for this long. Each time that it is blocked counts as one
/// [`TICK`] at most.
pub(super) async fn sleep_while_running(mut time: Duration) {
    while !time.is_zero() {
        let tick = time.min(TICK);
        sleep(tick).await;
        time -= tick;
    }
}

/// Shortens a pause by up to a quarter, so that clients which have met the same stall do not act
/// together.
pub(crate) fn jittered(pause: Duration) -> Duration {
    let per_mille = 1_000 - getrandom::u32().unwrap_or(0) % 250;
    pause * per_mille / 1_000
}

/// The most silence that one turn of the runtime proves. A reply needs up to three turns to get
/// through the tasks of tonic and hyper, however soon it has arrived.
pub(super) const TICK: Duration = Duration::from_millis(250);
