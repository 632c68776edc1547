//! Lists each case in which a run passes although the rule of a check does not hold.
//!
//! An exemption excuses a failed check, widens its bound, or withholds a fault that would fail it.
//! The rule of a check may depend on the call and on the settings. All else belongs here.
//!
//! An exemption that hides the effect of a single failure is a *known gap*. The user's manual
//! names it, and it has a scenario in `defaults::fixed::gaps` that must fail.

use std::sync::LazyLock;

/// The names of the tests whose long form must use an exemption.
pub(crate) mod tests {
    pub(crate) const CALLS: &str = "calls";

    pub(crate) const LINE: &str = "line";
    pub(crate) const MIXED: &str = "mixed";
    pub(crate) const QUEUE: &str = "queue";
    pub(crate) const SENTINEL_CALLS: &str = "sentinel-calls";
    pub(crate) const SLOW: &str = "slow";
    pub(crate) const SMALL_SERVER: &str = "small-server";
    pub(crate) const STALLED_WORKERS: &str = "stalled-workers";
    pub(crate) const STEADY: &str = "steady-minutes";
}

/// Where the user's manual names a known gap.
#[derive(Clone, Copy)]
pub(crate) struct ManualEntry {
    /// The path from the root of the repository.
    pub(crate) page: &'static str,
    pub(crate) words: &'static str,
}

/// Defines [`Exemption`]. The doc comment of a variant is its reason.
macro_rules! table {
    ($($(#[$reason:meta])+ $name:ident {
        relaxes: $checks:expr,
        $(used_in: $test:ident,)?
        $(gap: ($page:literal, $words:literal),)?
    })*) => {
        /// A reason for which a check is relaxed.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Exemption { $($(#[$reason])+ $name,)* }

        impl Exemption {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the names of the checks that it relaxes.
            pub(crate) const fn checks(self) -> &'static [&'static str] {
                match self { $(Self::$name => &$checks,)* }
            }

            /// Returns the test whose long form must use it. A rare known gap has none.
            pub(crate) const fn test(self) -> Option<&'static str> {
                match self { $(Self::$name => table!(@option $(tests::$test)?),)* }
            }

            /// Returns where the manual names it, if it is a known gap.
            pub(crate) const fn manual_entry(self) -> Option<ManualEntry> {
                match self {
                    $(Self::$name => table!(@option $(ManualEntry { page: $page, words: $words })?),)*
                }
            }
        }
    };
    (@option) => { None };
    (@option $value:expr) => { Some($value) };
}

