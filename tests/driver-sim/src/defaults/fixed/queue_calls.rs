//! The calls of a queue wait while sentinels replace the primary, and fail in time in two other outages.

use futures_util::future::{join, join_all, join3};
use redlock_claims::{Claims, Error};
use redlock_core::{Config, Fault};

use super::{calm_scenario, play_cases, require, require_ok};
use crate::choices::{Choices, Millis};
use crate::defaults::Deployment;
use crate::scenario::Scenario;
use crate::sentinel::fail_over_on_command;
use crate::world::handle::pause;
use crate::world::queue::NAME;
use crate::world::replica::ReplicaState;
use crate::world::runtime::manager;

/// Some call begins just so long before the new primary is found as its timeout is.
#[test]
fn no_call_fails_in_a_planned_failover() {
    let scenario = |distance, choices: &mut Choices| {
        let mut scenario = calm_scenario(Deployment::Sentinel, choices);
        scenario.clients[0].distances.fill(distance);
        scenario
    };

    play_cases([1, 5, 20], scenario, async |world, _| {
        let manager = manager(&world, 0);
        let queue = Claims::new(&manager, NAME).unwrap();
        queue.add("first", "").await.unwrap();

        let add = async |number: Millis| {
            pause(number * 5).await;
            let id = number.to_string();
            require_ok(&world, queue.add(&id, "").await);
            id
        };
        let claim = async |number: Millis| {
            pause(number * 100).await;
            require_ok(&world, queue.try_claim().await)
        };
        let calls = join(join_all((0..600).map(add)), join_all((0..30).map(claim)));
        let ((ids, _claims), ()) = join(calls, fail_over_on_command(&world)).await;

        let are_stored = ids.iter().all(|id| world.state().has_item(0, id));
        require(&world, "loss", are_stored);
    });
}

/// Most calls are still unsent when the first ones time out at the new primary.
#[test]
fn late_reply_of_the_new_primary_fails_no_call_that_was_not_sent() {
    let scenario = |(), choices: &mut Choices| calm_scenario(Deployment::Sentinel, choices);

    play_cases([()], scenario, async |world, ()| {
        let queue = Claims::new(&manager(&world, 0), NAME).unwrap();
        queue.add("first", "").await.unwrap();

        let add = async |number: Millis| {
            pause(50 + number).await;
            queue.add(&number.to_string(), "").await
        };
        let stall = async {
            while !world.state().has_item(0, "0") {
                pause(1).await;
            }
            world.state().freeze(0, 700);
        };
        let adds = join_all((0..600).map(add));
        let (results, (), ()) = join3(adds, stall, fail_over_on_command(&world)).await;

        let (added, failed): (Vec<_>, Vec<_>) = results.into_iter().partition(Result::is_ok);
        require(&world, "progress", added.len() > failed.len());

        let was_sent = |result: &_| matches!(result, Err(Error::Server(Fault::Unknown(_))));
        require(&world, "error", !failed.is_empty());
        require(&world, "error", failed.iter().all(was_sent));
    });
}

/// Without one sentinel, a replica must confirm each write. One that is gone confirms none, which
/// looks like the beginning of a failover.
#[test]
fn adds_fail_in_time_while_a_sentinel_and_the_replica_are_missing() {
    play_cases([None], with_replicas, async |world, _| {
        let queue = Claims::new(&manager(&world, 0), NAME).unwrap();
        queue.add("first", "").await.unwrap();

        let first_sentinel = 2;
        world.state().freeze(first_sentinel, 40_000);
        pause(3_000).await;
        queue.add("second", "").await.unwrap();
        world.state().disturb_replica(0, ReplicaState::Gone, 20_000);

        let add = async |number: Millis| {
            pause(2 * number).await;
            let begun = world.now();
            let result = queue.add(&number.to_string(), "").await;
            result.is_err().then(|| world.now() - begun)
        };
        let failures = join_all((0..3_000).map(add)).await;

        let longest = failures.into_iter().flatten().max();
        require(&world, "error", longest.is_some());
        require(&world, "deadline", longest <= Some(LONGEST_FAILURE));

        pause(40_000).await;
        require_ok(&world, queue.add("last", "").await);
    });
}

#[test]
fn try_claim_fails_in_time_at_a_frozen_primary_soon_after_a_failover() {
    play_cases([None, Some(1)], with_replicas, async |world, _| {
        let queue = Claims::new(&manager(&world, 0), NAME).unwrap();
        queue.add("first", "").await.unwrap();
        fail_over_on_command(&world).await;

        pause(2_000).await;
        let begun = world.now();
        world.state().freeze(0, 20_000);

        require(&world, "error", queue.try_claim().await.is_err());
        require(&world, "deadline", world.now() <= begun + LONGEST_FAILURE);

        pause(21_000).await;
        require_ok(&world, queue.try_claim().await);
    });
}

/// Three operation timeouts.
const LONGEST_FAILURE: Millis = 1_500;

fn with_replicas(replicas: Option<u32>, choices: &mut Choices) -> Scenario {
    let mut scenario = calm_scenario(Deployment::Sentinel, choices);
    if let Some(count) = replicas {
        scenario.clients[0].config = Config::builder().replicas(count).build().unwrap();
    }
    scenario
}
