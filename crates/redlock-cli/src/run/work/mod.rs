//! The work: the processes that must end before the lease does. Finds them, and sends signals to them.
//!
//! The work is the command, its process group, and all that descends from them, in any group or session. On Linux, this
//! process adopts each descendant that loses its parent. Such an orphan is a *daemon*, and no part of the work, if it
//! had lost its parent and left the groups of the work before the work was told to stop. The system does not record when
//! that happened, so [`Work::note_daemons`] has to see it in time.
//!
//! Without `/proc`, the work is the process group alone.

mod table;
mod wrappers;

use std::collections::{BTreeMap, BTreeSet};
use std::iter;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};

use table::{Identity, Process, ProcessTable};

use crate::output::names;

/// The name of a guardian in the process list. It lacks the word "redlock", so that `pkill -KILL redlock` spares it.
pub(super) const GUARDIAN_NAME: &str = "lease-guardian";

/// The work of one command. The caller must wait for its children only between the calls.
pub(super) struct Work {
    /// The process group of the command. Its id is that of the command.
    group: Pid,
    /// False from when the group was seen empty. Its id may then be given to another process.
    has_group: bool,
    /// Opened when it is first needed, which for most commands is never.
    table: Option<Option<ProcessTable>>,
    /// The processes of the work at the last [`refresh`](Self::refresh), each after its parent.
    members: Vec<Process>,
    daemons: Vec<Process>,
    /// The groups and sessions that the work has used. An orphan in any other one of a daemon comes from that daemon.
    own_ids: BTreeSet<i32>,
    /// The signal that all of the work is to get.
    delivery: Option<Delivery>,
}

/// The descendants of this process at one time.
pub(super) struct Descendants(Vec<Process>);

/// A signal, and what has got it.
struct Delivery {
    signal: Signal,
    groups: BTreeSet<i32>,
    processes: BTreeSet<Identity>,
}

impl Work {
    pub(super) const fn new(group: Pid) -> Self {
        Self {
            group,
            has_group: true,
            table: None,
            members: Vec::new(),
            daemons: Vec::new(),
            own_ids: BTreeSet::new(),
            delivery: None,
        }
    }

    pub(super) fn descendants(&mut self) -> Descendants {
        let table = self.table.get_or_insert_with(ProcessTable::open);
        Descendants(table.as_mut().map(ProcessTable::descendants).unwrap_or_default())
    }

    /// Takes the orphans among `descendants` for daemons. They must have been read before the work got a signal.
    pub(super) fn note_daemons(&mut self, descendants: Descendants) {
        self.own_ids.clear();
        self.sort(descendants, |_| true);
    }

    /// Reads the processes again. An orphan belongs to the work unless it is known as a daemon, or comes from one.
    pub(super) fn refresh(&mut self) {
        let ids = self.daemons.iter().flat_map(|daemon| [daemon.group, daemon.session]);
        let ids: BTreeSet<_> = ids.filter(|id| !self.own_ids.contains(id)).collect();
        let descendants = self.descendants();
        self.sort(descendants, |orphan| ids.contains(&orphan.group) || ids.contains(&orphan.session));
    }

    /// Divides the descendants into the work and the daemons.
    fn sort(&mut self, Descendants(all): Descendants, is_daemon: impl Fn(&Process) -> bool) {
        self.check_group();
        let Some(Some(table)) = &self.table else { return };
        let root = table.root();
        // The ids of the members, which are also those of the groups that they lead.
        let mut ids: BTreeSet<_> = self.has_group.then_some(self.group.as_raw_pid()).into_iter().collect();
        // A `redlock run` within the command has a guardian too. Its first child is its command, and the others are orphans.
        let guardians =
            all.iter().filter(|process| process.name == GUARDIAN_NAME).map(|guardian| guardian.pid);
        let mut commands = BTreeMap::from([(root.pid, Some(self.group.as_raw_pid()))]);
        commands.extend(guardians.map(|guardian| {
            let first = all.iter().filter(|child| child.parent == guardian).min_by_key(|child| child.started);
            (guardian, first.map(|child| child.pid))
        }));
        // A daemon stays one if a process of the work adopts it, as that `redlock run` does when its guardian exits.
        let known: BTreeSet<_> = self.daemons.iter().map(Process::identity).collect();
        loop {
            let count = ids.len();
            for process in &all {
                let is_below = process.parent == root.pid || ids.contains(&process.parent);
                let is_orphan =
                    commands.get(&process.parent).is_some_and(|&command| command != Some(process.pid));
                let is_detached = known.contains(&process.identity()) || (is_orphan && is_daemon(process));
                if ids.contains(&process.group) || (is_below && !is_detached) {
                    ids.insert(process.pid);
                }
            }
            if ids.len() == count {
                break;
            }
        }
        (self.members, self.daemons) = all.into_iter().partition(|process| ids.contains(&process.pid));
        self.own_ids
            .extend(self.members.iter().chain([root]).flat_map(|member| [member.group, member.session]));
    }

