//! Tests of `redlock release --force`.

use redlock_tests::harness::{HANG_LIMIT, unique, unused_address, wait_until};

#[cfg(target_os = "linux")]
use crate::support::Pty;
use crate::support::{
    Finished, Running, call, is_anywhere, node_options, redlock, run, shared, unhurried,
};

fn release(urls: &[String], resource: &str) -> std::process::Command {
    let mut command = redlock();
    command
        .arg("release")
        .args(node_options(urls))
        .args(unhurried(&[]));
    command.args(["--force", "--resource", resource]);
    command
}

#[test]
fn holder_loses_the_lease() {
    for count in [1, 3] {
        let (nodes, urls) = shared(count);
        let resource = unique("cli:forced");
        let mut holder =
            Running::start(run(&urls, &resource, &["--renew", "100ms"]).args(["sleep", "600"]));
        wait_until("the lease is acquired", HANG_LIMIT, || {
            nodes.iter().all(|node| node.get(&resource).is_some())
        });
        let released = Finished::of(&mut release(&urls, &resource));
        assert_eq!(released.code, 0, "{released:?}");
        // The holder may notice the loss and delete its last key first.
        let end = if count == 1 {
            "had it\n"
        } else {
            " of 3 nodes\n"
        };
        assert!(released.stdout.ends_with(end), "{}", released.stdout);
        assert!(!is_anywhere(&resource, &nodes));
        assert_eq!(holder.finish().code, 76, "the lease was lost");
        let again = Finished::of(&mut release(&urls, &resource));
        assert_eq!(
            (again.code, again.stdout),
            (0, format!("{resource} is free\n"))
        );
    }
}

#[cfg(target_os = "linux")]
#[test]
fn user_is_asked_on_a_terminal() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:asked");
    for (answer, is_left) in [("n\r", true), ("\r", true), ("y\r", false)] {
        nodes[0].set_px(&resource, &"ab".repeat(20), HANG_LIMIT * 10);
        let mut session = Pty::start(&release(&urls, &resource));
        session.expect("[y/N]");
        session.type_in(answer);
        session.expect(if is_left {
            "nothing was changed"
        } else {
            "is released"
        });
        assert_eq!(nodes[0].get(&resource).is_some(), is_left, "{answer:?}");
    }
}

#[test]
fn an_unreachable_node_is_reported_with_the_reason() {
    let address = unused_address();
    let refused = Finished::of(&mut release(&[format!("redis://{address}")], "r"));
    let message =
        format!("redlock: r was not released: Redis at {address}: connection refused; check");
    refused.assert(69, &message);
}

#[test]
fn keys_of_others_are_left_alone() {
    let (nodes, urls) = shared(1);
    let resource = unique("cli:foreign");
    // It never expires, so it is no lease.
    nodes[0].set(&resource, "data");
    let refused = Finished::of(&mut release(&urls, &resource));
    assert_eq!(refused.code, 1, "{refused:?}");
    assert_eq!(nodes[0].get(&resource).as_deref(), Some("data"));
    nodes[0].del(&resource);
    let mut unforced = redlock();
    let refused = Finished::of(unforced.args(["release", "--resource", "r"]));
    assert!(
        refused.code == 64 && refused.stderr.contains("--force"),
        "{refused:?}"
    );
}

#[test]
fn a_lock_of_another_library_needs_foreign() {
    let ((nodes, urls), resource) = (shared(1), unique("cli:cart"));
    for value in [
        &br#"{"items":[7]}"#[..],
        b"5f1d7c0a9b8e11ef8d2b0242ac120002",
        b"\xff\0\n",
        b"",
    ] {
        redis::cmd("SETEX")
            .arg(&resource)
            .arg(600)
            .arg(value)
            .exec(&mut nodes[0].connection())
            .unwrap();
        Finished::of(&mut release(&urls, &resource)).assert(1, "add --foreign");
        assert!(nodes[0].pttl(&resource) > 0);
        Finished::of(release(&urls, &resource).arg("--foreign")).assert(0, "is released");
        assert!(!nodes[0].del(&resource));
    }
    redis::cmd("SADD")
        .arg(&resource)
        .arg(1)
        .exec(&mut nodes[0].connection())
        .unwrap();
    Finished::of(release(&urls, &resource).arg("--foreign")).assert(1, "not a string");
    assert!(nodes[0].del(&resource));
}

#[cfg(target_os = "linux")]
#[test]
fn a_holder_that_comes_during_the_question_is_named_and_left_alone() {
    for count in [1, 3] {
        let ((nodes, urls), resource) = (shared(count), unique("cli:changed"));
        let [old, new] = ["a", "b"].map(|digit| digit.repeat(40));
        nodes
            .iter()
            .for_each(|node| node.set_px(&resource, &old, HANG_LIMIT * 10));
        let mut session = Pty::start(&release(&urls, &resource));
        session.expect("[y/N]");
        let majority = &nodes[..=count / 2];
        majority
            .iter()
            .for_each(|node| node.set_px(&resource, &new, HANG_LIMIT * 10));
        session.type_in("y\r");
        assert!(
            !session
                .expect("is locked by bbbbbbbb…")
                .contains("released")
        );
        assert_eq!(session.finish(), 1);
        assert!(majority.iter().all(|node| node.del(&resource)));
    }
}

#[test]
fn a_lease_is_released_although_one_of_its_two_nodes_is_down() {
    let ((nodes, mut urls), resource) = (shared(2), unique("cli:half"));
    urls.push(format!("redis://{}", unused_address()));
    nodes[0].set_px(&resource, &"a".repeat(40), HANG_LIMIT * 10);
    call(&urls, &["status", "--resource", &resource]).assert(69, "may be locked by aaaaaaaa…");
    Finished::of(&mut release(&urls, &resource)).assert(0, "had it at 1 of 3 nodes");
    Finished::of(run(&urls, &resource, &[]).arg("true")).succeeded();
}
