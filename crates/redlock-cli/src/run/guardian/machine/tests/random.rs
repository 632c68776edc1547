//! Drives the machine through random events on a model of a host, and judges it by what happens
//! there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{env, mem};

use redlock_tests::harness::Random;
use rustix::process::Signal;

use super::host::{COMMAND, Host, Sight};
use crate::args::OnLost;
use crate::run::guardian::machine::Machine;
use crate::run::guardian::machine::events::{Forwarding, Input, Notice, Output, Policy};
use crate::run::guardian::messages::{Order, Report, Status};
use crate::run::timing::Margins;
use crate::run::work::Target;
use crate::run::work::table::{Process, Stream, clock_tick};

const TTL: Duration = Duration::from_secs(3);
const MARGINS: Margins = Margins {
    stop: Duration::from_millis(500),
    kill: Duration::from_millis(125),
};
const SECOND: Duration = Duration::from_secs(1);

#[test]
#[ignore = "slow"]
fn work_never_outlives_the_lease_unless_it_is_killed_or_named() {
    let seen: BTreeSet<_> = (0..seeds())
        .flat_map(|seed| Run::new(seed).play())
        .collect();
    let all = [
        "exit after a reload",
        "expired",
        "killed",
        "not stopped",
        "parent died",
        "waited",
        "worker left alone",
        "step left alone",
        "worker signalled",
        "daemon of a clean-up",
        "restart after a loss",
        "restart after a stop",
    ];
    assert_eq!(seen, all.into());
}

#[test]
fn stop_ends_if_each_process_exits_after_its_signal() {
    let seen: BTreeSet<_> = (0..seeds() / 4)
        .flat_map(|seed| Run::new(seed).play_stop())
        .collect();
    assert!(seen.contains("restart after a stop"));
}

fn seeds() -> u64 {
    if env::var_os("REDLOCK_LONG").is_some() {
        20_000
    } else {
        240
    }
}

