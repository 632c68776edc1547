//! Chooses the system calls that bring a signal to its receivers, and remembers these.
//!
//! The *work* is the command with its descendants, except detached daemons. A process is *hidden*
//! if `/proc` does not show it.

use std::collections::{BTreeMap, BTreeSet};

use crate::run::work::table::{Identity, Process};
use crate::run::work::{Scope, Target, Work};

/// The processes and groups that have got one signal.
#[derive(Default)]
pub(super) struct Receipts {
    /// The groups, with the members that the table had when they got it. A table may lack some, so
    /// all other members count too, except those in `late_members`.
    groups: BTreeMap<i32, BTreeSet<Identity>>,
    /// The processes that have started in one of these groups after its signal.
    late_members: BTreeSet<Identity>,
    processes: BTreeSet<Identity>,
}

/// A process group, and its living members in the order in which they get a signal.
struct Group<'a> {
    id: i32,
    members: Vec<&'a Process>,
}

impl Receipts {
    pub(super) fn contains(&self, process: &Process) -> bool {
        let identity = process.identity();
        let was_in_group =
            self.contains_group(process.group) && !self.late_members.contains(&identity);
        was_in_group || self.processes.contains(&identity)
    }

    /// Returns whether a process has got the signal, and a table has shown it at that time.
    pub(super) fn contains_by_id(&self, process: &Process) -> bool {
        let identity = process.identity();
        let members = self.groups.get(&process.group);
        self.processes.contains(&identity) || members.is_some_and(|it| it.contains(&identity))
    }

    pub(super) fn contains_group(&self, group: i32) -> bool {
        self.groups.contains_key(&group)
    }

    pub(super) fn add(&mut self, process: &Process) {
        self.processes.insert(process.identity());
    }

    pub(super) fn add_group(&mut self, group: i32, work: &Work) {
        let members = work.living().filter(|process| process.group == group);
        self.groups
            .insert(group, members.map(Process::identity).collect());
    }

    /// Notes which of these new processes have missed the signal for their group.
    pub(super) fn note_late_members<'a>(&mut self, new: impl Iterator<Item = &'a Process>) {
        let is_late = |it: &&Process| self.contains_group(it.group) && !self.contains_by_id(it);
        self.late_members = new.filter(is_late).map(Process::identity).collect();
    }

    /// Adds the processes with these ids, and returns the targets that reach each of them once.
    pub(super) fn add_receivers(
        &mut self,
        work: &Work,
        receivers: &BTreeSet<i32>,
        scope: Scope,
    ) -> Vec<Target> {
        let mut targets = Vec::new();
        for group in groups_in_order(work) {
            let has_signal = self.contains_group(group.id);
            if !has_signal && self.is_for_whole_group(&group, work, receivers, scope) {
                self.add_group(group.id, work);
                targets.push(group.into_target(work));
                continue;
            }

            for process in group.members {
                if receivers.contains(&process.pid) && !self.contains(process) {
                    self.add(process);
                    targets.push(Target::Process(process.clone()));
                }
            }
        }
        targets
    }

    /// Returns whether a group gets one signal as a whole. That also reaches the command that a
    /// shell is just starting, and the children of a hidden process, which may be a shell.
    fn is_for_whole_group(
        &self,
        group: &Group<'_>,
        work: &Work,
        receivers: &BTreeSet<i32>,
        scope: Scope,
    ) -> bool {
        let members = || group.members.iter().copied();
        let is_receiver = |process: &Process| receivers.contains(&process.pid);

        // Only a group that the work has made may get a signal as a whole. A process can also join
        // a foreign one, such as that of the calling script.
        let is_own = group.id == work.group() || members().any(|process| process.pid == group.id);
        let is_for_command_alone = scope == Scope::Main && work.has_command();
        if !is_own || is_for_command_alone {
            return false;
        }

        // Only a signal for the group reaches the children of a hidden receiver. Use it, unless a
        // member would then get the signal twice.
        if members().any(|process| process.is_hidden() && is_receiver(process)) {
            return !members().any(|process| self.contains(process));
        }

        // A signal for the group also reaches children that were forked after the processes were
        // read. `Scope::Program` wants that only for shells: another program stops its own workers.
        let includes_new_children = match scope {
            Scope::Program => members().any(|process| process.is_shell),
            Scope::Main | Scope::Group | Scope::All => true,
        };
        includes_new_children && members().all(is_receiver)
    }
}

impl Group<'_> {
    fn into_target(self, work: &Work) -> Target {
        if self.id == work.group() {
            Target::CommandGroup
        } else {
            Target::Group(self.members.into_iter().cloned().collect())
        }
    }
}

/// Returns the group of the command, and then the others in the order of their processes.
fn groups_in_order(work: &Work) -> Vec<Group<'_>> {
    let mut order = vec![work.group()];
    let mut by_group: BTreeMap<i32, Vec<&Process>> = BTreeMap::new();
    for process in processes_in_order(work) {
        order.push(process.group);
        by_group.entry(process.group).or_default().push(process);
    }

    // `order` repeats ids. `remove` succeeds only at the first place of each.
    let mut groups = Vec::new();
    for id in order {
        if let Some(members) = by_group.remove(&id) {
            groups.push(Group { id, members });
        }
    }
    groups
}

/// Returns each parent before its children, and the youngest child first. Only a process that reads
/// the output of its parent comes before that one.
///
/// A script must not see its step end, and go on to the next one. A consumer, such as the last
/// stage of a pipeline, must not see the end of its input, and take that for success.
fn processes_in_order(work: &Work) -> Vec<&Process> {
    let mut oldest_first: Vec<_> = work.living().collect();
    oldest_first.sort_by_key(|process| (process.started, process.pid));

    let mut stack = Vec::new();
    let mut children: BTreeMap<i32, Vec<&Process>> = BTreeMap::new();
    let mut readers: BTreeMap<i32, Vec<&Process>> = BTreeMap::new();
    for process in oldest_first {
        if work.is_orphan(process) {
            // The roots are the processes without a parent in the work, which includes the command.
            stack.push(process);
        } else if process.reads.is_some() {
            readers.entry(process.parent).or_default().push(process);
        } else {
            children.entry(process.parent).or_default().push(process);
        }
    }

    let mut ordered = Vec::new();
    while let Some(process) = stack.pop() {
        if let Some(readers) = readers.remove(&process.pid) {
            stack.push(process);
            stack.extend(readers);
            continue;
        }

        ordered.push(process);
        stack.extend(children.remove(&process.pid).unwrap_or_default());
    }
    ordered
}
