//! Commands that compare the token before they delete or extend a key: in scripts, and as single commands.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use redlock_driver::{Config, Error, Lease, Lock, LockLost, LossReason, Manager};

use crate::harness::{Capabilities, FakeRedis, Primary, own_servers, shared_primaries};
use crate::suite::support::{
    Adapter, all_at_once, key, long_timeouts, ms, redlock, sleep, wait_until_idle,
};

fn config() -> Config {
    // Some tests check the new ttl of an extended lease, and some count the commands.
    let config = long_timeouts().ttl(ms(20_000));
    config
        .restart_guard(Duration::ZERO)
        .replicas(0)
        .allow_eviction(true)
        .build()
        .unwrap()
}

/// A user without the right to use scripts, on the server under test.
pub async fn leases_work_without_scripts_if_the_server_compares<R: Adapter>() {
    crate::needs!(Users);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let capabilities = Capabilities::detect(server);
    println!("the server has {capabilities}");
    let mut user = redis::cmd("ACL");
    user.arg("SETUSER")
        .arg("locker")
        .arg("on")
        .arg(">hunter2")
        .arg("~lock:*")
        .arg("-@all")
        .arg("+set");
    for (there, name) in [
        (capabilities.delifeq, "+delifeq"),
        (capabilities.delex, "+delex"),
    ] {
        if there {
            user.arg(name);
        }
    }
    user.exec(&mut server.connection()).unwrap();
    let url = format!("redis://locker:hunter2@{}/", server.address());
    let manager: Manager<R> = Manager::single(&url, config()).unwrap();

    let acquired = manager.lock("lock:plain").acquire().await;
    if !capabilities.can_release_without_scripts() {
        assert_scripts_are_refused(&acquired.unwrap_err());
        return assert_eq!(server.keys(), [""; 0]);
    }
    let lease = acquired.unwrap();
    let extended = lease.extend(ms(60_000)).await;
    if capabilities.can_extend_without_scripts() {
        extended.unwrap();
        assert!(server.pttl("lock:plain") > 20_000);
    } else {
        assert_scripts_are_refused(&extended.unwrap_err());
    }
    lease.release().await.unwrap();
    assert!(server.keys().is_empty());

    // Each of these commands has an error of its own for a key of another type.
    let lease = manager.lock("lock:hash").acquire().await.unwrap();
    replace_by_hash(server, "lock:hash");
    assert_eq!(lease.release().await, Err(REFUSED));
    if capabilities.can_extend_without_scripts() {
        server.del("lock:hash");
        let lease = manager.lock("lock:hash").acquire().await.unwrap();
        replace_by_hash(server, "lock:hash");
        assert_eq!(lease.extend(ms(60_000)).await, Err(REFUSED));
    }

    // A manager's first acquire sends a delete first, to find out whether it could release.
    let new: Manager<R> = Manager::single(&url, config()).unwrap();
    let refused = new.lock("lock:hash").try_acquire().await.unwrap_err();
    assert_matches!(&refused, Error::NotAcquired(it) if it.is_taken());

    // A fencing token always needs a script.
    let fenced = manager
        .lock("lock:fenced")
        .fencing("lock:fence")
        .acquire()
        .await;
    assert_scripts_are_refused(&fenced.unwrap_err());
}

fn assert_scripts_are_refused(error: &Error) {
    let text = error.to_string();
    assert!(
        text.contains("NOPERM") && text.contains("remedy: "),
        "{text}"
    );
}

/// Each lease takes three commands on every server. The first `SET` of a manager is in a script.
pub async fn lease_takes_three_commands<R: Adapter>() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
    for _ in 0..10 {
        cycle(&manager).await;
    }
    // Two calls of `EVAL` are the marks that the harness has left.
    assert_eq!(
        ["set", "eval", "evalsha"].map(|name| server.command_calls(name)),
        [10, 3 + 2, 18]
    );
    assert_eq!(server.info("errorstat_NOSCRIPT"), None);
}

