//! Reads single processes from Linux's `/proc`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::{DirEntryExt as _, FileTypeExt as _};

use crate::run::work::table::{Process, State, Stream};
use crate::run::work::wrappers;

/// What a process sleeps for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sleep {
    ForChild,
    /// Data in a pipe.
    ForInput,
}

/// Returns false if `/proc` is missing, or belongs to another PID namespace. There its ids name
/// other processes.
pub(super) fn is_usable(own_pid: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
    // `NSpid` has one id for each namespace, from that of `/proc` down to that of this process.
    field("NSpid:")
        .or_else(|| field("Pid:"))
        .is_some_and(|ids| ids.trim().parse() == Ok(own_pid))
}

/// Returns `None` if the process is gone or hidden.
pub(super) fn read(pid: i32) -> Option<Process> {
    let mut line = [0; 1024];
    let length = File::open(format!("/proc/{pid}/stat"))
        .ok()?
        .read(&mut line)
        .ok()?;
    parse(&String::from_utf8_lossy(&line[..length]))
}

/// Returns the ids of the children, hidden ones included. `None` if the process is gone or hidden,
/// or the kernel lacks `CONFIG_PROC_CHILDREN`.
pub(super) fn children(Process { pid, threads, .. }: &Process) -> Option<Vec<i32>> {
    let of_thread =
        |thread: i32| fs::read_to_string(format!("/proc/{pid}/task/{thread}/children")).ok();

    // Linux lists each child under the thread that has started it.
    let mut ids = of_thread(*pid)?;
    if *threads > 1 {
        let all_threads = list(&format!("/proc/{pid}/task")).into_keys();
        let other_threads = all_threads.filter(|id| id != pid);
        ids.extend(other_threads.filter_map(of_thread));
    }

    let ids = ids.split_whitespace().filter_map(|id| id.parse().ok());
    Some(ids.collect())
}

/// Returns the ids in a folder, each with its inode. That differs for a later process with the same
/// id.
pub(super) fn list(folder: &str) -> BTreeMap<i32, u64> {
    let Ok(entries) = fs::read_dir(folder) else {
        return BTreeMap::new();
    };

    entries
        .flatten()
        .filter_map(|entry| Some((entry.file_name().to_str()?.parse().ok()?, entry.ino())))
        .collect()
}

/// Returns the command line, split at white space too.
pub(super) fn words(pid: i32) -> Vec<String> {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&line)
        .replace('\0', " ")
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

/// Returns whether the process is a shell. Its name does not show that, because it may be that of a
/// script.
pub(super) fn is_shell(pid: i32) -> bool {
    match fs::read_link(format!("/proc/{pid}/exe")) {
        Ok(program) if !is_many_programs(&program.to_string_lossy()) => {
            wrappers::is_shell(&program.to_string_lossy())
        }
        // The link cannot be read, as for another user's process, or names a file such as busybox.
        // The command line names the program then.
        _ => words(pid)
            .iter()
            .find(|word| !is_many_programs(word))
            .is_some_and(|word| wrappers::is_shell(word)),
    }
}

/// Returns what a process sleeps for, by the kernel function in which it does.
pub(super) fn sleep(process: &Process) -> Option<Sleep> {
    // The file describes only the first thread, and the others of a program may be working.
    if process.threads > 1 && !process.is_shell {
        return None;
    }

    let function = fs::read_to_string(format!("/proc/{}/wchan", process.pid)).ok()?;
    let is_wait_of_shell = process.is_shell && function.contains("sigsuspend");
    if is_wait_of_shell || function.contains("do_wait") {
        Some(Sleep::ForChild)
    } else if function.contains("pipe_read") {
        Some(Sleep::ForInput)
    } else {
        None
    }
}

