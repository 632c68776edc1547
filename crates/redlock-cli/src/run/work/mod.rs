//! The work: the processes that must end before the lease does. Only [`system`] makes system calls.
//!
//! The work is the command, its process group, and all that descends from them, in any group or
//! session. An orphan is a *daemon*, and no part of the work, if it had lost its parent and left
//! the groups of the work before the work was told to stop. The system does not record when that
//! happened, so [`Work::note_daemons`] has to see it in time. A daemon that the clean-up of a stop
//! starts leaves the work by [`Work::detach`].
//!
//! A *table* is one reading of the processes, and a *member* is a process of the work. A process is
//! *hidden* if `/proc` does not show it. The id of a group or session is the pid of its leader.

pub(super) mod delivery;
#[cfg(test)]
pub(super) mod fixtures;
pub(super) mod system;
pub(super) mod table;
#[cfg(test)]
mod tests;
mod wrappers;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use table::{GroupState, Identity, Process, State, Table, list};

/// The name of a guardian in the process list. It lacks the word "redlock", so that `pkill -KILL
/// redlock` spares it.
pub(super) const GUARDIAN_NAME: &str = "lease-guardian";

/// The processes for which a signal is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// The command alone. When it has ended, all that it has left.
    Main,
    /// The command, which decides about its own workers. A shell forwards nothing, so its commands
    /// get the signal too.
    Program,
    /// The process group of the command.
    Group,
    All,
}

/// The receiver of one system call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The process group of the command.
    CommandGroup,
    /// Another group that the work has made, given by its known processes.
    Group(Vec<Process>),
    Process(Process),
}

/// The work of one command, as the last table has shown it.
#[derive(Default)]
pub(super) struct Work {
    /// The id of the command. `None` when it has been waited for, because another process may then
    /// get that id.
    command: Option<i32>,
    /// The process group in which the command was started.
    group: i32,
    group_state: GroupState,
    /// The id of the process that reads the tables.
    root: i32,
    /// The processes of the work, each after its parent.
    members: Vec<Process>,
    /// The position of each member, by its id.
    positions: BTreeMap<i32, usize>,
    daemons: Vec<Process>,
    /// Whether the clean-up of a stop has started a daemon.
    has_new_daemons: bool,
    /// The groups and sessions that the work has used. An orphan in any other one of a daemon comes
    /// from that daemon.
    own_ids: BTreeSet<i32>,
    /// Whether a member was hidden when the daemons were noted. Its children may have used further
    /// groups and sessions.
    has_unknown_ids: bool,
    /// Members that have got a signal. If it has killed their parents, they have not detached
    /// themselves.
    signalled: BTreeSet<Identity>,
}

impl Work {
    pub(super) fn new(command: i32) -> Self {
        Self {
            command: Some(command),
            group: command,
            ..Self::default()
        }
    }

    /// Notes that the command goes on as another process, or with `None` that it has ended.
    pub(super) const fn set_command(&mut self, command: Option<i32>) {
        self.command = command;
    }

    /// Takes a table in which the orphans are daemons. It must have been read before the work was
    /// told to stop.
    pub(super) fn note_daemons(&mut self, table: Table) {
        self.own_ids.clear();
        self.members.clear();
        let every_orphan = |_: &Process| true;
        self.sort(table, every_orphan);
        self.has_unknown_ids = self.members.iter().any(Process::is_hidden);
    }

    /// Takes a table in which an orphan belongs to the work, unless it is known as a daemon or
    /// comes from one. A member stays one.
    pub(super) fn refresh(&mut self, table: Table) {
        // The groups and sessions that only daemons use. An orphan in one of them is a daemon.
        let mut daemon_ids = BTreeSet::new();
        for daemon in &self.daemons {
            for id in [daemon.group, daemon.session] {
                // The unseen children of a hidden member may use this id too, unless the daemon has
                // made the group or session itself.
                let may_be_own = self.has_unknown_ids && id != daemon.pid;
                if !may_be_own && !self.own_ids.contains(&id) {
                    daemon_ids.insert(id);
                }
            }
        }

        self.sort(table, |orphan| {
            daemon_ids.contains(&orphan.group) || daemon_ids.contains(&orphan.session)
        });
    }

