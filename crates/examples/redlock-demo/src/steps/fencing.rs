//! A resource that checks fencing tokens rejects a write by an earlier holder.

use redlock_tokio::{FencingToken, Renewal};
use tokio::time::sleep;

use crate::demo::Demo;
use crate::output::{Step, check};
use crate::settings::{Failure, ms};

pub(crate) async fn show(demo: &Demo) -> Result<(), Failure> {
    let step = Step::begin(
        "6. Fencing: a stale writer",
        &[
            "A process can be paused after it has checked its lease and before it writes, for longer than the ttl.",
            "No lock can prevent that, but the resource can: each holder gets a higher number than the one before",
            "(its fencing token), and the resource refuses a write whose number is lower than the last one.",
        ],
    );
    if demo.nodes.count() > 1 {
        step.event(
            "nodes",
            "each has a counter; the token is the number that a majority gives",
        );
    }
    let lock = demo
        .lock("guarded")
        .ttl(ms(300))
        .auto_renew(Renewal::Off) // a paused process renews nothing
        .fencing(demo.key("guarded-fence"));
    let mut resource = Resource::default();

    let first = lock.acquire().await?;
    let first_token = first.fencing_token().ok_or("no fencing token")?;
    let valid = first.is_valid();
    step.event(
        "first",
        format_args!("acquired with token {first_token}; valid: {valid}; paused"),
    );
    let second = lock.acquire_within(ms(5_000)).await?;
    let second_token = second.fencing_token().ok_or("no fencing token")?;
    step.event(
        "second",
        format_args!("acquired with token {second_token}, because the first lease has expired"),
    );
    step.event("second", resource.write("second", second_token));
    second.release().await?;
    sleep(ms(50)).await;
    step.event(
        "first",
        format_args!("continues; {}", resource.write("first", first_token)),
    );

    check(
        resource.unguarded == "first" && resource.guarded == "second" && second_token > first_token,
        "a resource without this check has the old holder's value; the one with the check has kept the newer value",
    )
}

/// A resource that checks fencing tokens (`guarded`), and one that does not (`unguarded`).
#[derive(Default)]
struct Resource {
    guarded: &'static str,
    highest: Option<FencingToken>,
    unguarded: &'static str,
}

impl Resource {
    fn write(&mut self, value: &'static str, token: FencingToken) -> String {
        self.unguarded = value;
        // `None` is lower than any token, so the first write succeeds.
        if Some(token) < self.highest {
            return format!("writes with token {token}: REFUSED");
        }
        (self.guarded, self.highest) = (value, Some(token));
        format!("writes with token {token}: done")
    }
}
