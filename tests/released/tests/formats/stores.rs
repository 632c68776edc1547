//! Reads all keys of a Redis and an etcd, and stores them again.

use std::time::{SystemTime, UNIX_EPOCH};

use redis::{Commands as _, Connection, Value, cmd, from_redis_value_ref};
use redlock_tests::harness::{EtcdCluster, Server};

use crate::entry::Entry;

/// The time for which a stored key lives if it expires, in seconds.
const TTL: u64 = 600;

/// Starts a Redis whose clock shows this Unix time, and that has run for a minute. So no restart
/// guard refuses a lease.
pub(crate) fn start_redis(millis: i64) -> Server {
    let builder = Server::builder().direct().clock();
    // The slow log shows keys that are gone before they can be read.
    let builder = builder.arg("--slowlog-log-slower-than", "0");
    let server = builder.arg("--slowlog-max-len", "100000").start();

    set_clock(&server, millis - 60_000);
    server.shut_down();
    server.restart();
    set_clock(&server, millis);
    server
}

/// Sets the clock of a server to this Unix time.
pub(crate) fn set_clock(server: &Server, millis: i64) {
    server.shift_clock(millis - now());
}

/// Returns the Unix time of this machine, in milliseconds.
#[expect(
    clippy::disallowed_methods,
    reason = "the clock of a server is set relative to it"
)]
pub(crate) fn now() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    since_epoch.as_millis().try_into().unwrap()
}

/// Returns the time and all keys of a Redis.
pub(crate) fn read_redis(server: &Server) -> Vec<Entry> {
    let mut connection = server.connection();
    let (seconds, micros): (u64, u64) = cmd("TIME").query(&mut connection).unwrap();
    let millis = (seconds * 1_000 + micros / 1_000).to_string();

    let mut entries = vec![Entry::new("clock", "redis", "millis", &millis)];
    for key in server.keys() {
        entries.extend(read_key(&mut connection, &key));
    }
    entries.extend(brief_keys(server));
    entries
}

/// Returns the keys that were stored for 1 ms.
pub(crate) fn brief_keys(server: &Server) -> Vec<Entry> {
    let mut slow_log = cmd("SLOWLOG");
    slow_log.arg("GET").arg(100_000);
    let records: Vec<Vec<Value>> = slow_log.query(&mut server.connection()).unwrap();

    let mut entries = Vec::new();
    for record in records {
        let command: Vec<Vec<u8>> = from_redis_value_ref(&record[3]).unwrap();
        let words = Vec::from_iter(command.iter().map(|word| String::from_utf8_lossy(word)));
        let words = Vec::from_iter(words.iter().map(|word| &**word));
        if let ["SET", key, value, "NX", "PX", "1"] = words[..] {
            entries.push(Entry::new("brief", key, "expires", value));
        }
    }
    // A probe stores its key twice, and some servers log the commands of a script too.
    entries.dedup_by(|left, right| left.key == right.key);
    entries
}

/// Returns all keys of an etcd.
pub(crate) fn read_etcd(etcd: &EtcdCluster) -> Vec<Entry> {
    let output = etcd.ctl(&["get", "", "--prefix", "--write-out=fields"]);
    let field = |name: &str| {
        let start = format!("\"{name}\" : ");
        let values = output.lines().filter_map(|line| line.strip_prefix(&start));
        Vec::from_iter(values.map(|value| value.trim_matches('"')))
    };

    let mut entries = Vec::new();
    for ((key, value), lease) in field("Key").iter().zip(field("Value")).zip(field("Lease")) {
        entries.push(Entry::new("etcd", key, expiry(lease != "0"), value));
    }
    entries
}

/// Stores the entries that are keys of Redis.
pub(crate) fn fill_redis(server: &Server, entries: &[Entry]) {
    let mut commands = redis::pipe();
    for Entry {
        kind,
        key,
        part,
        value,
    } in entries
    {
        match (&**kind, &**part) {
            ("string" | "brief", "expires") => commands.set_ex(key, value, TTL),
            ("string", "stays") => commands.set(key, value),
            ("hash", field) => commands.hset(key, field, value),
            ("list", _) => commands.rpush(key, value),
            ("zset", member) => commands.zadd(key, member, value),
            ("etcd" | "ticket" | "clock", _) => continue,
            other => panic!("no such entry: {other:?}"),
        };
    }
    commands.exec(&mut server.connection()).unwrap();
}

/// Stores the entries that are keys of etcd, each with an etcd lease of its own.
pub(crate) fn fill_etcd(etcd: &EtcdCluster, entries: &[Entry]) {
    for entry in entries.iter().filter(|entry| entry.kind == "etcd") {
        assert_eq!(entry.part, "expires");
        let granted = etcd.ctl(&["lease", "grant", &TTL.to_string()]);
        let lease = granted.split(' ').nth(1).unwrap();
        let reply = etcd.ctl(&["put", "--lease", lease, &entry.key, &entry.value]);
        assert_eq!(reply.trim(), "OK");
    }
}

fn read_key(connection: &mut Connection, key: &str) -> Vec<Entry> {
    let kind: String = cmd("TYPE").arg(key).query(connection).unwrap();
    let expires = connection.pttl::<_, i64>(key).unwrap() != -1;
    assert!(
        !expires || ["string", "none"].contains(&&*kind),
        "{key} expires"
    );

    let parts: Vec<(String, String)> = match &*kind {
        "string" => {
            let value: Option<String> = connection.get(key).unwrap();
            Vec::from_iter(value.map(|value| (expiry(expires).to_owned(), value)))
        }
        "hash" => connection.hgetall(key).unwrap(),
        "list" => {
            let elements: Vec<String> = connection.lrange(key, 0, -1).unwrap();
            Vec::from_iter((0..).map(|index: u32| index.to_string()).zip(elements))
        }
        "zset" => connection.zrange_withscores(key, 0, -1).unwrap(),
        // The key was deleted after it was listed.
        "none" => Vec::new(),
        other => panic!("{key} has the type {other}"),
    };
    Vec::from_iter(
        parts
            .iter()
            .map(|(part, value)| Entry::new(&kind, key, part, value)),
    )
}

const fn expiry(expires: bool) -> &'static str {
    if expires { "expires" } else { "stays" }
}
