//! Checks that managers work again after the faults have ended.

use std::time::Duration;

use futures_util::future::{join, join_all};
use redlock_core::RestartGuard;
use redlock_driver::{Config, Health, Lock, Manager, NodeState, Renewal};

use crate::checks::verdict::Bound;
use crate::choices::{Choices, Millis, duration, millis};
use crate::coverage::{Situation, counted};
use crate::exemptions::Exemption;
use crate::scenario::ConnectionKind;
use crate::world::handle::{World, pause};
use crate::world::runtime::Simulated;
use crate::world::state::RECOVERY;

/// Checks that a client acquires a free resource, that all nodes grant it, and that it reports them as connected.
pub(crate) async fn acquire_free_resource(
    world: &World,
    client: usize,
    manager: &Manager<Simulated>,
) {
    world
        .state()
        .note(format_args!("client {client} acquires a free resource"));
    let lock = plain_lock(world, manager);
    // A client may need one attempt to learn that its connection is silent, or to begin to connect.
    for is_first in [true, false] {
        let lease = lock.try_acquire().await;
        // After its release, an acquire that is not written yet may be left out.
        pause(world.scenario.timeout).await;
        let token = lease.map(|lease| lease.token());
        pause(world.scenario.timeout).await;

        let grants = token.map(|token| world.state().history.grants(token).count());
        let is_granted = grants == Ok(world.scenario.nodes);
        world.state().require_unless(
            "recovery",
            is_granted,
            &[(Exemption::Outage, is_first)],
            format_args!("a free resource of client {client} has the grants {grants:?}"),
        );
        if is_granted {
            return report_working_nodes(world, client, manager).await;
        }

        // The attempt may have been the first to reach a restarted server, whose guard then began.
        pause(RECOVERY + millis(RestartGuard::DURATION)).await;
    }
}

/// Checks that `probe` passes, and that `health` says that each node is connected.
async fn report_working_nodes(world: &World, client: usize, manager: &Manager<Simulated>) {
    if world.scenario.is_cluster {
        // A shard that has no requests stays down until a read asks it.
        _ = manager.holder(world.scenario.resources[0]).await;
        pause(world.scenario.timeout).await;
    }
    let health = counted!(world, Manager::health(manager));
    let probed = counted!(world, Manager::probe(manager, world.scenario.resources[0])).await;

    let is_usable = probed.as_ref().is_ok_and(Health::is_usable);
    let message = format_args!("client {client} probes {probed:?}");
    world.state().require("recovery", is_usable, message);

    let mut nodes = health.nodes().iter();
    let is_connected = nodes.all(|node| *node.state() == NodeState::Connected);
    let message = format_args!("client {client} has {health:?}");
    world.state().require("recovery", is_connected, message);
}

/// Checks that a client leaves connections that stay open and are of no use, while new ones work.
pub(crate) async fn leave_useless_connections(
    world: &World,
    client: usize,
    manager: &Manager<Simulated>,
) {
    /// A connection is tested if it was not used for a second.
    const IDLE: Millis = 1_100;
    let scenario = &world.scenario;
    if scenario.clients[client].connection == ConnectionKind::Own {
        return;
    }
    let after_idle_time = async || {
        pause(IDLE + scenario.timeout).await;
        world.state().forget_idle_links(client, IDLE);
    };
    let calls = async {
        after_idle_time().await;
        let lease = plain_lock(world, manager).try_acquire().await?;
        if lease.valid_for() > duration(4 * (IDLE + scenario.timeout)) {
            after_idle_time().await;
            lease.extend(duration(scenario.ttl)).await?;
            after_idle_time().await;
            world.count(Situation::ExtendedAfterIdleTime.name());
        }
        lease.release().await
    };
    let result = calls.await;
    world.state().require(
        "idle",
        result.is_ok(),
        format_args!("client {client} is told: {result:?}"),
    );
    // A cluster redirects instead.
    if !scenario.is_cluster {
        pause(RECOVERY).await;
        world.state().demote_links(client);
        acquire_free_resource(world, client, manager).await;
    }
}

