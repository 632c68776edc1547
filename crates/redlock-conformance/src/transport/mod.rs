//! Checks of a transport, with which a user replaces the connections to Redis.

mod bench;
mod call;
mod delayed_release;
mod extras;
mod lease;
mod watch;

use std::future::Future;
use std::sync::Arc;

use redlock_driver::{Runtime, Transport};

use super::Check;
use super::outcome::Outcome;
use bench::TransportBench;

/// Returns the checks of a transport, each with its name and its demand.
pub(super) fn checks<R: Runtime, T: Transport>(transport: T) -> Vec<Check<R>> {
    let list = TransportChecks {
        transport: Arc::new(transport),
    };
    vec![
        list.check(
            "transport::carries_every_command",
            "send() must execute each of the four intents once and atomically, and return the reply of the node",
            call::carries_every_command,
        ),
        list.check(
            "transport::lets_keys_expire",
            "a key must expire when the ttl of its command has passed, and not earlier",
            call::lets_keys_expire,
        ),
        list.check(
            "transport::serves_many_callers",
            "each of many concurrent commands must get its own reply",
            call::serves_many_callers,
        ),
        list.check(
            "transport::forgets_dropped_calls",
            "dropping a future of send() must not affect the replies to other commands",
            call::forgets_dropped_calls,
        ),
        list.check(
            "transport::heeds_proposals",
            "with supports_extras(), a fenced acquire must return its proposal, or a larger number than all before",
            extras::heeds_proposals,
        ),
        list.check(
            "transport::locks_several_keys",
            "with supports_extras(), a command must act on all of its resources, and acquire all of them or none",
            extras::locks_several_keys,
        ),
        list.check(
            "transport::delays_releases",
            "send_delayed_release() must replace the token and set the ttl, and a repetition must change nothing",
            delayed_release::delays_releases,
        ),
        list.check(
            "transport::reports_changes",
            "the stream of watch() must begin with the value of the key, and report each new value",
            watch::reports_changes,
        ),
        list.check(
            "transport::carries_a_lease",
            "a lease must work on the transport; see the checks before this one",
            lease::carries_a_lease,
        ),
    ]
}

struct TransportChecks<T> {
    transport: Arc<T>,
}

impl<T: Transport> TransportChecks<T> {
    /// Creates a check whose tries all use the shared transport.
    fn check<R: Runtime, F>(
        &self,
        name: &'static str,
        demand: &'static str,
        run: impl Fn(TransportBench<R, T>) -> F + Send + Sync + 'static,
    ) -> Check<R>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let transport = Arc::clone(&self.transport);
        Check::new(name, demand, move |runtime| {
            run(TransportBench {
                runtime,
                transport: Arc::clone(&transport),
            })
        })
    }
}
