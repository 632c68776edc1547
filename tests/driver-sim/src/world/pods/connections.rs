//! Connects clients to pods. Pod `n` has the servers `2n` and `2n + 1` of the world.

use redlock_core::{MemoryNode, Token};
use redlock_tests::harness::bulk;

use super::deployment::{Pods, TICK_INTERVAL};
use super::network::{Address, BALANCER, Host, Path, Pod};
use super::sentinel::Effect;
use crate::choices::Millis;
use crate::world::handle::{World, pause};
use crate::world::info::{ListedReplica, Replication};
use crate::world::link::Event;
use crate::world::state::State;

/// How often TCP sends a dropped packet again.
const RETRANSMIT_INTERVAL: Millis = 1_000;

impl World {
    /// Turns the servers into those of pods, of which none runs yet.
    pub(crate) fn start_pods(&self) {
        self.state().pods = Some(Pods::default());

        let world = self.clone();
        self.spawn(async move {
            loop {
                pause(TICK_INTERVAL).await;
                let mut state = world.state();
                state.current_pods().tick();
                state.apply_effects();
            }
        });
    }

    /// Reads or changes the pods.
    pub(crate) fn pods<T>(&self, change: impl FnOnce(&mut Pods) -> T) -> T {
        let mut state = self.state();
        let output = change(state.current_pods());
        state.apply_effects();
        state.close_stopped_servers();
        output
    }

    /// Waits until the packets of a client reach an address, and returns the server there.
    pub(in crate::world) async fn reach_pod(&self, client: usize, host: &str, port: u16) -> usize {
        loop {
            let address = self.state().route(Host::Client(client), host, port);
            match address {
                Some(address) => return server_at(address),
                None => pause(RETRANSMIT_INTERVAL).await,
            }
        }
    }
}

impl State {
    /// Returns the lock of a resource at the server that was promoted last, and when it expires.
    pub(crate) fn lock_at_primary(&mut self, resource: &str) -> Option<(Token, Millis)> {
        let primary = Address::Server(self.current_pods().primary());
        self.lock_at(server_at(primary), resource)
    }

    /// Replies to a command. Returns `None` if the server is to execute it as any other does.
    pub(in crate::world) fn execute_at_pod(
        &mut self,
        link: usize,
        words: &[&str],
    ) -> Option<String> {
        self.pods.as_ref()?;
        let now = self.now;

        match (address_of(self.links[link].server), words) {
            (Address::Sentinel(pod), ["SENTINEL", rest @ ..]) => {
                Some(self.current_pods().sentinel(pod).reply(rest, now))
            }
            (Address::Sentinel(_), ["SUBSCRIBE", channel]) => {
                self.links[link].channels.push((*channel).to_owned());
                Some(format!(
                    ">3\r\n{}{}:1\r\n",
                    bulk("subscribe"),
                    bulk(channel)
                ))
            }
            (Address::Server(pod), ["WAIT", ..]) if self.current_pods().servers.is_replica(pod) => {
                Some("-ERR WAIT cannot be used with replica instances\r\n".to_owned())
            }
            (Address::Server(_), ["WAIT", ..]) => Some(format!(":{}\r\n", self.count_acks(link))),
            _ => None,
        }
    }

    /// Returns what the server of a pod reports of its role.
    pub(in crate::world) fn replication_at_pod(&mut self, server: usize) -> Replication {
        let pod = address_of(server).pod();
        let servers = &self.current_pods().servers;
        if servers.is_replica(pod) {
            return Replication::Replica;
        }

        let replicas = servers.acked_offsets(pod).map(|(replica, offset)| {
            let address = Address::Server(replica);
            ListedReplica {
                host: address.host(),
                port: address.port(),
                offset,
                silence: 0,
            }
        });
        Replication::Primary {
            offset: servers.offset(pod),
            replicas: replicas.collect(),
        }
    }

    /// Sends the write that a link has just made to the replicas.
    pub(in crate::world) fn replicate_at_pod(&mut self, link: usize) {
        let now = self.now;
        let server = self.links[link].server;
        let pod = address_of(server).pod();
        let keys = self.servers[server].memory.clone();

        let pods = self.current_pods();
        pods.servers.write(pod, keys, &pods.network, now);
        self.links[link].write_offset = pods.servers.offset(pod);
    }

    /// Returns whether the next command of a link must wait, and plans the next try if so.
    pub(in crate::world) fn is_blocked_at_pod(&mut self, link: usize) -> bool {
        let until = match self.path_of(link) {
            Path::Open => self.continue_wait(link),
            Path::Refused | Path::Dropped => Some(self.now + RETRANSMIT_INTERVAL),
        };

        if let Some(until) = until {
            self.schedule(until, Event::Serve(link));
        }
        until.is_some()
    }