    /// Notes whether the group of the command is gone. Call it after waiting for a child.
    pub(super) fn check_group(&mut self) {
        self.has_group = self.has_group && test_kill_process_group(self.group) != Err(Errno::SRCH);
    }

    /// Returns whether no process of the work was left at the last refresh.
    ///
    /// A zombie that is a child of this process counts, because it may have started a process that the refresh has missed.
    /// The zombie of a daemon does not, although it keeps its group in existence: it may stay for ever.
    pub(super) fn has_ended(&self) -> bool {
        let is_over = |process: &Process| {
            !process.is_alive() && self.daemons.iter().any(|daemon| daemon.pid == process.parent)
        };
        if self.members.is_empty() { !self.has_group } else { self.members.iter().all(is_over) }
    }

    /// Returns whether all processes were stopped at the last refresh, as by Ctrl-Z.
    pub(super) fn is_suspended(&self) -> bool {
        self.living().next().is_some() && self.living().all(Process::is_stopped)
    }

    /// Returns whether only processes are left that this program may not signal.
    pub(super) fn is_out_of_reach(&self) -> bool {
        if self.members.is_empty() {
            return self.is_group_protected();
        }
        self.living().next().is_some() && self.living().all(Process::is_protected)
    }

    /// Returns the number of descendants at the last reading.
    pub(super) const fn size(&self) -> usize {
        self.members.len() + self.daemons.len()
    }

    /// Sends a signal to the process group of the command.
    pub(super) fn signal_group(&mut self, signal: Signal) {
        self.check_group();
        if self.has_group {
            let _ = kill_process_group(self.group, signal);
        }
    }

    /// Sends a signal to all of the work, as it was at the last refresh.
    pub(super) fn signal(&mut self, signal: Signal) {
        self.deliver(signal, None);
    }

    /// Sends a signal that the terminal has sent to the group of the command to the rest of the work.
    pub(super) fn signal_other_groups(&mut self, signal: Signal) {
        self.deliver(signal, Some(self.group.as_raw_pid()));
    }

    fn deliver(&mut self, signal: Signal, typed_at: Option<i32>) {
        let mut delivery =
            Delivery { signal, groups: typed_at.into_iter().collect(), processes: BTreeSet::new() };
        if !matches!(self.table, Some(Some(_))) && typed_at.is_none() {
            self.signal_group(signal);
        }
        self.send(&self.members.iter().collect::<Vec<_>>(), &mut delivery, typed_at);
        if signal != Signal::CONT {
            self.delivery = Some(delivery);
        }
    }

    /// Notes that a signal has killed the command. If the work has got none from this program, the orphans outside of the
    /// command's group are to get that one.
    pub(super) fn note_fatal_signal(&mut self, signal: Signal) {
        let groups = [self.group.as_raw_pid()].into();
        self.delivery.get_or_insert(Delivery { signal, groups, processes: BTreeSet::new() });
    }

    /// Sends the last signal to the orphans that have not got it, and to their descendants. These have started, or left
    /// their group, while it was sent. A process whose parent lives is left alone: it may be a part of the clean-up.
    pub(super) fn signal_missed_orphans(&mut self) {
        let (Some(mut delivery), Some(Some(table))) = (self.delivery.take(), &self.table) else { return };
        let (mut parents, mut missed) = (BTreeSet::from([table.root().pid]), Vec::new());
        for process in &self.members {
            let has_got_it =
                delivery.groups.contains(&process.group) || delivery.processes.contains(&process.identity());
            if !has_got_it && parents.contains(&process.parent) {
                parents.insert(process.pid);
                missed.push(process);
            }
        }
        self.send(&missed, &mut delivery, None);
        self.delivery = Some(delivery);
    }

