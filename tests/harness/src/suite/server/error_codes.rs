//! Servers that reply with errors: the node counts as failed, and the error keeps its code.

use std::time::Duration;

use redlock_driver::{Config, Error, Fault, Manager, NotAcquiredReason, Outcome};

use crate::harness::{
    FakeServer, HANG_LIMIT, Server, may_own_servers, own_servers, shared_primaries, unused_address,
};
use crate::suite::support::{Adapter, eventually, key, long_timeouts, wait_until_idle};

fn config() -> Config {
    long_timeouts().build().unwrap()
}

/// Acquires, and returns the fault of the only node. Checks that the message names the node, and the remedy if there is
/// one.
async fn fault<R: Adapter>(manager: &Manager<R>, fenced: bool) -> Fault {
    let mut lock = manager.lock(key("refused"));
    if fenced {
        lock = lock.fencing(key("refused-fence"));
    }
    let failure = match lock.acquire().await.unwrap_err() {
        Error::NotAcquired(failure) => failure,
        other => panic!("{other}"),
    };
    assert_eq!(failure.reason, NotAcquiredReason::Unreachable, "{failure}");
    let node = &failure.quorum.nodes[0];
    match &node.outcome {
        Outcome::Fault(fault) => {
            let remedy = fault.cause().remedy();
            let message = failure.to_string();
            assert!(message.contains(&format!("{}: ", node.name)), "{message}");
            assert_eq!(
                message.matches("remedy: ").count(),
                usize::from(remedy.is_some()),
                "{message}"
            );
            let remedy = remedy.unwrap_or_default();
            assert!(
                message.contains(remedy)
                    || message.contains(&remedy.replace("HOST:PORT", &node.name)),
                "{message}"
            );
            fault.clone()
        }
        other => panic!("{other:?}"),
    }
}

pub async fn error_codes_are_reported_as_node_faults<R: Adapter>() {
    let certain = [
        "READONLY",
        "BUSY",
        "LOADING",
        "NOAUTH",
        "WRONGPASS",
        "NOPERM",
        "MASTERDOWN",
        "CLUSTERDOWN",
        "MOVED",
        "TRYAGAIN",
        "CROSSSLOT",
    ];
    let certain_for_plain = ["OOM", "MISCONF", "NOREPLICAS"];
    let uncertain = ["ERR", "UNKILLABLE", "MYERR", "EXECABORT"];
    let server = FakeServer::with_error("ERR");
    // After `LOADING` and the like, the guard would keep acquires from the server until it asks again.
    let config = config().to_builder().restart_guard(Duration::ZERO);
    let manager: Manager<R> = Manager::single(server.url(), config.build().unwrap()).unwrap();
    for code in certain
        .into_iter()
        .chain(certain_for_plain)
        .chain(uncertain)
    {
        server.set_error(&format!("{code} for a test"));
        for fenced in [false, true] {
            let fault = fault(&manager, fenced).await;
            assert_eq!(fault.cause().code(), Some(code));
            // Each code with a known meaning has a remedy.
            assert_eq!(
                fault.cause().remedy().is_none(),
                uncertain.contains(&code),
                "{code}"
            );
            let known = certain.contains(&code) || (certain_for_plain.contains(&code) && !fenced);
            assert_eq!(
                matches!(fault, Fault::NotExecuted(_)),
                known,
                "{code}, fenced: {fenced}"
            );
        }
    }
}

