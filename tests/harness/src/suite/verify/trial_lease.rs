//! `Manager::verify` acquires a trial lease, and finds servers that look suitable but cannot keep a lease.

use std::assert_matches;

use futures_util::future::join_all;
use redlock_driver::topology::{Finding, FindingKind, Severity, TopologyReport, Trial};
use redlock_driver::{Config, Manager, Operation};

use crate::harness::{
    Capabilities, Cluster, FakeServer, Server, bulk, may_own_servers, own_servers,
};
use crate::suite::support::{Adapter, eventually, ms, redlock, urls};

/// Long enough for a busy machine.
const LIMIT: std::time::Duration = ms(10_000);

fn single<R: Adapter>(url: String) -> Manager<R> {
    Manager::single(
        url,
        Config::builder().operation_timeout(LIMIT).build().unwrap(),
    )
    .unwrap()
}

async fn verify<R: Adapter>(url: String) -> TopologyReport {
    single::<R>(url).verify(LIMIT).await.unwrap()
}

fn names(report: &TopologyReport) -> Vec<(Severity, &'static str)> {
    report
        .findings
        .iter()
        .map(|finding| (finding.severity, finding.kind.name()))
        .collect()
}

fn find<'a>(report: &'a TopologyReport, name: &str) -> &'a Finding {
    let found = report
        .findings
        .iter()
        .find(|finding| finding.kind.name() == name);
    found.unwrap_or_else(|| panic!("no {name} in {:?}", report.findings))
}

/// The commands with which the server under test releases a lease without a script.
fn compare_commands() -> Vec<&'static str> {
    let there = Capabilities::detect(&Server::start());
    let all = [(there.delifeq, "delifeq"), (there.delex, "delex")];
    all.into_iter()
        .filter_map(|(there, name)| there.then_some(name))
        .collect()
}

/// A server with a user who has all rights but these, and the URL for that user.
fn without_rights(commands: &[&str]) -> (Server, String) {
    let rights: String = commands.iter().map(|name| format!(" -{name}")).collect();
    let user = format!("user locker on >hunter2 ~* +@all{rights}\n");
    let server = Server::builder().appendonly(true).config(&user).start();
    let url = format!("redis://locker:hunter2@{}/", server.address());
    (server, url)
}

/// Two servers without scripts and compare commands: one by its configuration, one by the rights of its user.
fn without_comparing() -> [(Server, String); 2] {
    let commands = [&["eval", "evalsha"], &compare_commands()[..]].concat();
    let lines: String = commands
        .iter()
        .map(|name| format!("rename-command {name} \"\"\n"))
        .collect();
    let renamed = Server::builder().appendonly(true).config(&lines).start();
    let url = renamed.url();
    [(renamed, url), without_rights(&commands)]
}

pub async fn server_without_scripts_and_compare_commands_is_an_error<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    for (_server, url) in without_comparing() {
        let report = verify::<R>(url).await;
        let finding = find(&report, "no-lease");
        assert_eq!(finding.severity, Severity::Error, "{finding}");
        let text = finding.to_string();
        assert!(
            text.contains("does not allow scripts") && text.contains("allow EVAL and EVALSHA"),
            "{text}"
        );
    }
}

/// Otherwise work would start, and then lose its lease at the end of the ttl.
pub async fn lease_that_could_not_be_released_is_not_acquired<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let servers = without_comparing();
    let locks = servers
        .each_ref()
        .map(|(_, url)| single::<R>(url.clone()).lock("job"));
    for ((server, _), lock) in servers.iter().zip(&locks) {
        for _ in 0..2 {
            let refused = lock.try_acquire().await.unwrap_err().to_string();
            assert!(refused.contains("does not allow scripts"), "{refused}");
            assert!(
                refused.contains("(remedy: allow EVAL and EVALSHA"),
                "{refused}"
            );
        }
        assert_eq!(server.keys(), [""; 0]);
    }
    // A right that is granted later applies at once.
    let [_, (server, _)] = &servers;
    redis::cmd("ACL")
        .arg(&["SETUSER", "locker", "+eval", "+evalsha"])
        .exec(&mut server.connection())
        .unwrap();
    let lease = locks[1].try_acquire().await.unwrap();
    lease.extend(ms(60_000)).await.unwrap();
    lease.release().await.unwrap();
    assert_eq!(server.keys(), [""; 0]);
}