/// Extends and releases leases whose key is missing, has another value or has another type.
pub async fn keys_of_other_clients_are_neither_extended_nor_deleted<R: Adapter>() {
    let nodes = shared_primaries(1);
    let manager: Manager<R> = Manager::single(nodes[0].url(), config()).unwrap();
    let held = async |name: &str| -> (std::sync::Arc<str>, Lease<R>) {
        let key = key(name);
        let lease = manager.lock(key.clone()).acquire().await.unwrap();
        (key, lease)
    };

    let (gone, lease) = held("gone").await;
    assert!(nodes[0].del(&gone));
    assert_eq!(lease.extend(ms(30_000)).await.unwrap_err(), REFUSED);
    assert_eq!(nodes[0].get(&gone), None, "an extension creates nothing");

    for extends in [true, false] {
        let (taken, lease) = held("taken").await;
        nodes[0].set_px(&taken, "another client", ms(60_000));
        let result = if extends {
            lease.extend(ms(10_000)).await
        } else {
            lease.release().await
        };
        assert_eq!(result.unwrap_err(), REFUSED);
        assert_eq!(nodes[0].get(&taken).as_deref(), Some("another client"));
        assert!(nodes[0].pttl(&taken) > 50_000);
        assert!(nodes[0].del(&taken));
    }
}

/// Other libraries, such as Redisson, lock with a hash.
pub async fn lease_is_lost_if_its_key_has_another_type<R: Adapter>() {
    let nodes = shared_primaries(1);
    let manager: Manager<R> = Manager::single(nodes[0].url(), config()).unwrap();
    let name = key("{other-type}");
    let second = format!("{name}:second");

    for lock in [
        manager.lock(name.clone()),
        manager.lock(name.clone()).hold_at_least(ms(10_000)),
        manager.lock_all([&*name, &second]),
    ] {
        let lost = async |lock: &Lock<R>| {
            nodes[0].del(&name);
            nodes[0].del(&second);
            let lease = lock.acquire().await.unwrap();
            replace_by_hash(&nodes[0], &name);
            lease
        };

        assert_eq!(lost(&lock).await.release().await, Err(REFUSED));

        let lease = lost(&lock).await;
        assert_eq!(lease.extend(ms(10_000)).await, Err(REFUSED));
        drop(lease);

        let renewed = lost(&lock.auto_renew(ms(20))).await;
        assert_eq!(renewed.lost().await, LossReason::Refused);
        assert_eq!(nodes[0].pttl(&name), -1, "the hash is left as it is");
    }
    nodes[0].del(&name);
}

/// The server rejects the digest of the delete, so the next command runs before its repetition.
pub async fn dropped_lease_is_gone_although_the_server_has_lost_its_scripts<R: Adapter>() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let manager: Manager<R> = Manager::single(servers[0].url(), config()).unwrap();
    let lock = manager.lock("lock");
    let flush_and_drop = |lease: Lease<R>| {
        let mut flush = redis::cmd("SCRIPT");
        flush
            .arg("FLUSH")
            .exec(&mut servers[0].connection())
            .unwrap();
        drop(lease);
    };

    for _ in 0..20 {
        flush_and_drop(lock.try_acquire().await.unwrap());
        flush_and_drop(lock.try_acquire().await.unwrap());
        assert_eq!(manager.holder("lock").await, Ok(None));
    }
}

/// A single key may still be ours, so its result is unknown.
pub async fn forbidden_get_is_an_error_for_one_key_and_a_loss_for_several<R: Adapter>() {
    crate::needs!(Users);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let set_user = |rules: &[&str]| {
        let mut command = redis::cmd("ACL");
        command.arg(&["SETUSER", "locker"]).arg(rules);
        command.exec(&mut servers[0].connection()).unwrap();
    };
    set_user(&["on", ">hunter2", "~*", "-@all", "+eval", "+evalsha"]);
    set_user(&["+set", "+psetex", "+exists", "+del", "+pexpire"]);
    let url = format!("redis://locker:hunter2@{}/", servers[0].address());
    let manager: Manager<R> = Manager::single(url, config()).unwrap();

    let lease = manager.lock("one").acquire().await.unwrap();
    let several = manager.lock_all(["a", "b"]).acquire().await.unwrap();
    // Valkey could extend with `SET ... IFEQ` instead.
    set_user(&["-set"]);

    let extended = lease.extend(ms(20_000)).await;
    assert_matches!(extended, Err(Error::NotExtended(_)));
    let released = lease.release().await;
    assert_matches!(released, Err(Error::NotReleased(_)));

    // The scripts for several keys take each key that they cannot read for another client's.
    assert_eq!(several.extend(ms(20_000)).await, Err(REFUSED));
}