table! {
    // Calls that fail or wait.

    /// A client cannot reach a node, or has not had the time to reach it again. Its calls may fail,
    /// and so may the lines in which it waits.
    Outage {
        relaxes: [
            "age", "blocked", "error", "held", "job", "leftover", "lost", "outlasts", "recovery",
            "released", "shard", "split-vote", "starved", "unused-node", "wake",
        ],
        used_in: CALLS,
    }
    /// A call that has waited for the queries of its client's dial begins again.
    Dial {
        relaxes: ["deadline", "due", "wake"],
        used_in: CALLS,
    }
    /// The limit of a call begins after the guard that follows a restart, a promotion or an eviction.
    Guard {
        relaxes: ["deadline", "due", "wake"],
        used_in: CALLS,
    }
    /// Calls wait while the sentinels replace the primary.
    SentinelFailover {
        relaxes: ["deadline", "due", "wake"],
        used_in: SENTINEL_CALLS,
    }
    /// A sentinel that a client cannot ask may lead a failover, so the client acts as in one.
    MissingSentinel {
        relaxes: ["deadline", "due", "job", "recovery", "wake"],
        used_in: SENTINEL_CALLS,
    }
    /// A write waits for a replica that is late or lost. Then its client goes on without that one.
    LateReplica {
        relaxes: [
            "age", "backing", "blocked", "cause", "deadline", "error", "fencing", "released",
            "span", "unreachable",
        ],
        used_in: CALLS,
    }
    /// After many attempts have timed out, the next ones wait for room in the window.
    FullWindow {
        relaxes: ["deadline"],
        used_in: QUEUE,
    }
    /// The library sets no timeout on a connection of the user or on one for watches, so random
    /// runs do not silence these. `slow` plays silent watches.
    NoTimeout {
        relaxes: ["recovery"],
        used_in: CALLS,
    }
    /// A connection is replaced only after an answer of DNS, and after the server's handshake.
    SlowDial {
        relaxes: ["age"],
        used_in: SLOW,
    }

    // Free resources that stay unused.

    /// A caller that is not woken pauses between its attempts, and for longer after a lost race.
    Polling {
        relaxes: ["blocked"],
        used_in: CALLS,
    }
    /// The place of a dead waiter stays in its line for 1.6 s.
    DeadWaiter {
        relaxes: ["blocked", "line", "starved"],
        used_in: CALLS,
    }
    /// No message tells a waiter that a resource is free: a server does not report an expiry, a
    /// node has a key that no client holds, or the connection of the watch is replaced.
    MissedWakeUp {
        relaxes: ["blocked", "wake"],
        used_in: STEADY,
    }
    /// A `lock_all` reserves one resource while it waits for another.
    Reservation {
        relaxes: ["blocked"],
        used_in: STEADY,
    }
    /// An acquire meets the key that its own client has just released. It is not sent again on a
    /// connection of the user, after a fault, or if the other nodes have decided the attempt.
    OvertakenRelease {
        relaxes: ["taken"],
        used_in: CALLS,
    }

    // Keys that a server lacks, without a second holder.

    /// A server has lost the key of a lease. It grants nothing until the holder has restored the
    /// key, or has heard of the loss.
    LostKey {
        relaxes: ["backing", "lost", "span"],
        used_in: CALLS,
    }
    /// A server has lost a fencing counter. The order of tokens then rests on the clocks of the
    /// clients, which agree in such a run.
    LostCounter {
        relaxes: ["fencing"],
        used_in: CALLS,
    }
    /// While a client looks for another primary, its renewals count at the old one. The key at the
    /// new one must then last only for one pause.
    RenewalAtOldPrimary {
        relaxes: ["backing", "outlasts"],
        used_in: MIXED,
    }
    /// Without `INFO`, a promotion looks like a restart. And a restore follows a slot that moves.
    NeedlessRestore {
        relaxes: ["guard"],
        used_in: MIXED,
    }

    // Limits of the protections.

    /// The protections cover one failure at a time. Only the mix plays several, and there a holder
    /// whose key is lost may be cut off too, or a replica may be promoted while it is late. A
    /// span that is sent again after a broken connection may count before the replica has it, which
    /// does harm only if a failover follows.
    TwoFailures {
        relaxes: ["backing", "exclusion", "fencing", "loss", "lost", "span"],
        used_in: MIXED,
    }
    /// Only sentinels, the members of a Cluster and a missing port tell a client that a follower
    /// is never promoted.
    UnknownFollower {
        relaxes: ["deadline", "exclusion", "health"],
        used_in: MIXED,
    }
    /// A server that takes few requests for each manager recovers later, and gets more deletes.
    UndersizedServer {
        relaxes: ["deletes", "recovery"],
        used_in: SMALL_SERVER,
    }
    /// Each worker of a queue has a further connection, and sends large scripts on it.
    QueueWorkers {
        relaxes: ["connections", "recovery"],
        used_in: STALLED_WORKERS,
    }

    // Known gaps.

    /// After a flush, a rival gets the lock before the holder is told.
    Flush {
        relaxes: ["exclusion"],
        used_in: CALLS,
        gap: ("README.md", "A flush, such as `FLUSHDB`"),
    }
    /// A flush between the grants of two parts of `Locks` may be noticed late. The manager reads
    /// two keys a second, and may begin with those that it has set after the flush.
    FlushDuringAcquire {
        relaxes: ["told"],
        gap: ("docs/operations.md", "while `Locks` has some of its parts"),
    }
    /// A client whose tasks do not run ends no call, and no work whose lease has expired.
    BlockedClient {
        relaxes: ["deadline", "due", "exclusion", "wake"],
        gap: ("README.md", "The holder's runtime is blocked"),
    }
    /// No process restores a ticket or the key of `hold_at_least`, after a server has lost it.
    KeyWithoutHolder {
        relaxes: ["span"],
        used_in: CALLS,
        gap: ("README.md", "loses a key that no process holds"),
    }
    /// A snapshot brings back a key that outlasts the first one of the current lease. It cannot be
    /// told from the key of a later holder, so the lease is lost.
    OldKeyReturns {
        relaxes: ["lost"],
        used_in: CALLS,
        gap: ("docs/operations.md", "brings back an earlier key that expires later"),
    }
    /// A lease with plain `fencing` is lost in a crash if another resource raises its counter first.
    SharedCounter {
        relaxes: ["lost"],
        used_in: CALLS,
        gap: ("docs/fencing.md", "With `fencing`, a crash can cost their leases"),
    }
    /// A fault loses a release, and its client cannot know that, or ends before it can repeat it.
    LostRelease {
        relaxes: ["leftover", "released"],
        used_in: CALLS,
        gap: ("docs/guide/7-guarantees.md", "A resource can stay locked for up to one TTL"),
    }
    /// A crash undoes the adds and the completions that the snapshot lacks.
    CrashOfQueue {
        relaxes: ["loss", "once"],
        used_in: QUEUE,
        gap: ("docs/guide/7-guarantees.md", "Redis restarts without its last writes"),
    }
    /// A failover of Sentinel makes a client send an add again, whose item may be completed already.
    RepeatedAdd {
        relaxes: ["once"],
        gap: ("docs/guide/7-guarantees.md", "Sentinel replaces the primary during an `add`"),
    }
    /// A plain URL leads a client only to the old primary: beyond the pause, or at its first dial.
    OldPrimary {
        relaxes: ["exclusion", "loss"],
        used_in: MIXED,
        gap: ("README.md", "still leads to the old primary"),
    }
    /// A client notices only the loss of a replica of which it has had a sign.
    UnseenReplica {
        relaxes: ["exclusion", "loss"],
        gap: ("docs/guide/7-guarantees.md", "A server gets its first replica"),
    }
    /// Only `INFO` shows an eviction, and tells two primaries apart. Without it, each connection
    /// learns the state of a replica by itself, and health shows what any of them has found last.
    NoInfo {
        relaxes: ["exclusion", "health"],
        used_in: MIXED,
        gap: ("README.md", "too few permissions"),
    }
    /// No protection covers a connection of the user.
    OwnConnection {
        relaxes: ["exclusion"],
        used_in: CALLS,
        gap: ("README.md", "one with your own connections"),
    }
    /// Two connections in a row break at the first `INFO` of a manager. It takes the server for a
    /// proxy, and asks again only after a minute. Until then no replica confirms.
    DialBreaksTwice {
        relaxes: ["exclusion"],
        used_in: CALLS,
        gap: ("docs/guide/7-guarantees.md", "first two connections break at their first query"),
    }
    /// A process that starts after a primary has dropped its replica, and reaches the other
    /// primaries, takes that replica for dead.
    ShortReplicationTimeout {
        relaxes: ["exclusion", "loss"],
        gap: ("README.md", "its `repl-timeout` is below its node timeout"),
    }
    /// Until a Cluster has marked a silent replica as failed, each process asks the other members
    /// about it for itself. A waiter does so only when it has the lock.
    SilentMember {
        relaxes: ["served"],
        used_in: LINE,
        gap: ("docs/choosing.md", "each further process that waits for the same lock adds"),
    }
    /// The node of a line is slow for some managers only. They form their line at the next node, and
    /// the first waiters of both lines race.
    SplitLine {
        relaxes: ["line"],
        gap: ("docs/reference/waiting.md", "slow for some managers only"),
    }
    /// The largest fleets behind sidecars for TLS do not recover from a cold start.
    ColdStartBehindSidecars {
        relaxes: ["connections", "recovery"],
        gap: ("docs/operations/overload.md", "it may not recover at all"),
    }
}

