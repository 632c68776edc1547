//! Derives findings from the facts of the servers. Does no I/O.

mod failovers;
mod protections;
mod trials;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{CauseKind, Config, Problem};

use super::facts::{AOF_ENABLED, APPENDFSYNC, COPY_DELAY, Eviction, NodeFacts, Role, ServerFacts};
use super::finding::{Finding, FindingKind, Severity};
use super::trial::Tried;
use crate::redis::codec::{RUN_ID, UPTIME};
use crate::request::{Hazard, OffReason, Protection, QuorumTime};

/// Returns all findings: of each node, of each server, and of the nodes together.
///
/// `tried` has the result of the trial lease at each node, which had a fencing token if `fencing`
/// is true.
pub(super) fn check(
    nodes: &[NodeFacts],
    tried: &[Tried],
    config: &Config,
    fencing: bool,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    trials::check_leases(nodes, tried, config, &mut findings);
    for (node, tried) in nodes.iter().zip(tried) {
        check_transport(node, tried, config, &mut findings);
        failovers::check(node, config, &mut findings);
    }

    let servers = nodes
        .iter()
        .flat_map(|node| node.servers().map(move |server| (node, server)));
    for (node, (name, server)) in servers {
        let follows_replicas = config.follows_replicas() && node.can_await_replicas;
        check_server(name, server, config, follows_replicas, &mut findings);
        check_eviction(node, name, server, &mut findings);
        check_unread_settings(name, server, config, fencing, &mut findings);

        let may_lose_keys = server.eviction() != Eviction::Never || !forgets(server).is_empty();
        if fencing && may_lose_keys {
            let kind = FindingKind::MayLoseFencing;
            findings.push(Finding::at(name, Severity::Warning, kind));
        }
    }

    for (node, tried) in nodes.iter().zip(tried) {
        protections::check(node, tried, &mut findings);
    }

    // The nodes of Redlock must be independent of each other.
    if nodes.len() > 1 {
        let mut servers = Vec::new();
        for node in nodes {
            if let Ok(Some(server)) = &node.server {
                servers.push((&node.name, server));
            }
        }

        check_same_server(&servers, &mut findings);
        check_same_cluster(&servers, &mut findings);
        check_clocks(&servers, config, &mut findings);
        check_reply_times(nodes, &mut findings);
        trials::shared_keys(nodes, tried, &mut findings);
    }

    findings
}

/// Reports what a node's own check has found: of a user's transport, or of its sentinels. Also
/// warns if the node keeps keys for longer than the ttl.
fn check_transport(node: &NodeFacts, tried: &Tried, config: &Config, findings: &mut Vec<Finding>) {
    // Each of two clusters grants the same lease, whatever the trial lease has shown.
    if let Err(cause) = node.check.clone()
        && cause.problem() == Problem::OtherCluster
    {
        let kind = FindingKind::CheckFailed { cause };
        findings.push(Finding::at(&node.name, Severity::Error, kind));
        return;
    }

    let mut warn = |kind| findings.push(Finding::at(&node.name, Severity::Warning, kind));

    // If the trial lease has failed too, only that failure is reported.
    if let (Err(cause), Tried::Held) = (node.check.clone(), tried) {
        match node.server {
            // The node is not a Redis server.
            Ok(None) => warn(FindingKind::CheckFailed { cause }),
            // The check has run out of time, so it has no result to report.
            _ if cause.kind() == CauseKind::Timeout => {}
            // For a Redis server, the check asks its sentinels and replicas.
            _ => warn(FindingKind::MissesFailovers { cause }),
        }
    }

    let ttl = config.ttl().as_duration();
    let min_ttl = node.min_ttl;
    if ttl < min_ttl {
        warn(FindingKind::ShortTtl { ttl, min_ttl });
    }
}