const REFUSED: Error = Error::LockLost(LockLost {
    reason: LossReason::Refused,
});

/// Replaces a key in one step, so that no renewal finds it missing.
fn replace_by_hash(node: &Primary, key: &str) {
    let script = "redis.call('DEL', KEYS[1]) return redis.call('HSET', KEYS[1], 'owner', 1)";
    let mut command = redis::cmd("EVAL");
    command.arg(script).arg(1).arg(key);
    command.exec(&mut node.connection()).unwrap();
}

/// A server may delete several leases in one script. Each release returns the result for its own key.
pub async fn concurrent_releases_get_their_own_results<R: Adapter>() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
    // The manager learns here how this server deletes.
    manager
        .lock("first")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let before = server.command_calls("evalsha") + server.command_calls("eval");
    // If the node's task keeps up with this one, the first 32 batches have one or two deletes each, which are not joined.
    // So a round needs far more leases than that.
    for round in 0..5 {
        let locks: Vec<_> = (0..200)
            .map(|number| manager.lock(format!("{round}:{number}")))
            .collect();
        let leases = join_all(locks.iter().map(|lock| lock.acquire())).await;
        let leases: Vec<Lease<R>> = leases.into_iter().map(Result::unwrap).collect();
        let name = |number: usize| format!("{round}:{number}");
        assert!(server.del(&name(7)));
        server.set_px(&name(17), "another client", ms(60_000));
        assert!(server.del(&name(27)));
        redis::cmd("RPUSH")
            .arg(name(27))
            .arg("x")
            .exec(&mut server.connection())
            .unwrap();
        let ends = all_at_once::<R, _>(server, leases.into_iter().map(Lease::release)).await;
        for (number, end) in ends.into_iter().enumerate() {
            let is_lost = [7, 17, 27].contains(&number);
            let expected = if is_lost { Err(REFUSED) } else { Ok(()) };
            assert_eq!(end, expected, "{number}");
        }
        let mut left = server.keys();
        left.sort_unstable();
        assert_eq!(left, [name(17), name(27)], "the keys of other clients");
        assert!(server.del(&name(17)) && server.del(&name(27)));
    }
    let scripts = server.command_calls("evalsha") + server.command_calls("eval") - before;
    let capabilities = Capabilities::detect(server);
    println!("the server has {capabilities}: {scripts} scripts for 1000 deletes");
    if !capabilities.can_release_without_scripts() {
        assert!(scripts < 500, "{scripts} scripts for 1000 deletes");
    }
}

/// At the memory limit a server refuses every `SET`, but a lease can still be extended.
pub async fn leases_are_extended_at_the_memory_limit<R: Adapter>() {
    crate::needs!(Administration);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
    for known in [false, true] {
        let lease = manager.lock("lock").acquire().await.unwrap();
        if known {
            lease.extend(ms(30_000)).await.unwrap();
        }
        server.config_set("maxmemory", "1");
        lease.extend(ms(60_000)).await.unwrap();
        assert!(server.pttl("lock") > 30_000);
        lease.release().await.unwrap();
        assert!(server.keys().is_empty());
        server.config_set("maxmemory", "0");
    }
}

/// Acquires, extends and releases.
async fn cycle<R: Adapter>(manager: &Manager<R>) {
    let lease = manager.lock("lock").acquire().await.unwrap();
    lease.extend(ms(30_000)).await.unwrap();
    lease.release().await.unwrap();
}

