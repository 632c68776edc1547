//! Finds the processes that get a signal from their wrapper, and so must not get it from this program too.
//!
//! Many programs take a second SIGTERM or SIGINT as a request to skip their clean-up. The system does not show whether a
//! process will forward a signal: a script with a trap has a handler too, and forwards nothing. So the wrappers are known
//! by name. Below any other wrapper, a process gets the signal twice, which is safer than not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use rustix::process::Signal;

use super::table::Process;

/// The processes and groups to which wrappers forward a signal.
#[derive(Default)]
pub(super) struct Forwarded {
    pub(super) processes: BTreeSet<i32>,
    pub(super) groups: BTreeSet<i32>,
}

/// Where a wrapper sends a signal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    Child,
    /// To its child, and to the process group that it leads.
    Group,
    Descendants,
}

/// Returns what gets `signal` from a wrapper if all of `processes` are signalled. Each stands after its parent. `typed_at`
/// is the group that has got the signal from the terminal.
pub(super) fn forwarded(processes: &[&Process], signal: Signal, typed_at: Option<i32>) -> Forwarded {
    let (mut forwarded, mut wrappers) = (Forwarded::default(), BTreeMap::new());
    if ![Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT].contains(&signal) {
        return forwarded;
    }
    for process in processes {
        let of_parent = wrappers.get(&process.parent).copied();
        let is_forwarded = of_parent.is_some() || forwarded.groups.contains(&process.group);
        if is_forwarded {
            forwarded.processes.insert(process.pid);
        }
        let is_typed = typed_at == Some(process.group);
        let reach = match of_parent {
            Some(Reach::Descendants) => of_parent,
            _ if !process.handles(signal) || !process.is_alive() => None,
            _ => reach(process, is_typed).filter(|_| is_forwarded || is_typed || !process.is_protected()),
        };
        wrappers.extend(reach.map(|reach| (process.pid, reach)));
        if reach == Some(Reach::Group) {
            forwarded.groups.insert(process.group);
        }
    }
    forwarded
}

fn reach(process: &Process, is_typed: bool) -> Option<Reach> {
    match process.name.as_str() {
        "timeout" if process.group == process.pid && !may_have_foreground_option(process) => {
            Some(Reach::Group)
        }
        // `sudo` assumes that a signal of the terminal has reached its child too.
        "sudo" if is_typed => None,
        "timeout" | "sudo" | "su" | "runuser" | "tini" | "dumb-init" => Some(Reach::Child),
        "redlock" => Some(Reach::Descendants),
        _ => None,
    }
}

/// Returns whether `timeout` may have been given `--foreground`, with which it signals only its child.
fn may_have_foreground_option(process: &Process) -> bool {
    let Ok(line) = fs::read(format!("/proc/{}/cmdline", process.pid)) else { return true };
    line.split(|&byte| byte == 0).any(|word| match word {
        [b'-', b'-', rest @ ..] => !rest.is_empty() && b"foreground".starts_with(rest),
        [b'-', letters @ ..] => letters.contains(&b'f'),
        _ => false,
    })
}
