//! The rights that the manual names are sufficient, and each of them is needed.

use std::assert_matches;
use std::collections::BTreeMap;

use futures_util::future::join_all;
use redis::ConnectionLike;
use redlock_driver::{Error, Lock, Manager, Node};

use crate::harness::{Capabilities, HANG_LIMIT, SentinelDeployment, Server, may_own_servers};
use crate::manual::{acl_rules, user_line};
use crate::suite::support::{Adapter, LONG, all_at_once, long_timeouts, ms, sleep, timed};

/// The right to the command with which the server under test deletes without scripts, if it has one.
fn compare_right(capabilities: Capabilities) -> Option<&'static str> {
    match capabilities {
        Capabilities { delifeq: true, .. } => Some("+delifeq"),
        Capabilities { delex: true, .. } => Some("+delex"),
        _ => None,
    }
}

/// The compare commands of the server under test.
fn capabilities() -> Capabilities {
    Capabilities::detect(&Server::start())
}

/// Starts a server with this user.
fn server(line: &str) -> Server {
    let line = line.replace("PASSWORD", "hunter2");
    Server::builder().config(&format!("{line}\n")).start()
}

/// Acquires, extends and releases, with and without fencing, on a server that knows no script yet.
async fn use_lease<R: Adapter>(server: &Server, protocol: &str) -> Result<(), Error> {
    let manager = manager::<R>(server, "locker", protocol);
    let locks = [
        manager.lock("lock:plain"),
        manager.lock("lock:fenced").fencing("lock:fence"),
    ];
    for lock in locks {
        let lease = lock.acquire().await?;
        lease.extend(2 * LONG).await?;
        assert_matches!(
            lock.acquire().await,
            Err(Error::NotAcquired(failure)) if failure.is_taken()
        );
        lease.release().await?;
    }
    keep_span(server, manager.lock("lock:span")).await?;
    manager.close().await;
    assert_eq!(server.keys_matching("lock:*"), ["lock:fence"]);
    Ok(())
}

/// Acquires and releases with `hold_at_least`, and deletes the keys.
async fn keep_span<R: Adapter>(server: &Server, lock: Lock<R>) -> Result<(), Error> {
    lock.clone()
        .hold_at_least(2 * LONG)
        .acquire()
        .await?
        .release()
        .await?;
    assert!(
        lock.resources()
            .iter()
            .all(|key| server.pttl(key) > 600_000 && server.del(key))
    );
    Ok(())
}

fn manager<R: Adapter>(server: &Server, user: &str, protocol: &str) -> Manager<R> {
    let url = format!(
        "redis://{user}:hunter2@{}/?protocol={protocol}",
        server.address()
    );
    Manager::single(url, long_timeouts().build().unwrap()).unwrap()
}

pub async fn documented_rights_are_sufficient_and_necessary<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let line = &user_line("locker");
    for protocol in ["resp2", "resp3"] {
        let server = server(line);
        use_lease::<R>(&server, protocol).await.unwrap();
        // Several resources need the scripts, so no compare command can replace one of their rights.
        let manager = manager::<R>(&server, "locker", protocol);
        keep_span(&server, manager.lock_all(["lock:a", "lock:b"]))
            .await
            .unwrap();
        let denied = denied(&server);
        assert!(denied.is_empty(), "{protocol}: {denied:?}");
    }

    // Without any of the rights something fails. Only `EVALSHA` can be replaced, by `EVAL`. `PTTL` is for the program.
    // `INFO` and `WAIT` are against eviction and failovers.
    let rights: Vec<_> = line
        .split(' ')
        .filter(|word| word.starts_with('+') && *word != "+pttl")
        .collect();
    assert!(rights.len() > 5, "{rights:?}");
    let server = server(line);
    for right in rights {
        let mut connection = server.connection();
        let change = |connection: &mut redis::Connection, rule: &str| {
            redis::cmd("ACL")
                .arg("SETUSER")
                .arg("locker")
                .arg(rule)
                .exec(connection)
                .unwrap();
            redis::cmd("SCRIPT").arg("FLUSH").exec(connection).unwrap();
        };
        change(&mut connection, &right.replace('+', "-"));
        let outcome = use_lease::<R>(&server, "resp2").await;
        // Where `SET` has `IFEQ`, a lease is extended without `PEXPIRE`.
        let spare = matches!(right, "+evalsha" | "+info" | "+wait")
            || (right == "+pexpire" && capabilities().can_extend_without_scripts());
        assert_eq!(outcome.is_ok(), spare, "without {right}: {outcome:?}");
        change(&mut connection, right);
        redis::cmd("DEL")
            .arg("lock:plain")
            .arg("lock:fenced")
            .exec(&mut connection)
            .unwrap();
        assert!(connection.check_connection());
    }
}

