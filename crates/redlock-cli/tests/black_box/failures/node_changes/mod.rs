//! Plays the steps of "Changing the nodes" as the manual prints them, while clients work.

mod clients;
mod cron;

use std::ops::Range;
use std::thread;

use redis::Commands as _;
use redlock_tests::harness::{HANG_LIMIT, Server, may_own_servers, wait_until};
use redlock_tests::manual::section;

use self::clients::{Clients, LEADER, ttl};
use self::cron::Cron;
use crate::support::{Finished, call, run_script, urls};

#[test]
#[ignore = "slow"]
fn node_is_replaced_while_clients_work() {
    play("Replace a node", 0..3, 1..4);
}

#[test]
#[ignore = "slow"]
fn three_nodes_become_five_while_clients_work() {
    play("Add two nodes", 0..3, 0..5);
}

#[test]
#[ignore = "slow"]
fn five_nodes_become_three_while_clients_work() {
    play("Remove two nodes", 0..5, 2..5);
}

/// The servers of a change. Each list is a range of them.
struct Nodes {
    servers: Vec<Server>,
    old: Range<usize>,
    new: Range<usize>,
}

/// A counter that is not used during the change. Its last token is on a bare majority.
const RARE_COUNTER: &str = "lock:rare:fence";

/// It is far ahead of the clock, which therefore does not hide a counter that is too small.
const RARE_TOKEN: u64 = 4_000_000_000_000_000;

const DEPLOYMENT: &str = "lock:deploy";

fn play(heading: &str, old: Range<usize>, new: Range<usize>) {
    if !may_own_servers() {
        return;
    }
    let nodes = Nodes::start(old, new);
    nodes.store_rare_counter();
    let ticket = nodes.acquire_ticket();

    let mut clients = Clients::start(&nodes.old_urls());
    let cron = Cron::start(nodes.old_urls());
    nodes.await_on_all_running(LEADER);

    for step in steps(heading) {
        println!("{step}");
        take_step(step, &nodes, &mut clients, &cron);
        clients.await_progress();
    }

    // The new list needs the new nodes, so they get a whole job.
    cron.await_job();
    cron.finish();
    clients.finish();

    nodes.assert_ticket_holds(&ticket);
    nodes.assert_rare_token_grows();
}

/// Returns the numbered steps below a heading.
fn steps(heading: &str) -> Vec<&'static str> {
    let is_numbered = |line: &&str| line.starts_with(|first: char| first.is_ascii_digit());
    let lines = section(heading).lines().filter(is_numbered);

    let steps = Vec::from_iter(lines.map(|line| line.split_once(". ").unwrap().1));
    assert!(steps.len() >= 4, "{steps:?}");
    steps
}

fn take_step(step: &str, nodes: &Nodes, clients: &mut Clients, cron: &Cron) {
    if step.starts_with("Stop the old node") {
        nodes.only_old().for_each(Server::shut_down);
    } else if step.starts_with("Start the new node") {
        nodes.only_new().for_each(Server::restart);
    } else if step.starts_with("Wait for [the old keys]") {
        thread::sleep(ttl().max(cron::at_least()));
        nodes.assert_status_shows_on_all_running(DEPLOYMENT);
    } else if step.starts_with("Run `redlock ") {
        nodes.run_for_each_counter(step);
    } else if step.starts_with("Roll out the new list") {
        clients.roll_out(&nodes.new_urls());
        cron.roll_out(&nodes.new_urls());
    } else {
        panic!("the manual has a new step: {step}");
    }
}

impl Nodes {
    /// Starts the servers of the old list. The others only get their addresses.
    fn start(old: Range<usize>, new: Range<usize>) -> Self {
        let servers = (0..old.end.max(new.end)).map(|_| Server::builder().direct().start());
        let nodes = Self {
            servers: servers.collect(),
            old,
            new,
        };

        nodes.only_new().for_each(Server::shut_down);
        nodes
    }

    fn old_urls(&self) -> Vec<String> {
        urls(&self.servers[self.old.clone()])
    }

    fn new_urls(&self) -> Vec<String> {
        urls(&self.servers[self.new.clone()])
    }

    fn only_old(&self) -> impl Iterator<Item = &Server> {
        self.servers[self.old.start..self.new.start].iter()
    }