    /// Makes daemons of the members with these ids.
    pub(super) fn detach(&mut self, ids: &BTreeSet<i32>) {
        let mut members = Vec::new();
        for process in mem::take(&mut self.members) {
            if ids.contains(&process.pid) {
                self.own_ids.remove(&process.group);
                self.own_ids.remove(&process.session);
                self.daemons.push(process);
                self.has_new_daemons = true;
            } else {
                members.push(process);
            }
        }
        self.set_members(members);
    }

    /// Divides the processes into the work and the daemons. `is_daemon` decides about new orphans.
    fn sort(&mut self, table: Table, is_daemon: impl Fn(&Process) -> bool) {
        self.root = table.root.pid;
        self.group_state = table.group;
        // The command has inherited the group and session of this process, so neither marks an
        // orphan as coming from a daemon.
        self.own_ids.extend([table.root.group, table.root.session]);

        let listed: BTreeSet<_> = table.processes.iter().map(|process| process.pid).collect();
        self.signalled.retain(|it| listed.contains(&it.pid));
        let detached = self.detached_ids(&table.processes, &listed, is_daemon);

        // The ids of the members, which are also those of the groups that they lead.
        let mut ids = self.known_ids(&table.processes);

        // A new member brings its children and its group with it, so repeat until none is added.
        loop {
            let count = ids.len();
            for process in &table.processes {
                // The table lists only our descendants. A process whose parent it lacks is the
                // command or an orphan, and belongs to the work unless it is detached.
                let is_below = !listed.contains(&process.parent) || ids.contains(&process.parent);
                let is_attached = is_below && !detached.contains(&process.pid);
                if is_attached || ids.contains(&process.group) {
                    ids.insert(process.pid);
                }
            }
            if ids.len() == count {
                break;
            }
        }

        let processes = table.processes.into_iter();
        let (members, daemons) = processes.partition(|process| ids.contains(&process.pid));
        self.daemons = daemons;
        self.set_members(members);
    }

    /// Returns the ids of the command, of its group, and of the earlier members that still exist.
    fn known_ids(&self, all: &[Process]) -> BTreeSet<i32> {
        let earlier: BTreeSet<_> = self.members.iter().map(Process::identity).collect();
        let remaining = all.iter().filter(|it| earlier.contains(&it.identity()));

        let mut ids: BTreeSet<_> = remaining.map(|process| process.pid).collect();
        ids.extend(self.command);
        if self.has_group() {
            ids.insert(self.group);
        }
        ids
    }

    /// Returns the ids of the processes that are daemons unless they are in a group of the work.
    fn detached_ids(
        &self,
        all: &[Process],
        listed: &BTreeSet<i32>,
        is_daemon: impl Fn(&Process) -> bool,
    ) -> BTreeSet<i32> {
        let inner_orphans = inner_orphans(all);
        // A daemon stays one if the work adopts it, as an inner `redlock run` does when its
        // guardian exits.
        let known: BTreeSet<_> = self.daemons.iter().map(Process::identity).collect();

        let mut ids = BTreeSet::new();
        for process in all {
            let is_orphan =
                !listed.contains(&process.parent) || inner_orphans.contains(&process.pid);
            // An orphan that has got our signal may have lost its parent to that signal.
            let has_left = is_orphan && !self.signalled.contains(&process.identity());
            if known.contains(&process.identity()) || (has_left && is_daemon(process)) {
                ids.insert(process.pid);
            }
        }
        ids
    }

    fn set_members(&mut self, members: Vec<Process>) {
        self.positions.clear();
        for (position, member) in members.iter().enumerate() {
            self.positions.insert(member.pid, position);
            self.own_ids.extend([member.group, member.session]);
        }
        self.members = members;
    }

    fn note_signalled(&mut self, ids: &BTreeSet<i32>) {
        let receivers = self.members.iter().filter(|it| ids.contains(&it.pid));
        self.signalled.extend(receivers.map(Process::identity));
    }

    /// Returns whether no process of the work is left.
    ///
    /// A zombie that is a child of this process counts, because it may have started a process that
    /// the table lacks. The zombie of another parent does not, although it keeps its group in
    /// existence: it may stay for ever.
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