pub async fn trial_lease_leaves_no_key<R: Adapter>() {
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = &servers[0];
    let manager = single::<R>(server.url());
    let lease = manager.lock("real").acquire().await.unwrap();
    let fenced = Trial::default().fencing(true);
    let plain = Trial::default();
    let checks = (0..20)
        .map(|number| manager.verify_with(LIMIT, if number % 2 == 0 { &plain } else { &fenced }));
    for report in join_all(checks).await {
        let report = report.unwrap();
        assert_eq!(
            names(&report)
                .iter()
                .filter(|(severity, _)| *severity == Severity::Error)
                .count(),
            0,
            "{report:?}"
        );
    }
    assert_eq!(server.keys(), ["real"]);
    assert!(lease.is_valid());
    lease.release().await.unwrap();
}

pub async fn trial_lease_that_cannot_be_released_expires_soon<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let (server, url) = without_rights(&[&["del"], &compare_commands()[..]].concat());
    let report = single::<R>(url).verify(ms(5_000)).await.unwrap();
    let finding = find(&report, "no-lease");
    assert_matches!(
        finding.kind,
        FindingKind::NoLease {
            operation: Operation::Release,
            ..
        },
        "{finding}"
    );
    assert_eq!(finding.severity, Severity::Error);
    eventually::<R>("its key is deleted", ms(15_000), || {
        server.keys().is_empty()
    })
    .await;
}

pub async fn trial_lease_uses_the_key_prefix<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let user = "user locker on >hunter2 ~lock:* +@all";
    let server = Server::builder()
        .appendonly(true)
        .config(&format!("{user}\n"))
        .start();
    let manager = single::<R>(format!("redis://locker:hunter2@{}/", server.address()));
    let report = manager.verify(LIMIT).await.unwrap();
    let finding = find(&report, "untried");
    assert_eq!(
        (finding.severity, report.worst()),
        (Severity::Warning, Some(Severity::Warning))
    );
    assert!(finding.to_string().contains("--key-prefix"), "{finding}");
    for trial in [Trial::default(), Trial::default().fencing(true)] {
        let report = manager
            .verify_with(LIMIT, &trial.key_prefix("lock:"))
            .await
            .unwrap();
        assert_eq!(names(&report), [(Severity::Warning, "young")]);
    }
    assert_eq!(server.keys(), [""; 0]);
}

pub async fn trial_with_fencing_on_independent_nodes<R: Adapter>() {
    crate::needs!(Info);
    if !may_own_servers() {
        return;
    }
    let durable = || Server::builder().appendonly(true).start();
    let nodes = [durable(), durable(), Server::start()];
    let manager = redlock::<R, _>(urls(&nodes), Config::default());
    let report = manager
        .verify_with(LIMIT, &Trial::default().fencing(true))
        .await
        .unwrap();
    let lossy: Vec<_> = report
        .findings
        .iter()
        .filter(|found| found.kind.name() == "may-lose-fencing")
        .collect();
    assert_eq!(lossy.len(), 1, "{report:?}");
    assert_eq!(lossy[0].nodes.concat(), nodes[2].address());
    assert!(nodes.iter().all(|node| node.keys().is_empty()));
}

pub async fn findings_are_the_same_in_both_protocols<R: Adapter>() {
    crate::needs!(Info);
    if !may_own_servers() {
        return;
    }
    let everysec = Server::builder()
        .appendonly(true)
        .arg("--appendfsync", "everysec")
        .start();
    let while_saving = Server::builder()
        .appendonly(true)
        .arg("--no-appendfsync-on-rewrite", "yes")
        .start();
    let nothing = Server::start();
    let snapshots = Server::start();
    snapshots.config_set("save", "3600 1");
    for (server, kind) in [
        (
            &everysec,
            FindingKind::ForgetsOnCrash {
                appendfsync: "everysec".to_owned(),
            },
        ),
        (&while_saving, FindingKind::ForgetsWhileSaving),
        (&nothing, FindingKind::ForgetsOnRestart { snapshots: false }),
        (
            &snapshots,
            FindingKind::ForgetsOnRestart { snapshots: true },
        ),
    ] {
        for protocol in ["resp2", "resp3"] {
            let report = verify::<R>(format!("{}?protocol={protocol}", server.url())).await;
            assert!(
                report.findings.iter().any(|finding| finding.kind == kind),
                "{protocol}: {report:?}"
            );
            assert_eq!(
                report.findings.len(),
                2,
                "the other finding is `young`: {report:?}"
            );
        }
    }
}

pub async fn single_shard_of_a_cluster_is_an_error<R: Adapter>() {
    crate::needs!(Administration);
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    for protocol in ["resp2", "resp3"] {
        let report = verify::<R>(format!("{}?protocol={protocol}", cluster.urls()[0])).await;
        assert_eq!(find(&report, "shard").severity, Severity::Error);
        let errors = names(&report)
            .iter()
            .filter(|(severity, _)| *severity == Severity::Error)
            .count();
        assert_eq!(errors, 1, "one fault is one finding: {report:?}");
    }
}