/// Returns the stream of its parent that a process reads from a pipe, as its standard input.
pub(super) fn parent_stream(process: &Process) -> Option<Stream> {
    let input_link = format!("/proc/{}/fd/0", process.pid);
    let input = fs::read_link(&input_link).ok()?;

    let is_shared = |descriptor: i32| {
        let output = fs::read_link(format!("/proc/{}/fd/{descriptor}", process.parent));
        output.is_ok_and(|output| output == input)
    };
    // The shell runs `tee >(upload)` as `tee /dev/fd/63`. Other descriptors may lead to workers.
    let is_own_pipe = input.to_string_lossy().starts_with("pipe:") && !is_shared(0);
    let is_argument = || is_own_pipe && named_descriptors(process.parent).any(is_shared);

    let stream = if is_shared(2) {
        Stream::Stderr
    } else if is_shared(1) || is_argument() {
        Stream::Data
    } else {
        return None;
    };

    // The names are compared first, because `stat` blocks while a file server does not reply.
    let is_pipe = fs::metadata(input_link).ok()?.file_type().is_fifo();
    is_pipe.then_some(stream)
}

/// Adds what only `/proc/PID/status` has.
pub(super) fn add_status(process: &mut Process) {
    let status = fs::read(format!("/proc/{}/status", process.pid)).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let field = |name, radix| {
        let number = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix(name)?.trim(), radix).ok());
        number.unwrap_or_default()
    };

    // The signals that are both pending and blocked.
    process.held = field("ShdPnd:", 16) & field("SigBlk:", 16);
    process.wakeups = field("voluntary_ctxt_switches:", 10);
}

/// Returns the descriptors that a command line names, such as 63 for `--file=/dev/fd/63`.
fn named_descriptors(pid: i32) -> impl Iterator<Item = i32> {
    let words = words(pid).into_iter();
    words.filter_map(|word| word.rsplit_once("/fd/")?.1.parse().ok())
}

/// Returns whether a file is one whose command line says which program it runs.
fn is_many_programs(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    ["busybox", "toybox", "qemu-", "rosetta"]
        .iter()
        .any(|start| name.starts_with(start))
}

/// Parses `/proc/PID/stat`, as `proc_pid_stat(5)` describes it.
fn parse(line: &str) -> Option<Process> {
    // The name may contain spaces and parentheses.
    let (pid, rest) = line.split_once(" (")?;
    let (name, rest) = rest.rsplit_once(") ")?;
    // The manual page counts from 1. We need the 32 fields from 3, the state, to 34.
    let fields: Vec<_> = rest.split(' ').take(32).collect();

    let field = |number: usize| fields.get(number - 3);
    let threads = field(20)?.parse().ok()?;
    let flags: u64 = field(9)?.parse().ok()?;
    Some(Process {
        pid: pid.parse().ok()?,
        name: name.to_owned(),
        state: match *field(3)? {
            // A process whose first thread has ended is shown as a zombie too.
            "Z" | "X" if threads <= 1 => State::Zombie,
            "T" => State::Stopped,
            _ => State::Running,
        },
        parent: field(4)?.parse().ok()?,
        group: field(5)?.parse().ok()?,
        session: field(6)?.parse().ok()?,
        threads,
        started: field(22)?.parse().ok()?,
        is_fork: flags & PF_FORKNOEXEC != 0,
        stack: field(28)?.parse().ok()?,
        ignored: field(33)?.parse().ok()?,
        handled: field(34)?.trim().parse().ok()?,
        ..Process::default()
    })
}

/// The flag of a process that has not called `exec`. `ps` shows it as 1 in its column `F`.
const PF_FORKNOEXEC: u64 = 0x40;

#[cfg(test)]
mod tests {
    use rustix::process::Signal;

    use super::*;

    #[test]
    fn name_cannot_pose_as_other_fields() {
        let line = "5 (a) Z 1 (\n) S 7 8 9 0 -1 4194304 100 0 0 0 0 0 0 0 20 0 1 0 23 3133440 412 \
             18446744073709551615 1 2 3 0 0 0 0 2 16384 0 0 0 17 1 0 0 0 0 0 4 5 6 7 8 9 10 0\n";
        let process = parse(line).unwrap();
        assert_eq!((process.pid, process.started), (5, 23));
        assert_eq!((process.parent, process.group, process.session), (7, 8, 9));
        assert_eq!((process.is_fork, process.stack), (false, 3));
        assert!(process.is_alive());
        assert!(process.handles(Signal::TERM));
        assert!(!process.handles(Signal::INT));
        assert!(process.ignores(Signal::INT));
        assert_eq!(parse("5 (cut) S 7"), None);
    }
}
