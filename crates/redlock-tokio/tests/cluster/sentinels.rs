//! Sentinels that are far away, allow little, or get another primary.

use std::time::Duration;

use redis::cmd;
use redlock_tests::harness::{HANG_LIMIT, SentinelDeployment, Server, may_own_servers};
use redlock_tokio::{Config, LossReason, Manager, Renewal};

fn manager(url: &str) -> Manager {
    let config = Config::builder().ttl(3 * HANG_LIMIT).operation_timeout(HANG_LIMIT / 2);
    Manager::single(url, config.build().unwrap()).unwrap()
}

fn run(server: &Server, line: &str) {
    let (name, arguments) = line.split_once(' ').unwrap();
    cmd(name).arg(arguments.split(' ').collect::<Vec<_>>()).exec(&mut server.connection()).unwrap();
}

async fn missed_failovers(url: &str) -> Option<String> {
    let findings = manager(url).verify(HANG_LIMIT).await.unwrap().findings;
    findings.iter().find(|it| it.kind.name() == "misses-failovers").map(ToString::to_string)
}

#[tokio::test]
async fn distant_sentinels_with_a_password_are_reached_while_one_is_silent() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().passwords("secret", "secret").start();
    let (url, relays) = deployment.at_a_distance(Duration::from_millis(100));
    relays[0].black_hole_new(true);
    let manager = Manager::single(url.replace("://", "://:secret@"), Config::default()).unwrap();
    assert!(manager.lock("a").acquire_within(HANG_LIMIT).await.unwrap().is_valid());
}

#[tokio::test]
async fn login_is_tried_if_the_default_user_may_only_ping_and_verify_names_a_missing_right() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::start();
    run(&deployment.servers()[0], "ACL SETUSER locker on >secret ~* +@all");
    let (sentinel, url) = (deployment.sentinel(), deployment.url().replace("://", "://locker:secret@"));
    run(sentinel, "ACL SETUSER locker on >secret +sentinel|master +sentinel|get-master-addr-by-name");
    run(sentinel, "ACL SETUSER default -@all +ping +acl");

    manager(&url).lock("a").acquire().await.unwrap().release().await.unwrap();
    let finding = missed_failovers(&url).await.unwrap();
    assert!(finding.contains("NOPERM") && finding.contains("subscribe"), "{finding}");
    run(sentinel, "ACL SETUSER locker allchannels +subscribe");
    assert_eq!(missed_failovers(&url).await, None);
}

#[tokio::test]
async fn verify_reports_sentinels_that_the_url_lacks() {
    if !may_own_servers() {
        return;
    }
    let deployment = SentinelDeployment::builder().start();
    let url = format!("redis+sentinel://{}/{}", deployment.sentinel().address(), SentinelDeployment::SERVICE);
    let finding = missed_failovers(&url).await.unwrap();
    assert!(finding.contains("names 1 of 3 sentinels"), "{finding}");
    assert_eq!(missed_failovers(&deployment.url()).await, None);
}

/// The epoch begins at 0 again, and so is lower than the one that the client has seen.
#[tokio::test]
async fn holder_follows_a_sentinel_that_gets_another_primary() {
    if !may_own_servers() {
        return;
    }
    let (deployment, other, service) =
        (SentinelDeployment::start(), Server::start(), SentinelDeployment::SERVICE);
    deployment.promote();
    let lock = manager(&deployment.url()).lock("a").auto_renew(Renewal::from(Duration::from_millis(100)));
    let lease = lock.acquire().await.unwrap();
    run(deployment.sentinel(), &format!("SENTINEL REMOVE {service}"));
    run(deployment.sentinel(), &format!("SENTINEL MONITOR {service} 127.0.0.1 {} 1", other.port()));
    assert_eq!(tokio::time::timeout(HANG_LIMIT / 3, lease.lost()).await, Ok(LossReason::Refused));
}
