//! Waits for servers and clients, with little processor time.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use redlock_tests::harness::{Random, Stopwatch};

/// The time within which servers recover, and locking goes on.
///
/// Sentinels take 30 s to notice a crash, and a key whose release was lost stays for another 30 s.
/// The rest is for a busy machine.
pub(crate) const RECOVERY_LIMIT: Duration = Duration::from_secs(120);

/// Waits until `condition` holds.
///
/// # Panics
/// If that takes longer than [`RECOVERY_LIMIT`].
#[track_caller]
pub(crate) fn poll(what: &str, condition: impl FnMut() -> bool) {
    let has_held = holds_within(RECOVERY_LIMIT, condition);
    assert!(has_held, "{what}: not within {RECOVERY_LIMIT:?}");
}

/// Waits until `condition` holds, but at most for `limit`. Returns whether it holds.
pub(crate) fn holds_within(limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let watch = Stopwatch::start();

    while watch.elapsed() < limit {
        if condition() {
            return true;
        }
        thread::sleep(Duration::from_millis(200));
    }
    condition()
}

/// Draws a duration from a range of milliseconds.
pub(crate) fn random_millis(random: &mut Random, range: Range<u64>) -> Duration {
    let offset = random.number() % (range.end - range.start);
    Duration::from_millis(range.start + offset)
}
