//! Finds the settings and states with which a failover costs leases. Does no I/O.

use std::time::Duration;

use redlock_core::Config;

use crate::api::verify::facts::{NodeFacts, Role, ServerFacts};
use crate::api::verify::finding::{Finding, FindingKind, Severity};
use crate::request::{Hazard, Protection};

/// Warns of replicas that lack locks, and of failovers that a client can miss or that take longer
/// than a lease lasts.
pub(super) fn check(node: &NodeFacts, config: &Config, findings: &mut Vec<Finding>) {
    let ttl = config.ttl().as_duration();
    // An outage may begin just before a renewal, when two thirds of the ttl are left.
    let outlasts = |outage: Duration| outage.saturating_add(RECOVERY) > ttl / 3 * 2;

    // A replica that lags matters only if sentinels may promote it, or writes wait for it.
    // Otherwise it is a backup, or is in a cluster, whose `CLUSTER FAILOVER` lets it catch up. Only
    // a node with sentinels has their setting `down_after`.
    let has_sentinels = node.down_after.is_some();
    let relies_on_replicas = has_sentinels || config.replicas() > 0;

    for (name, server) in node.servers() {
        let mut warn = |kind| findings.push(Finding::at(name, Severity::Warning, kind));

        if node.has_plain_url && server.is_monitored {
            warn(FindingKind::UnusedSentinels);
        }

        // With `replicas` set, a primary without them grants nothing. Other findings name a server
        // whose replicas confirm nothing.
        let goes_on_alone = config.follows_replicas() && server.wait_refusal.is_none();
        if node.has_plain_url && server.replicas > 0 && goes_on_alone {
            warn(FindingKind::FailoverByAddress);
        }

        // With another sign of a replica, the protection is off and has a finding of its own.
        let is_off = matches!(
            node.protections.against(Hazard::Failover),
            Protection::Off(_)
        );
        let is_lone_primary = server.role == Role::Primary && server.replicas == 0;
        if is_lone_primary && server.has_backlog && !is_off {
            warn(FindingKind::BacklogWithoutReplica);
        }

        let waits_for_replicas = goes_on_alone || config.replicas() > 0;
        if server.delays_replication && waits_for_replicas && node.can_await_replicas {
            warn(FindingKind::DelayedReplication);
        }

        let mut replicas = server.replicas_behind.clone();
        replicas.retain(|address| may_be_promoted(node, server, address));
        if relies_on_replicas && !replicas.is_empty() {
            warn(FindingKind::ReplicaNotInSync { replicas });
        }

        if config.replicas() > 0
            && let Some(delay) = server.copy_delay
            && outlasts(delay)
        {
            warn(FindingKind::SlowCopy { delay, ttl });
        }

        // A member of a cluster pings another when it has not heard of it for half of the timeout,
        // and waits the whole for the reply.
        let by_cluster = server.node_timeout.map(|time| time.saturating_mul(3) / 2);
        if server.replicas > 0
            && let Some(detection) = node.down_after.or(by_cluster)
            && outlasts(detection)
        {
            warn(FindingKind::SlowDetection { detection, ttl });
        }
    }
}

/// Returns whether a failover could promote the replica at this address.
fn may_be_promoted(node: &NodeFacts, server: &ServerFacts, address: &str) -> bool {
    let listed = &node.replica_priorities;
    if let Some(priority) = listed.get(address) {
        return *priority > 0;
    }

    // Sentinels find a new replica within 10 s, and cannot promote it until then. Unless the server
    // has more replicas than they list, they know this one by another name.
    let has_just_joined = !listed.is_empty() && server.replicas > listed.len() as u64;
    !has_just_joined
}

/// How long an election or a small copy takes, and a client to find the server then.
const RECOVERY: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn found(
        server: ServerFacts,
        down_after: Option<u64>,
        ttl: u64,
        replicas: u32,
    ) -> Vec<&'static str> {
        let mut node = NodeFacts::of_server(
            "a",
            Ok(Some(ServerFacts {
                replicas: 2,
                ..server
            })),
        );
        node.down_after = down_after.map(Duration::from_secs);
        let config = Config::builder()
            .ttl(Duration::from_secs(ttl))
            .replicas(replicas)
            .build()
            .unwrap();
        let mut findings = Vec::new();
        check(&node, &config, &mut findings);
        findings.iter().map(|finding| finding.kind.name()).collect()
    }

    #[test]
    fn plain_url_matters_with_sentinels_or_with_replicas_that_may_be_left_out() {
        let found = |has_plain_url, is_monitored, replicas, config: &Config| {
            let server = ServerFacts {
                is_monitored,
                replicas,
                ..ServerFacts::default()
            };
            let mut node = NodeFacts::of_server("a", Ok(Some(server)));
            node.has_plain_url = has_plain_url;

            let mut findings = Vec::new();
            check(&node, config, &mut findings);
            findings.iter().map(|it| it.kind.name()).collect::<Vec<_>>()
        };
        let default = Config::builder().build().unwrap();
        let strict = Config::builder().replicas(1).build().unwrap();

        assert_eq!(found(true, true, 0, &default), ["unused-sentinels"]);
        assert_eq!(found(true, false, 1, &default), ["failover-by-address"]);
        assert!(found(true, false, 0, &default).is_empty());
        assert!(found(true, false, 1, &strict).is_empty());
        assert!(found(false, true, 1, &default).is_empty());
    }

    #[test]
    fn default_detection_outlasts_the_default_ttl() {
        let member = || ServerFacts {
            node_timeout: Some(Duration::from_secs(15)),
            ..ServerFacts::default()
        };
        assert_eq!(found(member(), None, 30, 0), ["slow-detection"]);
        assert_eq!(
            found(ServerFacts::default(), Some(30), 30, 0),
            ["slow-detection"]
        );
        assert!(found(member(), None, 40, 0).is_empty());
        assert!(found(ServerFacts::default(), Some(5), 30, 0).is_empty());
    }

    #[test]
    fn default_delay_of_a_copy_matters_with_replicas_and_a_short_ttl() {
        let server = || ServerFacts {
            copy_delay: Some(Duration::from_secs(5)),
            ..ServerFacts::default()
        };
        assert_eq!(found(server(), None, 10, 1), ["slow-copy"]);
        assert!(found(server(), None, 30, 1).is_empty());
        assert!(found(server(), None, 10, 0).is_empty());
    }

    #[test]
    fn replica_that_is_behind_matters_unless_it_is_a_backup() {
        let server = || ServerFacts {
            replicas_behind: vec!["b:1".into()],
            ..ServerFacts::default()
        };
        assert_eq!(
            [
                found(server(), Some(5), 30, 0),
                found(server(), None, 30, 1)
            ],
            [["replica-not-in-sync"]; 2]
        );
        assert!(found(server(), None, 30, 0).is_empty());
    }
}