/// A server that replies to `INFO` like another kind of server.
fn like(server: &Server, info: &'static str) -> FakeServer {
    FakeServer::in_front_of(server, move |words| {
        (words[0] == "INFO").then(|| bulk(info))
    })
}

const DRAGONFLY: &str = "# Server\r\nredis_version:7.4.0\r\ndragonfly_version:df-v1.34.1\r\nredis_mode:standalone\r\n\
                         uptime_in_seconds:100000\r\n# Memory\r\nmaxmemory:1000000\r\nmaxmemory_policy:noeviction\r\n\
                         # Replication\r\nrole:master\r\nconnected_slaves:0\r\n";
const DRAGONFLY_REPLICA: &str = "# Server\r\nredis_version:7.4.0\r\ndragonfly_version:df-v1.34.1\r\n\
                                 uptime_in_seconds:100000\r\n# Replication\r\nrole:replica\r\n";
const KEYDB: &str = "# Server\r\nredis_version:6.3.4\r\nrun_id:5b3c\r\nuptime_in_seconds:100000\r\n\
                     # Persistence\r\naof_enabled:1\r\n# Replication\r\nrole:active-replica\r\n";

pub async fn replicas_of_other_servers_are_recognised<R: Adapter>() {
    crate::needs!(AllCommands);
    let Some(servers) = own_servers(1) else {
        return;
    };
    for (info, expected) in [
        (DRAGONFLY_REPLICA, "replica"),
        (KEYDB, "active-replication"),
    ] {
        let report = verify::<R>(like(&servers[0], info).url()).await;
        assert_eq!(find(&report, expected).severity, Severity::Error);
    }
    let report = verify::<R>(like(&servers[0], DRAGONFLY).url()).await;
    assert_eq!(names(&report), [(Severity::Warning, "may-forget")]);
}

/// Dragonfly has no `run_id`.
pub async fn unsupported_restart_guard_is_refused_with_the_reason<R: Adapter>() {
    crate::needs!(AllCommands);
    let Some(servers) = own_servers(1) else {
        return;
    };
    let server = like(&servers[0], DRAGONFLY);
    let config = Config::builder()
        .restart_guard(ms(60_000))
        .attempts(1)
        .operation_timeout(LIMIT)
        .build()
        .unwrap();
    let manager: Manager<R> = Manager::single(server.url(), config).unwrap();
    let refused = manager
        .lock("guarded")
        .acquire()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("no run_id") && refused.contains("leave restart_guard out"),
        "{refused}"
    );
    let report = manager.verify(LIMIT).await.unwrap();
    assert_eq!(
        names(&report),
        [
            (Severity::Error, "restart-guard-unsupported"),
            (Severity::Warning, "may-forget")
        ]
    );
}

/// Without a `run_id`, one server under two names is found by the keys that both have.
pub async fn nodes_that_share_keys_are_found<R: Adapter>() {
    crate::needs!(AllCommands);
    let Some(servers) = own_servers(2) else {
        return;
    };
    let nodes = [
        like(&servers[0], DRAGONFLY),
        like(&servers[0], DRAGONFLY),
        like(&servers[1], DRAGONFLY),
    ];
    let manager = redlock::<R, _>(nodes.each_ref().map(FakeServer::url), Config::default());
    let report = manager.verify(LIMIT).await.unwrap();
    let finding = find(&report, "shared-keys");
    assert_eq!(finding.severity, Severity::Error);
    assert!(
        nodes[..2]
            .iter()
            .any(|node| node.url().contains(&*finding.nodes[0])),
        "{finding}"
    );
}

pub async fn server_that_cannot_extend_leases_is_an_error<R: Adapter>() {
    crate::needs!(Users);
    if !may_own_servers() {
        return;
    }
    let (server, url) = without_rights(&["pexpire"]);
    let config = Config::builder().auto_renew(ms(10_000)).build().unwrap();
    let manager: Manager<R> = Manager::single(url, config).unwrap();
    let report = manager.verify(LIMIT).await.unwrap();
    if Capabilities::detect(&server).can_extend_without_scripts() {
        // `SET` with `IFEQ` needs no right to `PEXPIRE`.
        return assert_eq!(names(&report), [(Severity::Warning, "young")]);
    }
    let finding = find(&report, "no-lease");
    assert_eq!(finding.severity, Severity::Error);
    assert_matches!(
        finding.kind,
        FindingKind::NoLease {
            operation: Operation::Extend,
            ..
        },
        "{finding}"
    );
    assert_eq!(server.keys(), [""; 0]);
}