struct Run {
    seed: u64,
    random: Random,
    policy: Policy,
    host: Host,
    machine: Machine,
    now: Duration,
    /// The messages on their way to the guardian.
    inbox: Vec<Input>,
    is_frozen: bool,
    is_dead: bool,
    valid_until: Duration,
    has_ended: bool,
    is_told_to_stop: bool,
    /// Whether a signal or a loss has come, perhaps after the end of the command. The guardian may
    /// then stop what is left.
    may_stop: bool,
    reloaded_at: Option<Duration>,
    /// When no work may run any more. Set when the lease is certain to end.
    kill_by: Option<Duration>,
    was_suspended: bool,
    /// All processes, seen or not, when the last table was read.
    at_last_look: BTreeMap<i32, Process>,
    /// The names in the notices on processes that cannot be stopped.
    named: String,
    seen: BTreeSet<&'static str>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let policy = Policy {
            on_lost: *random.one_of(&[OnLost::Term, OnLost::Term, OnLost::Kill]),
            grace: *random.one_of(&[SECOND / 10, SECOND, SECOND * 5]),
            margins: MARGINS,
            forwarding: *random.one_of(&[Forwarding::Main, Forwarding::Default, Forwarding::All]),
            is_watched: random.below(2) == 0,
        };
        Self {
            seed,
            policy,
            host: Host::new(&mut random),
            machine: Machine::new(policy, COMMAND, random.below(4) == 0, Duration::ZERO),
            random,
            now: Duration::ZERO,
            inbox: vec![Input::Order(Order::ValidUntil(TTL))],
            is_frozen: false,
            is_dead: false,
            valid_until: TTL,
            has_ended: false,
            is_told_to_stop: false,
            may_stop: false,
            reloaded_at: None,
            kill_by: None,
            was_suspended: false,
            at_last_look: BTreeMap::new(),
            named: String::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Plays until the machine has finished, and returns the situations that have occurred.
    fn play(mut self) -> BTreeSet<&'static str> {
        for step in 0..200 {
            if step < 40 {
                self.random_event();
            } else {
                self.kill_parent();
            }
            let span = *self.random.one_of(&[SECOND / 1000, SECOND / 20, SECOND]);
            if self.play_for(span) {
                return self.seen;
            }
        }
        panic!("seed {}: the guardian does not exit", self.seed);
    }

    /// Plays one SIGTERM with a lease that stays valid, so that no SIGKILL ends the stop.
    fn play_stop(mut self) -> BTreeSet<&'static str> {
        self.host = Host::with_sight(Sight::Full, &mut self.random);
        for _ in 0..10 {
            self.host.step(&mut self.random);
        }

        self.valid_until = Duration::MAX;
        self.inbox = vec![Input::Order(Order::Forward(Signal::TERM))];
        self.note_stop();

        // Each step ends at least one level of the tree, except within the grace time.
        let limit = self.policy.grace + SECOND * 5;
        while self.now < limit {
            if self.play_for(SECOND / 10) {
                return self.seen;
            }
            self.host.finish_handlers();
        }
        panic!(
            "seed {}: the stop hangs on {:?}",
            self.seed, self.host.tasks
        );
    }

    /// Plays the rounds of this time. Returns whether the machine has finished.
    fn play_for(&mut self, span: Duration) -> bool {
        let until = self.now + span;
        while self.now < until {
            if self.round() {
                return true;
            }
            self.host.restart_workers(&mut self.random);

            if self.host.zombies.is_empty() {
                let earliest = self.now + Duration::from_nanos(1);
                self.now = self.machine.deadline().clamp(earliest, until);
            }
        }
        false
    }

    fn random_event(&mut self) {
        self.host.tick = clock_tick(self.now);
        let is_awake = !self.is_frozen && !self.is_dead;
        if is_awake && self.kill_by.is_none() {
            self.valid_until = self.now + TTL;
            self.inbox
                .push(Input::Order(Order::ValidUntil(self.valid_until)));
        }

        match self.random.below(70) {
            0 | 1 if is_awake => {
                self.note_stop();
                self.inbox.push(Input::Order(Order::Forward(Signal::TERM)));
                if self.random.below(3) == 0 {
                    self.inbox.push(Input::Order(Order::Widen(Signal::TERM)));
                }
            }
            2..5 if is_awake && !self.has_ended => {
                self.mark_work();
                self.reloaded_at = Some(self.now);
                self.inbox.push(Input::Order(Order::Forward(
                    *self.random.one_of(&[Signal::HUP, Signal::USR1]),
                )));
            }
            5 if is_awake => {
                self.note_loss();
                self.inbox.push(Input::Order(Order::Lost));
            }
            6 if !self.has_ended => {
                self.note_stop();
                self.host.signal(Signal::INT, &Target::CommandGroup, true);
                self.inbox.insert(0, Input::Typed(Signal::INT));
            }
            7 if is_awake => {
                self.host.signal(Signal::TSTP, &Target::CommandGroup, true);
                self.is_frozen = true;
                self.was_suspended = true;
            }
            8 | 9 => self.is_frozen = !self.is_frozen,
            10 => self.kill_parent(),
            11 | 12 => self.host.end(
                COMMAND,
                *self.random.one_of(&[Status::Exited(1), Status::Killed(9)]),
            ),
            _ => self.host.step(&mut self.random),
        }
    }

    fn kill_parent(&mut self) {
        if !mem::replace(&mut self.is_dead, true) {
            self.note_loss();
            self.inbox.push(Input::ParentDied);
        }
    }

    fn mark_work(&mut self) {
        if !self.is_told_to_stop {
            self.host.mark_work();
        }
    }

    /// A command that has ended by itself has left no work.
    fn note_stop(&mut self) {
        self.mark_work();
        self.may_stop = true;
        self.is_told_to_stop |= self.host.tasks.contains_key(&COMMAND);
    }

    fn note_loss(&mut self) {
        self.note_stop();
        let grace = if self.policy.on_lost == OnLost::Kill {
            Duration::ZERO
        } else {
            self.policy.grace
        };
        self.kill_by
            .get_or_insert_with(|| self.valid_until.min(self.now + grace));
    }

    /// Does what the loop of the guardian does. Returns whether the machine has finished.
    fn round(&mut self) -> bool {
        self.host.tick = clock_tick(self.now);
        if self.now + MARGINS.stop >= self.valid_until {
            self.note_loss();
        }

        let is_forwarding = self
            .inbox
            .iter()
            .any(|input| matches!(input, Input::Order(Order::Forward(_))));
        if self.has_ended && !self.is_frozen && !self.is_dead {
            self.inbox.push(Input::Order(Order::Finish));
        }
        let may_finish = self.inbox.contains(&Input::Order(Order::Finish));
        for input in mem::take(&mut self.inbox) {
            self.machine.handle(input, self.now);
        }
        self.wait_for_children();

        if self.machine.tick(self.now).is_some() {
            let table = self.host.table();
            self.at_last_look = self
                .host
                .tasks
                .values()
                .map(|task| (task.process.pid, task.process.clone()))
                .collect();
            if self.random.below(8) == 0 {
                self.host.step(&mut self.random);
            }
            self.wait_for_children();
            self.machine.on_table(table, self.now);
        }
        for output in self.machine.take_outputs() {
            self.carry_out(output, is_forwarding);
        }

        let is_finished = self.machine.is_finished();
        if may_finish && !self.is_told_to_stop && !self.may_stop {
            assert!(
                is_finished,
                "seed {}: the lease is kept for a command that has ended by itself",
                self.seed
            );
            self.seen.extend(
                self.reloaded_at
                    .filter(|_| !self.host.tasks.is_empty())
                    .map(|_| "exit after a reload"),
            );
        }
        self.judge(is_finished);
        is_finished
    }

    fn wait_for_children(&mut self) {
        for (process, status) in mem::take(&mut self.host.zombies) {
            if process.pid == COMMAND {
                self.has_ended = true;
                self.is_told_to_stop |= status != Status::Killed(Signal::KILL.as_raw())
                    && self
                        .reloaded_at
                        .is_some_and(|time| self.now < time + self.policy.grace.max(SECOND));
                self.machine.handle(Input::CommandEnded(status), self.now);
            }
            self.machine.handle(Input::ChildChanged, self.now);
        }
    }

    fn carry_out(&mut self, output: Output, is_forwarding: bool) {
        match output {
            Output::Signal {
                signal,
                targets,
                is_reported,
            } => {
                let command = self
                    .host
                    .tasks
                    .get(&COMMAND)
                    .map(|task| task.process.clone());
                let hit: Vec<_> = targets
                    .iter()
                    .flat_map(|target| self.host.signal(signal, target, false))
                    .collect();

                let is_forwarded = is_forwarding && is_reported && self.kill_by.is_none();
                if is_forwarded && let Some(command) = command {
                    self.judge_receivers(&command, &hit);
                }
                self.seen
                    .extend((signal == Signal::KILL).then_some("killed"));
            }
            Output::Notice(Notice::NotStopped(names)) => {
                assert!(
                    self.kill_by.is_some(),
                    "seed {}: it gives up a valid lease",
                    self.seed
                );
                self.named += &names.unwrap();
                self.seen.insert("not stopped");
            }
            Output::Notice(Notice::HolderDied) => drop(self.seen.insert("parent died")),
            Output::Notice(Notice::Waiting { .. }) => drop(self.seen.insert("waited")),
            Output::Report(Report::Expiring) => drop(self.seen.insert("expired")),
            _ => {}
        }
    }

    /// Checks the first receivers of a forwarded signal.
    fn judge_receivers(&mut self, command: &Process, hit: &[i32]) {
        let is_visible = self.host.sight == Sight::Full;
        let is_alone = hit.iter().all(|&pid| pid == COMMAND);
        let is_consumer = |it: &Process| it.parent == COMMAND && it.reads == Some(Stream::Data);
        let has_consumer = self.at_last_look.values().any(is_consumer);
        let (situation, is_right) = match self.policy.forwarding {
            Forwarding::Main => ("step left alone", is_alone),
            Forwarding::Default if command.is_shell || !is_visible => return,
            Forwarding::Default if has_consumer => return,
            Forwarding::Default => ("worker left alone", is_alone),
            Forwarding::All => {
                let processes = self.host.tasks.values().map(|task| &task.process);
                let mut group = processes.filter(|it| it.group == COMMAND && !it.is_protected);
                ("worker signalled", group.all(|it| hit.contains(&it.pid)))
            }
        };

        assert!(is_right, "seed {}: {hit:?} got the signal", self.seed);
        if self.host.tasks.len() > 1 {
            self.seen.insert(situation);
        }
    }

    fn judge(&mut self, is_finished: bool) {
        assert!(
            !is_finished || self.has_ended || !self.named.is_empty(),
            "seed {}: the command runs",
            self.seed
        );
        for task in self
            .host
            .tasks
            .values()
            .filter(|task| task.must_end(self.host.sight) && self.is_told_to_stop)
        {
            let spares_clean_up = self.policy.forwarding != Forwarding::All;
            if spares_clean_up && self.host.may_be_daemon_of_clean_up(task) {
                if is_finished && task.signals.is_empty() {
                    self.seen.insert("daemon of a clean-up");
                }
                continue;
            }

            if task.is_restarted && task.signals.is_empty() && self.has_ended {
                self.seen.insert(match self.kill_by {
                    Some(_) => "restart after a loss",
                    None => "restart after a stop",
                });
            }

            let is_in_group = task.process.group == COMMAND;
            if is_finished && (is_in_group || self.host.sight != Sight::NoSubreaper) {
                let is_killed = !self.named.is_empty() && task.signals.contains(&Signal::KILL);
                assert!(
                    is_killed || self.is_named(task.process.pid),
                    "seed {}: {task:?} is left, of {:?}",
                    self.seed,
                    self.named
                );
            }

            // A process may have started, or left its group, after the last table was read.
            let is_due = self
                .at_last_look
                .get(&task.process.pid)
                .is_some_and(|then| then.group == task.process.group)
                && (is_in_group || self.host.sight == Sight::Full);
            // A suspended job gets its grace time when it continues.
            if is_due && !self.was_suspended && self.kill_by.is_some_and(|time| self.now >= time) {
                assert!(
                    !task.runs() || task.process.is_protected,
                    "seed {}: {task:?} runs without the lease",
                    self.seed
                );
            }
        }
    }

    /// Returns whether the last message names the process, its group, or one of the ancestors that
    /// it had then. One that has started since then is a child of what goes on.
    fn is_named(&self, pid: i32) -> bool {
        let Some(process) = self.at_last_look.get(&pid) else {
            return pid > COMMAND && !self.named.is_empty();
        };
        self.named.contains(&pid.to_string())
            || self.named.contains(&format!("group {}", process.group))
            || self.is_named(process.parent)
    }
}
