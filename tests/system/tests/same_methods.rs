//! Compares the methods of types that should be alike.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod public_methods;

use std::collections::BTreeSet;

use self::public_methods::PublicMethod;

const BLOCKING: &[&str] = &["redlock-blocking"];
const ASYNC: &[&str] = &["redlock-driver", "redlock-claims"];

/// Returns the names of the methods of a type.
fn names(methods: &[PublicMethod], owner: &str) -> BTreeSet<String> {
    let own = methods.iter().filter(|method| method.owner == owner);
    let names = BTreeSet::from_iter(own.map(|method| method.signature.ident.to_string()));
    assert!(!names.is_empty(), "{owner} has no methods");
    names
}

#[test]
fn blocking_types_have_the_methods_of_the_async_ones() {
    let asynchronous = public_methods::of_crates(ASYNC);
    let blocking = public_methods::of_crates(BLOCKING);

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
            Vec::from_iter(&names(&asynchronous, name) ^ &names(&blocking, name)),
            expected,
            "{name}"
        );
    }
}

#[test]
fn all_kinds_of_locks_have_the_methods_of_a_lock() {
    let asynchronous = public_methods::of_crates(ASYNC);
    let lock = names(&asynchronous, "Lock");
    // These two are about one resource.
    assert_eq!(
        Vec::from_iter(&lock ^ &names(&asynchronous, "AnyLock")),
        ["resource", "take_over"]
    );
    // The settings of `Locks` are those of its parts.
    let missing = &lock - &names(&asynchronous, "Locks");
    assert!(
        !missing
            .iter()
            .any(|name| name.contains("acquire") || name.contains("run")),
        "{missing:?}"
    );
}
