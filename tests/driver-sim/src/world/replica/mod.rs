//! Gives each server a replica, which confirms writes, has faults, and may take its place.

mod stream;

use std::sync::Arc;

use redlock_core::{MemoryNode, Token};

pub(super) use self::stream::{FIRST_OFFSET, Snapshot};
pub(crate) use self::stream::{REPLICATION_TIMEOUT, Replica, ReplicaState};
use super::follower::Follower;
use super::history::Role;
use super::link::{Event, SentCommand};
use super::protocol::{Readable, Script, parse_token};
use super::queue::find_script;
use super::reconnects::LIFETIME;
use super::state::State;
use crate::choices::Millis;
use crate::coverage::Situation;
use crate::exemptions::Exemption;
use crate::scenario::NodeFault;

/// No client goes on without the only replica while that is at most this late.
const LONGEST_AWAITED_LAG: Millis = 3_000;

/// The same while another replica of a cluster confirms.
const LONGEST_AWAITED_LAG_OF_SECOND: Millis = 700;

/// A client that has gone on without a replica lists the replicas again after this time.
const LIST_INTERVAL: Millis = 8_000;

const UNBLOCKED: &str = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n";

impl State {
    /// Puts the replica of a server into this state for `span`, unless it has a fault.
    pub(crate) fn disturb_replica(&mut self, server: usize, state: ReplicaState, span: Millis) {
        let (now, shard) = (self.now, self.shard_of(server));
        if !self.servers[shard].replica.is_healthy(now) {
            return;
        }

        let end = now + span;
        self.note(format_args!(
            "FAULT the replica of node {server} is {state:?} until {end}"
        ));
        self.servers[shard].replica.begin_fault(state, now, end);

        // Clients of a cluster connect to its replicas too.
        if self.scenario.is_cluster {
            let member = &mut self.servers[server ^ 1];
            match state {
                ReplicaState::Loading => member.loading_until = end,
                ReplicaState::Frozen => member.frozen_until = end,
                ReplicaState::Gone => member.down_until = end,
                ReplicaState::Lagging(_) | ReplicaState::AwaitingPromotion => {}
            }
        }

        if !self.is_awaited(server, state, span) {
            let noticed_at = end + self.time_to_notice_replica();
            self.servers[shard].replica.make_optional_until(noticed_at);
            self.schedule(noticed_at - 1, Event::Synchronize(server));
        }
    }

    /// Lets the frozen replica of a cluster reply to clients that it runs a script, or loads its data.
    pub(crate) fn make_replica_busy(&mut self, primary: usize, is_loading: bool) {
        let member = &mut self.servers[primary ^ 1];
        let until = std::mem::take(&mut member.frozen_until);
        if is_loading {
            member.loading_until = until;
        } else {
            member.script_until = until;
        }
    }

    /// Returns whether no client may go on without a replica that is in this state for `span`.
    pub(crate) fn is_awaited(&self, server: usize, state: ReplicaState, span: Millis) -> bool {
        let late_by = match state {
            ReplicaState::Loading | ReplicaState::Gone => return false,
            // A `WAIT` covers the later writes of its connection too, so under traffic only a list
            // shows that such a replica has a write.
            ReplicaState::Lagging(_) if !self.scenario.has_info => span,
            ReplicaState::Lagging(lag) => lag.min(span),
            ReplicaState::Frozen | ReplicaState::AwaitingPromotion => span,
        };

        if self.is_followed_by_second_member(server) {
            late_by <= LONGEST_AWAITED_LAG_OF_SECOND
        } else {
            late_by <= LONGEST_AWAITED_LAG
        }
    }

    /// Returns how long a client may go on without a replica that is back.
    pub(crate) fn time_to_notice_replica(&self) -> Millis {
        // Without `INFO`, only a dial counts the replicas.
        let interval = if self.scenario.has_info {
            LIST_INTERVAL
        } else {
            LIFETIME
        };
        interval + self.scenario.timeout
    }

    /// Returns whether a client without `INFO` uses a connection that has yet to notice the state of
    /// the replica: it has counted none, or was opened from `since` on.
    pub(crate) fn has_link_unaware_of_replica(&self, client: usize, since: Millis) -> bool {
        let mut links = self.links.iter().filter(|it| it.client == client);
        let has_link = links.any(|it| {
            let is_in_use = it.has_served && it.kind.has_timeout() && !it.closed_by_client;
            is_in_use && (!it.has_counted_replica || it.opened_at >= since)
        });
        has_link && !self.scenario.has_info
    }

