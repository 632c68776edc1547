//! Replaces the primaries of a cluster, and moves its slots.

use std::collections::BTreeSet;

use redlock_core::Pttl;

use super::{MEMBERS, Migration, tag_of};
use crate::choices::{Choices, Millis};
use crate::coverage::listed;
use crate::world::handle::{World, pause};
use crate::world::state::{RECOVERY, State};

listed! {
    /// What happens to the primary of a slot.
    ClusterEvent {
        /// `CLUSTER FAILOVER`: it becomes a replica, and no write is lost.
        Planned,
        Killed,
        /// It accepts connections, and executes their commands when it goes on.
        Frozen,
        /// It drops all packets.
        Gone,
        /// The slot moves to another shard, key by key.
        SlotMoves,
    }
}

/// How long the news of a change may take from one member to the next.
const GOSSIP: Millis = 50;

/// For how long after the promotion of its replica a primary stays down.
pub(crate) const DOWN_AFTER_PROMOTION: Millis = 4_000;

/// Plays an event. Returns after `span`, when the slot has its new primary, and all members know that.
pub(crate) async fn play(
    world: &World,
    event: ClusterEvent,
    tag: usize,
    span: Millis,
    choices: &mut Choices,
) {
    let owners = world.state().clusters[0].owners;
    let (from, promoted_at) = (owners[tag], world.now() + span);
    let known_at = promoted_at + MEMBERS as u64 * GOSSIP;
    {
        let mut state = world.state();
        state.count(event.name());
        state.note(format_args!(
            "FAULT {event:?} of tag {tag} at server {from} until {promoted_at}"
        ));
        state.faults_end_at = state.faults_end_at.max(known_at + DOWN_AFTER_PROMOTION);
        match event {
            ClusterEvent::Planned => state.trouble(known_at),
            ClusterEvent::SlotMoves if span == 0 => state.trouble(known_at),
            // Commands with several keys are refused.
            ClusterEvent::SlotMoves => state.disturb_node(0, promoted_at),
            // Clients ask for the new primary about twice a second.
            _ => state.disturb_node(0, known_at + RECOVERY / 2),
        }
    }
    let (tags, to) = if event == ClusterEvent::SlotMoves {
        // The second replica of the first shard is a member of the last, which must get no slot then.
        let members = MEMBERS - 2 * usize::from(world.state().has_second_member());
        let other = (from + 2 + 2 * choices.below(members / 2 - 1)) % members;
        let to = if owners.contains(&(other ^ 1)) {
            other ^ 1
        } else {
            other
        };
        move_keys(world, tag, to, span).await;
        (vec![tag], to)
    } else {
        world
            .state()
            .fail_member(from, event, promoted_at + DOWN_AFTER_PROMOTION);
        if event != ClusterEvent::Planned && world.scenario.has_replicas {
            world.state().lose_unconfirmed_writes(from);
        }
        pause(span).await;
        (
            (0..owners.len())
                .filter(|tag| owners[*tag] == from)
                .collect(),
            from ^ 1,
        )
    };
    let owners = {
        let mut state = world.state();
        // A member can only take over once its script has ended.
        state.servers[to].script_until = 0;

        // A replica that is promoted has all that it will get, and `replicas` does not cover the move of a key.
        state.synchronize(to);
        if let Some((at, guard)) = state.servers[to]
            .started_at
            .zip(world.scenario.restart_guard)
        {
            state.disturb_node(0, at + guard + 1_000);
        }
        let cluster = &mut state.clusters[0];
        tags.iter().for_each(|tag| cluster.owners[*tag] = to);
        (cluster.migration, cluster.views[from], cluster.views[to]) =
            (None, cluster.owners, cluster.owners);
        cluster.owners
    };
    for member in 0..MEMBERS {
        pause(choices.within(0..=GOSSIP)).await;
        world.state().clusters[0].views[member] = owners;
    }
}

/// Moves one key after the other. Clients that track a key are told of its delete, so only of keys that exist.
async fn move_keys(world: &World, tag: usize, to: usize, span: Millis) {
    let keys: BTreeSet<_> = {
        let state = world.state();
        let (server, now) = (&state.servers[0], state.instant());
        let all = server.memory.keys(now).chain(server.lines.keys(now));
        all.filter(|key| tag_of(key) == tag)
            .map(str::to_owned)
            .collect()
    };
    world.state().clusters[0].migration = Some(Migration {
        tag,
        to,
        left: keys.clone(),
    });
    let step = span / (keys.len() as u64 + 1);
    for key in keys.iter().rev() {
        pause(step).await;
        let mut state = world.state();
        state.invalidate(0, key);
        state.clusters[0]
            .migration
            .as_mut()
            .unwrap()
            .left
            .remove(key);
        state.synchronize(to);
    }
    pause(step).await;
}

impl State {
    /// Lets a member fail as in this event.
    pub(crate) fn fail_member(&mut self, server: usize, event: ClusterEvent, until: Millis) {
        let member = &mut self.servers[server];
        match event {
            ClusterEvent::Planned | ClusterEvent::SlotMoves => {}
            ClusterEvent::Frozen => member.frozen_until = until,
            ClusterEvent::Gone => {
                (member.frozen_until, member.drops_connects_until) = (until, until);
            }
            ClusterEvent::Killed => {
                (member.down_until, member.started_at) = (until, Some(until));
                member.scripts.clear();
                member.memory.restart_with_data();
                self.cut_all(server);
            }
        }
    }

    /// Notes that a client turns to a server. A client that was idle during a failover learns of it only when the failed
    /// member does not reply, so its time to find the new primary begins then.
    pub(crate) fn on_contact(&mut self, client: usize, server: usize) {
        // The fault of a replica explains no failure.
        let has_fault = self.replica_of(server).state(self.now).is_some();
        let is_late_replica = has_fault && self.is_replica_in_cluster(server);
        if is_late_replica && self.has_late_replica(client, self.now) {
            return;
        }

        let until = self.servers[server]
            .frozen_until
            .max(self.servers[server].down_until);
        if self.scenario.is_cluster
            && self.now < until
            && self.met_failures.insert((client, server, until))
        {
            self.disturb(client, 0, self.now + RECOVERY / 2);
        }
    }

    /// Gives the slots of a primary the keys of its replica.
    pub(super) fn lose_unconfirmed_writes(&mut self, primary: usize) {
        let (replica, now, owners) = (
            self.promote(primary),
            self.instant(),
            self.clusters[0].owners,
        );
        let memory = &mut self.servers[0].memory;
        let keys: Vec<_> = memory
            .keys(now)
            .chain(replica.keys(now))
            .map(str::to_owned)
            .collect();
        for key in keys.iter().filter(|key| owners[tag_of(key)] == primary) {
            match (replica.get(now, key), replica.pttl(now, key)) {
                (Some(value), Pttl::Expires(left)) => memory.set(now, key, value, Some(left)),
                (Some(value), _) => memory.set(now, key, value, None),
                (None, _) => _ = memory.remove(now, key),
            }
        }
        self.never_confirm(primary);
        self.synchronize(primary);
        self.review_waits();
    }
}