impl Exemption {
    /// Returns whether runs use it. `REDLOCK_WITHOUT` names those that they do not, with commas
    /// between them.
    pub(crate) fn is_on(self) -> bool {
        static OFF: LazyLock<Vec<Exemption>> = LazyLock::new(|| {
            let names = std::env::var("REDLOCK_WITHOUT").unwrap_or_default();
            names.split_terminator(',').map(by_name).collect()
        });
        !OFF.contains(&self)
    }
}

fn by_name(name: &str) -> Exemption {
    let found = Exemption::ALL.iter().find(|it| format!("{it:?}") == name);
    *found.unwrap_or_else(|| panic!("no exemption has the name {name}"))
}

#[test]
fn each_exemption_has_a_test_that_must_use_it_or_is_a_known_gap() {
    for exemption in Exemption::ALL {
        let is_shown = exemption.test().is_some() || exemption.manual_entry().is_some();
        assert!(is_shown, "{exemption:?}");
    }
}

#[test]
fn manual_names_each_known_gap() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");

    for exemption in Exemption::ALL {
        if let Some(ManualEntry { page, words }) = exemption.manual_entry() {
            let text = std::fs::read_to_string(root.join(page)).unwrap();
            let is_named = text.replace('\n', " ").contains(words);
            assert!(is_named, "{exemption:?}: {page} lacks \"{words}\"");
        }
    }
}
