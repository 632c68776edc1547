//! Reads the descendants of this process from Linux's `/proc`, and sends signals to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::DirEntryExt as _;

use rustix::process::{Pid, Signal, getpid, kill_process};

/// Finds the descendants of this process.
pub(super) struct ProcessTable {
    root: Process,
    /// Processes that are no descendants, and so never will be. They are not read again. With each id stands the inode of
    /// its folder, which differs for a later process with the same id.
    others: BTreeMap<i32, u64>,
}

/// A process at the time when it was read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: i32,
    /// When it was started, in clock ticks since the boot.
    pub(super) started: u64,
    pub(super) parent: i32,
    pub(super) group: i32,
    pub(super) session: i32,
    /// The file name of its program, cut to 15 bytes.
    pub(super) name: String,
    state: char,
    threads: u64,
    /// The signals for which it has a handler, as a bit mask.
    handlers: u64,
}

/// Tells a process from a later one with the same id.
pub(super) type Identity = (i32, u64);

impl ProcessTable {
    /// Returns `None` if `/proc` is missing, or belongs to another PID namespace. There its ids name other processes.
    pub(super) fn open() -> Option<Self> {
        let status = fs::read_to_string("/proc/self/status").ok()?;
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        // `NSpid` has one id for each namespace, from that of `/proc` down to that of this process.
        let pid = field("NSpid:").or_else(|| field("Pid:"))?.trim().parse().ok()?;
        let root = Process::read(pid).filter(|_| pid == getpid().as_raw_pid())?;
        Some(Self { root, others: BTreeMap::new() })
    }

    pub(super) const fn root(&self) -> &Process {
        &self.root
    }

    /// Returns the descendants, zombies included, each after its parent.
    ///
    /// The system offers no snapshot, so a process that starts meanwhile may be missing. A child is never missing,
    /// because it stays until this process waits for it.
    pub(super) fn descendants(&mut self) -> Vec<Process> {
        let listed: BTreeMap<i32, u64> = (fs::read_dir("/proc").into_iter().flatten().flatten())
            .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino())))
            .collect();
        self.others.retain(|pid, inode| listed.get(pid) == Some(inode));
        let read: Vec<_> = listed
            .keys()
            .filter(|pid| !self.others.contains_key(pid))
            .filter_map(|&pid| Process::read(pid))
            .collect();
        let found: BTreeSet<_> = read.iter().map(|process| process.pid).collect();

        let mut children: BTreeMap<i32, Vec<Process>> = BTreeMap::new();
        for process in read.into_iter().filter(|process| process.pid != self.root.pid) {
            if process.started < self.root.started || self.others.contains_key(&process.parent) {
                self.others.extend(listed.get_key_value(&process.pid));
                continue;
            }
            // If its parent has ended since the list was made, it has another parent by now.
            let process =
                if found.contains(&process.parent) { Some(process) } else { Process::read(process.pid) };
            if let Some(process) = process {
                children.entry(process.parent).or_default().push(process);
            }
        }
        tree(self.root.identity(), children)
    }
}

/// Returns the processes below `root`, each after its parent.
fn tree(root: Identity, mut children: BTreeMap<i32, Vec<Process>>) -> Vec<Process> {
    let (mut tree, mut parents) = (Vec::new(), vec![root]);
    while let Some((pid, started)) = parents.pop() {
        // A child that is older than its parent belongs to an earlier process with that id.
        for child in children.remove(&pid).into_iter().flatten().filter(|child| child.started >= started) {
            parents.push(child.identity());
            tree.push(child);
        }
    }
    tree
}

impl Process {
    pub(super) fn read(pid: i32) -> Option<Self> {
        let mut line = [0; 1024];
        let length = File::open(format!("/proc/{pid}/stat")).ok()?.read(&mut line).ok()?;
        Self::parse(&String::from_utf8_lossy(&line[..length]))
    }

