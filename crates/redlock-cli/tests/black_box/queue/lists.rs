//! How lists show ids and reasons, and a long list for other tests.

use std::collections::BTreeSet;

use redis::cmd;
use redlock_tests::harness::{Server, unique};

use super::{fail, objects, worker};
use crate::support::{call, shared};

#[tokio::test(flavor = "multi_thread")]
async fn different_ids_look_different_and_a_cut_reason_is_marked() {
    let ((_nodes, urls), name) = (shared(1), unique("cli:alike"));
    let queue = worker(&urls[0], &name);
    for id in ["a\n", r"a\n", "a", "a "] {
        fail(
            &queue,
            id,
            "",
            &"x".repeat(if id == "a" { 513 } else { 512 }),
        )
        .await;
    }
    let list = |format: &[&str]| {
        call(
            &urls,
            &[&["queue", "--name", &name, "--failed"], format].concat(),
        )
        .succeeded()
    };
    let table = list(&[]);
    let rows = table
        .lines()
        .skip(1)
        .map(|row| (row.split(' ').next().unwrap(), row.contains("x…")));
    let expected = [
        (r"a\n", false),
        (r"a\\n", false),
        ("a", true),
        (r"a\u{20}", false),
    ];
    assert_eq!(BTreeSet::from_iter(rows), expected.into());
    assert!(
        objects(&list(&["--json"]))
            .iter()
            .all(|item| (item["is_reason_cut"] == true) == (item["id"] == "a"))
    );
}

/// Stores failed items as a worker does. Each id is its number and then `padding` control characters.
pub(super) fn fill(server: &Server, count: usize, padding: usize, payload: usize) {
    let script = "for number = ARGV[1], ARGV[2] - 1 do
        local id = number .. string.rep('\\1', ARGV[3])
        redis.call('HSET', KEYS[1], 'p:' .. id, string.rep('\\1', ARGV[4]), 'a:' .. id, '5\\0fthe last attempt failed')
        redis.call('ZADD', KEYS[2], 1700000000000 + math.floor(number / 300), id)
    end";
    let mut connection = server.connection();
    for first in (0..count).step_by(5_000) {
        let numbers = [first, count.min(first + 5_000), padding, payload];
        let keys = ["{jobs}:items", "{jobs}:failed"];
        cmd("EVAL")
            .arg(script)
            .arg(2)
            .arg(&keys)
            .arg(&numbers)
            .exec(&mut connection)
            .unwrap();
    }
}
