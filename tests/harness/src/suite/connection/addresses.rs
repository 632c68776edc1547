//! URLs: sockets, credentials, databases, and names whose address changes.

use std::assert_matches;

use redlock_driver::{Config, Error, Manager};

use crate::harness::{
    HANG_LIMIT, Primary, Relay, Server, Stopwatch, may_own_servers, own_servers, url_encoded,
};
use crate::suite::support::{Adapter, LONG, eventually, key, long_timeouts, ms, sleep};

fn config() -> Config {
    long_timeouts().build().unwrap()
}

/// Acquires, extends and releases, with and without fencing, in both protocols.
async fn use_lease<R: Adapter>(url: &str, get: impl Fn(&str) -> Option<String>) {
    let separator = if url.contains('?') { '&' } else { '?' };
    for protocol in ["resp2", "resp3"] {
        let url = format!("{url}{separator}protocol={protocol}");
        let manager: Manager<R> = Manager::single(url.as_str(), config()).unwrap();
        let (key, fence) = (key("address"), key("address-fence"));
        for lock in [
            manager.lock(key.clone()),
            manager.lock(key.clone()).fencing(fence),
        ] {
            let lease = lock
                .acquire()
                .await
                .unwrap_or_else(|error| panic!("{url}: {error}"));
            assert_eq!(
                get(&key).as_deref(),
                Some(lease.token().to_hex().as_str()),
                "{url}"
            );
            lease.extend(2 * LONG).await.unwrap();
            assert_matches!(
                lock.acquire().await,
                Err(Error::NotAcquired(failure)) if failure.is_taken()
            );
            lease.release().await.unwrap();
            assert_eq!(get(&key), None, "{url}");
        }
        manager.close().await;
    }
}

pub async fn unix_socket_urls_are_accepted<R: Adapter>() {
    if !may_own_servers() {
        return;
    }
    let open = Server::start();
    let path = open.socket();
    let path = path.to_str().unwrap();
    for scheme in ["unix", "redis+unix", "valkey+unix"] {
        use_lease::<R>(&format!("{scheme}://{path}"), |key| open.get(key)).await;
    }
    let manager: Manager<R> = Manager::single(format!("unix://{path}"), config()).unwrap();
    open.kill();
    let refused = manager
        .lock("gone")
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains(&format!("unix:{path}")), "{refused}");

    // User, password and database are in the query.
    let guarded = Server::builder().password(SPECIAL).start();
    let path = guarded.socket();
    let url = format!(
        "redis+unix://{}?db=3&pass={}",
        path.display(),
        url_encoded(SPECIAL)
    );
    use_lease::<R>(&url, |key| in_database(&guarded, 3, key)).await;
}

pub async fn credentials_and_databases_in_urls_are_used<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().password(SPECIAL).start();
    let user = ["SETUSER", USER, "on", &format!(">{SPECIAL}"), "~*", "+@all"];
    redis::cmd("ACL")
        .arg(&user)
        .exec(&mut server.connection())
        .unwrap();
    let (address, password, user) = (server.address(), url_encoded(SPECIAL), url_encoded(USER));
    for (who, database) in [
        (format!(":{password}"), 0),
        (format!("default:{password}"), 5),
        (format!("{user}:{password}"), 0),
        (format!("{user}:{password}"), 15),
    ] {
        let url = format!("redis://{who}@{address}/{database}");
        use_lease::<R>(&url, |key| in_database(&server, database, key)).await;
        let manager: Manager<R> = Manager::single(url, config()).unwrap();
        assert!(!format!("{manager:?}").contains('@'), "{manager:?}");
    }

    let beyond = format!("redis://:{password}@{address}/16");
    let manager: Manager<R> = Manager::single(beyond, config()).unwrap();
    let refused = manager
        .lock("beyond")
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("DB index is out of range") && !refused.contains('@'),
        "{refused}"
    );
}

/// Contains every special character of URLs, and some of server configurations.
const SPECIAL: &str = "p@ss:w/rd%?#&=[] \"'\\+ü";
const USER: &str = "lock/er@home:1";

fn in_database(server: &Primary, database: u32, key: &str) -> Option<String> {
    let mut connection = server.connection();
    redis::cmd("SELECT")
        .arg(database)
        .exec(&mut connection)
        .unwrap();
    redis::cmd("GET").arg(key).query(&mut connection).unwrap()
}

/// The name leads to a new primary. The old one is a replica, and keeps its connections.
pub async fn name_with_a_new_address_is_followed<R: Adapter>() {
    // A proxy that closes the connection at the query of the first dial gets two more.
    crate::needs!(Administration, AllCommands);
    let Some(servers) = own_servers(2) else {
        return;
    };
    let [old, new] = &servers[..] else {
        unreachable!()
    };
    for fenced in [false, true] {
        let name = Relay::start(old.address());
        let manager: Manager<R> = Manager::single(name.url(), config()).unwrap();
        let mut lock = manager.lock(key("name"));
        if fenced {
            lock = lock.fencing(key("name-fence"));
        }
        lock.acquire().await.unwrap().release().await.unwrap();
        // In the second round the server has been a replica, so a dial compares it with three others.
        assert!(name.connections() <= if fenced { 4 } else { 1 });
        redis::cmd("REPLICAOF")
            .arg("127.0.0.1")
            .arg(new.port())
            .exec(&mut old.connection())
            .unwrap();
        name.set_target(new.address());
        let lease = lock.acquire_within(HANG_LIMIT).await.unwrap();
        assert!(
            manager.stats().attempts_failed > 0,
            "the first attempt reached the replica"
        );
        assert_eq!(
            new.get(lease.resource()).as_deref(),
            Some(lease.token().to_hex().as_str())
        );
        lease.release().await.unwrap();
        redis::cmd("REPLICAOF")
            .arg("NO")
            .arg("ONE")
            .exec(&mut old.connection())
            .unwrap();
    }
}

pub async fn reconnects_to_a_replica_are_limited<R: Adapter>() {
    crate::needs!(Administration);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let replicaof = |of: [&str; 2]| {
        redis::cmd("REPLICAOF")
            .arg(&of)
            .exec(&mut servers[0].connection())
            .unwrap();
    };
    replicaof(["127.0.0.1", "1"]);
    let relay = Relay::start(servers[0].address());
    let manager: Manager<R> = Manager::single(relay.url(), config()).unwrap();
    let lock = manager.lock("replica");
    let (mut asked, watch) = (0, Stopwatch::start());
    // The address is looked up again, because the primary may have moved.
    while asked < 300 || relay.connections() < 2 {
        let refused = lock.acquire().await.unwrap_err().to_string();
        assert!(
            refused.contains("READONLY"),
            "the server replies each time: {refused}"
        );
        asked += 1;
        sleep::<R>(ms(2)).await;
    }
    let dials = relay.connections();
    // The pauses grow to a random time below 500 ms, so a run that takes longer has four more dials a second.
    let seconds = watch.elapsed().as_secs();
    assert!(
        dials as u64 <= 20 + 8 * seconds,
        "{dials} connections for {asked} questions in {seconds} s"
    );

    // After its promotion the same connection is used.
    replicaof(["NO", "ONE"]);
    lock.acquire().await.unwrap().release().await.unwrap();
    eventually::<R>("the key is deleted", HANG_LIMIT, || {
        servers[0].get("replica").is_none()
    })
    .await;
}