    /// Parses `/proc/PID/stat`, as `proc_pid_stat(5)` describes it.
    pub(super) fn parse(line: &str) -> Option<Self> {
        // The name may contain spaces and parentheses.
        let (pid, rest) = line.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(") ")?;
        let fields: Vec<_> = rest.split(' ').take(32).collect();
        // The manual page counts from 1, and the state is field 3.
        let field = |number: usize| fields.get(number - 3);
        Some(Self {
            pid: pid.parse().ok()?,
            name: name.to_owned(),
            state: field(3)?.parse().ok()?,
            parent: field(4)?.parse().ok()?,
            group: field(5)?.parse().ok()?,
            session: field(6)?.parse().ok()?,
            threads: field(20)?.parse().ok()?,
            started: field(22)?.parse().ok()?,
            handlers: field(34)?.trim().parse().ok()?,
        })
    }

    pub(super) const fn identity(&self) -> Identity {
        (self.pid, self.started)
    }

    /// Returns whether it has not ended. A process whose first thread has ended is shown as a zombie too.
    pub(super) const fn is_alive(&self) -> bool {
        !matches!(self.state, 'Z' | 'X') || self.threads > 1
    }

    pub(super) const fn is_stopped(&self) -> bool {
        self.state == 'T'
    }

    pub(super) const fn handles(&self, signal: Signal) -> bool {
        self.handlers & (1 << (signal.as_raw() - 1)) != 0
    }

    /// Returns whether this program lacks the permission to send it a signal.
    pub(super) fn is_protected(&self) -> bool {
        Pid::from_raw(self.pid).is_some_and(|pid| {
            rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::PERM) && self.is_alive()
        })
    }

    /// Returns its present state, or `None` if it is gone.
    pub(super) fn read_again(&self) -> Option<Self> {
        Self::read(self.pid).filter(|present| present.started == self.started)
    }

    /// Sends a signal to this process, and to no later one with its id.
    pub(super) fn signal(&self, signal: Signal) {
        let Some(pid) = Pid::from_raw(self.pid) else { return };
        // The descriptor stays with one process. So if the check after it succeeds, it belongs to the right one.
        #[cfg(target_os = "linux")]
        if let Ok(descriptor) = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty())
            && (self.read_again().is_none() || rustix::process::pidfd_send_signal(descriptor, signal).is_ok())
        {
            return;
        }
        // Linux before 5.3 and some sandboxes have no such descriptors.
        if self.read_again().is_some() {
            let _ = kill_process(pid, signal);
        }
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.pid, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(pid: i32, name: &str, parent: i32, started: u64) -> String {
        format!(
            "{pid} ({name}) S {parent} 8 9 0 -1 4194304 100 0 0 0 0 0 0 0 20 0 1 0 {started} 3133440 412 \
             18446744073709551615 1 2 3 0 0 0 0 0 16384 0 0 0 17 1 0 0 0 0 0 4 5 6 7 8 9 10 0\n"
        )
    }

    #[test]
    fn name_cannot_pose_as_other_fields() {
        let process = Process::parse(&line(5, "a) Z 1 (\n", 7, 23)).unwrap();
        assert_eq!((process.identity(), process.parent, process.group, process.session), ((5, 23), 7, 8, 9));
        assert!(process.is_alive() && process.handles(Signal::TERM) && !process.handles(Signal::INT));
        assert_eq!(Process::parse("5 (cut) S 7"), None);
    }

    #[test]
    fn child_of_an_earlier_process_with_the_same_id_is_no_descendant() {
        let process = |pid, parent, started| Process::parse(&line(pid, "sh", parent, started)).unwrap();
        let children = [(1, vec![process(2, 1, 50)]), (2, vec![process(3, 2, 49), process(4, 2, 50)])];
        assert_eq!(tree((1, 10), children.into()), [process(2, 1, 50), process(4, 2, 50)]);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn later_process_with_the_same_id_gets_no_signal() {
        use std::os::unix::process::ExitStatusExt as _;

        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        let process = Process::read(child.id().try_into().unwrap()).unwrap();
        Process { started: process.started - 1, ..process.clone() }.signal(Signal::TERM);
        process.signal(Signal::KILL);
        assert_eq!(child.wait().unwrap().signal(), Some(Signal::KILL.as_raw()));
    }
}
