//! Compares the methods of types that should be alike, in the listing of the API.

use std::collections::BTreeSet;

const BLOCKING: &str = include_str!("../../../../tests/released/api/redlock-blocking.txt");
const ASYNC: &str = concat!(
    include_str!("../../../../tests/released/api/redlock-driver.txt"),
    include_str!("../../../../tests/released/api/redlock-claims.txt")
);

fn methods(listing: &'static str, name: &str) -> BTreeSet<&'static str> {
    let lines = listing
        .lines()
        .filter(|line| line.split([':', '<']).next() == Some(name));
    let signatures = lines
        .filter(|line| !line.contains("#[doc(hidden)]"))
        .filter_map(|line| line.split_once(" fn "));
    let methods: BTreeSet<_> = signatures
        .filter_map(|(_, rest)| rest.split(['(', '<']).next())
        .collect();
    assert!(!methods.is_empty(), "{name} is not listed");
    methods
}

#[test]
fn blocking_types_have_the_methods_of_the_async_ones() {
    // There is one runtime. And `run` of a lease drops its work at a loss, which a closure does not allow.
    let only_async: [(_, &[_]); 8] = [
        ("Manager", &["redlock_on", "single_on"]),
        ("Lock", &[]),
        ("AnyLock", &[]),
        ("Locks", &[]),
        ("Claims", &[]),
        ("Lease", &["run"]),
        ("Leases", &["run"]),
        ("Claim", &["run"]),
    ];
    for (name, expected) in only_async {
        assert_eq!(
            Vec::from_iter(&methods(ASYNC, name) ^ &methods(BLOCKING, name)),
            expected,
            "{name}"
        );
    }
}

#[test]
fn all_kinds_of_locks_have_the_methods_of_a_lock() {
    let lock = methods(ASYNC, "Lock");
    // These two are about one resource.
    assert_eq!(
        Vec::from_iter(&lock ^ &methods(ASYNC, "AnyLock")),
        ["resource", "take_over"]
    );
    // The settings of `Locks` are those of its parts.
    let missing = &lock - &methods(ASYNC, "Locks");
    assert!(
        !missing
            .iter()
            .any(|name| name.contains("acquire") || name.contains("run")),
        "{missing:?}"
    );
}
