//! Input that cannot work, and keys that another client has changed.

use std::assert_matches;
use std::sync::Arc;

use redis::cmd;
use redlock_claims::{Added, Claims, Error, MAX_PAYLOAD};
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, may_shift_clocks};
use redlock_tokio::{Config, IntoNode as _, Manager, MemoryServer, Node, Tokio};

use crate::support::{Fixture, claim, ms, next, numbers, queue};

#[tokio::test]
async fn unusable_input_is_refused_before_anything_is_sent() {
    // No server listens there.
    let manager = Manager::single("redis://127.0.0.1:1", Config::default()).unwrap();
    for name in ["", "{}", "a}", "{", "}a{", "{}{a}"] {
        assert_eq!(
            Claims::new(&manager, name).unwrap_err(),
            Error::InvalidName { name: name.into() }
        );
    }
    let queue = Claims::new(&manager, "a").unwrap();
    assert_eq!(queue.add("", "").await, Err(Error::EmptyId));
    let size = MAX_PAYLOAD + 1;
    assert_eq!(
        queue.add("a", vec![0; size]).await,
        Err(Error::PayloadTooLarge { size })
    );
    assert_matches!(
        queue.add_or_update(&"a".repeat(size), "").await,
        Err(Error::IdTooLong { .. })
    );
    assert_matches!(queue.add("a", "").await, Err(Error::Server(_)));
    assert_matches!(queue.try_claim().await, Err(Error::Lease(_)));

    for refused in [
        queue
            .clone()
            .configure(|settings| settings.hold_at_least(ms(9))),
        queue
            .clone()
            .configure(|settings| settings.restart_guard(HANG_LIMIT)),
    ] {
        assert_matches!(refused, Err(Error::Unsupported { .. }));
    }
    let with_defaults = queue
        .clone()
        .configure(|settings| settings.repair(true).restart_guard(ms(2_000)));
    assert_matches!(with_defaults, Ok(_));
    assert_matches!(
        queue.configure(|settings| settings.attempts(0)),
        Err(Error::Lease(_))
    );
}

#[tokio::test]
async fn manager_without_one_redis_has_no_queue() {
    let several = ["redis://a", "redis://b", "redis://c"];
    let several = Manager::redlock(several, Config::default()).unwrap();
    let node = MemoryServer::new(Tokio::default())
        .into_node(&Tokio::default())
        .unwrap();
    let transport = Manager::single(
        Node::transport("own", Arc::<[Node]>::from([node])),
        Config::default(),
    )
    .unwrap();
    for manager in [several, transport] {
        assert_eq!(Claims::new(&manager, "a").unwrap_err(), Error::NoServer);
    }
}

#[tokio::test]
async fn largest_payload_and_any_bytes_arrive() {
    let fixture = Fixture::new();
    let payload: Vec<u8> = (0..=u8::MAX).cycle().take(MAX_PAYLOAD).collect();
    let id = "\r\n{ü} p:a";
    assert_eq!(fixture.queue.add(id, &payload).await, Ok(Added::New));
    let claim = claim(&fixture.queue).await;
    assert_eq!((claim.id(), claim.payload()), (id, &payload[..]));
    claim.complete().await.unwrap();
    assert_eq!(numbers(&fixture.queue).await, [0; 4]);
}