pub async fn documented_rights_without_scripts_are_sufficient_and_necessary<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let capabilities = capabilities();
    let documented = &user_line("unscripted");
    assert!(documented.ends_with("-@all +set +delifeq"), "{documented}");
    let Some(compare) = compare_right(capabilities) else {
        // A lease that could not be released is not acquired.
        let server = server(documented.trim_end_matches(" +delifeq"));
        let refused = manager::<R>(&server, "unscripted", "resp2")
            .lock("lock:plain")
            .acquire()
            .await;
        let refused = refused.unwrap_err().to_string();
        assert!(
            refused.contains("NOPERM") && refused.contains("does not allow scripts"),
            "{refused}"
        );
        return;
    };
    let line = documented.replace("+delifeq", compare);
    for protocol in ["resp2", "resp3"] {
        let server = server(&line);
        let manager = manager::<R>(&server, "unscripted", protocol);
        for _ in 0..2 {
            let lease = manager.lock("lock:plain").acquire().await.unwrap();
            if capabilities.can_extend_without_scripts() {
                lease.extend(2 * LONG).await.unwrap();
            }
            lease.release().await.unwrap();
        }
        if capabilities.can_extend_without_scripts() {
            let lease = manager
                .lock("lock:span")
                .hold_at_least(2 * LONG)
                .acquire()
                .await
                .unwrap();
            let token = lease.token().to_hex();
            lease.release().await.unwrap();
            assert_ne!(server.get("lock:span").unwrap(), token.as_str());
            assert!(server.pttl("lock:span") > 600_000 && server.del("lock:span"));
        }
        assert!(server.keys().is_empty());
        // Without `INFO`, a dial tries to count the replicas with `WAIT`.
        let denied = denied(&server);
        let is_optional = |name: &String| name.starts_with("eval") || name == "wait";
        assert!(denied.iter().all(is_optional), "{protocol}: {denied:?}");

        // Both rights are needed.
        let change = |rule: &str| {
            let mut connection = server.connection();
            redis::cmd("ACL")
                .arg("SETUSER")
                .arg("unscripted")
                .arg(rule)
                .exec(&mut connection)
                .unwrap();
        };
        change("-set");
        let refused = manager
            .lock("lock:plain")
            .acquire()
            .await
            .unwrap_err()
            .to_string();
        assert!(refused.contains("NOPERM"), "{refused}");
        change("+set");
        change(&compare.replace('+', "-"));
        let lease = manager.lock("lock:plain").acquire().await.unwrap();
        let refused = lease.release().await.unwrap_err().to_string();
        assert!(refused.contains("NOPERM"), "{refused}");
    }
}

