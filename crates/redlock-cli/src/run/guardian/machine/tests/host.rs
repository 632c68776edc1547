//! A model of a host: processes that fork, detach themselves and exit, and what a reading shows of
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use redlock_tests::harness::Random;
use rustix::process::Signal;

use crate::run::guardian::messages::Status;
use crate::run::work::Target;
use crate::run::work::table::{GroupState, Process, State, Stream, Table};

const INIT: i32 = 1;
const GUARDIAN: i32 = 2;
pub(super) const COMMAND: i32 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sight {
    Full,
    SomeHidden,
    NoProc,
    NoSubreaper,
}

#[derive(Debug)]
pub(super) struct Host {
    pub(super) sight: Sight,
    pub(super) tasks: BTreeMap<i32, Task>,
    /// The children of the guardian that have ended. Other parents wait for theirs at once.
    pub(super) zombies: Vec<(Process, Status)>,
    last_pid: i32,
    /// The start time of the next process.
    pub(super) tick: u64,
    first_signal: Option<FirstSignal>,
    /// The processes that have lost a child since [`Host::restart_workers`].
    parents_of_ended: Vec<i32>,
    /// The processes that have started so shortly before a key that they look like a clean-up.
    near_key: BTreeSet<i32>,
}

/// The host when the work was first told to stop or to reload.
#[derive(Debug)]
struct FirstSignal {
    last_pid: i32,
    sessions: BTreeSet<i32>,
}

/// A process that has not ended.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub(super) process: Process,
    is_hidden: bool,
    /// Whether it waits for a disk, and so survives SIGKILL.
    is_stuck: bool,
    pub(super) signals: Vec<Signal>,
    pub(super) mark: Mark,
    /// The process that has forked it.
    first_parent: i32,
    /// How often it will still replace a child that ends.
    restarts: u64,
    pub(super) is_restarted: bool,
}

/// What a process was when the work was told to stop. Its children inherit that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mark {
    Work,
    /// In the group of the command, but below a daemon. If it leaves the group unseen, it is a part
    /// of that daemon.
    GroupMember,
    Other,
}

impl Host {
    pub(super) fn new(random: &mut Random) -> Self {
        let sight = *random.one_of(&[
            Sight::Full,
            Sight::Full,
            Sight::SomeHidden,
            Sight::NoProc,
            Sight::NoSubreaper,
        ]);
        Self::with_sight(sight, random)
    }

    pub(super) fn with_sight(sight: Sight, random: &mut Random) -> Self {
        let mut host = Self {
            sight,
            tasks: BTreeMap::new(),
            zombies: Vec::new(),
            last_pid: COMMAND - 1,
            tick: 0,
            first_signal: None,
            parents_of_ended: Vec::new(),
            near_key: BTreeSet::new(),
        };
        host.fork(
            &Process {
                pid: GUARDIAN,
                group: COMMAND,
                session: INIT,
                ..Process::default()
            },
            Mark::Other,
            random,
        );
        host
    }

    /// Lets one process do something.
    pub(super) fn step(&mut self, random: &mut Random) {
        let running: Vec<_> = self
            .tasks
            .values()
            .filter(|task| task.runs())
            .cloned()
            .collect();
        if running.is_empty() {
            return;
        }

        let Task { process, mark, .. } = random.one_of(&running);
        match random.below(10) {
            0..6 if self.tasks.len() < 12 => self.fork(process, *mark, random),
            6 | 7 if process.group != process.pid => {
                let process = &mut self.tasks.get_mut(&process.pid).unwrap().process;
                process.group = process.pid;
                process.session = *random.one_of(&[process.pid, process.session]);
            }
            8 | 9 if process.pid != COMMAND => self.end(process.pid, Status::Exited(0)),
            _ => {}
        }
    }

    /// Lets processes replace the children that have ended, some in a new session. A process that
    /// has got SIGTERM may exit right after that, so that no table shows it with its new child.
    pub(super) fn restart_workers(&mut self, random: &mut Random) {
        for pid in mem::take(&mut self.parents_of_ended) {
            let parent = self.tasks.get_mut(&pid);
            let Some(parent) = parent.filter(|it| it.runs() && it.restarts > 0) else {
                continue;
            };
            parent.restarts -= 1;
            let parent = parent.clone();

            self.fork(&parent.process, parent.mark, random);
            let worker = self.tasks.get_mut(&self.last_pid).unwrap();
            worker.is_restarted = true;
            if random.below(2) == 0 {
                worker.process.group = self.last_pid;
                worker.process.session = self.last_pid;
            }

            if parent.signals.contains(&Signal::TERM) && random.below(2) == 0 {
                self.end(pid, Status::Exited(0));
            }
        }
    }

    /// Ends each process that has got SIGTERM, as its handler does in the end.
    pub(super) fn finish_handlers(&mut self) {
        for (pid, task) in self.tasks.clone() {
            // A process that the guardian may not signal has to end by itself.
            if task.signals.contains(&Signal::TERM) || task.process.is_protected {
                self.end(pid, Status::Exited(0));
            }
        }
    }

    fn fork(&mut self, parent: &Process, mark: Mark, random: &mut Random) {
        self.last_pid += 1;
        let is_fork = random.below(2) == 0;
        let process = Process {
            pid: self.last_pid,
            started: self.tick,
            parent: parent.pid,
            state: State::Running,
            handled: random.number(),
            is_shell: random.below(2) == 0,
            is_fork,
            stack: if is_fork {
                parent.stack
            } else {
                random.number()
            },
            reads: *random.one_of(&[None, None, Some(Stream::Data), Some(Stream::Stderr)]),
            is_protected: random.below(20) == 0,
            ..parent.clone()
        };
        let is_hidden = self.sight == Sight::NoProc
            || (self.sight == Sight::SomeHidden && random.below(2) == 0);
        let is_stuck = random.below(40) == 0;
        self.tasks.insert(
            process.pid,
            Task {
                process,
                is_hidden,
                is_stuck,
                signals: Vec::new(),
                mark,
                first_parent: parent.pid,
                restarts: *random.one_of(&[0, 3]),
                is_restarted: false,
            },
        );
    }