/// Checks one server, without regard to the others. `follows_replicas` says that one replica
/// confirms each write, while there is one.
fn check_server(
    name: &Arc<str>,
    server: &ServerFacts,
    config: &Config,
    follows_replicas: bool,
    findings: &mut Vec<Finding>,
) {
    let mut add = |severity, kind| findings.push(Finding::at(name, severity, kind));

    if server.active_replication {
        add(Severity::Error, FindingKind::ActiveReplication);
    } else if server.role == Role::Replica {
        add(Severity::Error, FindingKind::Replica);
    }

    if server.shard {
        add(Severity::Error, FindingKind::Shard);
    }
    if !server.open_slots.is_empty() {
        let slots = server.open_slots.clone();
        add(Severity::Warning, FindingKind::OpenSlots { slots });
    }

    for kind in forgets(server) {
        add(Severity::Warning, kind);
    }

    // A replica that need not confirm a lock may be promoted without it.
    let replicas = server.replicas;
    let confirming = config.replicas();
    if server.role == Role::Primary && replicas > confirming.into() {
        match (follows_replicas, server.wait_refusal.clone()) {
            (true, None) => {}
            (true, Some(cause)) => add(Severity::Warning, FindingKind::CannotConfirm { cause }),
            (false, _) => {
                let kind = FindingKind::ForgetsOnFailover {
                    replicas,
                    confirming,
                };
                add(Severity::Warning, kind);
            }
        }
    }

    if config.restart_guard().is_some()
        && let Some(field) = [RUN_ID, UPTIME]
            .into_iter()
            .find(|field| !server.has(field))
    {
        add(
            Severity::Error,
            FindingKind::RestartGuardUnsupported { field },
        );
    }

    let ttl = config.ttl().as_duration();
    let uptime = server.uptime;
    // The uptime is the difference of two readings in whole seconds, so it may be almost one second
    // too long.
    if server.has(UPTIME) && uptime.saturating_sub(Duration::from_secs(1)) < ttl {
        add(Severity::Warning, FindingKind::Young { uptime, ttl });
    }
}

/// Reports a server that can evict keys, and whether it has done so. If it grants no lease, the trial
/// lease reports that.
fn check_eviction(
    node: &NodeFacts,
    name: &Arc<str>,
    server: &ServerFacts,
    findings: &mut Vec<Finding>,
) {
    if server.eviction() == Eviction::Never {
        return;
    }
    let mut add = |severity, kind| findings.push(Finding::at(name, severity, kind));

    let limited = server.eviction() == Eviction::Possible;
    let protection = node.protections.against(Hazard::Eviction);
    let severity = if limited && *protection == Protection::Off(OffReason::OwnConnections) {
        Severity::Error
    } else {
        Severity::Warning
    };
    let policy = server.maxmemory_policy.clone();
    add(severity, FindingKind::MayEvict { policy, limited });

    let keys = server.evicted_keys;
    if limited && keys > 0 {
        add(Severity::Warning, FindingKind::HasEvicted { keys });
    }
}

/// Reports the settings that the server has not told, if the caller has asked for what they decide.
fn check_unread_settings(
    name: &Arc<str>,
    server: &ServerFacts,
    config: &Config,
    fencing: bool,
    findings: &mut Vec<Finding>,
) {
    let mut settings = server.unread_settings.clone();
    settings.retain(|&setting| match setting {
        APPENDFSYNC => fencing,
        COPY_DELAY => config.replicas() > 0,
        _ => true,
    });

    if !settings.is_empty() {
        let kind = FindingKind::UnreadSettings { settings };
        findings.push(Finding::at(name, Severity::Warning, kind));
    }
}

/// The cases in which a server loses locks that it has granted.
fn forgets(server: &ServerFacts) -> Vec<FindingKind> {
    if !server.has(AOF_ENABLED) {
        return vec![FindingKind::MayForget];
    }
    if !server.appendonly {
        // A server that does not report its snapshots counts as one without them.
        let snapshots = server.snapshots.unwrap_or(false);
        return vec![FindingKind::ForgetsOnRestart { snapshots }];
    }

    let mut kinds = Vec::new();
    if let Some(appendfsync) = server.appendfsync.clone()
        && appendfsync != "always"
    {
        kinds.push(FindingKind::ForgetsOnCrash { appendfsync });
    }
    if server.no_appendfsync_on_rewrite {
        kinds.push(FindingKind::ForgetsWhileSaving);
    }
    if server.drops_transactions {
        kinds.push(FindingKind::DropsTransactions);
    }
    kinds
}

/// The name of a node, and the facts of its server.
type NamedServer<'a> = (&'a Arc<str>, &'a ServerFacts);

