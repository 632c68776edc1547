//! A write is neither sent nor counted where it could outlast or undo that of another call.

use futures_util::future::join;
use redlock_claims::Claims;
use redlock_driver::Renewal;

use super::{calm_scenario, lock, play_cases, require, require_ok};
use crate::choices::{Choices, duration};
use crate::defaults::Deployment;
use crate::scenario::Scenario;
use crate::world::address::Routing;
use crate::world::handle::pause;
use crate::world::history::Role;
use crate::world::queue::NAME;
use crate::world::runtime::manager;
use crate::world::sentinel::FORMER;

#[test]
fn extension_whose_reply_is_lost_is_not_sent_again() {
    play_cases(Deployment::ALL, calm_scenario, async |world, _| {
        let lease = lock(&world, 0)
            .auto_renew(Renewal::Off)
            .acquire()
            .await
            .unwrap();
        let extensions = || {
            let state = world.state();
            let commands = state.history.commands_of(lease.token());
            commands.filter(|it| it.role == Role::Extend).count()
        };

        let lose_reply = async {
            while extensions() == 0 {
                pause(1).await;
            }
            let server = world.state().primary();
            world.state().lose_replies(server);
        };
        let (extended, ()) = join(lease.extend(duration(20_000)), lose_reply).await;

        pause(2_000).await;
        let message = format!("{} extensions, {extended:?}", extensions());
        let is_single = extensions() == 1;
        world
            .state()
            .require("repeated", is_single, format_args!("{message}"));
    });
}

#[test]
fn replica_that_takes_writes_gets_none() {
    let scenario = |(), choices: &mut Choices| Scenario {
        has_writable_replicas: true,
        ..calm_scenario(Deployment::Plain, choices)
    };

    play_cases([()], scenario, async |world, ()| {
        world.state().expose_replica(Routing::Former);
        let manager = manager(&world, 0);
        let (lock, queue) = (manager.lock("{a}job"), Claims::new(&manager, NAME).unwrap());

        // The client knows the role only from a reply, so it asks again before it refuses.
        let (lease, added) = join(lock.try_acquire(), queue.add("item", "")).await;
        let names_role = |error: String| error.contains("READONLY");
        require(
            &world,
            "cause",
            lease.is_err_and(|it| names_role(it.to_string())),
        );
        require(
            &world,
            "cause",
            added.is_err_and(|it| names_role(it.to_string())),
        );

        let has_write = !world.state().history.writes_at_replicas.is_empty();
        let has_item = world.state().has_item(FORMER, "item");
        require(&world, "replica", !has_write && !has_item);

        world.state().demote_behind_address();
        pause(2_000).await;
        require_ok(&world, lock.acquire().await);
    });
}

/// The holder reaches the server within the guard, and its restore may arrive after that.
#[test]
fn restore_does_not_count_after_a_rival_has_had_the_lock() {
    let scenario = |_, choices: &mut Choices| {
        let mut scenario = calm_scenario(Deployment::Plain, choices);
        scenario.clients[0].distances.fill(100);
        scenario
    };

    play_cases(
        (0..2_000).step_by(50),
        scenario,
        async |world, cut_off_for| {
            let lease = lock(&world, 0).acquire().await.unwrap();
            world.state().restart_empty(0, 10);
            world.state().partition(0, vec![0], cut_off_for);
            pause(20).await;

            let rival = lock(&world, 1).try_acquire().await;
            let has_had_lock = rival.is_ok();
            drop(rival);

            // Either the rival has had the lock, or the holder keeps it.
            pause(2_000).await;
            require(&world, "told", lease.is_valid() != has_had_lock);
        },
    );
}