    pub(super) fn end(&mut self, pid: i32, status: Status) {
        let Some(Task { process, .. }) = self.tasks.remove(&pid) else {
            return;
        };
        for child in self
            .tasks
            .values_mut()
            .filter(|child| child.process.parent == pid)
        {
            child.process.parent = if self.sight == Sight::NoSubreaper {
                INIT
            } else {
                GUARDIAN
            };
        }

        self.parents_of_ended.push(process.parent);
        if process.parent == GUARDIAN {
            self.zombies.push((
                Process {
                    state: State::Zombie,
                    ..process
                },
                status,
            ));
        }
    }

    /// Sends a signal, and returns the processes that have got it. A terminal needs no permission.
    pub(super) fn signal(
        &mut self,
        signal: Signal,
        target: &Target,
        is_terminal: bool,
    ) -> Vec<i32> {
        let is_hit = |process: &&Process| match target {
            Target::CommandGroup => process.group == COMMAND,
            Target::Group(members) => process.group == members[0].group,
            Target::Process(one) => process.pid == one.pid,
        };
        let hit = self
            .processes()
            .filter(is_hit)
            .filter(|process| is_terminal || !process.is_protected);
        let hit: Vec<_> = hit.map(|process| process.pid).collect();

        for pid in &hit {
            let task = self.tasks.get_mut(pid).unwrap();
            if is_terminal && signal == Signal::INT && task.process.started + 20 >= self.tick {
                self.near_key.insert(*pid);
            }

            task.signals.push(signal);
            let is_handled =
                signal != Signal::KILL && task.process.handled >> (signal.as_raw() - 1) & 1 == 1;
            match signal {
                Signal::CONT => task.process.state = State::Running,
                Signal::TSTP => task.process.state = State::Stopped,
                _ if is_handled || task.is_stuck => {}
                _ => self.end(*pid, Status::Killed(signal.as_raw())),
            }
        }
        hit
    }

    /// Returns the least that a reading shows: nothing below a hidden process, and no orphan of
    /// process 1.
    pub(super) fn table(&self) -> Table {
        let mut processes = Vec::new();
        let mut parents = BTreeSet::from([GUARDIAN]);
        for Task {
            process, is_hidden, ..
        } in self.tasks.values()
        {
            if parents.contains(&process.parent) && *is_hidden {
                processes.push(Process {
                    state: State::Hidden,
                    is_shell: false,
                    handled: 0,
                    started: 0,
                    is_fork: false,
                    stack: 0,
                    reads: None,
                    ..process.clone()
                });
            } else if parents.contains(&process.parent) {
                parents.insert(process.pid);
                processes.push(process.clone());
            }
        }

        let zombies = || self.zombies.iter().map(|(process, _)| process);
        processes.extend(zombies().cloned());

        let members = self
            .processes()
            .chain(zombies())
            .filter(|process| process.group == COMMAND);
        let group = match members.map(|process| process.is_protected).min() {
            None => GroupState::Empty,
            Some(true) => GroupState::Protected,
            Some(false) => GroupState::Exists,
        };
        Table {
            root: Process {
                pid: GUARDIAN,
                group: GUARDIAN,
                session: INIT,
                ..Process::default()
            },
            processes,
            group,
        }
    }

    /// Marks the group of the command, and all that descends from it.
    pub(super) fn mark_work(&mut self) {
        let sessions = self.processes().map(|process| process.session).collect();
        self.first_signal.get_or_insert(FirstSignal {
            last_pid: self.last_pid,
            sessions,
        });

        let mut marks = BTreeMap::new();
        for Task { process, mark, .. } in self.tasks.values_mut() {
            *mark = match (marks.get(&process.parent), process.group == COMMAND) {
                (Some(Mark::Work), _) | (None, true) => Mark::Work,
                (_, true) => Mark::GroupMember,
                _ => Mark::Other,
            };
            marks.insert(process.pid, *mark);
        }
    }

    /// Returns whether a process and its parent have started after a signal, and its session looks
    /// new.
    pub(super) fn may_be_daemon_of_clean_up(&self, task: &Task) -> bool {
        let process = &task.process;
        let Some(first) = &self.first_signal else {
            return false;
        };

        let is_known_session = match self.sight {
            Sight::Full | Sight::NoProc => first.sessions.contains(&process.session),
            Sight::SomeHidden | Sight::NoSubreaper => process.session == INIT,
        };
        let is_new = |pid| pid > first.last_pid || self.near_key.contains(&pid);
        // The exit of a parent that no table shows looks like that of a launcher.
        let may_be_launched = is_new(task.first_parent) || self.sight != Sight::Full;
        is_new(process.pid) && may_be_launched && !is_known_session
    }

    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.tasks.values().map(|task| &task.process)
    }
}

impl Task {
    pub(super) fn must_end(&self, sight: Sight) -> bool {
        let was_seen = sight == Sight::Full && self.signals.contains(&Signal::TERM);
        self.mark == Mark::Work
            || (self.mark == Mark::GroupMember && (self.process.group == COMMAND || was_seen))
    }

    pub(super) fn runs(&self) -> bool {
        self.process.state == State::Running && !self.signals.contains(&Signal::KILL)
    }
}