/// Checks that `health` says that a frozen node is down, and that the others are not.
pub(crate) async fn report_frozen_node(world: &World, client: usize, manager: &Manager<Simulated>) {
    let timeout = world.scenario.timeout;
    let span = 3 * timeout + 2 * millis(manager.config().operation_timeout());

    // A connection may be about to be replaced. Its replacement would know nothing of the silence.
    pause(timeout).await;
    {
        let mut state = world.state();
        let server = state.primary();
        state.disturb_node(0, world.now() + span);
        state.freeze(server, span);
    }
    _ = manager.holder(world.scenario.resources[0]).await;
    pause(timeout + millis(manager.config().operation_timeout())).await;
    let health = manager.health();
    let is_right = (health.nodes().iter().enumerate())
        .all(|(number, node)| matches!(node.state(), NodeState::Down { .. }) == (number == 0));
    world.state().require(
        "health",
        is_right,
        format_args!("node 0 is frozen, and client {client} has {health:?}"),
    );
    pause(span + RECOVERY).await;
}

/// Checks that a release wakes a client that waits, long before its next attempt is due.
pub(crate) async fn hand_over(
    world: &World,
    from: &Manager<Simulated>,
    client: usize,
    to: &Manager<Simulated>,
) {
    if world.scenario.clients[client].connection == ConnectionKind::Own
        || !to.config().wake_on_release()
    {
        return;
    }
    let timeout = world.scenario.timeout;
    let lock =
        plain_lock(world, to).configure(|settings| settings.retry_delay(duration(6 * timeout)));
    // When a connection is replaced because of its age, the watches of its node end. That can spoil one wait.
    for is_first in [true, false] {
        world
            .state()
            .note(format_args!("client {client} waits for a release"));
        let begun = world.now();
        let lease = plain_lock(world, from).try_acquire().await;
        let release = async {
            pause(2 * timeout).await;
            lease?.release().await
        };
        let (released, acquired) = join(release, async {
            pause(timeout / 2).await;
            lock.acquire().await
        })
        .await;
        let result = acquired.map(drop).and(released);
        world.state().require(
            "recovery",
            result.is_ok(),
            format_args!("a hand-over ends with {result:?}"),
        );
        let is_woken = world.now() <= begun + 4 * timeout;
        world.state().require_unless(
            "wake",
            is_woken,
            &[(Exemption::MissedWakeUp, is_first)],
            format_args!("no release wakes client {client}"),
        );
        if is_woken {
            return world.count(Situation::WokenByRelease.name());
        }
        pause(timeout).await;
    }
}

