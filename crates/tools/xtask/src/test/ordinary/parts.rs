//! Chooses the tests of `cargo xtask test`. `cargo xtask check` runs all others, so no test can be left out of both.
//!
//! These tests must pass on a busy machine. Released tests are not among them, because their time
//! limits cannot be edited.

use crate::test::quiet;

/// Some tests of one program, which run as one job.
pub(super) struct Part {
    /// The root file of the program.
    pub(super) source: &'static str,
    /// Beginnings of the names of tests, separated by spaces. Those with a `!` are left out. Without others, the part has
    /// all remaining tests.
    pub(super) names: &'static str,
}

/// The parts that take longest come first, so that none of them runs alone at the end. They leave
/// out slow simulations, slow tests of cost and fairness, and the self-tests of the conformance
/// checks.
pub(super) const PARTS: &[Part] = &[
    part("crates/redlock-tokio/tests/real_servers.rs", ""),
    part(
        PROGRAM,
        "signals:: work:: services::stand_ins services::inheritance",
    ),
    part(
        PROGRAM,
        "run:: failures::lost_lease failures::killed failures::frozen holders::release \
         queue::errors queue::lists queue::operator !queue::lists::long_list",
    ),
    part("crates/redlock-claims/tests/queue/main.rs", ""),
    part("crates/redlock-driver/src/lib.rs", "!conformance::"),
    part("crates/redlock-smol/tests/real_servers.rs", ADAPTER),
    part("crates/redlock-blocking/tests/real_servers.rs", ADAPTER),
    part("crates/redlock-async-std/tests/real_servers.rs", ADAPTER),
    part(
        "crates/redlock-tokio/tests/in_memory/main.rs",
        "!wake_on_release::yields_cost !wake_on_release::managers_without",
    ),
    part("crates/redlock-cli/src/main.rs", ""),
    part("crates/redlock-blocking/tests/threads/main.rs", ""),
    part("crates/redlock-blocking/src/lib.rs", ""),
    part("crates/redlock-claims/src/lib.rs", ""),
    part(
        "tests/simulation/src/lib.rs",
        "!cluster::frozen_shard !cluster::steady !fleet:: !overload:: !queue::deployments \
         !sentinel::history !sentinel::probes !several::waiters !slow::close::close_deletes_more \
         !slow::slow_incidents !steady:: !waiting::bystander !waiting::line::old_key_costs \
         !waiting::names::no_manager",
    ),
    part("crates/redlock-core/tests/contracts.rs", ""),
    part("crates/redlock-core/tests/transcripts.rs", ""),
    part("crates/redlock-core/src/lib.rs", ""),
];

const PROGRAM: &str = "crates/redlock-cli/tests/black_box/main.rs";

/// These use all that an adapter supplies: a clock, timers, tasks and sockets.
const ADAPTER: &str = "acquire:: release:: renewal:: cancel::";

/// The only tests of `quiet.txt` that a part has. They pass on a busy machine, and run alone only
/// because their processes would slow down other tests. The first name is that of unit tests.
const QUIET: [&str; 3] = [
    "run::work::",
    "work::wrappers::lost_lease",
    "work::wrappers::worker_",
];

const fn part(source: &'static str, names: &'static str) -> Part {
    Part { source, names }
}

impl Part {
    /// Returns whether this test of its program belongs to the part.
    pub(super) fn has(&self, test: &str) -> bool {
        let (left_out, named): (Vec<_>, Vec<_>) = self
            .names
            .split_whitespace()
            .partition(|name| name.starts_with('!'));
        let is_among = |names: &[&str]| {
            names
                .iter()
                .any(|name| test.starts_with(name.trim_start_matches('!')))
        };
        (named.is_empty() || is_among(&named))
            && !is_among(&left_out)
            && (!quiet::has(test) || is_among(&QUIET))
    }

    /// Checks that each name has a test. Otherwise a module that was renamed would change its command unnoticed.
    pub(super) fn check_names(&self, tests: &[String]) -> Result<(), String> {
        let mut names = self
            .names
            .split_whitespace()
            .map(|name| name.trim_start_matches('!'));
        let missing = names.find(|name| !tests.iter().any(|test| test.starts_with(name)));
        missing.map_or(Ok(()), |name| {
            Err(format!("no test in {} begins with {name}", self.source))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_chosen_by_the_beginning_of_their_names() {
        let tests = [
            "a::one",
            "a::two",
            "b::a::one",
            "a::managers_get_similar_shares",
        ]
        .map(str::to_owned);
        let chosen = |names| tests.each_ref().map(|test| part("", names).has(test));
        assert_eq!(chosen(""), [true, true, true, false]);
        assert_eq!(chosen("a:: !a::two"), [true, false, false, false]);
        assert_eq!(chosen("!a::"), [false, false, true, false]);
        assert_eq!(part("", "a:: !b::").check_names(&tests), Ok(()));
        assert_eq!(
            part("x", "a:: !c::").check_names(&tests),
            Err("no test in x begins with c::".to_owned())
        );
    }
}