/// A string stands where the queue needs a key of another type, if the queue has no such key at the moment. Operations
/// may fail, but no item is lost.
#[tokio::test]
async fn foreign_key_in_the_way_is_reported_and_loses_nothing() {
    redlock_tests::needs!(RedisTypes);
    for name in ["items", "ready", "later", "claimed", "failed", "added"] {
        let fixture = Fixture::new();
        let (queue, key) = (&fixture.queue, fixture.key(name));
        let block = || fixture.ask::<()>(cmd("SET").arg(&key).arg("foreign").arg("NX"));
        let unblock = || {
            if fixture.ask::<String>(cmd("TYPE").arg(&key)) == "string" {
                fixture.ask::<()>(cmd("DEL").arg(&key));
            }
        };
        let mut reported = 0;
        let mut report = |error: &dyn std::fmt::Display| {
            let text = error.to_string();
            assert!(
                text.contains("WRONGTYPE") || text.contains("not an integer"),
                "{name}: {text}"
            );
            reported += 1;
        };

        block();
        for delay in [0, 1] {
            let _ = queue
                .add_in(ms(delay), "blocked", "")
                .await
                .inspect_err(|error| report(error));
        }
        let _ = queue.counts().await.inspect_err(|error| report(error));
        unblock();
        // What was added is there, and what was refused can be added.
        queue.add("blocked", "").await.unwrap();

        block();
        let claimed = queue.try_claim().await.inspect_err(|error| report(error));
        unblock();
        let claimed = match claimed {
            Ok(Some(claim)) => claim,
            _ => next(queue).await,
        };
        assert_eq!(numbers(queue).await, [0, 0, 1, 0], "{name}");

        block();
        let _ = claimed
            .retry_in(ms(0))
            .await
            .inspect_err(|error| report(error));
        unblock();
        assert_eq!(numbers(queue).await.iter().sum::<u64>(), 1, "{name}");
        assert!(reported > 0, "{name}");
    }
}

#[tokio::test]
async fn items_without_a_payload_are_skipped() {
    let fixture = Fixture::new();
    let queue = &fixture.queue;
    // More than one script looks at.
    for number in 0..140 {
        queue.add(&number.to_string(), "").await.unwrap();
        fixture.ask::<()>(
            cmd("HDEL")
                .arg(fixture.key("items"))
                .arg(format!("p:{number}")),
        );
    }
    queue.add("last", "").await.unwrap();
    let claim = claim(queue).await;
    assert_eq!(claim.id(), "last");
    // Its payload is deleted while it is claimed, and it is added again.
    fixture.ask::<()>(cmd("HDEL").arg(fixture.key("items")).arg("p:last"));
    assert_eq!(queue.add("last", "again").await, Ok(Added::New));
    assert!(
        queue.try_claim().await.unwrap().is_none(),
        "two workers have the same id"
    );
    claim.complete().await.unwrap();
}

#[tokio::test]
async fn clock_that_is_set_forward_ends_claims_early() {
    if !may_shift_clocks() {
        return;
    }
    let server = Server::builder().clock().start();
    let queue = queue(&server.url(), "clock", |settings| settings);
    queue.add("a", "").await.unwrap();
    let first = claim(&queue).await;
    server.shift_clock(2 * 60_000);
    let second = claim(&queue).await;
    assert!(
        first.complete().await.is_err(),
        "the first worker was replaced"
    );
    second.complete().await.unwrap();
    // Back again: a delayed item waits longer, and others do not.
    queue.add_in(ms(1), "delayed", "").await.unwrap();
    server.shift_clock(0);
    queue.add("b", "").await.unwrap();
    assert_eq!(claim(&queue).await.id(), "b");
}

#[tokio::test]
async fn wait_ends_at_an_error_that_lasts() {
    redlock_tests::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().direct().start();
    cmd("SET")
        .arg(&["{foreign}:ready", "text"])
        .exec(&mut server.connection())
        .unwrap();
    for (name, right) in [
        ("foreign", "+eval"),
        ("keys", "resetkeys"),
        ("command", "-lindex"),
        ("scripts", "-@scripting"),
    ] {
        let user = ["SETUSER", name, "on", ">secret", "~*", "+@all", right];
        cmd("ACL")
            .arg(&user)
            .exec(&mut server.connection())
            .unwrap();
        let queue = queue(
            &format!("redis://{name}:secret@{}", server.address()),
            name,
            |settings| settings,
        );
        let waited = tokio::time::timeout(HANG_LIMIT, queue.claim_within(2 * HANG_LIMIT)).await;
        let error = waited.expect(name).unwrap_err();
        assert!(
            !error.is_transient() && error.to_string().starts_with("no item was claimed: "),
            "{error}"
        );
    }
}