    /// Returns when to look again, if the next command of a link is a `WAIT` that cannot return.
    fn continue_wait(&mut self, link: usize) -> Option<Millis> {
        let words = &self.links[link].commands[0].words;
        if words[0] != "WAIT" {
            return None;
        }

        let wanted: usize = words[1].parse().unwrap();
        let timeout: Millis = words[2].parse().unwrap();
        assert!(timeout > 0, "a WAIT without a limit");

        // An idle server notices a timeout only when its timer runs.
        let now = self.now;
        let begun = self.links[link].waits_until.take();
        let deadline = begun.unwrap_or_else(|| (now + timeout).next_multiple_of(TICK_INTERVAL));
        if now >= deadline || self.count_acks(link) >= wanted {
            return None;
        }
        self.links[link].waits_until = Some(deadline);

        let pod = address_of(self.links[link].server).pod();
        let pods = self.current_pods();
        if begun.is_none() {
            pods.servers.request_acks(pod, &pods.network, now);
        }

        let next = pods
            .servers
            .next_arrival(pod)
            .unwrap_or(now + TICK_INTERVAL);
        Some(next.min(deadline))
    }

    fn count_acks(&mut self, link: usize) -> usize {
        let pod = address_of(self.links[link].server).pod();
        let written = self.links[link].write_offset;
        let acked = self.current_pods().servers.acked_offsets(pod);
        acked.filter(|(_, offset)| *offset >= written).count()
    }

    /// Returns where a connection leads, unless its packets are dropped.
    fn route(&mut self, from: Host, host: &str, port: u16) -> Option<Address> {
        let mut addresses = if host == BALANCER {
            self.current_pods()
                .sentinels()
                .into_iter()
                .map(Address::Sentinel)
                .collect()
        } else {
            vec![Address::parse(host, port)]
        };

        let network = &self.current_pods().network;
        addresses.retain(|address| network.path(from, *address) != Path::Dropped);
        if addresses.is_empty() {
            return None;
        }

        Some(self.choices.one_of(&addresses))
    }

    fn path_of(&mut self, link: usize) -> Path {
        let from = Host::Client(self.links[link].client);
        let to = address_of(self.links[link].server);
        self.current_pods().network.path(from, to)
    }

    fn apply_effects(&mut self) {
        for effect in self.current_pods().take_effects() {
            match effect {
                Effect::Event { pod, channel, text } => self.publish_at_pod(pod, channel, &text),
                Effect::Reconfigured(pod) => self.apply_role(pod),
            }
        }
    }

    fn publish_at_pod(&mut self, pod: Pod, channel: &str, text: &str) {
        self.note(format_args!("pod {pod}: {channel} {text}"));

        let message = format!(">3\r\n{}{}{}", bulk("message"), bulk(channel), bulk(text));
        for number in 0..self.links.len() {
            let link = &self.links[number];
            let is_subscribed = address_of(link.server) == Address::Sentinel(pod)
                && link.channels.iter().any(|it| it == channel);
            if is_subscribed && self.path_of(number) == Path::Open {
                self.reply(number, message.clone().into_bytes());
            }
        }
    }

    fn apply_role(&mut self, pod: Pod) {
        let servers = &self.current_pods().servers;
        let is_replica = servers.is_replica(pod);
        let keys = servers.keys(pod).clone();
        let role = if is_replica { "replica" } else { "primary" };
        self.note(format_args!("pod {pod}: its server is a {role}"));

        let number = server_at(Address::Server(pod));
        let server = &mut self.servers[number];
        server.memory = keys;
        server.lines = MemoryNode::default();
        server.read_only_until = if is_replica { Millis::MAX } else { 0 };
        self.cut_all(number);
    }

    /// Lets the processes that do not run refuse connections, and breaks those that they had.
    fn close_stopped_servers(&mut self) {
        for server in 0..self.servers.len() {
            let is_running = self.current_pods().network.is_running(address_of(server));
            self.servers[server].down_until = if is_running { 0 } else { Millis::MAX };
        }

        for link in 0..self.links.len() {
            if !self.links[link].is_cut && self.path_of(link) == Path::Refused {
                self.cut(link);
            }
        }
    }

    fn current_pods(&mut self) -> &mut Pods {
        let pods = self.pods.as_mut().unwrap();
        pods.advance_to(self.now);
        pods
    }
}

fn server_at(address: Address) -> usize {
    2 * address.pod() + usize::from(matches!(address, Address::Sentinel(_)))
}

const fn address_of(server: usize) -> Address {
    if server.is_multiple_of(2) {
        Address::Server(server / 2)
    } else {
        Address::Sentinel(server / 2)
    }
}
