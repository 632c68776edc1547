//! The work: the processes that must end before the lease does. Only [`system`] makes system calls.
//!
//! The work is the command, its process group, and all that descends from them, in any group or session. An orphan is a
//! *daemon*, and no part of the work, if it had lost its parent and left the groups of the work before the work was told
//! to stop. The system does not record when that happened, so [`Work::note_daemons`] has to see it in time.

pub(super) mod delivery;
mod scripts;
pub(super) mod system;
pub(super) mod table;
mod wrappers;

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use table::{GroupState, Identity, Process, State, Table};

use crate::output::names;

/// The name of a guardian in the process list. It lacks the word "redlock", so that `pkill -KILL redlock` spares it.
pub(super) const GUARDIAN_NAME: &str = "lease-guardian";

/// The work of one command, as the last table has shown it.
pub(super) struct Work {
    /// The id of the command. `None` when it has been waited for, because another process may then get that id.
    pub(super) command: Option<i32>,
    /// The process group in which the command was started.
    group: i32,
    group_state: GroupState,
    /// The id of the process that reads the tables.
    root: i32,
    /// The processes of the work, each after its parent.
    members: Vec<Process>,
    daemons: Vec<Process>,
    /// The groups and sessions that the work has used. An orphan in any other one of a daemon comes from that daemon.
    own_ids: BTreeSet<i32>,
    /// Whether a member was hidden when the daemons were noted. Its children may have used further groups and sessions.
    has_unknown_ids: bool,
    /// Members that have got a signal. If it has killed their parents, they have not detached themselves.
    signalled: BTreeSet<Identity>,
}

impl Work {
    pub(super) const fn new(command: i32) -> Self {
        Self {
            command: Some(command),
            group: command,
            group_state: GroupState::Exists,
            root: 0,
            members: Vec::new(),
            daemons: Vec::new(),
            own_ids: BTreeSet::new(),
            has_unknown_ids: false,
            signalled: BTreeSet::new(),
        }
    }

    /// Takes a table in which the orphans are daemons. It must have been read before the work was told to stop.
    pub(super) fn note_daemons(&mut self, table: Table) {
        self.own_ids.clear();
        self.members.clear();
        self.sort(table, |_| true);
        self.has_unknown_ids = self.members.iter().any(Process::is_hidden);
    }

    /// Takes a table in which an orphan belongs to the work, unless it is known as a daemon or comes from one. A member stays one.
    pub(super) fn refresh(&mut self, table: Table) {
        let ids = self.daemons.iter().flat_map(|daemon| {
            [daemon.group, daemon.session]
                .into_iter()
                .filter(|&id| !self.has_unknown_ids || id == daemon.pid)
        });
        let ids: BTreeSet<_> = ids.filter(|id| !self.own_ids.contains(id)).collect();
        self.sort(table, |orphan| {
            ids.contains(&orphan.group) || ids.contains(&orphan.session)
        });
    }

    /// Divides the processes into the work and the daemons.
    fn sort(
        &mut self,
        Table {
            root,
            processes: all,
            group,
        }: Table,
        is_daemon: impl Fn(&Process) -> bool,
    ) {
        (self.root, self.group_state) = (root.pid, group);
        let listed: BTreeSet<_> = all.iter().map(|process| process.pid).collect();
        self.signalled.retain(|(pid, _)| listed.contains(pid));
        // The ids of the members, which are also those of the groups that they lead.
        let mut ids: BTreeSet<_> = self
            .has_group()
            .then_some(self.group)
            .into_iter()
            .chain(self.command)
            .collect();
        let before: BTreeSet<_> = self.members.iter().map(Process::identity).collect();
        ids.extend(
            all.iter()
                .filter(|process| before.contains(&process.identity()))
                .map(|process| process.pid),
        );
        // A `redlock run` within the command has a guardian too. Its first child is its command, and the others are orphans.
        let inner_commands: BTreeMap<_, _> =
            (all.iter().filter(|process| process.name == GUARDIAN_NAME))
                .filter_map(|guardian| {
                    all.iter()
                        .filter(|child| child.parent == guardian.pid)
                        .min_by_key(|child| child.started)
                })
                .map(|command| (command.parent, command.pid))
                .collect();
        // A daemon stays one if a process of the work adopts it, as that `redlock run` does when its guardian exits.
        let known: BTreeSet<_> = self.daemons.iter().map(Process::identity).collect();
        loop {
            let count = ids.len();
            for process in &all {
                let has_parent = listed.contains(&process.parent);
                let is_below = !has_parent || ids.contains(&process.parent);
                let is_orphan = !has_parent
                    || inner_commands
                        .get(&process.parent)
                        .is_some_and(|&command| command != process.pid);
                let is_detached = known.contains(&process.identity())
                    || (is_orphan
                        && is_daemon(process)
                        && !self.signalled.contains(&process.identity()));
                if ids.contains(&process.group) || (is_below && !is_detached) {
                    ids.insert(process.pid);
                }
            }
            if ids.len() == count {
                break;
            }
        }
        (self.members, self.daemons) = all
            .into_iter()
            .partition(|process| ids.contains(&process.pid));
        self.own_ids.extend(
            self.members
                .iter()
                .chain([&root])
                .flat_map(|member| [member.group, member.session]),
        );
    }

