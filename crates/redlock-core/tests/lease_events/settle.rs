//! Ends each input: all requests must end in time, and all machines must come to rest.

use std::time::Duration;

use redlock_core::{Instant, LeaseState, Patience, TimerKind};

use super::choices::setup::ms;
use super::choices::step;
use super::client::Client;
use super::world::World;

/// Tries two ends: one in which the leases are released at once, and one in which the open requests go on.
pub(crate) fn settle(mut world: World) {
    release_at_once(world.clone());
    end_requests(&mut world);
    abandon(&mut world);
    if world.nodes.is_some() {
        deliver_all(&mut world);
    }
    come_to_rest(world);
}

/// Releases or abandons each lease. If no message was lost, all machines must settle without more time.
fn release_at_once(mut world: World) {
    for client in &mut world.clients {
        match client.machine().state() {
            LeaseState::Held | LeaseState::Lost(_) => client.release(world.now),
            _ => client.abandon(world.now),
        }
    }
    if world.nodes.is_some() && !world.lossy {
        deliver_all(&mut world);
        world.clients.iter_mut().for_each(end_overdue_round);
        assert!(
            world
                .clients
                .iter()
                .all(|client| client.machine().is_settled()),
            "a machine waits for nothing"
        );
    }
    end_requests(&mut world);
    come_to_rest(world);
}

/// Handles the timeout of a round that is past its deadline, because a late reply does not end it.
fn end_overdue_round(client: &mut Client) {
    if let Some((at, TimerKind::OperationTimeout)) = client.machine().next_timeout()
        && at <= client.now()
    {
        client.timeout(client.now());
    }
}

fn come_to_rest(mut world: World) {
    run_out_timers(&mut world);
    for client in &mut world.clients {
        client.drain_twin();
        client.promises().check_all_deleted();
    }
}

/// Handles all timers on time, without further replies. Every request must end by its deadline.
fn end_requests(world: &mut World) {
    let deadlines: Vec<Instant> = world
        .clients
        .iter()
        .map(|client| deadline(client, world.now))
        .collect();
    for _ in 0..MAX_STEPS {
        let pending = world
            .clients
            .iter()
            .enumerate()
            .filter(|(_, client)| client.promises().is_pending());
        let next = pending.map(|(index, client)| {
            let (at, _) = client
                .machine()
                .next_timeout()
                .expect("a timer for each open request");
            (at.max(client.now()), index)
        });
        let Some((at, index)) = next.min() else {
            return;
        };
        world.now = world.now.max(at);
        assert!(
            world.now <= deadlines[index],
            "pending at {at:?}, after {:?}",
            deadlines[index]
        );
        world.clients[index].timeout(world.now);
        world.check();
    }
    panic!("requests do not end");
}

/// Returns the time by which all open requests must end, counted from `now`.
fn deadline(client: &Client, now: Instant) -> Instant {
    let config = client.machine().spec().config();
    let (now, round, pause) = (
        client.now().max(now),
        config.operation_timeout(),
        config.retry_delay(),
    );

    // A round may wait for replicas for as long as its lease is valid.
    let held_until = client.machine().valid_until().unwrap_or(now);
    let now = if client.promises().driver.has_deferred() {
        held_until.max(now.saturating_add(config.ttl().as_duration()))
    } else {
        now
    };

    let further = round * client.promises().driver.further_timeouts();
    match client.promises().acquiring() {
        // One round and a pause of up to 150 % for each attempt, and a tenth of a round for replies that explain the
        // failure.
        Some(Patience::Attempts(attempts)) => {
            // With fencing tokens from several nodes, an attempt may have three rounds.
            let spec = client.machine().spec();
            let rounds = if spec.fencing_key().is_some() && spec.nodes().len() > 1 {
                3
            } else {
                1
            };
            let attempt = rounds * round + (pause * 3 / 2).max(ms(1));
            now.saturating_add(attempt * (attempts + 1))
                .saturating_add(round / 10)
        }
        Some(Patience::Until(end)) => now
            .saturating_add(round)
            .max(end)
            .saturating_add(further + round / 10),
        // An extension may have to wait for another round.
        None if client.promises().extension_pending() => now.saturating_add(2 * round),
        None => now.saturating_add(round),
    }
}

fn abandon(world: &mut World) {
    for client in &mut world.clients {
        client.abandon(world.now.max(client.now()));
        assert!(!client.promises().is_pending());
    }
    world.check();
}

/// Delivers all commands and all their replies, in an order that looks random.
fn deliver_all(world: &mut World) {
    for client in 0..world.clients.len() {
        let mut number = world.clients[client].sent.all().len() as u8;
        while let Some(position) = world.clients[client].sent.pick(number) {
            step::execute(world, client, number / 3);
            step::execute_and_reply(world, client, position);
            number = number.wrapping_mul(37).wrapping_add(11);
        }
    }
    world.check();
    world.check_clean();
}

/// Advances the time until no timer is left.
fn run_out_timers(world: &mut World) {
    for client in &mut world.clients {
        let mut last = Duration::ZERO;
        while let Some((at, _)) = client.machine().next_timeout() {
            assert!(at.since_epoch() > last, "no progress");
            last = at.since_epoch();
            client.timeout(at);
        }
        assert!(
            client.machine().is_settled(),
            "not settled: {:?}",
            client.machine().state()
        );
    }
}

const MAX_STEPS: usize = 10_000;
