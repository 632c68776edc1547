//! Finds the descendants of this process, with whatever the system offers.
//!
//! A process is *hidden* if `/proc` does not show it, as under `hidepid`. The *lists* are the files
//! in which Linux names the children of a process.
//!
//! A *subreaper* (`adopts_orphans`) becomes the parent of each descendant that loses its own. The
//! *root* is this process.

use std::collections::{BTreeMap, BTreeSet};

use nix::unistd::{getpgid, getsid};
use rustix::process::{Pid, WaitId, WaitIdOptions, getpid, waitid};

use super::procfs;
use crate::run::work::table::{Detail, Process};

/// The search, and what it remembers from one reading to the next.
pub(super) struct Search {
    pub(super) root: Process,
    has_proc: bool,
    adopts_orphans: bool,
    /// The start times of the processes of the last reading. Without a subreaper, nothing else
    /// leads to an orphan.
    known: BTreeMap<i32, u64>,
    /// The inodes in `/proc` of processes that are no descendants, and so never will be. They are
    /// not read again.
    others: BTreeMap<i32, u64>,
}

type Found = BTreeMap<i32, Process>;

impl Search {
    /// Finds out whether `/proc` can be used. `adopts_orphans` says whether this is a subreaper.
    pub(super) fn new(command: i32, adopts_orphans: bool) -> Self {
        let pid = getpid().as_raw_pid();
        let shown = if procfs::is_usable(pid) {
            procfs::read(pid)
        } else {
            None
        };
        let has_proc = shown.is_some();
        let unknown_parent = 0;
        let root = shown
            .or_else(|| hidden(pid, unknown_parent))
            .unwrap_or_default();
        let unknown_start_time = 0;

        Self {
            root,
            has_proc,
            adopts_orphans,
            known: [(command, unknown_start_time)].into(),
            others: BTreeMap::new(),
        }
    }

    /// Returns the descendants, zombies included, each after its parent. `group` is that of the
    /// command, while it exists.
    ///
    /// The system offers no snapshot, so a process that starts meanwhile may be missing.
    pub(super) fn descendants(&mut self, group: Option<i32>, detail: Detail) -> Vec<Process> {
        let mut found = Found::new();
        let has_lists = self.add_own_children(&mut found);

        // A process of the last reading may have lost its parent, and be in none of these lists.
        for (&pid, &started) in &self.known {
            if !found.contains_key(&pid) {
                let same = self.read(pid).filter(|process| process.started == started);
                self.add(&mut found, same.or_else(|| self.own_child(pid)));
            }
        }

        // A process that has ended meanwhile has left its children to this one.
        self.add_own_children(&mut found);

        // The lists lead neither to orphans that went elsewhere, nor below a hidden process.
        let has_gaps = !self.adopts_orphans || found.values().any(Process::is_hidden);
        // Reading all of `/proc` is slow, and `Detail::Tree` asks only for what is cheap to find.
        let must_fill_gaps = has_gaps && detail > Detail::Tree;
        if self.has_proc && (!has_lists || must_fill_gaps) {
            self.add_from_all_processes(&mut found, group);
        }

        // Without lists, only `waitid` can find an adopted orphan that is hidden.
        let has_child = found.values().any(|it| it.parent == self.root.pid);
        if !has_lists && self.adopts_orphans && !has_child {
            let ids = probe_children(self.root.pid).into_iter();
            self.add(&mut found, ids.filter_map(|pid| self.own_child(pid)));
        }

        self.known = found.values().map(|it| (it.pid, it.started)).collect();
        parents_first(found)
    }

    /// Returns `None` if the process is gone or hidden.
    pub(super) fn read(&self, pid: i32) -> Option<Process> {
        if self.has_proc {
            procfs::read(pid)
        } else {
            None
        }
    }

    /// Adds the children of this process and their descendants. Returns false if there is no list.
    fn add_own_children(&self, found: &mut Found) -> bool {
        if !self.has_proc {
            return false;
        }
        let Some(mut ids) = procfs::children(&self.root) else {
            return false;
        };

        ids.retain(|pid| !found.contains_key(pid));
        let children = ids
            .into_iter()
            .filter_map(|pid| self.child(pid, self.root.pid));
        self.add(found, children);
        true
    }

    /// Adds processes, and those below them.
    fn add(&self, found: &mut Found, processes: impl IntoIterator<Item = Process>) {
        let mut open: Vec<_> = processes.into_iter().collect();
        while let Some(process) = open.pop() {
            if !process.is_hidden() {
                let ids = procfs::children(&process)
                    .into_iter()
                    .flatten()
                    .filter(|pid| !found.contains_key(pid));
                open.extend(ids.filter_map(|pid| self.child(pid, process.pid)));
            }
            found.insert(process.pid, process);
        }
    }

    fn child(&self, pid: i32, parent: i32) -> Option<Process> {
        // A process stays the same one if it becomes hidden, as by the exec of `sudo`.
        let started = self.known.get(&pid).copied().unwrap_or_default();
        self.read(pid).or_else(|| {
            Some(Process {
                started,
                ..hidden(pid, parent)?
            })
        })
    }

    fn own_child(&self, pid: i32) -> Option<Process> {
        // Some systems do not tell the group of a zombie.
        let bare = || Process {
            pid,
            parent: self.root.pid,
            ..Process::default()
        };
        is_child(pid).then(|| self.child(pid, self.root.pid).unwrap_or_else(bare))
    }

