//! Queues, items and nodes that are not there.

use redlock_tests::harness::{own_servers, unused_address};

use super::{fail, worker};
use crate::support::{call, urls};

#[tokio::test(flavor = "multi_thread")]
async fn unknown_queue_or_id_is_an_error_and_changes_nothing() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let (urls, queue) = (urls(&servers), worker(&servers[0].url(), "jobs"));
    fail(&queue, "failed", "", "").await;
    queue.add("ready", "").await.unwrap();
    let changes = || servers[0].info("rdb_changes_since_last_save").unwrap();
    let before = changes();
    for (options, words) in [
        (&["job"][..], "there is no queue \"job\""),
        (&["job", "--failed"], "there is no queue"),
        (&["job", "--claimed"], "there is no queue"),
        (&["job", "--revive", "failed"], "there is no queue"),
        (
            &["job\u{1b}", "--remove", "failed"],
            "there is no queue \"job\\u{1b}\"",
        ),
        (
            &["jobs", "--revive", "other"],
            "has no failed item \"other\"",
        ),
        (
            &["jobs", "--revive", "ready"],
            "has no failed item \"ready\"",
        ),
        (
            &["jobs", "--remove", "failed\n"],
            "has no item \"failed\\n\"",
        ),
        (&["jobs", "--remove", ""], "has no item \"\""),
    ] {
        for format in [&[][..], &["--json"]] {
            let finished = call(&urls, &[&["queue", "--name"], options, format].concat());
            finished.assert(1, words);
            assert_eq!(finished.stdout, "");
        }
    }
    assert_eq!(changes(), before);
    assert_eq!(servers[0].keys_matching("*job}*"), [""; 0]);

    servers[0].set("{other}:items", "data of an application");
    call(&urls, &["queue", "--name", "other"]).assert(69, "one of its keys holds something else");
}

#[test]
fn wrong_options_and_a_node_that_is_down_are_named() {
    let addresses = [(); 3].map(|()| unused_address());
    let urls = addresses
        .each_ref()
        .map(|address| format!("redis://{address}"));
    call(&urls, &["queue", "--name", "jobs"]).assert(64, "one Redis, Sentinel or Cluster");
    call(&urls[..1], &["queue", "--name", "jobs{"]).assert(64, "braces only around a {tag}");
    call(
        &urls[..1],
        &["queue", "--name", "jobs", "--failed", "--remove", "a"],
    )
    .assert(64, "cannot be used with");
    let down = call(&urls[..1], &["queue", "--name", "jobs", "--timeout", "1s"]);
    down.assert(69, &format!("cannot be read: Redis at {}", addresses[0]));
    assert_eq!(down.stderr.matches("Redis at").count(), 1, "{down:?}");
}
