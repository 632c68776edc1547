//! `Manager::verify` finds nodes that are unsuitable for leases.

use std::assert_matches;

use redlock_driver::topology::{Finding, FindingKind, Severity, TopologyReport};
use redlock_driver::{Config, Hazard, Manager};

use crate::harness::{
    Cluster, Commands, FakeServer, HANG_LIMIT, Refusal, Server, Service, may_own_servers,
    unused_address,
};
use crate::suite::support::{Adapter, by_deadline, long_timeouts, ms, redlock, urls};

fn kinds(report: &TopologyReport) -> Vec<&FindingKind> {
    report
        .findings
        .iter()
        .map(|finding| &finding.kind)
        .collect()
}

fn durable() -> Server {
    Server::builder().appendonly(true).start()
}

pub async fn suitable_nodes_have_no_findings<R: Adapter>() {
    crate::needs!(Info);
    if !may_own_servers() {
        return;
    }
    let nodes = [durable(), durable(), durable()];
    // A node counts as young for the time of the ttl, plus 1 s because `INFO` rounds its uptime.
    crate::suite::support::sleep::<R>(ms(2_200)).await;
    let config = Config::builder()
        .ttl(ms(1_000))
        .drift_factor(0.5)
        .build()
        .unwrap();
    let mut report = redlock::<R, _>(urls(&nodes), config)
        .verify(HANG_LIMIT)
        .await
        .unwrap();

    // On a busy machine, connecting can take longer than the timeout of so short a ttl.
    report
        .findings
        .retain(|finding| !matches!(finding.kind, FindingKind::SlowConnection { .. }));
    assert_eq!(report.findings, []);
    assert_eq!(report.worst(), None);
    for (facts, node) in report.nodes.iter().zip(&nodes) {
        let server = facts.server.as_ref().unwrap().as_ref().unwrap();
        assert_eq!(node.info("run_id").as_deref(), Some(server.run_id.as_str()));
        assert!(server.version.contains(' '), "{}", server.version);
        assert!(server.appendonly);
    }
}

/// The same server by name and by address.
pub async fn server_with_two_names_is_found<R: Adapter>() {
    crate::needs!(Info);
    if !may_own_servers() {
        return;
    }
    let nodes = [durable(), durable()];
    let by_name = format!("redis://localhost:{}", nodes[0].port());
    let all = [nodes[0].url(), by_name, nodes[1].url()];
    let report = redlock::<R, _>(all, Config::default())
        .verify(HANG_LIMIT)
        .await
        .unwrap();
    assert_eq!(report.worst(), Some(Severity::Error));
    let finding = report
        .findings
        .iter()
        .find(|finding| finding.kind == FindingKind::SameServer)
        .unwrap();
    let names: Vec<&str> = finding.nodes.iter().map(AsRef::as_ref).collect();
    assert_eq!(
        names,
        [
            nodes[0].address(),
            &format!("localhost:{}", nodes[0].port())
        ]
    );
}

/// The primaries of one cluster are not independent: they fail over together.
pub async fn shards_of_one_cluster_are_found<R: Adapter>() {
    crate::needs!(Info, Administration);
    if !may_own_servers() {
        return;
    }
    let cluster = Cluster::start();
    let shards = cluster.shards();

    let report = redlock::<R, _>(urls(shards), Config::default())
        .verify(HANG_LIMIT)
        .await
        .unwrap();
    assert_eq!(report.worst(), Some(Severity::Error));
    let finding = report
        .findings
        .iter()
        .find(|finding| finding.kind == FindingKind::SameCluster)
        .unwrap();
    let names: Vec<&str> = finding.nodes.iter().map(AsRef::as_ref).collect();
    assert_eq!(
        names,
        shards
            .iter()
            .map(|shard| shard.address())
            .collect::<Vec<_>>()
    );
    // The error of an acquire explains it too.
    let lock = redlock::<R, _>(urls(shards), long_timeouts().build().unwrap()).lock("elsewhere");
    let text = lock.try_acquire().await.unwrap_err().to_string();
    assert!(
        text.contains("MOVED") && text.contains("redis+cluster://127.0.0.1:"),
        "{text}"
    );
}

pub async fn clock_difference_is_found<R: Adapter>() {
    crate::needs!(Info);
    if !may_own_servers() {
        return;
    }
    let (nodes, ahead) = (
        [durable(), durable()],
        FakeServer::with_clock_ahead(ms(5_000)),
    );
    let all = [nodes[0].url(), nodes[1].url(), ahead.url()];
    let report = redlock::<R, _>(all, Config::default())
        .verify(HANG_LIMIT)
        .await
        .unwrap();
    let differ = |finding: &&Finding| matches!(finding.kind, FindingKind::ClocksDiffer { .. });
    let finding = report.findings.iter().find(differ).unwrap();
    assert_eq!(finding.severity, Severity::Warning);
    assert!(ahead.url().contains(&*finding.nodes[1]), "{finding}");
    let FindingKind::ClocksDiffer { by, allowed } = finding.kind else {
        unreachable!()
    };
    assert_eq!(allowed, ms(302));
    assert!(by > ms(3_000) && by < ms(5_500), "{by:?}");
}