    /// Names all processes that are left: those of the work, and the daemons.
    pub(super) fn names_with_daemons(&self) -> Option<String> {
        let all = self.members.iter().chain(&self.daemons);
        list(all.filter(|process| process.is_alive()))
    }

    fn has_living_daemons(&self) -> bool {
        self.daemons.iter().any(Process::is_alive)
    }

    pub(super) const fn has_new_daemons(&self) -> bool {
        self.has_new_daemons
    }

    /// Returns a shell command that kills the work.
    pub(super) fn kill_command(&self) -> String {
        // `kill` takes a negative number for a group.
        let mut targets = BTreeSet::new();
        if self.has_group() {
            targets.insert(-self.group);
        }
        for process in self.living() {
            // A group that no member leads may have foreign processes, which must not be killed.
            let is_own_group = process.group == self.group || self.find(process.group).is_some();
            if is_own_group {
                targets.insert(-process.group);
            } else {
                targets.insert(process.pid);
            }
        }

        let targets: Vec<_> = targets.iter().map(i32::to_string).collect();
        format!("kill -s KILL -- {}", targets.join(" "))
    }

    const fn group(&self) -> i32 {
        self.group
    }

    /// Returns whether the command has not been waited for yet.
    pub(super) const fn has_command(&self) -> bool {
        self.command.is_some()
    }

    fn is_command(&self, process: &Process) -> bool {
        self.command == Some(process.pid)
    }

    /// Returns the command, if it lives.
    fn command(&self) -> Option<&Process> {
        self.find(self.command?)
    }

    /// Returns the living member with this id.
    fn find(&self, pid: i32) -> Option<&Process> {
        let position = *self.positions.get(&pid)?;
        self.members.get(position).filter(|it| it.is_alive())
    }

    /// Returns the living member with this id and start time.
    fn find_same(&self, identity: Identity) -> Option<&Process> {
        self.find(identity.pid)
            .filter(|it| it.started == identity.started)
    }

    fn parent_of(&self, process: &Process) -> Option<&Process> {
        self.find(process.parent)
    }

    /// Returns whether a process has no living parent in the work.
    fn is_orphan(&self, process: &Process) -> bool {
        self.parent_of(process).is_none()
    }

    /// Returns whether a process other than the command has neither its parent nor the leader of
    /// its group among the other members.
    fn is_unattached(&self, process: &Process) -> bool {
        let has_other_leader = process.group != process.pid && self.find(process.group).is_some();
        self.is_orphan(process) && !has_other_leader && !self.is_command(process)
    }

    /// Returns the ids of the living members that meet a condition.
    fn ids_of(&self, condition: impl Fn(&Process) -> bool) -> BTreeSet<i32> {
        let chosen = self.living().filter(|process| condition(process));
        chosen.map(|process| process.pid).collect()
    }

    /// Returns the ids of the living members below those with these ids.
    fn descendants_of(&self, ids: &BTreeSet<i32>) -> BTreeSet<i32> {
        let mut descendants = BTreeSet::new();
        for process in self.living() {
            if ids.contains(&process.parent) || descendants.contains(&process.parent) {
                descendants.insert(process.pid);
            }
        }
        descendants
    }

    /// Returns the ids of the processes above the members with these ids.
    fn ancestors_of(&self, ids: &BTreeSet<i32>) -> BTreeSet<i32> {
        let mut ancestors = BTreeSet::new();
        for process in self.members.iter().rev() {
            if ids.contains(&process.pid) || ancestors.contains(&process.pid) {
                ancestors.insert(process.parent);
            }
        }
        ancestors
    }

    /// Names the group of the command, if this program may signal none of its processes.
    fn protected_group_name(&self) -> Option<String> {
        (self.group_state == GroupState::Protected).then(|| self.group_name())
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

/// Returns the ids of the orphans that the guardian of an inner `redlock run` has adopted. Its
/// oldest child is its command.
fn inner_orphans(all: &[Process]) -> BTreeSet<i32> {
    let mut ids = BTreeSet::new();
    for guardian in all.iter().filter(|it| it.name == GUARDIAN_NAME) {
        let mut children: Vec<_> = all.iter().filter(|it| it.parent == guardian.pid).collect();
        children.sort_by_key(|child| child.started);
        ids.extend(children.iter().skip(1).map(|child| child.pid));
    }
    ids
}