    /// Lets the replica of a node get no writes until this time, unless it has a fault.
    pub(crate) fn cut_replica(&mut self, node: usize, until: Millis, is_promoted: bool) {
        let replica = &mut self.servers[node].replica;
        if !replica.is_healthy(self.now) {
            return;
        }

        if is_promoted {
            replica.begin_fault(ReplicaState::AwaitingPromotion, self.now, until);
            self.schedule(until, Event::Failover(node));
        } else {
            replica.begin_fault(ReplicaState::Frozen, self.now, until);
        }

        // With the setting `replicas`, a write fails at its operation timeout.
        if self.scenario.has_default_settings() {
            self.expect_late_confirmations(until);
        }
    }

    /// Returns whether the replica of a server has no fault, and each write that counts.
    pub(crate) fn has_healthy_replica(&self, server: usize) -> bool {
        self.replica_of(server).is_healthy(self.now)
    }

    /// Returns the replica of the server's shard.
    pub(crate) fn replica_of(&self, server: usize) -> &Replica {
        &self.servers[self.shard_of(server)].replica
    }

    /// Returns the replica as this server knows it. In a partition, a shard may have two primaries.
    pub(super) fn replica_known_to(&self, server: usize) -> &Replica {
        match self.former_replica_of(server) {
            Some(former) => former,
            None => self.replica_of(server),
        }
    }

    /// Returns whether a primary has dropped its silent replica at `repl-timeout`.
    pub(super) fn has_dropped_replica(&self, server: usize) -> bool {
        let timeout = self.scenario.replication_timeout;
        self.replica_known_to(server).is_dropped(self.now, timeout)
    }

    /// Notes that writes without a limit may wait for a replica until this time.
    pub(crate) fn expect_late_confirmations(&mut self, until: Millis) {
        for delays in &mut self.delays {
            delays.expect_late_confirmations(until);
        }
        self.trouble(until);
        self.review_waits();
    }

    /// Notes that a command has changed keys. A `WAIT` must follow, unless it is a release, which may have no caller.
    /// In some runs such a write is lost as soon as its reply has arrived.
    pub(super) fn on_write(&mut self, number: usize, command: &SentCommand) {
        self.links[number].last_write = Some(self.snapshot(self.links[number].server));
        let (link, words) = (&self.links[number], &command.words);
        if link.is_silent
            || link.closed_by_client
            || link.commands.iter().any(|next| next.words[0] == "WAIT")
        {
            return;
        }
        let is_release = match Script::of(words) {
            Some(
                Script::Delete | Script::DeleteAll | Script::DeleteAndCheck | Script::JoinedDeletes,
            ) => return,
            Some(Script::Queue) => matches!(
                &*find_script(&words[1]).unwrap().name,
                "Complete" | "GiveBack"
            ),
            Some(script) => script == Script::DelayedRelease,
            None if matches!(&*words[0], "DELEX" | "DELIFEQ") => return,
            // Without scripts, a delayed release is a `SET` of another value with `IFEQ`.
            None => words[3] == "IFEQ" && words[2] != words[4],
        };

        // By default, a list of replicas can confirm a write too. The check `backing` covers that.
        let needs_no_wait =
            is_release || self.is_acquire_of_ended_lease(command) || self.follows_replicas(number);
        self.require(
            "unconfirmed",
            needs_no_wait,
            format_args!("no WAIT follows {}", Readable(words)),
        );
        self.may_promote(number, 0, 2);
    }

    /// Returns whether a command that has just been executed is an acquire whose lease had ended
    /// before it was written. The other nodes have granted that lease, and no caller reads this reply.
    fn is_acquire_of_ended_lease(&self, command: &SentCommand) -> bool {
        let Some(token) = command.words.iter().find_map(|word| parse_token(word)) else {
            return false;
        };

        let ended_at = self.history.leases.get(&token).and_then(|it| it.ended_at);
        let last = self.history.commands_of(token).last();
        ended_at.is_some_and(|at| at < command.written_at)
            && last.is_some_and(|it| it.role == Role::Acquire)
    }