    /// Adds what the lists of children do not lead to. The cost of this depends on the number of
    /// processes of the host.
    fn add_from_all_processes(&mut self, found: &mut Found, group: Option<i32>) {
        let listed = procfs::list("/proc");
        self.others
            .retain(|pid, inode| listed.get(pid) == Some(inode));

        let mut rest = Vec::new();
        for (&pid, &inode) in &listed {
            let is_known = found.contains_key(&pid) || self.others.contains_key(&pid);
            if is_known || pid == self.root.pid {
                continue;
            }
            let Some(process) = procfs::read(pid) else {
                continue;
            };

            // A process is no descendant if it is older than this one, or a child of one of
            // `others`. The latter holds only for a subreaper: otherwise our orphans get such a
            // parent too.
            let is_below_other = self.adopts_orphans && self.others.contains_key(&process.parent);
            if process.started < self.root.started || is_below_other {
                self.others.insert(pid, inode);
            } else {
                rest.push(process);
            }
        }

        self.add_linked(found, rest, group);
    }

    /// Adds those of `rest` whose parent or group belongs to what is found, until there are no
    /// more.
    fn add_linked(&self, found: &mut Found, mut rest: Vec<Process>, group: Option<i32>) {
        loop {
            let is_linked = |process: &mut Process| {
                let parent = match found.get(&process.parent) {
                    None if process.parent == self.root.pid => Some(&self.root),
                    parent => parent,
                };
                let is_descendant = parent.is_some_and(|parent| is_parent(parent, process));
                let is_in_own_group =
                    Some(process.group) == group || found.contains_key(&process.group);
                is_descendant || is_in_own_group
            };

            let linked: Vec<_> = rest.extract_if(.., is_linked).collect();
            if linked.is_empty() {
                return;
            }
            self.add(found, linked);
        }
    }
}

/// Returns whether a process is a child of this one that has not been waited for.
pub(super) fn is_child(pid: i32) -> bool {
    Pid::from_raw(pid).is_some_and(|pid| waitid(WaitId::Pid(pid), PEEK).is_ok())
}

/// Returns what the system tells about any process without `/proc`, or `None` if it is gone.
pub(super) fn hidden(pid: i32, parent: i32) -> Option<Process> {
    // A group or session from outside of the PID namespace has the id 0, which `rustix` cannot
    // return.
    let id = Some(nix::unistd::Pid::from_raw(pid));
    let group = getpgid(id);
    if group == Err(nix::Error::ESRCH) {
        return None;
    }

    Some(Process {
        pid,
        parent,
        group: group.map_or(0, i32::from),
        session: getsid(id).map_or(0, i32::from),
        ..Process::default()
    })
}

/// Returns at least one child of this process, if it has any, by asking `waitid` for each id in the
/// order in which Linux gives them out. Children that were started much later than the first are
/// found when that has ended.
fn probe_children(own_pid: i32) -> Vec<i32> {
    if waitid(WaitId::All, PEEK).is_err() {
        return Vec::new();
    }

    // Ids begin again at a limit that is not known without `/proc`, so the low ones are asked in
    // turn with the high ones.
    let ids = (0..MAX_PID)
        .flat_map(|step| [own_pid + step, step])
        .skip_while(|&pid| !is_child(pid));
    ids.take(PROBED_IDS).filter(|&pid| is_child(pid)).collect()
}

/// Returns false if `child` is older, and so belongs to an earlier process with the id of `parent`.
const fn is_parent(parent: &Process, child: &Process) -> bool {
    child.started >= parent.started
}

/// Sorts the processes breadth first, so that each comes after its parent.
fn parents_first(found: Found) -> Vec<Process> {
    let ids: BTreeSet<_> = found.keys().copied().collect();
    let mut children: BTreeMap<Option<i32>, Vec<Process>> = BTreeMap::new();
    for process in found.into_values() {
        // Processes whose parent was not found are the roots, and have the key `None`.
        let parent = ids.get(&process.parent).copied();
        children.entry(parent).or_default().push(process);
    }

    let mut sorted = children.remove(&None).unwrap_or_default();
    let mut next = 0;
    while let Some(parent) = sorted.get(next) {
        sorted.extend(children.remove(&Some(parent.pid)).unwrap_or_default());
        next += 1;
    }
    sorted
}

/// Asks for a child without waiting, and without removing its zombie.
const PEEK: WaitIdOptions = WaitIdOptions::EXITED
    .union(WaitIdOptions::NOHANG)
    .union(WaitIdOptions::NOWAIT);

/// The highest `pid_max` of Linux.
const MAX_PID: i32 = 1 << 22;

/// How many ids are asked for after the first child.
const PROBED_IDS: usize = 8192;

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Command;

    use super::*;

    /// A kernel without lists of children has only this search.
    #[test]
    fn list_of_all_processes_has_a_child_but_not_that_of_an_earlier_process_with_the_same_id() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let pid = child.id().try_into().unwrap();
        // If the root seems to have started after the child, the child counts as that of an earlier
        // process with its id. Each result says whether the child is found, and whether our parent
        // is.
        let results = [0, 1_000_000].map(|added_ticks| {
            let mut search = Search::new(pid, true);
            let mut found = Found::new();
            search.root.started += added_ticks;
            search.add_from_all_processes(&mut found, None);
            (
                found.contains_key(&pid),
                found.contains_key(&search.root.parent),
            )
        });
        child.kill().and_then(|()| child.wait()).unwrap();
        assert_eq!(results, [(true, false), (false, false)]);
    }
}
