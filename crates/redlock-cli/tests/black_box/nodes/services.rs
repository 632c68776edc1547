//! Compares servers and managed services with the tables of the manual.

use std::{env, thread};

use futures_util::future::join;
use redlock_tests::harness::{
    Commands, Refusal, SERVICES, Server, Service, Stopwatch, may_own_servers, unique, wait_until,
};
use redlock_tokio::{Config, ConfigBuilder, Error, Manager};

use crate::support::{Finished, ms, redlock, shared};

const PAGE: &str = include_str!("../../../../../docs/operations/servers.md");
const SIMULATED: &str = include_str!("../../../../../docs/internals/simulated-services.md");

/// Each service is simulated by a relay that rejects the commands which the service rejects, according to its
/// documentation or source.
#[test]
#[allow(
    clippy::needless_collect,
    reason = "all of them are started before the first one is waited for"
)]
#[ignore = "slow"]
fn simulated_services_match_the_documentation() {
    if !may_own_servers() {
        return;
    }
    let try_service = |service: &'static Service| {
        let server = Server::builder().direct().appendonly(true).start();
        let seen = Outcome::of(&service.start(server.address()).url(), &server);
        println!("{}: {seen:#?}", service.name);
        let expected = seen.summary("expected to work", "not expected to work");
        format!(
            "| {} | [source]({}) | {expected} |",
            service.name, service.source
        )
    };
    let lines: Vec<String> = thread::scope(|scope| {
        let tries: Vec<_> = SERVICES
            .iter()
            .map(|service| scope.spawn(|| try_service(service)))
            .collect();
        tries
            .into_iter()
            .map(|tried| tried.join().unwrap())
            .collect()
    });
    let missing: Vec<_> = lines
        .into_iter()
        .filter(|line| !SIMULATED.lines().any(|other| other == line))
        .collect();
    assert!(
        missing.is_empty(),
        "docs/internals/simulated-services.md does not have:\n{}",
        missing.join("\n")
    );
}

/// If the tests run through a proxy, this tests the server behind the proxy.
#[test]
#[ignore = "slow"]
fn features_match_the_documentation_on_each_server() {
    if !may_own_servers() {
        return;
    }
    let server = Server::builder().appendonly(true).start();
    let seen = Outcome::of(&server.url(), &server);
    // `cargo xtask test --servers` sets the name and version, such as `Redis 7.0.15`.
    let version = env::var("REDLOCK_SERVER_VERSION").unwrap_or_else(|_| "Redis".to_owned());
    let kind = version.split(' ').next().unwrap();
    let line = PAGE
        .lines()
        .find(|line| line.starts_with(&format!("| {kind} | ")));
    let line = line.unwrap_or_else(|| panic!("docs/operations/servers.md has no {kind}"));
    // Advice may follow the first sentence of the cell.
    let documented = line
        .split('|')
        .nth(3)
        .unwrap()
        .trim()
        .split(". ")
        .next()
        .unwrap();
    assert_eq!(
        seen.summary("works", "does not work"),
        documented,
        "{version}: {seen:#?}"
    );
}

/// Redis reports the role `slave`. Other servers have other names for it.
#[test]
fn check_recognises_replicas_of_other_servers() {
    const READONLY: Refusal =
        Refusal::Error("READONLY You can't write against a read only replica.");
    const WRITES: &[(Commands, Refusal)] =
        &[(Commands::These(&["SET", "EVAL", "EVALSHA"]), READONLY)];
    static DRAGONFLY: Service = Service {
        refuses: WRITES,
        info: &["run_id", "role:replica"],
        ..Service::REDIS
    };
    static KEYDB: Service = Service {
        info: &["role:active-replica"],
        ..Service::REDIS
    };
    let (nodes, _) = shared(1);
    for (service, expected) in [
        (&DRAGONFLY, "is a replica"),
        (&KEYDB, "while it replicates another server"),
    ] {
        let url = service.start(nodes[0].address()).url();
        let finished = check(&url);
        assert!(
            finished.code == 2 && finished.stdout.contains(expected),
            "{expected}: {finished:?}"
        );
    }
}

fn check(url: &str) -> Finished {
    Finished::of(redlock().args(["check", "--ttl", "1s", "--timeout", "30s", "--node", url]))
}

/// Results of each feature at one server. An error says why the feature does not work.
#[derive(Debug)]
struct Outcome {
    acquire: Result<(), String>,
    extend: Result<(), String>,
    release: Result<(), String>,
    lock_all: Result<(), String>,
    fencing: Result<(), String>,
    waking: Result<(), String>,
    check: Result<(), String>,
    restart_guard: Result<(), String>,
}