    /// Gives the replica of a server all that the primary has.
    pub(crate) fn synchronize(&mut self, server: usize) {
        let (write, shard) = (self.snapshot(server), self.shard_of(server));
        self.servers[shard].replica.acknowledge(write);
    }

    /// Gives the replica of a server the writes that can have arrived, because a list reports them.
    pub(super) fn acknowledge_arrived_writes(&mut self, server: usize) {
        let shard = self.shard_of(server);
        self.servers[shard].replica.acknowledge_arrived(self.now);
    }

    /// Returns the keys of a replica that is promoted, and notes what they lack.
    pub(crate) fn promote(&mut self, server: usize) -> MemoryNode {
        let (node, shard) = (self.node_of(server), self.shard_of(server));
        if self.servers[shard].replica.is_optional(self.now) {
            self.history.late_replica_promoted_at = Some(self.now);
        }

        let (keys, written_at) = self.servers[shard].replica.promote();
        self.lose_writes_since(node, written_at);
        keys
    }

    /// Notes that a node has lost its writes from this time on.
    pub(super) fn lose_writes_since(&mut self, node: usize, since: Millis) {
        self.servers[node].lost_writes.push(since..=self.now);
    }

    pub(crate) fn fail_over(&mut self, node: usize) {
        self.note(format_args!("FAULT the replica of node {node} is promoted"));
        self.inherit_by_promotion(node);
        let keys = self.promote(node);
        self.replace_keys(node, keys);
        self.servers[node].scripts.clear();
        self.synchronize(node);
        self.cut_all(node);
        self.review_waits();
    }

    /// Lets a `WAIT` at this server time out if it is for a write that the replica lacks.
    pub(super) fn never_confirm(&mut self, server: usize) {
        for link in 0..self.links.len() {
            if self.links[link].server == server && self.confirms_at(link) > 0 {
                self.links[link].last_write = Some(Arc::new(Snapshot::lost()));
            }
        }
    }

    /// Whether the next command of a link is a `WAIT` that cannot return yet. In some runs it times out, and the write
    /// is lost as soon as that reply has arrived.
    pub(super) fn is_blocked(&mut self, number: usize) -> bool {
        let words = &self.links[number].commands[0].words;
        let is_refused = self.replicas.forbidden.contains(&"WAIT") || self.refuses_wait(number);
        if words[0] != "WAIT" || is_refused || self.unblocks_wait(number) {
            return false;
        }
        let (wanted, limit): (usize, Millis) =
            (words[1].parse().unwrap(), words[2].parse().unwrap());
        assert!(limit > 0, "a WAIT without a limit");
        if self.links[number].waits_until.is_none() && self.confirms_at(number) > 0 {
            self.may_promote(number, limit, 6);
        }
        let confirms_at = if self.is_check(number, 1) {
            let mut times = self.confirmation_times(number);
            times.push(0);
            times.sort_unstable();
            times.get(wanted).copied().unwrap_or(Millis::MAX)
        } else {
            self.confirms_at(number)
        };
        let link = &mut self.links[number];
        let until = confirms_at.min(link.waits_until.take().unwrap_or(self.now + limit));
        if self.now < until {
            link.waits_until = Some(until);
            self.schedule(until, Event::Serve(number));
        }
        self.now < until
    }

    /// Ends a `WAIT`, and returns its reply. One that is not confirmed times out, or ends with an error.
    pub(super) fn end_wait_for_replicas(&mut self, link: usize, wanted: u32) -> String {
        self.tell_role(link);
        if self.unblocks_wait(link) {
            return UNBLOCKED.to_owned();
        }

        if self.is_check(link, 0) {
            self.confirm(link);
            let times = self.confirmation_times(link);
            let count = times.iter().filter(|at| **at <= self.now).count();
            self.links[link].has_counted_replica |= count > 0;

            // A primary that was made a replica lists no replicas.
            let is_replica = self.now < self.servers[self.links[link].server].read_only_until;
            if self.scenario.sentinels.is_some() && (count < 2 || is_replica) {
                // Without a sentinel and a replica, `acquire` waits as in a failover.
                let until = self.now + 2 * self.scenario.timeout;
                self.delay_client_of(link, Exemption::MissingSentinel, until);
            }
            return format!(":{count}\r\n");
        }
        let replicas = self.scenario.replicas();
        self.require(
            "unconfirmed",
            wanted == replicas,
            format_args!("WAIT for {wanted} of {replicas} replicas"),
        );
        if self.confirm(link) {
            format!(":{replicas}\r\n")
        } else if self.links[link].executed.is_multiple_of(3) {
            self.count(Situation::WaitFails.name());
            UNBLOCKED.to_owned()
        } else {
            format!(":{}\r\n", replicas - 1)
        }
    }