/// Checks that clients are served in the order in which they came, also behind dead waiters and one that gives up.
pub(crate) async fn wait_in_line(
    world: &World,
    open: &[(usize, Manager<Simulated>)],
    choices: &mut Choices,
) {
    let (scenario, timeout) = (&world.scenario, world.scenario.timeout);
    let can_join =
        |(client, _): &&(usize, _)| scenario.clients[*client].connection != ConnectionKind::Own;
    let lock = |(_, manager): &(_, _)| plain_lock(world, manager).auto_renew(Renewal::ThirdOfTtl);
    let locks: Vec<_> = open.iter().take(4).filter(can_join).map(lock).collect();
    let ([holder, waiters @ ..], 3.., true) = (&locks[..], locks.len(), scenario.has_scripts)
    else {
        return;
    };
    let (dead, gives_up) = (choices.one_of(&[0, 1, 20]), choices.within(0..=5));
    world.state().note(format_args!(
        "clients wait in a line, {dead} dead ones among them"
    ));
    // A manager avoids a node for this long after a refusal.
    pause(10_000).await;
    let lease = holder.acquire().await;
    let release = async {
        pause(4 * timeout).await;
        let is_split = is_line_split(world);
        drop(lease);
        (world.now(), is_split)
    };
    let wait = async |(place, lock): (u64, &Lock<Simulated>)| {
        pause((place + 1) * timeout).await;
        (0..dead).for_each(|_| world.state().add_dead_waiter());
        let patience = if place == gives_up {
            (3 - place) * timeout - timeout / 4
        } else {
            60_000
        };
        let lease =
            tokio::time::timeout(duration(patience), lock.acquire_within(Duration::MAX)).await;
        let served = lease.is_ok().then(|| world.now());
        pause(1).await;
        served
    };
    let ((released, is_split), served) =
        join(release, join_all((0..).zip(waiters).map(wait))).await;
    let times: Vec<_> = [released]
        .into_iter()
        .chain(served.into_iter().flatten())
        .collect();
    check_order(world, &times, is_split);
    check_turns(
        world,
        &times,
        locks.len() - usize::from(gives_up < waiters.len() as u64),
        dead > 0,
    );
    world.count(Situation::ServedInOrder.name());
    pause(timeout).await;
    let mut state = world.state();
    let left: usize = state
        .servers
        .iter()
        .map(|server| server.lines.keys(state.instant()).count())
        .sum();
    state.require_unless(
        "line",
        left == 0,
        &[(Exemption::DeadWaiter, dead > 0)],
        format_args!("{left} keys of the line are left"),
    );
}

/// Returns whether several nodes have a line, and one of them may be slow for a client.
fn is_line_split(world: &World) -> bool {
    let state = world.state();
    let has_line = |node: &usize| state.servers[*node].lines.keys(state.instant()).count() > 0;
    let nodes: Vec<_> = (0..world.scenario.nodes).filter(has_line).collect();

    let has_slow_node = |distances: &[Millis]| {
        let mut sorted = distances.to_vec();
        sorted.sort_unstable();
        let majority = sorted[sorted.len() / 2];

        // The driver's factor is 4, for times that vary.
        nodes.iter().any(|node| distances[*node] > 2 * majority + 5)
    };

    let mut clients = world.scenario.clients.iter();
    nodes.len() > 1 && clients.any(|client| has_slow_node(&client.distances))
}

fn check_order(world: &World, times: &[Millis], is_split: bool) {
    let message = format_args!("the release and the waiters' leases were at {times:?}");
    let split = (Exemption::SplitLine, is_split);
    world
        .state()
        .require_unless("line", times.is_sorted(), &[split], message);
}

/// Checks the times of a release and of the leases behind it, of which there must be `count`.
fn check_turns(world: &World, times: &[Millis], count: usize, has_dead_waiters: bool) {
    let mut state = world.state();
    let message = format_args!("the release and the waiters' leases were at {times:?}");
    state.require("line", times.len() == count, message);

    let mut bound = Bound::new(2 * world.scenario.timeout);
    if has_dead_waiters {
        bound.allow(Exemption::DeadWaiter, 1_700);
    }
    let mut in_order = times.to_vec();
    in_order.sort_unstable();
    for [time, next] in in_order.array_windows() {
        state.require_within("line", next.saturating_sub(*time), &bound, message);
    }
}

/// Makes a lock whose leases neither end early nor stay after their release.
fn plain_lock(world: &World, manager: &Manager<Simulated>) -> Lock<Simulated> {
    let scenario = &world.scenario;
    if scenario.has_default_settings() {
        return manager.lock(scenario.resources[0]);
    }

    let settings = Config::builder()
        .replicas(scenario.replicas())
        .ttl(duration(scenario.ttl))
        .operation_timeout(duration(scenario.timeout));
    manager
        .lock(scenario.resources[0])
        .configure(|_| match scenario.restart_guard {
            Some(guard) => settings.restart_guard(duration(guard)),
            None => settings,
        })
}