    /// Sends the signal once to each of `processes`, which are members.
    fn send(&self, processes: &[&Process], delivery: &mut Delivery, typed_at: Option<i32>) {
        let forwarded = wrappers::forwarded(processes, delivery.signal, typed_at);
        let mut groups: BTreeMap<i32, Vec<&Process>> = BTreeMap::new();
        for &process in processes.iter().filter(|process| !delivery.groups.contains(&process.group)) {
            groups.entry(process.group).or_default().push(process);
        }
        // The group of the command first: a script must not see its step end, and go on to the next one.
        let first = groups.remove_entry(&self.group.as_raw_pid());
        let order = processes.iter().filter_map(|process| groups.remove_entry(&process.group));
        for (group, processes) in first.into_iter().chain(order) {
            let is_forwarded = |process: &&Process| forwarded.processes.contains(&process.pid);
            // A signal for a whole group also reaches a process that is being started at that moment.
            if !processes.iter().any(is_forwarded)
                && self.signal_own_group(group, &processes, delivery.signal)
            {
                delivery.groups.insert(group);
                continue;
            }
            for process in processes {
                delivery.processes.insert(process.identity());
                if !is_forwarded(&process) {
                    process.signal(delivery.signal);
                }
            }
        }
        delivery.groups.extend(forwarded.groups);
    }

    /// Sends a signal to the group of `processes` if the work has made that group. Returns whether it was sent.
    fn signal_own_group(&self, group: i32, processes: &[&Process], signal: Signal) -> bool {
        // A process can also join a group that has other processes, such as that of the calling script.
        let is_own = group == self.group.as_raw_pid() || processes.iter().any(|process| process.pid == group);
        // While one of them is in the group, its id cannot be given to another process.
        let is_same =
            || processes.iter().any(|process| process.read_again().is_some_and(|now| now.group == group));
        is_own
            && is_same()
            && Pid::from_raw(group).is_some_and(|group| kill_process_group(group, signal).is_ok())
    }

    /// Names the processes that were left at the last refresh, if there are any.
    pub(super) fn names(&self) -> Option<String> {
        list(self.living()).or_else(|| (self.members.is_empty() && self.has_group).then(|| self.group_name()))
    }

    /// Names those of them that this program may not signal.
    pub(super) fn protected_names(&self) -> Option<String> {
        list(self.living().filter(|process| process.is_protected()))
            .or_else(|| self.is_group_protected().then(|| self.group_name()))
    }

    /// Names the daemons.
    pub(super) fn daemon_names(&self) -> Option<String> {
        list(self.daemons.iter().filter(|process| process.is_alive()))
    }

    /// Returns a shell command that kills the work.
    pub(super) fn kill_command(&self) -> String {
        let leaders: BTreeSet<_> =
            self.living().map(|process| process.pid).chain([self.group.as_raw_pid()]).collect();
        let targets = self
            .living()
            .map(|process| if leaders.contains(&process.group) { -process.group } else { process.pid });
        let targets: BTreeSet<_> =
            targets.chain(self.has_group.then_some(-self.group.as_raw_pid())).collect();
        iter::once("kill -s KILL --".to_owned())
            .chain(targets.iter().map(i32::to_string))
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn living(&self) -> impl Iterator<Item = &Process> {
        self.members.iter().filter(|process| process.is_alive())
    }

    fn is_group_protected(&self) -> bool {
        self.members.is_empty() && self.has_group && test_kill_process_group(self.group) == Err(Errno::PERM)
    }

    fn group_name(&self) -> String {
        format!("process group {}", self.group)
    }
}

/// Names the processes as they stand in a sentence, if there are any.
fn list<'a>(mut processes: impl Iterator<Item = &'a Process>) -> Option<String> {
    let mut named: Vec<_> = processes.by_ref().take(MAX_NAMES).map(Process::to_string).collect();
    let word = if named.len() > 1 { "processes" } else { "process" };
    named.extend(Some(processes.count()).filter(|&rest| rest > 0).map(|rest| format!("{rest} more")));
    (!named.is_empty()).then(|| format!("{word} {}", names::join(&named)))
}

/// How many processes a message names.
const MAX_NAMES: usize = 20;