pub async fn real_servers_reply_with_the_expected_codes<R: Adapter>() {
    crate::needs!(ServerErrors, Administration);
    if !may_own_servers() {
        return;
    }
    let server = Server::start();
    let manager: Manager<R> = Manager::single(server.url(), config()).unwrap();
    let (host, port) = ("127.0.0.1", unused_address());
    let port = port.rsplit_once(':').unwrap().1.to_owned();
    let mut connection = server.connection();
    let mut ask = |words: &[&str]| {
        let mut command = redis::cmd(words[0]);
        words[1..].iter().for_each(|word| {
            command.arg(word);
        });
        command.exec(&mut connection).unwrap();
    };

    // Before Redis 6.2.7, scripts ignore this setting.
    if server.info("redis_version").as_deref() != Some("6.2.6") {
        ask(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
        assert_eq!(
            fault(&manager, false).await.cause().code(),
            Some("NOREPLICAS")
        );
        ask(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    }

    ask(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(fault(&manager, false).await.cause().code(), Some("OOM"));
    // Before Redis 7 an error inside a script has another code, and the reason in its text.
    assert!(fault(&manager, true).await.to_string().contains("OOM "));
    ask(&["CONFIG", "SET", "maxmemory", "0"]);

    // The snapshot fails, because there is a folder of the same name.
    let snapshot = format!("{}/dump.rdb", server.config_get("dir"));
    ask(&["CONFIG", "SET", "save", "3600 1"]);
    ask(&["SET", &key("changed"), "1"]);
    std::fs::create_dir(&snapshot).unwrap();
    ask(&["BGSAVE"]);
    eventually::<R>("the snapshot fails", HANG_LIMIT, || {
        server.info("rdb_last_bgsave_status").as_deref() == Some("err")
    })
    .await;
    assert_eq!(fault(&manager, false).await.cause().code(), Some("MISCONF"));
    assert!(fault(&manager, true).await.to_string().contains("MISCONF "));
    ask(&["CONFIG", "SET", "save", ""]);

    ask(&["REPLICAOF", host, &port]);
    assert_eq!(
        fault(&manager, false).await.cause().code(),
        Some("READONLY")
    );
    assert!(
        fault(&manager, true)
            .await
            .to_string()
            .contains("READONLY ")
    );
    ask(&["CONFIG", "SET", "replica-read-only", "no"]);
    ask(&["CONFIG", "SET", "replica-serve-stale-data", "no"]);

    // Once a new connection has shown that the server is a replica, it gets no acquire.
    let stale = fault(&manager, false).await;
    let code = stale.cause().code();
    assert!(matches!(code, Some("MASTERDOWN" | "READONLY")), "{stale}");
    ask(&["REPLICAOF", "NO", "ONE"]);

    // Busy with a script that runs until it is killed.
    ask(&["CONFIG", "SET", "lua-time-limit", "1"]);
    let mut other = server.connection();
    let script = std::thread::spawn(move || {
        redis::cmd("EVAL")
            .arg("while true do end")
            .arg(0)
            .exec(&mut other)
            .unwrap_err()
    });
    let mut probe = server.connection();
    eventually::<R>("the script runs", HANG_LIMIT, || {
        let text = redis::cmd("PING").exec(&mut probe);
        text.is_err_and(|error| error.code() == Some("BUSY"))
    })
    .await;
    assert_eq!(fault(&manager, false).await.cause().code(), Some("BUSY"));
    ask(&["SCRIPT", "KILL"]);
    script.join().unwrap();

    // A user without the right to these commands.
    ask(&["ACL", "SETUSER", "poor", "on", ">secret", "~*", "+get"]);
    let url = format!("redis://poor:secret@{}/", server.address());
    let poor: Manager<R> = Manager::single(url, config()).unwrap();
    assert_eq!(fault(&poor, false).await.cause().code(), Some("NOPERM"));

    // Afterwards the server works again.
    let lock = manager.lock(key("well")).fencing(key("well-fence"));
    lock.acquire_within(HANG_LIMIT)
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
}

pub async fn wrong_passwords_are_reported_but_not_shown<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().password("swordfish").start();
    let address = server.address().to_owned();
    for (url, code) in [
        (format!("redis://{address}/"), "NOAUTH"),
        (format!("redis://{address}/?protocol=resp3"), "NOAUTH"),
        (format!("redis://:hunter2@{address}/"), "rejected"),
        (
            format!("redis://:hunter2@{address}/?protocol=resp3"),
            "rejected",
        ),
        (format!("redis://unknown:hunter2@{address}/"), "rejected"),
    ] {
        let manager: Manager<R> = Manager::single(url.clone(), config()).unwrap();
        let message = manager
            .lock(key("auth"))
            .acquire()
            .await
            .unwrap_err()
            .to_string();
        assert!(
            message.contains(code) || message.contains("rejected"),
            "{url}: {message}"
        );
        assert!(
            message.contains(&address) && !message.contains("hunter2"),
            "{message}"
        );
    }
    // Special characters are percent-encoded.
    let user = [
        "SETUSER",
        "odd",
        "on",
        ">correct:horse/battery",
        "~*",
        "+@all",
    ];
    redis::cmd("ACL")
        .arg(&user)
        .exec(&mut server.connection())
        .unwrap();
    let right = format!("redis://odd:correct%3Ahorse%2Fbattery@{address}/");
    let manager: Manager<R> = Manager::single(right, config()).unwrap();
    manager
        .lock(key("auth"))
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    let debug = format!("{manager:?}");
    assert!(!debug.contains("battery"), "{debug}");

    // A password for a server that has none.
    let nodes = shared_primaries(1);
    let url = format!("redis://:hunter2@{}/", nodes[0].address());
    let manager: Manager<R> = Manager::single(url, config()).unwrap();
    let message = manager
        .lock(key("auth"))
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("rejected") && !message.contains("hunter2"),
        "{message}"
    );
    wait_until_idle(&manager).await;
}

/// Servers before Redis 7 put the error into the text of another one.
pub async fn error_inside_a_script_has_a_remedy<R: Adapter>() {
    crate::needs!(AllCommands, Administration);
    let Some(servers) = own_servers(1) else {
        return;
    };
    servers[0].config_set("maxmemory", "1");
    let manager: Manager<R> = Manager::single(servers[0].url(), config()).unwrap();
    let full = manager
        .lock("lock")
        .fencing("fence")
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        full.contains("OOM") && full.contains("raise maxmemory"),
        "{full}"
    );
}
