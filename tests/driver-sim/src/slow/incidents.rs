//! Plays the incidents, and checks what the users of the managers see.

use futures_util::future::{join, join_all};
use redlock_claims::Claims;
use redlock_driver::{Manager, Renewal};

use super::holder::Holder;
use crate::choices::{Choices, Millis, duration};
use crate::coverage::listed;
use crate::run::check_no_leak;
use crate::scenario::NodeFault;
use crate::world::handle::{World, pause};
use crate::world::queue::NAME;
use crate::world::runtime::{Simulated, manager};
use crate::world::slowness::{REFUSING, RESOLVER_TIMEOUT, SILENT};
use crate::world::state::RECOVERY;

listed! {
    /// What is slow in a run.
    Incident {
        /// Each look-up takes longer than all timeouts.
        SlowResolver,
        /// The resolver stops, and then the servers stall or restart.
        ResolverAway,
        /// The resolver stops, and then the servers stall several times. No connection breaks.
        StallsWithoutResolver,
        /// The resolver gives only IPv6 addresses, which the clients cannot reach.
        Ipv4Omitted,
        /// The resolver says that the names are gone, and then stops.
        NamesGone,
        /// The names move to addresses that a holder cannot reach, while the old servers run.
        NamesMoved,
        /// The connections break while the clients have no threads and no ports.
        Shortage,
        /// Servers with expensive TLS handshakes restart under many holders.
        RestartUnderHolders,
        /// The servers stall while a standby waits.
        StallBeforeTakeover,
        /// A firewall has dropped the tracking connections of a standby.
        DeadTracking,
        /// The process of a holder does not run for seconds.
        BlockedHolder,
        /// A producer adds many large items at once, over a link with a rate.
        Import,
    }
}

impl Incident {
    pub(super) async fn play(self, world: World, mut choices: Choices) {
        world.count(self.name());
        let managers: Vec<_> = (0..world.scenario.clients.len())
            .map(|it| manager(&world, it))
            .collect();
        let stage = Stage {
            world: &world,
            managers: &managers,
        };
        match self {
            Self::SlowResolver => stage.slow_resolver().await,
            Self::ResolverAway => stage.resolver_away(&mut choices).await,
            Self::StallsWithoutResolver => stage.stalls_without_resolver(&mut choices).await,
            Self::Ipv4Omitted => stage.ipv4_omitted(&mut choices).await,
            Self::NamesGone => stage.names_gone().await,
            Self::NamesMoved => stage.names_moved(&mut choices).await,
            Self::Shortage => stage.shortage(&mut choices).await,
            Self::RestartUnderHolders => stage.restart_under_holders(&mut choices).await,
            Self::StallBeforeTakeover | Self::DeadTracking => {
                stage.takeover(self, &mut choices).await;
            }
            Self::BlockedHolder => stage.blocked_holder(&mut choices).await,
            Self::Import => stage.import().await,
        }
        join_all(managers.iter().map(Manager::close)).await;
        drop(managers);
        check_no_leak(&world).await;
    }
}

struct Stage<'a> {
    world: &'a World,
    managers: &'a [Manager<Simulated>],
}

