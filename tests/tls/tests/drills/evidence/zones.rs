//! A zone with the primary, one sentinel and a holder is cut off.
//!
//! All that is in a zone logs in as the user of that zone. For the cut, each server disables the user of the other zone.

use std::time::Duration;

use redlock_tests::harness::{HANG_LIMIT, SentinelDeployment, Server, ServerBuilder};
use redlock_tokio::{Manager, Renewal};
use tokio::time::sleep;

use super::{deployment, runtime};
use crate::access::run;
use crate::form::{config_with_short_ttl, is_long};
use crate::repeated::side_by_side;
use crate::rounds;

#[test]
fn holder_beside_the_old_primary_loses_its_lease_within_its_ttl() {
    let rounds: Vec<_> = (0..rounds(30) as u64).collect();
    rounds
        .chunks(3)
        .for_each(|rounds| drop(side_by_side(rounds, |round| play(*round))));
}

fn play(round: u64) {
    let users = |it: ServerBuilder| it.config("user a on >a ~* &* +@all\nuser b on >b ~* &* +@all");
    let servers = deployment()
        .passwords("secret", "secret")
        .servers(users)
        .sentinels(users);
    let servers = if is_long() {
        servers
    } else {
        servers.down_after(Duration::from_secs(6))
    }
    .start();
    let each = |all: &[Server], line: &str| {
        for (number, server) in all.iter().enumerate() {
            let [own, other] = if number == 0 { ["a", "b"] } else { ["b", "a"] };
            run::<()>(server, &line.replace("OWN", own).replace("OTHER", other));
        }
    };
    let everywhere = |line| [servers.all_servers(), servers.sentinels()].map(|all| each(all, line));
    each(servers.all_servers(), "CONFIG SET masteruser OWN");
    each(servers.all_servers(), "CONFIG SET masterauth OWN");
    each(
        servers.sentinels(),
        &format!(
            "SENTINEL SET {} auth-user OWN auth-pass OWN",
            SentinelDeployment::SERVICE
        ),
    );
    each(servers.sentinels(), "SENTINEL CONFIG SET sentinel-user OWN");
    each(servers.sentinels(), "SENTINEL CONFIG SET sentinel-pass OWN");
    everywhere("CLIENT KILL USER default");
    servers.wait_until_ready();

    let (config, ttl) = config_with_short_ttl();
    let lock = |login| {
        let manager = Manager::single(
            servers.url().replace("://", login),
            config.clone().build().unwrap(),
        );
        manager
            .unwrap()
            .lock("job")
            .fencing("counter")
            .auto_renew(Renewal::ThirdOfTtl)
    };
    runtime().block_on(async {
        let first = lock("://a:a@").acquire_within(HANG_LIMIT).await.unwrap();
        // The cut comes at another time between two renewals in each round.
        sleep(Duration::from_millis(500 + 333 * round)).await;
        everywhere("ACL SETUSER OTHER off");
        everywhere("CLIENT KILL USER OTHER");
        sleep(ttl).await;
        assert!(!first.is_valid(), "round {round}");
        assert!(
            lock("://a:a@").try_acquire().await.is_err(),
            "round {round}: a new process has a lease"
        );
        // After an election without a winner, sentinels with their defaults wait for six minutes.
        let second = lock("://b:b@")
            .acquire_within(8 * HANG_LIMIT)
            .await
            .unwrap();
        assert!(
            second.fencing_token() > first.fencing_token(),
            "round {round}"
        );
    });
}