    /// Returns whether no process of the work is left.
    ///
    /// A zombie that is a child of this process counts, because it may have started a process that the table lacks. The
    /// zombie of another parent does not, although it keeps its group in existence: it may stay for ever.
    pub(super) fn has_ended(&self) -> bool {
        !self.has_unseen_group()
            && self
                .members
                .iter()
                .all(|process| !process.is_alive() && process.parent != self.root)
    }

    /// Returns whether all processes are stopped, as by Ctrl-Z.
    pub(super) fn is_suspended(&self) -> bool {
        !self.has_unseen_group()
            && self.living().next().is_some()
            && self.living().all(|process| process.state == State::Stopped)
    }

    /// Returns whether only processes are left that this program may not signal.
    pub(super) fn is_out_of_reach(&self) -> bool {
        let is_any_left = if self.has_unseen_group() {
            self.group_state == GroupState::Protected
        } else {
            self.living().next().is_some()
        };
        is_any_left && self.living().all(|process| process.is_protected)
    }

    /// Returns the number of threads of all descendants, on which the cost of a reading depends.
    pub(super) fn size(&self) -> u32 {
        self.members
            .iter()
            .chain(&self.daemons)
            .map(|process| process.threads)
            .sum()
    }

    /// Names the processes that are left, if there are any.
    pub(super) fn names(&self) -> Option<String> {
        list(self.living()).or_else(|| self.has_unseen_group().then(|| self.group_name()))
    }

    /// Names them, and the group of the command, which may have processes that the table lacks.
    pub(super) fn names_with_group(&self) -> Option<String> {
        let group = self.has_group().then(|| self.group_name());
        list(self.living())
            .into_iter()
            .chain(group)
            .reduce(|processes, group| format!("{processes}, and {group}"))
    }

    /// Names the daemons.
    pub(super) fn daemon_names(&self) -> Option<String> {
        list(self.daemons.iter().filter(|process| process.is_alive()))
    }

    /// Returns a shell command that kills the work.
    pub(super) fn kill_command(&self) -> String {
        let leaders: BTreeSet<_> = self
            .living()
            .map(|process| process.pid)
            .chain([self.group])
            .collect();
        let targets = self.living().map(|process| {
            if leaders.contains(&process.group) {
                -process.group
            } else {
                process.pid
            }
        });
        let targets: BTreeSet<_> = targets
            .chain(self.has_group().then_some(-self.group))
            .collect();
        iter::once("kill -s KILL --".to_owned())
            .chain(targets.iter().map(i32::to_string))
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn living(&self) -> impl Iterator<Item = &Process> {
        self.members.iter().filter(|process| process.is_alive())
    }

    fn group_name(&self) -> String {
        format!("process group {}", self.group)
    }

    fn has_group(&self) -> bool {
        self.group_state != GroupState::Empty
    }

    /// Returns whether the group of the command has processes, of which the table shows none.
    fn has_unseen_group(&self) -> bool {
        self.has_group()
            && self
                .members
                .iter()
                .all(|process| process.group != self.group)
    }
}

/// Names the processes as they stand in a sentence, if there are any.
fn list<'a>(mut processes: impl Iterator<Item = &'a Process>) -> Option<String> {
    let mut named: Vec<_> = processes
        .by_ref()
        .take(MAX_NAMES)
        .map(Process::to_string)
        .collect();
    let word = if named.len() > 1 {
        "processes"
    } else {
        "process"
    };
    named.extend(
        Some(processes.count())
            .filter(|&rest| rest > 0)
            .map(|rest| format!("{rest} more")),
    );
    (!named.is_empty()).then(|| format!("{word} {}", names::join(&named)))
}

/// How many processes a message names.
const MAX_NAMES: usize = 20;