/// Finds nodes that are one server, by its run id.
fn check_same_server(servers: &[NamedServer<'_>], findings: &mut Vec<Finding>) {
    // Each start of a server has its own random run id. A server without one cannot be compared.
    let mut by_run: BTreeMap<&str, Vec<Arc<str>>> = BTreeMap::new();
    for (name, server) in servers {
        if !server.run_id.is_empty() {
            let names = by_run.entry(&server.run_id).or_default();
            names.push(Arc::clone(name));
        }
    }

    for nodes in by_run.into_values().filter(|nodes| nodes.len() > 1) {
        findings.push(Finding {
            severity: Severity::Error,
            nodes,
            kind: FindingKind::SameServer,
        });
    }
}

/// Finds nodes that are members of one Redis Cluster.
fn check_same_cluster(servers: &[NamedServer<'_>], findings: &mut Vec<Finding>) {
    // Two servers are in one cluster if their lists of members overlap. This is transitive, so the
    // first server of each cluster represents it.
    let mut seen: Vec<(&ServerFacts, Vec<Arc<str>>)> = Vec::new();
    for (name, server) in servers {
        match seen
            .iter_mut()
            .find(|(first, _)| !first.cluster.is_disjoint(&server.cluster))
        {
            Some((_, nodes)) => nodes.push(Arc::clone(name)),
            None => seen.push((server, vec![Arc::clone(name)])),
        }
    }

    for (_, nodes) in seen.into_iter().filter(|(_, nodes)| nodes.len() > 1) {
        findings.push(Finding {
            severity: Severity::Error,
            nodes,
            kind: FindingKind::SameCluster,
        });
    }
}

/// Warns if the slowest and the fastest clock differ by more than the drift allows for.
fn check_clocks(servers: &[NamedServer<'_>], config: &Config, findings: &mut Vec<Finding>) {
    // `clock` is the offset of a server's clock from ours. It is zero if it could not be read.
    let with_clock = servers.iter().filter(|(_, server)| !server.clock.is_zero());
    let slowest = with_clock.clone().min_by_key(|(_, server)| server.clock);
    let fastest = with_clock.max_by_key(|(_, server)| server.clock);
    let (Some((slow_name, slow)), Some((fast_name, fast))) = (slowest, fastest) else {
        return;
    };

    // The uncertainty of the measurement does not count as a difference.
    let uncertainty = (slow.round_trip + fast.round_trip) / 2;
    let by = (fast.clock - slow.clock).saturating_sub(uncertainty);

    let allowed = config.drift().drift(config.ttl());
    if by > allowed {
        findings.push(Finding {
            severity: Severity::Warning,
            nodes: vec![Arc::clone(slow_name), Arc::clone(fast_name)],
            kind: FindingKind::ClocksDiffer { by, allowed },
        });
    }
}

/// Reports the nodes that are much slower than the majority.
fn check_reply_times(nodes: &[NodeFacts], findings: &mut Vec<Finding>) {
    let Some(quorum_time) = QuorumTime::of(nodes.iter().map(|node| node.reply_time)) else {
        return;
    };

    for node in nodes {
        if let Some(time) = node.reply_time
            && quorum_time.is_slow(time)
        {
            let kind = FindingKind::SlowNode {
                reply_time: time.duration(),
                majority_time: quorum_time.duration(),
            };
            findings.push(Finding::at(&node.name, Severity::Warning, kind));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use redlock_core::{Cause, CauseKind, Operation};

    use super::*;
    use crate::request::Protections;

    fn sound(name: &str) -> NodeFacts {
        let server = ServerFacts {
            run_id: format!("run of {name}"),
            version: "redis 7.0.15".to_owned(),
            uptime: Duration::from_secs(1_000),
            appendonly: true,
            maxmemory_policy: "noeviction".to_owned(),
            clock: Duration::from_secs(1_000_000),
            ..ServerFacts::default()
        };
        NodeFacts::of_server(name, Ok(Some(server)))
    }

    fn change(node: &mut NodeFacts, change: impl FnOnce(&mut ServerFacts)) {
        change(node.server.as_mut().unwrap().as_mut().unwrap());
    }

    fn found(nodes: &[NodeFacts]) -> Vec<(Severity, String)> {
        found_with(nodes, &Config::default())
    }

    fn found_with(nodes: &[NodeFacts], config: &Config) -> Vec<(Severity, String)> {
        // A server that does not reply cannot hold a lease.
        let tried = nodes.iter().map(|node| match &node.server {
            Ok(_) => Tried::Held,
            Err(cause) => Tried::Failed(Operation::Acquire, cause.clone()),
        });
        let findings = check(nodes, &tried.collect::<Vec<_>>(), config, false);
        findings
            .iter()
            .map(|finding| (finding.severity, finding.to_string()))
            .collect()
    }

    #[test]
    fn suitable_servers_have_no_findings() {
        assert_eq!(found(&["a", "b", "c"].map(sound)), []);
        assert_eq!(found(&[sound("a")]), []);
        let memory = NodeFacts::of_server("memory", Ok(None));
        assert_eq!(found(&[memory]), []);
    }

    #[test]
    fn what_a_transport_reports_is_a_warning() {
        let mut node = NodeFacts::of_server("a", Ok(None));
        node.check = Err(Cause::with_detail(
            CauseKind::Server,
            "version 3.5.0 loses data",
        ));
        node.min_ttl = Duration::from_secs(60);
        assert_eq!(
            found(std::slice::from_ref(&node)),
            [
                "node a: has a problem: server error: version 3.5.0 loses data; see the documentation of its transport",
                "node a: keeps keys for at least 60s, longer than the ttl of 30s; choose a longer ttl, or accept that a \
                 resource stays locked for longer after a crash of its holder",
            ]
            .map(|text| (Severity::Warning, text.to_owned()))
        );
        let cause = Cause::new(CauseKind::Unreachable);
        let tried = [Tried::Failed(Operation::Acquire, cause)];
        node.min_ttl = Duration::ZERO;
        let findings = check(&[node], &tried, &Config::default(), false);
        assert_matches!(
            &findings[..],
            [Finding {
                kind: FindingKind::NoLease { .. },
                ..
            }],
            "{findings:?}"
        );
    }

    #[test]
    fn nodes_that_lose_data_may_lose_fencing_counters() {
        let lossy: [fn(&mut ServerFacts); 4] = [
            |server| server.appendonly = false,
            |server| server.appendfsync = Some("everysec".into()),
            |server| server.maxmemory_policy = "allkeys-lru".into(),
            |server| server.missing = vec![AOF_ENABLED],
        ];
        let count = |node: &NodeFacts, fencing| {
            let findings = check(
                std::slice::from_ref(node),
                &[Tried::Held],
                &Config::default(),
                fencing,
            );
            findings
                .iter()
                .filter(|finding| finding.kind == FindingKind::MayLoseFencing)
                .count()
        };
        assert_eq!(count(&sound("a"), true), 0);
        for loses in lossy {
            let mut node = sound("a");
            change(&mut node, loses);
            assert_eq!([count(&node, true), count(&node, false)], [1, 0]);
        }
    }

    #[test]
    fn each_problem_is_found() {
        type Mistake = fn(&mut [NodeFacts; 3]);
        let cases: [(Mistake, Severity, &str); 15] = [
            (
                |nodes| {
                    change(&mut nodes[1], |server| {
                        server.appendfsync = Some("everysec".into());
                    });
                },
                Severity::Warning,
                "node b: forgets its last locks in a crash or power cut (appendfsync everysec)",
            ),
            (
                |nodes| change(&mut nodes[1], |server| server.role = Role::Replica),
                Severity::Error,
                "node b: is a replica; name its primary",
            ),
            (
                |nodes| {
                    change(&mut nodes[1], |server| {
                        server.role = Role::Replica;
                        server.active_replication = true;
                    });
                },
                Severity::Error,
                "node b: takes writes while it replicates another server, so that both can grant the same lock",
            ),
            (
                |nodes| change(&mut nodes[1], |server| server.shard = true),
                Severity::Error,
                "node b: is one shard of a Redis Cluster, and refuses locks that belong to another shard",
            ),
            (
                |nodes| {
                    change(&mut nodes[1], |server| {
                        server.no_appendfsync_on_rewrite = true;
                    });
                },
                Severity::Warning,
                "node b: forgets its last locks in a crash or power cut while it saves",
            ),
            (
                |nodes| change(&mut nodes[1], |server| server.missing = vec![AOF_ENABLED]),
                Severity::Warning,
                "node b: does not say whether it forgets locks when it restarts",
            ),
            (
                |nodes| change(&mut nodes[1], |server| server.appendonly = false),
                Severity::Warning,
                "node b: forgets all locks when it restarts",
            ),
            (
                |nodes| change(&mut nodes[2], |server| server.run_id = "run of a".into()),
                Severity::Error,
                "nodes a, c: are one and the same server; name each server once",
            ),
            (
                |nodes| {
                    change(&mut nodes[0], |server| {
                        server.cluster = ["1".into(), "2".into()].into();
                    });
                    change(&mut nodes[1], |server| server.cluster = ["2".into()].into());
                },
                Severity::Error,
                "nodes a, b: are parts of one Redis Cluster",
            ),
            (
                |nodes| {
                    change(&mut nodes[0], |server| {
                        server.maxmemory_policy = "allkeys-lru".into();
                        server.maxmemory = 1;
                    });
                    let off = |_| Protection::Off(OffReason::OwnConnections);
                    nodes[0].protections = Protections::from_fn(off);
                },
                Severity::Error,
                "node a: may evict locks (maxmemory-policy allkeys-lru)",
            ),
            (
                |nodes| {
                    change(&mut nodes[0], |server| {
                        server.maxmemory_policy = "volatile-ttl".into();
                    });
                },
                Severity::Warning,
                "node a: would evict locks",
            ),
            (
                |nodes| {
                    change(&mut nodes[0], |server| {
                        server.appendonly = false;
                        server.snapshots = Some(false);
                    });
                },
                Severity::Warning,
                "node a: forgets all locks",
            ),
            (
                |nodes| {
                    change(&mut nodes[0], |server| {
                        server.clock += Duration::from_secs(1);
                    });
                },
                Severity::Warning,
                "nodes b, a: have clocks that differ by 1s, where the drift allows for 302ms",
            ),
            (
                |nodes| {
                    change(&mut nodes[0], |server| {
                        server.uptime = Duration::from_secs(3);
                    });
                },
                Severity::Warning,
                "node a: was started 3s ago, less than the ttl of 30s",
            ),
            (
                |nodes| nodes[0].server = Err(Cause::new(CauseKind::Unreachable)),
                Severity::Warning,
                "node a: cannot be used: unreachable; check that the server runs",
            ),
        ];
        for (mistake, severity, text) in cases {
            let mut nodes = ["a", "b", "c"].map(sound);
            mistake(&mut nodes);
            let found = found(&nodes);
            assert_eq!(found.len(), 1, "{found:?}");
            assert_eq!(found[0].0, severity, "{found:?}");
            assert!(found[0].1.starts_with(text), "{found:?}");
        }
    }

    #[test]
    fn missing_fields_matter_only_with_a_restart_guard() {
        let mut dragonfly = sound("a");
        change(&mut dragonfly, |server| {
            server.run_id.clear();
            server.uptime = Duration::ZERO;
            server.missing = vec![RUN_ID, UPTIME];
        });
        let nodes = [dragonfly, sound("b"), sound("c")];
        assert_eq!(found(&nodes), []);
        let guarded = Config::builder()
            .restart_guard(Duration::from_secs(60))
            .build()
            .unwrap();
        let found = found_with(&nodes, &guarded);
        assert_eq!((found.len(), found[0].0), (1, Severity::Error), "{found:?}");
        assert!(
            found[0]
                .1
                .starts_with("node a: never gets a vote: restart_guard needs the field run_id")
        );
    }

    #[test]
    fn too_few_reachable_nodes_are_an_error() {
        let mut nodes = ["a", "b", "c"].map(sound);
        nodes[0].server = Err(Cause::new(CauseKind::Unreachable));
        nodes[1].server = Err(Cause::new(CauseKind::Timeout));
        assert!(
            found(&nodes)
                .iter()
                .all(|(severity, _)| *severity == Severity::Error)
        );
    }

    #[test]
    fn unknown_clock_is_not_compared() {
        let mut nodes = ["a", "b", "c"].map(sound);
        change(&mut nodes[0], |server| server.clock = Duration::ZERO);
        assert_eq!(found(&nodes), []);
    }

    #[test]
    fn slow_reply_does_not_count_as_a_wrong_clock() {
        let mut nodes = ["a", "b", "c"].map(sound);
        change(&mut nodes[0], |server| {
            server.clock += Duration::from_secs(1);
            server.round_trip = Duration::from_secs(2);
        });
        assert_eq!(found(&nodes), []);
    }
}
