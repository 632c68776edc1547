//! Checks of connections to a Redis server.
//!
//! The *demand* of a check is the rule that its violation quotes.

mod bench;
mod call;
mod cut;
mod dial;
mod lease;
mod push;

use std::future::Future;
use std::sync::Arc;

use redlock_driver::Connect;

use super::Check;
use super::outcome::Outcome;
use bench::ConnectBench;

/// Returns the checks of connections to the server at `url`, each with its name and its demand.
pub(super) fn checks<R: Connect>(url: &str) -> Vec<Check<R>> {
    let list = ConnectChecks { url: url.into() };
    vec![
        list.check(
            "connect::dials_and_calls",
            "connect() must return a connection that is ready for commands",
            dial::dials_and_calls,
        ),
        list.check(
            "connect::reports_a_refused_connection",
            "connect() must open the connection before it returns, and fail if the port is closed",
            dial::reports_a_refused_connection,
        ),
        list.check(
            "connect::may_be_dropped",
            "if the future of connect() is dropped, its socket must be closed",
            dial::may_be_dropped,
        ),
        list.check(
            "connect::makes_one_connection",
            "each connect() must open one new connection, which its clones share",
            dial::makes_one_connection,
        ),
        list.check(
            "connect::closes_with_the_last_clone",
            "a connection must be closed when its last clone is dropped",
            dial::closes_with_the_last_clone,
        ),
        list.check(
            "connect::keeps_order",
            "commands must be executed in the order in which their futures are first polled, whatever the \
             order of later polls; is the buffer smaller than MAX_UNANSWERED?",
            call::keeps_order,
        ),
        list.check(
            "connect::serves_many_callers",
            "each of many concurrent calls must get its own reply",
            call::serves_many_callers,
        ),
        list.check(
            "connect::shows_server_errors",
            "a server error must be returned with its code, as Err or as a ServerError within Ok, and the \
             connection must stay usable",
            call::shows_server_errors,
        ),
        list.check(
            "connect::forgets_dropped_calls",
            "the reply to a dropped call must not go to another call",
            call::forgets_dropped_calls,
        ),
        list.check(
            "connect::has_no_timeout",
            "a call must wait for its reply without a time limit; is a response timeout set?",
            call::has_no_timeout,
        ),
        list.check(
            "connect::ends_calls_when_cut",
            "when a connection breaks, all calls on it must fail, and no command may be sent again",
            cut::ends_calls_when_cut,
        ),
        list.check(
            "connect::hears_of_changes",
            "connect_listening() must pass on all push messages and the end of the connection, or return \
             None",
            push::hears_of_changes,
        ),
        list.check(
            "connect::carries_a_lease",
            "a lease must work on the connection; see the checks before this one",
            lease::carries_a_lease,
        ),
    ]
}

struct ConnectChecks {
    url: Arc<str>,
}

impl ConnectChecks {
    /// Creates a check that gets a new [`ConnectBench`] for each try.
    fn check<R: Connect, F>(
        &self,
        name: &'static str,
        demand: &'static str,
        run: impl Fn(ConnectBench<R>) -> F + Clone + Send + Sync + 'static,
    ) -> Check<R>
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        let url = Arc::clone(&self.url);
        Check::new(name, demand, move |runtime| {
            let bench = ConnectBench::new(runtime, &url);
            let run = run.clone();
            async move { run(bench?).await }
        })
    }
}