/// With the right, a waiting caller is woken. Without it, the caller acquires after the retry delay and gets no error.
pub async fn wake_on_release_needs_the_tracking_right<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let right = acl_rules("+client");
    assert_eq!(right, "+client|tracking");
    // This reads the key. The right to scripts includes that, but here it has to be granted.
    let unscripted = compare_right(capabilities()).map(|compare| {
        let line = user_line("unscripted").replace("+delifeq", compare);
        (format!("{line} +get {right}"), LONG)
    });
    let scripted = [
        ([&*user_line("locker"), right].join(" "), LONG),
        (user_line("locker"), ms(200)),
        (
            user_line("locker").replace("+get ", "") + " " + right,
            ms(200),
        ),
    ];
    for (line, retry_delay) in scripted.into_iter().chain(unscripted) {
        let server = server(&line);
        let user = line.split(' ').nth(1).unwrap();
        let url = format!("redis://{user}:hunter2@{}", server.address());
        let config = long_timeouts().retry_delay(retry_delay).build().unwrap();
        let manager: Manager<R> = Manager::single(url, config).unwrap();
        server.set("lock:a", "another client");
        let free = async {
            sleep::<R>(ms(500)).await;
            server.del("lock:a");
        };
        let lock = manager.lock("lock:a");
        let acquire = timed(lock.acquire_within(LONG));
        let ((lease, took), ()) = futures_util::future::join(acquire, free).await;
        drop(lease.unwrap_or_else(|error| panic!("{line}: {error}")));
        assert!(took < HANG_LIMIT, "{line}: {took:?}");
        manager.close().await;
    }
}

/// Concurrent deletes share a script. Without the right, they are sent one by one.
pub async fn joined_deletes_need_the_mget_right<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    for (more, expected) in [("", &["mget"][..]), (" +mget", &[])] {
        let server = server(&[&*user_line("locker"), more].concat());
        let manager = manager::<R>(&server, "locker", "resp2");
        for _ in 0..2 {
            let locks: Vec<_> = (0..40)
                .map(|number| manager.lock(format!("lock:{number}")))
                .collect();
            let leases = join_all(locks.iter().map(Lock::acquire)).await;
            let releases = leases.into_iter().map(|lease| lease.unwrap().release());
            all_at_once::<R, _>(&server, releases)
                .await
                .into_iter()
                .for_each(Result::unwrap);
            let left: usize = redis::cmd("DBSIZE")
                .query(&mut server.connection())
                .unwrap();
            assert_eq!(left, 0, "{more}");
        }
        assert_eq!(denied(&server), expected, "{more}");
        manager.close().await;
    }
}

/// The primary is asked for its role. The user at the sentinels needs no other right than to ask for the primary.
pub async fn sentinel_setups_need_the_role_right<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let watched = SentinelDeployment::start();
    let [primary, _] = watched.servers();
    let rules = |words: &str| {
        words
            .replace("PASSWORD", "hunter2")
            .split(' ')
            .map(str::to_owned)
            .collect()
    };
    let set_user = |server: &Server, rules: Vec<String>| {
        redis::cmd("ACL")
            .arg("SETUSER")
            .arg("locker")
            .arg(rules)
            .exec(&mut server.connection())
            .unwrap();
    };
    set_user(
        primary,
        rules(user_line("locker").strip_prefix("user locker ").unwrap()),
    );
    set_user(
        watched.sentinel(),
        rules(acl_rules("on >PASSWORD resetchannels")),
    );

    let sentinel = format!("redis://locker:hunter2@{}", watched.sentinel().address());
    let node = Node::sentinel([sentinel], SentinelDeployment::SERVICE)
        .primary_like("redis://locker:hunter2@any");
    let config = long_timeouts().build().unwrap();
    let manager: Manager<R> = Manager::single(node.clone(), config.clone()).unwrap();
    let refused = manager
        .lock("lock:a")
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("rejected") && refused.contains("NOPERM"),
        "{refused}"
    );

    set_user(primary, rules(acl_rules("+role")));
    let manager: Manager<R> = Manager::single(node, config).unwrap();
    manager
        .lock("lock:a")
        .fencing("lock:fence")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert_eq!(
        (denied(primary), denied(watched.sentinel())),
        (vec!["role".to_owned()], vec![])
    );
}

/// The names of the commands that the server has denied, without the `INFO` that the restart guard can do without.
fn denied(server: &Server) -> Vec<String> {
    let log = redis::cmd("ACL").arg("LOG").query(&mut server.connection());
    let log: Vec<BTreeMap<String, redis::Value>> = log.unwrap();
    let object = |mut entry: BTreeMap<String, redis::Value>| -> String {
        redis::from_redis_value(entry.remove("object").unwrap()).unwrap()
    };
    let commands = log.into_iter().map(object);
    commands.filter(|command| command != "info").collect()
}
