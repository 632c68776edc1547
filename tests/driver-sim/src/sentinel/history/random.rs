//! Plays random operations on random deployments, and then cuts off the primary in some of them.

use super::load::{Load, Process, TTL};
use super::operator::{DISCOVERY_TIME, Layout, Operator, balancer_url};
use crate::choices::Choices;
use crate::coverage::listed;
use crate::exemptions::Exemption;
use crate::seeds::{run_seeds, size};
use crate::world::handle::pause;
use crate::world::pods::network::{Address, Pod};
use crate::world::state::Report;

listed! {
    /// What an operator does without expecting an outage.
    Change {
        ReplacePod,
        /// A replica comes back at another address, and its old one refuses connections.
        MoveReplica,
        RestartSentinel,
        Backup,
        Reset,
        Priorities,
        Failover,
    }
}

#[test]
fn deployments_with_a_history_pass_all_checks() {
    let changes = Change::ALL.iter().map(|change| change.name());
    let all = changes.chain(["a failover behind a partition"]).collect();
    let expected = size(vec!["a job has run"], all);
    run_seeds("sentinel-history", run, 3, expected.into_iter());
}

fn run(seed: u64, traces: bool) -> Report {
    let mut choices = Choices::new(seed);
    let sentinels = [3, 1, 5, 3, 2, 4][seed as usize % 6];
    let servers = choices.one_of(&[2, 3, 3, 4]);

    let mut layout = Layout::new(servers, sentinels, sentinels / 2 + 1);
    layout.config.down_after = choices.one_of(&[2_000, 5_000, 10_000, 30_000]);
    layout.config.failover_timeout = choices.one_of(&[30_000, 60_000]);
    layout.config.parallel_syncs = choices.one_of(&[1, 1, 2, 5]);
    layout.config.lists_newest_first = choices.one_in(2);

    // Any seven seeds in a row play each change under load.
    let last = Change::ALL[seed as usize % Change::ALL.len()];
    layout.simulate(choices, traces, move |operator, choices| {
        let run = Run {
            operator,
            choices,
            last_pod: servers.max(sentinels),
            load: None,
        };
        run.play(last)
    })
}

struct Run {
    operator: Operator,
    choices: Choices,
    last_pod: Pod,
    /// `None` until the clients start.
    load: Option<Load>,
}

impl Run {
    async fn play(mut self, last: Change) {
        for _ in 0..self.choices.within(0..=5) {
            self.make_any_change().await;
        }

        // Two replacements leave one of three addresses.
        let names_all = self.operator.sentinels().len() >= 3 && self.choices.one_in(2);
        let url = if names_all {
            self.operator.url()
        } else {
            balancer_url()
        };
        let load = Load::start(&self.operator, url).await;
        self.load = Some(load.clone());

        self.make_any_change().await;
        self.make(last).await;
        if self.choices.one_in(2) {
            self.cut_off_primary(&load).await;
        }
        load.finish().await;
    }

    async fn make_any_change(&mut self) {
        let change = if self.choices.one_in(3) {
            Change::ReplacePod
        } else {
            self.choices.one_of(Change::ALL)
        };
        self.make(change).await;
    }

    async fn make(&mut self, change: Change) {
        self.operator.world.count(change.name());
        pause(self.choices.within(0..=3_000)).await;

        let sentinel = self.choices.one_of(&self.operator.sentinels());
        let replicas = self.operator.pods(|pods| pods.replicas());
        let replica = self.choices.one_of(&replicas);

        // While the only sentinel is away, a new process cannot find the primary.
        let away = match self.operator.sentinels().len() {
            1 if self.withholds(Exemption::MissingSentinel) => 0,
            _ => self.choices.one_of(&[0, 3_000, 30_000]),
        };

        match change {
            Change::ReplacePod => {
                let old = self.choices.one_of(&[sentinel, replica]);
                if old == self.operator.primary() {
                    self.fail_over(sentinel).await;
                }
                self.prepare_to_stop(old).await;
                self.last_pod += 1;
                self.operator.replace(old, self.last_pod, away).await;
            }
            Change::MoveReplica => {
                self.operator.stop_server(replica);
                self.last_pod += 1;
                self.operator.start_server(self.last_pod);
                self.operator.settle().await;
            }
            Change::RestartSentinel => {
                self.prepare_to_stop(sentinel).await;
                self.operator.restart_sentinel(sentinel, away).await;
                pause(DISCOVERY_TIME).await;
            }
            Change::Backup => self.operator.back_up().await,
            Change::Reset => self.operator.reset_all().await,
            Change::Priorities => {
                for pod in replicas {
                    // One replica can always be promoted.
                    let priority = if pod == replica {
                        100
                    } else {
                        self.choices.one_of(&[0, 10])
                    };
                    self.operator
                        .pods(|pods| pods.server_config(pod).priority = priority);
                }
                pause(DISCOVERY_TIME).await;
            }
            Change::Failover => self.fail_over(sentinel).await,
        }
    }

    fn withholds(&self, exemption: Exemption) -> bool {
        self.operator.world.state().withholds(exemption)
    }

    async fn fail_over(&self, leader: Pod) {
        if let Some(load) = &self.load {
            load.burst();
        }
        self.operator.fail_over(leader).await;
        self.operator.settle().await;
    }

    /// Resets the sentinels if one of them would otherwise miss so many peers that these could
    /// elect a leader. No client could tell that from a partition.
    async fn prepare_to_stop(&self, stopping: Pod) {
        let mut staying = self.operator.sentinels();
        staying.retain(|pod| *pod != stopping);
        let is_missing =
            |peer: &Address| !staying.iter().any(|pod| Address::Sentinel(*pod) == *peer);

        let looks_cut_off = self.operator.pods(|pods| {
            staying.iter().any(|pod| {
                let sentinel = pods.sentinel(*pod);
                sentinel.peers().filter(is_missing).count() >= sentinel.votes_needed()
            })
        });
        if looks_cut_off && self.withholds(Exemption::MissingSentinel) {
            self.operator.reset_all().await;
        }
    }

    /// Cuts off the primary and the main client, with some other pods.
    async fn cut_off_primary(&mut self, load: &Load) {
        let primary = self.operator.primary();
        let mut zone: Vec<_> = (1..=self.last_pod).collect();
        zone.retain(|pod| *pod == primary || self.choices.one_in(4));

        load.join_jobs().await;
        load.begin_outage();
        self.operator.cut_off(&zone);
        pause(self.choices.within(1_000..=6_000)).await;

        let sentinel = self.choices.one_of(&self.operator.sentinels());
        if zone.contains(&sentinel) {
            self.operator.restart_sentinel(sentinel, 500).await;
        }
        pause(TTL).await;

        if self.operator.primary() != primary {
            self.operator.world.count("a failover behind a partition");
            load.run_job(Process::Running).await.unwrap_err();
            load.run_job(Process::New).await.unwrap_err();
        }

        self.operator.heal();
        self.operator.settle().await;
        load.end_outage();

        // Renewals that did not count have kept the key of the leader.
        pause(TTL).await;
    }
}