    fn unblocks_wait(&self, link: usize) -> bool {
        self.servers[self.links[link].server].unblocks_waits && self.confirms_at(link) > self.now
    }

    /// Returns whether the command before `next` in the queue of a link, if it is a `WAIT`, is the
    /// default confirmation or stands in for a sentinel. Otherwise it is that of the setting
    /// `replicas`.
    fn is_check(&self, link: usize, next: usize) -> bool {
        if self.follows_replicas(link) {
            return true;
        }

        let link = &self.links[link];
        let is_followed = link
            .commands
            .get(next)
            .map_or(link.is_silent, |it| it.words[0] == "ROLE");
        self.scenario.sentinels.is_some() && (is_followed || !self.scenario.has_replicas)
    }

    /// Returns whether the client of a link lacks the setting `replicas`.
    fn follows_replicas(&self, link: usize) -> bool {
        let client = &self.scenario.clients[self.links[link].client];
        client.config.follows_replicas()
    }

    /// Returns when each replica of the server of a link has the writes of that link.
    fn confirmation_times(&self, link: usize) -> Vec<Millis> {
        let server = self.links[link].server;
        let mut times = Vec::new();
        let is_prompt = self.scenario.follower.is_some_and(Follower::is_prompt);
        if is_prompt && self.listed_follower(server).is_some() {
            times.push(0);
        }

        if self.scenario.sentinels.is_some() {
            times.extend(self.confirmation_times_behind_sentinels(link));
            return times;
        }

        if self.scenario.has_replicas && !self.has_dropped_replica(server) {
            times.push(self.confirms_at(link));
        }
        if self.is_followed_by_second_member(server) {
            times.push(0);
        }
        times
    }

    /// Lets the replica catch up if it can. Returns whether it has all that this connection has written.
    fn confirm(&mut self, number: usize) -> bool {
        let is_confirmed = self.confirms_at(number) <= self.now;
        let shard = self.shard_of(self.links[number].server);
        let (link, replica) = (&mut self.links[number], &mut self.servers[shard].replica);
        if let Some(write) = link.last_write.take_if(|_| is_confirmed) {
            replica.acknowledge(write);
        }
        is_confirmed
    }

    /// Whether a failover or a crash has undone a release of this token. Replicas do not confirm
    /// deletes.
    pub(crate) fn loses_release(&self, node: usize, token: Token) -> bool {
        let is_lost = |at| {
            self.servers[node]
                .lost_writes
                .iter()
                .any(|lost| lost.contains(&at))
        };
        self.history
            .commands_of(token)
            .any(|it| it.node == node && it.role.releases() && is_lost(it.at))
    }

    /// Returns whether a failover or a crash has undone a grant of this token at the first node.
    pub(crate) fn loses_grant(&self, token: Token) -> bool {
        let lost_writes = &self.servers[0].lost_writes;
        let mut grants = self.history.grants(token);
        grants.any(|grant| lost_writes.iter().any(|lost| lost.contains(&grant.at)))
    }

    pub(super) fn confirms_at(&self, link: usize) -> Millis {
        let link = &self.links[link];
        self.replica_known_to(link.server)
            .confirms_at(link.last_write.as_deref(), self.now)
    }

    fn snapshot(&mut self, server: usize) -> Arc<Snapshot> {
        let (keys, shard) = (
            self.servers[self.node_of(server)].memory.clone(),
            self.shard_of(server),
        );
        self.servers[shard].replica.append(keys, self.now)
    }

    /// In one of so many `cases`, promotes the replica when a reply has arrived that is sent after `delay`.
    fn may_promote(&mut self, link: usize, delay: Millis, cases: u64) {
        let (scenario, node) = (&self.scenario, self.links[link].node);
        if scenario.node_faults.contains(&NodeFault::Failover)
            && scenario.faulty_nodes.contains(&node)
            && self.choices.one_in(cases)
        {
            let span = delay + self.distance(link) + 2;
            self.begin_fault(NodeFault::Failover, node, span);
        }
    }
}