/// Envoy replies to `INFO` and `TIME` itself.
pub async fn info_from_a_proxy_is_ignored<R: Adapter>() {
    crate::needs!(Info);
    static PROXY: Service = Service {
        name: "a proxy",
        source: "",
        refuses: &[(
            Commands::These(&["TIME"]),
            Refusal::Error("ERR unknown command"),
        )],
        info: &["cluster_enabled:1"],
        proxy: true,
        ..Service::REDIS
    };
    if !may_own_servers() {
        return;
    }
    let nodes = [durable(), durable(), durable()];
    let proxy = PROXY.start(nodes[0].address());
    let all = [proxy.url(), nodes[1].url(), nodes[2].url()];
    let report = redlock::<R, _>(all, Config::default())
        .verify(HANG_LIMIT)
        .await
        .unwrap();
    let strange = |kind: &&FindingKind| !matches!(kind, FindingKind::Young { .. });
    assert_eq!(kinds(&report).into_iter().find(strange), None);
}

pub async fn eviction_missing_persistence_and_replicas_are_found<R: Adapter>() {
    crate::needs!(Info);
    if !may_own_servers() {
        return;
    }
    let evicting = Server::builder()
        .appendonly(true)
        .arg("--maxmemory", "100mb")
        .start();
    evicting.config_set("maxmemory-policy", "allkeys-lru");
    let forgetful = Server::start();
    let replica = durable();
    let (host, port) = ("127.0.0.1", evicting.port().to_string());
    redis::cmd("REPLICAOF")
        .arg(host)
        .arg(port)
        .exec(&mut replica.connection())
        .unwrap();
    let config = Config::default();

    let report = redlock::<R, _>(urls(&[evicting, forgetful, replica]), config)
        .verify(HANG_LIMIT)
        .await
        .unwrap();
    let kinds = kinds(&report);
    assert_eq!(kinds[0], &FindingKind::Replica);
    let may_evict = |it: &&Finding| matches!(it.kind, FindingKind::MayEvict { limited: true, .. });
    let may_evict = report.findings.iter().find(may_evict).unwrap();
    assert_eq!(may_evict.severity, Severity::Warning);
    assert!(
        kinds.contains(&&FindingKind::ForgetsOnRestart { snapshots: false }),
        "{kinds:?}"
    );
    assert_eq!(
        kinds
            .iter()
            .filter(|kind| matches!(kind, FindingKind::Young { .. }))
            .count(),
        3
    );
}

pub async fn silent_nodes_are_reported_by_the_deadline<R: Adapter>() {
    crate::needs!(Users, Info);
    if !may_own_servers() {
        return;
    }
    let (healthy, frozen) = (durable(), durable());
    frozen.freeze();
    let gone = format!("redis://{}", unused_address());
    let manager = redlock::<R, _>([healthy.url(), frozen.url(), gone], Config::default());
    let limit = ms(2_000);
    let report = by_deadline::<R, _>(limit, manager.verify(limit))
        .await
        .0
        .unwrap();
    let unreachable: Vec<_> = report
        .findings
        .iter()
        .filter(|finding| matches!(finding.kind, FindingKind::Unreachable { .. }))
        .collect();
    assert_eq!(unreachable.len(), 2);
    assert!(
        unreachable
            .iter()
            .all(|finding| finding.severity == Severity::Error),
        "one of three is no quorum"
    );

    // A user who may acquire leases, but has no right to `INFO`.
    let rights = ["+set", "+evalsha", "+eval", "+get", "+del", "+pexpire"];
    let user = [&["SETUSER", "poor", "on", ">secret", "~*"][..], &rights].concat();
    redis::cmd("ACL")
        .arg(&user)
        .exec(&mut healthy.connection())
        .unwrap();
    let url = format!("redis://poor:secret@{}/", healthy.address());
    let manager: Manager<R> = Manager::single(url, Config::default()).unwrap();
    let report = manager.verify(HANG_LIMIT).await.unwrap();
    assert_matches!(
        kinds(&report)[..],
        [
            FindingKind::Unchecked { .. },
            FindingKind::Unprotected {
                hazard: Hazard::Failover,
                ..
            },
            FindingKind::Unprotected {
                hazard: Hazard::Eviction,
                ..
            },
        ],
        "{report:?}"
    );
    assert_eq!(report.worst(), Some(Severity::Warning));
}
