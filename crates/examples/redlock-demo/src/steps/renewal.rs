//! Renewals keep a lease for longer than its ttl.

use redlock_tokio::Error;
use tokio::time::sleep;

use crate::demo::Demo;
use crate::nodes::Nodes;
use crate::output::{Step, check, format_ms};
use crate::settings::{Failure, ms};

pub(crate) async fn show(demo: &Demo) -> Result<(), Failure> {
    let step = Step::begin(
        "2. Renewal: a lease that outlives its ttl",
        &[
            "The ttl is 1 s: if the holder dies, the resource is free after that time. While the holder runs, it",
            "renews its lease every 300 ms. A rival tries to acquire the resource from time to time.",
        ],
    );
    let ttl = ms(1_000);
    let lock = demo.lock("renewal").ttl(ttl).auto_renew(ms(300));
    let renewed = demo.manager.stats().renewed;
    let lease = lock.acquire().await?;
    step.event(
        "holder",
        format_args!("acquired, valid for {}", format_ms(lease.valid_for())),
    );

    for round in 1..=4 {
        sleep(ms(800)).await;
        match lock.try_acquire().await {
            Err(Error::NotAcquired(failure)) if failure.is_taken() => {
                let left = format_ms(lease.valid_for());
                step.event(
                    "rival",
                    format_args!(
                        "{}; the holder's lease is valid for another {left}",
                        failure.reason
                    ),
                );
            }
            Err(error) => return Err(error.into()),
            Ok(_) => return Err("two leases on one resource".into()),
        }
        if let (2, Nodes::Memory(servers)) = (round, &demo.nodes) {
            servers[0].hang();
            servers[1].refuse(true);
            step.event(
                "nodes",
                format_args!("{} hangs, {} is down", servers[0].name(), servers[1].name()),
            );
        }
    }
    let renewed = demo.manager.stats().renewed - renewed;
    let held = step.elapsed();
    lease.release().await?;
    step.event("holder", format_args!("released after {renewed} renewals"));
    lock.acquire().await?.release().await?;
    step.event(
        "rival",
        "acquired the lease at the first attempt, and released it",
    );
    if let Nodes::Memory(servers) = &demo.nodes {
        servers[0].resume();
        servers[1].refuse(false);
    }

    let claim = match demo.nodes {
        Nodes::Memory(_) => {
            "the lease lasted for as long as it was needed; two bad nodes of five did no harm"
        }
        Nodes::Real(_) => "the lease lasted for as long as it was needed, and not longer",
    };
    check(held > ttl * 3 && renewed > 3, claim)
}