    fn only_new(&self) -> impl Iterator<Item = &Server> {
        self.servers[self.old.end..self.new.end].iter()
    }

    fn running(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.is_running())
    }

    /// Returns the majority of the old list that has the fewest nodes of the new one.
    fn bare_majority(&self) -> &[Server] {
        &self.servers[..=self.old.len() / 2]
    }

    fn await_on_all_running(&self, key: &str) {
        wait_until("all nodes have the key", HANG_LIMIT, || {
            let values = Vec::from_iter(self.running().map(|server| server.get(key)));
            values.iter().all(|it| it.is_some() && *it == values[0])
        });
    }

    fn store_rare_counter(&self) {
        for server in self.running() {
            server.set(RARE_COUNTER, "1");
        }
        for server in self.bare_majority() {
            server.set(RARE_COUNTER, &RARE_TOKEN.to_string());
        }
    }

    /// Takes a token without the nodes that have seen the last one.
    fn assert_rare_token_grows(&self) {
        let witnesses = self.bare_majority().iter();
        witnesses
            .filter(|it| it.is_running())
            .for_each(Server::kill);

        let options = ["--fence", RARE_COUNTER, "--wait", "1m"];
        let script = "echo $REDLOCK_FENCING_TOKEN";
        let mut command = run_script(&self.new_urls(), "lock:rare", &options, script);

        let token = Finished::of(&mut command).succeeded();
        assert!(token.trim().parse::<u64>().unwrap() > RARE_TOKEN, "{token}");
    }

    /// Runs the command that a step prints, with the list that it names.
    fn run_for_each_counter(&self, step: &str) {
        let [_, command, rest] = step.splitn(3, '`').collect::<Vec<_>>()[..] else {
            panic!("{step}");
        };
        let list = match rest {
            " with the old list, for each counter." => self.old_urls(),
            " with the new list, for each counter." => self.new_urls(),
            _ => panic!("{step}"),
        };

        let counters = self.counters();
        assert_eq!(counters, [clients::COUNTER, RARE_COUNTER]);
        for counter in counters {
            let line = command.replace("KEY", &counter);
            call(&list, &Vec::from_iter(line.split(' ').skip(1))).succeeded();
        }
    }

    /// Finds the counters as `docs/fencing.md` says.
    fn counters(&self) -> Vec<String> {
        let mut counters = Vec::new();
        for server in self.running() {
            let mut connection = server.connection();
            let keys = connection.scan_match::<_, String>("lock:*").unwrap();
            counters.extend(
                keys.map(Result::unwrap)
                    .filter(|key| server.pttl(key) == -1),
            );
        }

        counters.sort();
        counters.dedup();
        counters
    }

    /// Returns a ticket that outlasts the change, and that the operator need not wait for.
    fn acquire_ticket(&self) -> String {
        let list = self.old_urls();
        let acquire = ["acquire", "--resource", DEPLOYMENT, "--ttl", "30m"];
        let mut ticket = String::new();

        // The program may exit before its last node has the key.
        wait_until("all nodes have the ticket", HANG_LIMIT, || {
            for server in self.running() {
                server.del(DEPLOYMENT);
            }
            ticket = call(&list, &acquire).succeeded().trim().to_owned();
            self.running().all(|it| it.pttl(DEPLOYMENT) > 1_500_000)
        });
        ticket
    }

    fn assert_status_shows_on_all_running(&self, resource: &str) {
        let words = ["status", "--resource", resource, "--json"];
        let status = call(&self.old_urls(), &words).succeeded();
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();

        let nodes = status["nodes"].as_array().unwrap().iter();
        let with_key = nodes.filter(|node| node["holder"].is_string());
        assert_eq!(with_key.count(), self.running().count(), "{status}");
    }

    /// Asserts that the ticket keeps clients with the new list out, and that they can release it.
    fn assert_ticket_holds(&self, ticket: &str) {
        let list = self.new_urls();

        let mut rival = run_script(&list, DEPLOYMENT, &[], "exit 0");
        assert_eq!(Finished::of(&mut rival).code, 75);

        let release = ["release", "--resource", DEPLOYMENT, "--ticket", ticket];
        call(&list, &release).succeeded();
    }
}
