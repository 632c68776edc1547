//! Keys for servers that other programs use too.

use std::sync::atomic::{AtomicU64, Ordering};

use super::outcome::{During as _, Outcome};

/// Returns a unique key. It contains the process id, a counter, and a random number for processes
/// on other machines. All keys share one slot of a cluster.
pub(crate) fn key() -> Outcome<String> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let number = COUNT.fetch_add(1, Ordering::Relaxed);
    let random = getrandom::u64().during("random numbers")?;
    Ok(format!(
        "{{redlock:conformance}}:{}:{number}:{random:016x}",
        std::process::id()
    ))
}

/// The key of the fencing counter. It is not deleted.
pub(crate) const FENCE: &str = "{redlock:conformance}:fence";