impl Stage<'_> {
    async fn slow_resolver(&self) {
        let look_up = self.world.scenario.slowness.look_up.unwrap();
        let _holder = Holder::start(
            self.world,
            (0, &self.managers[0]),
            "a",
            15_000,
            look_up + RECOVERY,
        )
        .await;
        self.disturb(NodeFault::Restart, 2_000);
        // The restart guard follows the outage.
        self.expect_lease_after(2_000 + 2_000).await;
        // The connection is replaced twice because of its age.
        pause(80_000).await;
        // The last answer is old by now, so a new lease waits for the next one.
        self.disturb(NodeFault::KillClients, 0);
        self.expect_lease_after(look_up).await;
    }

    async fn resolver_away(&self, choices: &mut Choices) {
        let _holder = self.hold(0, "a", 15_000).await;
        self.world.state().backlog.resolver_away_until = Millis::MAX;
        pause(choices.within(0..=80_000)).await;
        // A connection that was opened before the outage takes new leases.
        self.expect_lease_after(0).await;
        let span = choices.within(2_500..=7_000);
        self.disturb(
            choices.one_of(&[NodeFault::Freeze, NodeFault::Restart]),
            span,
        );
        pause(120_000).await;
        self.expect_lease_after_outage().await;
    }

    async fn stalls_without_resolver(&self, choices: &mut Choices) {
        let _holder = self.hold(0, "a", 15_000).await;
        pause(1_000).await;
        if choices.one_in(2) {
            self.world.state().backlog.are_names_gone = true;
        } else {
            self.world.state().backlog.resolver_away_until = Millis::MAX;
        }

        // The shortest stall only delays the test of an idle connection.
        for span in [300, 2_000, 7_000] {
            pause(choices.within(6_000..=40_000)).await;
            self.disturb(NodeFault::Freeze, span);
            self.expect_lease_after(span).await;
        }
        self.expect_lease_after_outage().await;
    }

    async fn ipv4_omitted(&self, choices: &mut Choices) {
        let ipv6 = choices.one_of(&[REFUSING, SILENT]).to_ipv6_mapped();
        self.world.state().backlog.ipv6 = Some(ipv6);
        let _holder = self.hold(0, "a", 15_000).await;
        pause(1_000).await;

        self.world.state().backlog.omits_ipv4 = true;
        pause(choices.within(60_000..=100_000)).await;
        self.expect_lease_after(0).await;

        // After a break, the omitted address renews the held lease, and grants none.
        self.disturb(NodeFault::KillClients, 0);
        let lock = self.managers[0].lock("c");
        let lease = lock.acquire_within(duration(40_000)).await;
        self.world.state().require(
            "gone",
            lease.is_err(),
            format_args!("an omitted address grants a lease"),
        );

        self.world.state().backlog.omits_ipv4 = false;
        self.expect_lease_after(1_000).await;
    }

    async fn names_gone(&self) {
        let _holder = self.hold(0, "a", 15_000).await;
        pause(1_000).await;
        self.world.state().backlog.are_names_gone = true;
        self.disturb(NodeFault::KillClients, 0);
        for _ in 0..2 {
            let lease = self.managers[0]
                .lock("b")
                .acquire_within(duration(40_000))
                .await;
            self.world.state().require(
                "gone",
                lease.is_err(),
                format_args!("an old address grants a lease"),
            );
            self.world.state().backlog.resolver_away_until = Millis::MAX;
        }
        self.expect_lease_after_outage().await;
    }

    async fn names_moved(&self, choices: &mut Choices) {
        let (world, ttl) = (self.world, choices.one_of(&[1_500, 10_000, 30_000]));
        world.state().backlog.rotates_addresses = choices.one_in(2);
        // An IPv6 address that stays does not hide the move.
        world.state().backlog.ipv6 = choices.one_of(&[None, Some(REFUSING.to_ipv6_mapped())]);
        let lock = self.managers[0]
            .lock("a")
            .ttl(duration(ttl))
            .auto_renew(Renewal::ThirdOfTtl);
        let lease = lock.acquire().await.unwrap();
        pause(choices.within(0..=100_000)).await;
        world.state().require(
            "patient",
            lease.is_valid(),
            format_args!("the lease is lost before the move"),
        );
        world.state().backlog.moved_to = Some(choices.one_of(&[REFUSING, SILENT]));
        // The bound of docs/internals/connections.md#dns-changes.
        pause(35_000 + 2 * ttl).await;
        let is_over = !lease.is_valid() && self.managers[0].lock("b").acquire().await.is_err();
        world.state().require(
            "moved",
            is_over,
            format_args!("the old servers are still in use"),
        );
        world.state().backlog.moved_to = None;
        // The next attempt of a dial that hangs begins within a second.
        self.expect_lease_after(1_000).await;
    }

    async fn shortage(&self, choices: &mut Choices) {
        let _holder = self.hold(0, "a", 15_000).await;
        for _ in 0..4 {
            pause(choices.within(6_000..=40_000)).await;
            let span = choices.within(1..=7_000);
            self.world.state().backlog.shortage_until = self.world.now() + span;
            self.disturb(NodeFault::KillClients, 0);
            self.expect_lease_after(span).await;
        }
    }

    /// Ends an outage of DNS, and waits for a free resource. A look-up that is running fails first.
    async fn expect_lease_after_outage(&self) {
        self.world.state().backlog.resolver_away_until = 0;
        self.world.state().backlog.are_names_gone = false;
        self.expect_lease_after(RESOLVER_TIMEOUT + 500).await;
    }

    async fn restart_under_holders(&self, choices: &mut Choices) {
        let mut holders = Vec::new();
        for client in 0..self.managers.len() {
            holders.push(self.hold(client, &format!("leader:{client}"), 30_000).await);
        }
        pause(choices.within(0..=10_000)).await;
        self.disturb(NodeFault::Restart, 10_000);
        pause(45_000).await;
    }

    async fn takeover(&self, incident: Incident, choices: &mut Choices) {
        let (world, holder) = (self.world, self.hold(0, "a", 30_000).await);
        let standby = async {
            let _lease = self.managers[1]
                .lock("a")
                .acquire_within(duration(120_000))
                .await
                .unwrap();
            world.now()
        };
        let leader = async {
            pause(choices.within(2_000..=12_000)).await;
            let (token, _) = (0..world.scenario.nodes)
                .find_map(|it| world.state().lock_at(it, "a"))
                .unwrap();
            if incident == Incident::DeadTracking {
                world.state().forget_tracking_links(1);
            } else {
                let span = choices.one_of(&[600, 2_500, 2_500, 8_000]);
                self.disturb(NodeFault::Freeze, span);
                pause(span - 300).await;
            }
            pause(choices.within(0..=600)).await;
            drop(holder);
            let has_key = |node| {
                world
                    .state()
                    .lock_at(node, "a")
                    .is_some_and(|(held, _)| held == token)
            };
            while (0..world.scenario.nodes).any(has_key) {
                pause(5).await;
            }
            world.now()
        };
        let (acquired_at, free_at) = join(standby, leader).await;
        // The standby learns of the release from one reply, and needs another for its attempt.
        let round_trips = 3 * (world.scenario.clients[1].distances.iter().max().unwrap() + 1);
        let message =
            format_args!("the resource is free at {free_at}, and acquired at {acquired_at}");
        world.state().require(
            "takeover",
            acquired_at <= free_at + RECOVERY + round_trips,
            message,
        );
    }

    async fn blocked_holder(&self, choices: &mut Choices) {
        let _holder = self.hold(0, "a", 15_000).await;
        for _ in 0..8 {
            // Right after a renewal has begun, so that its reply is read after its deadline.
            pause(5_000 + choices.within(0..=40) - 20).await;
            let span = choices.within(400..=7_000);
            self.world.state().block(0, span);
            pause(span).await;
        }
    }

    async fn import(&self) {
        let (world, manager) = (self.world, &self.managers[0]);
        let _holder = self.hold(0, "a", 3_000).await;
        let queue = Claims::new(manager, NAME).unwrap();
        let queue = queue
            .configure(|settings| settings.ttl(duration(3_000)))
            .unwrap();
        queue.add("claimed", "").await.unwrap();
        let claim = queue.try_claim().await.unwrap().unwrap();
        let (ids, payload): (Vec<_>, _) = (
            (0..200).map(|id| id.to_string()).collect(),
            "x".repeat(20_000),
        );
        let errors = join_all(ids.iter().map(|id| queue.add(id, &payload))).await;
        let error = errors.into_iter().find_map(Result::err).or(claim
            .complete()
            .await
            .err()
            .map(Into::into));
        let stats = manager.stats();
        let mut state = world.state();
        state.require("import", error.is_none(), format_args!("{error:?}"));
        let failed = stats.renewals_failed + stats.queue_errors;
        state.require(
            "import",
            failed == 0,
            format_args!("{failed} renewals have failed"),
        );
    }

    async fn hold(&self, client: usize, resource: &str, ttl: Millis) -> Holder {
        Holder::start(
            self.world,
            (client, &self.managers[client]),
            resource,
            ttl,
            RECOVERY,
        )
        .await
    }

    /// Begins a fault at all nodes.
    fn disturb(&self, fault: NodeFault, span: Millis) {
        (0..self.world.scenario.nodes)
            .for_each(|node| self.world.state().begin_fault(fault, node, span));
    }

    /// Waits for a free resource during a fault, which ends after `span`.
    async fn expect_lease_after(&self, span: Millis) {
        let end = self.world.now() + span + RECOVERY;
        let lease = self.managers[0]
            .lock("b")
            .acquire_within(duration(span + 10_000))
            .await;
        let mut state = self.world.state();
        let is_in_time = lease.is_ok() && state.now <= end;
        state.require(
            "recovery",
            is_in_time,
            format_args!("a lease is due at {end}: {:?}", lease.as_ref().err()),
        );
    }
}