impl Outcome {
    /// Tries every feature at `url`. `server` is the server behind that address.
    fn of(url: &str, server: &Server) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let key = unique("services");
            let (acquire, extend, release) = lease(url, server, &key).await;
            let lock_all = lock_all(url, &key).await;
            let fencing = fencing(url, &key).await;
            let waking = waking(url, server, &key).await;
            let finished = Finished::of(redlock().args([
                "check",
                "--ttl",
                "1s",
                "--timeout",
                "30s",
                "--node",
                url,
            ]));
            let check = if finished.code < 2 {
                Ok(())
            } else {
                Err(finished.stdout)
            };
            let restart_guard = restart_guard(url, server, &key).await;
            Self {
                acquire,
                extend,
                release,
                lock_all,
                fencing,
                waking,
                check,
                restart_guard,
            }
        })
    }

    fn summary(&self, works: &str, fails: &str) -> String {
        if self.acquire.is_err() || self.release.is_err() {
            return fails.to_owned();
        }
        let parts = [
            (&self.extend, "extensions"),
            (&self.lock_all, "`lock_all`"),
            (&self.fencing, "fencing"),
            (&self.waking, "wake-ups"),
            (&self.check, "`redlock check`"),
            (&self.restart_guard, "long guard"),
        ];
        let missing: Vec<_> = parts
            .iter()
            .filter(|(part, _)| part.is_err())
            .map(|(_, name)| *name)
            .collect();
        if missing.is_empty() {
            works.to_owned()
        } else {
            format!("{works}, but has no {}", missing.join(" and no "))
        }
    }
}

type Tried = Result<(), String>;

fn manager(url: &str) -> Manager {
    manager_with(url, Config::builder().attempts(1))
}

/// Creates a manager whose timeout suits a busy machine.
fn manager_with(url: &str, config: ConfigBuilder) -> Manager {
    Manager::single(url, config.operation_timeout(ms(5_000)).build().unwrap()).unwrap()
}

fn text(error: Error) -> String {
    error.to_string()
}

async fn lease(url: &str, server: &Server, key: &str) -> (Tried, Tried, Tried) {
    let untried = || Err("not tried".to_owned());
    let lease = match manager(url).lock(key).try_acquire().await {
        Ok(lease) => lease,
        Err(error) => return (Err(text(error)), untried(), untried()),
    };
    let extended = match lease.extend(ms(600_000)).await {
        Ok(()) if server.pttl(key) > 300_000 => Ok(()),
        Ok(()) => Err(format!("the key has {} ms left", server.pttl(key))),
        Err(error) => Err(text(error)),
    };
    let released = match lease.release().await {
        Ok(()) if server.get(key).is_none() => Ok(()),
        Ok(()) => Err("the key is still there".to_owned()),
        Err(error) => Err(text(error)),
    };
    (Ok(()), extended, released)
}

async fn lock_all(url: &str, key: &str) -> Tried {
    let lock = manager(url).lock_all([format!("{key}:a"), format!("{key}:b")]);
    let lease = lock.try_acquire().await.map_err(text)?;
    lease.extend(ms(600_000)).await.map_err(text)?;
    lease.release().await.map_err(text)
}

async fn fencing(url: &str, key: &str) -> Tried {
    let fence = format!("{key}:fence");
    let mut tokens = Vec::new();
    for number in 0..2 {
        // A new key for each token, because the first lease is not released.
        let lock = manager(url)
            .lock(format!("{key}:{number}"))
            .fencing(fence.as_str());
        tokens.push(lock.try_acquire().await.map_err(text)?.fencing_token());
    }
    if tokens[0].is_some() && tokens[0] < tokens[1] {
        Ok(())
    } else {
        Err(format!("{tokens:?}"))
    }
}

async fn waking(url: &str, server: &Server, key: &str) -> Tried {
    let awaited = format!("{key}:awaited");
    server.set(&awaited, "another holder");
    let lock = manager_with(url, Config::builder().retry_delay(ms(60_000))).lock(awaited.as_str());
    let free = async {
        tokio::time::sleep(ms(1_000)).await;
        server.del(&awaited);
        Stopwatch::start()
    };
    // A caller that is not notified retries once, at about 15 s: as late as leaves time for the reply within its 20 s.
    let (acquired, freed) = join(lock.acquire_within(ms(20_000)), free).await;
    drop(acquired.map_err(text)?);
    if freed.elapsed() < ms(11_000) {
        Ok(())
    } else {
        Err("not before the end of the pause".to_owned())
    }
}

/// Tests that a server that is old enough can grant a lease, and one that was just restarted cannot.
async fn restart_guard(url: &str, server: &Server, key: &str) -> Tried {
    const GUARD: u64 = 8;
    wait_until("the server is old enough", ms(60_000), || {
        server
            .info("uptime_in_seconds")
            .is_some_and(|uptime| uptime.parse::<u64>().unwrap() > GUARD + 1)
    });
    let config = Config::builder()
        .ttl(ms(6_000))
        .restart_guard(ms(1_000 * GUARD))
        .attempts(1);
    let manager = manager_with(url, config);
    drop(
        manager
            .lock(format!("{key}:old"))
            .try_acquire()
            .await
            .map_err(text)?,
    );
    loop {
        server.restart();
        let watch = Stopwatch::start();
        let is_young = || watch.elapsed() < ms(1_000 * (GUARD - 2));
        for number in 0.. {
            match manager
                .lock(format!("{key}:young:{number}"))
                .try_acquire()
                .await
            {
                _ if !is_young() => break,
                Ok(_) => return Err("a restart is not seen".to_owned()),
                Err(error) if error.to_string().contains("restart guard") => return Ok(()),
                // The connection is not open again yet.
                Err(_) => tokio::time::sleep(ms(20)).await,
            }
        }
        // On a busy machine the server was too old before the first reply. Restart it again.
    }
}