pub async fn commands_match_the_server<R: Adapter>() {
    type Calls = &'static [&'static str];
    let by_script: [Calls; 2] = [&["EVAL", "EVAL", "EVAL"], &["SET", "EVALSHA", "EVALSHA"]];
    let table: [(Capabilities, [Calls; 2]); 5] = [
        (Capabilities::OLD, by_script),
        (Capabilities::VALKEY_8_1, by_script),
        (Capabilities::VALKEY_9, by_script),
        (Capabilities::REDIS_8_4, by_script),
        (
            Capabilities::VALKEY_9.without_scripts(),
            [
                &["EVAL", "DELIFEQ", "SET", "SET", "DELIFEQ"],
                &["SET", "SET", "DELIFEQ"],
            ],
        ),
    ];
    for (capabilities, [first, then]) in table {
        let server = FakeRedis::start(capabilities);
        let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
        cycle(&manager).await;
        assert_eq!(server.calls(), first, "{capabilities}");
        for _ in 0..3 {
            cycle(&manager).await;
            assert_eq!(server.calls(), then, "{capabilities}");
        }
        assert!(server.keys().is_empty());
    }
}

pub async fn error_names_the_missing_right<R: Adapter>() {
    for capabilities in [
        Capabilities::OLD,
        Capabilities::VALKEY_8_1,
        Capabilities::REDIS_8_4,
    ]
    .map(Capabilities::without_scripts)
    {
        let server = FakeRedis::start(capabilities);
        let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
        let acquired = manager.lock("lock").acquire().await;
        if !capabilities.can_release_without_scripts() {
            assert_scripts_are_refused(&acquired.unwrap_err());
            assert_eq!(server.keys(), [""; 0]);
            continue;
        }
        let lease = acquired.unwrap();
        assert_scripts_are_refused(&lease.extend(ms(30_000)).await.unwrap_err());
        lease.release().await.unwrap();
    }
}

/// `SET ... IFEQ ... PX` corrupts the memory of Redis 8.6.2 and 8.6.3 while keys come and go, and crashes them within
/// seconds. This test fails if it is sent to them.
pub async fn server_survives_many_extensions<R: Adapter>() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
    let one = async |number: u64| {
        let lease = manager
            .lock(format!("lock-{number}"))
            .acquire()
            .await
            .unwrap();
        for extension in 0..number % 4 {
            sleep::<R>(ms(number % 7)).await;
            lease.extend(ms(20_000 + extension)).await.unwrap();
        }
        lease.release().await.unwrap();
    };
    for batch in 0..40 {
        join_all((0..50).map(|number| one(batch * 50 + number))).await;
    }
    assert!(server.is_running() && server.keys().is_empty());
}

/// The new server has fewer, more or other commands.
pub async fn commands_change_after_a_failover<R: Adapter>() {
    let (old, redis, valkey) = (
        Capabilities::OLD,
        Capabilities::REDIS_8_4,
        Capabilities::VALKEY_9.without_scripts(),
    );
    let table = [
        (valkey, old),
        (old, valkey),
        (redis, valkey),
        (valkey, redis),
    ];
    for (before, after) in table {
        let server = FakeRedis::start(before);
        let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
        cycle(&manager).await;
        let lease = manager.lock("lock").acquire().await.unwrap();
        server.fail_over_to(after);
        // The connection was closed, and the first command may be sent on it.
        let result = lease.extend(ms(30_000)).await;
        assert_matches!(result, Ok(()) | Err(Error::NotExtended(_)));
        lease.extend(ms(30_000)).await.unwrap();
        lease.release().await.unwrap();
        cycle(&manager).await;
        assert!(server.keys().is_empty(), "{before} to {after}");
    }
}

pub async fn nodes_may_support_different_commands<R: Adapter>() {
    let capabilities_of_nodes = [
        Capabilities::OLD,
        Capabilities::VALKEY_8_1,
        Capabilities::VALKEY_9.without_scripts(),
        Capabilities::VALKEY_9,
        Capabilities::REDIS_8_4,
    ];
    let nodes = capabilities_of_nodes.map(FakeRedis::start);
    let manager: Manager<R> = redlock(nodes.iter().map(FakeRedis::url), config());
    let mut scripted = Vec::new();
    for _ in 0..5 {
        cycle(&manager).await;
        // Includes the slowest node.
        wait_until_idle(&manager).await;
        assert!(nodes.iter().all(|node| node.keys().is_empty()));
        scripted = nodes
            .iter()
            .map(|node| node.calls().contains(&"EVALSHA".to_owned()))
            .collect();
    }
    assert_eq!(scripted, [true, true, false, true, true]);
}
