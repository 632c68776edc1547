//! Recognizes shells, and wrappers: programs that run the command which their arguments name.

use std::collections::BTreeSet;

use rustix::process::Signal;

use super::table::Process;

/// Where a wrapper sends a signal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Child,
    /// To the process group of its child.
    Group,
}

/// The wrappers that can signal a whole group, and then exit before that group has ended. The
/// system does not show that, so what they leave would get the signal twice. Many programs skip
/// their clean-up at a second signal.
pub(super) const GROUP_WRAPPERS: [&str; 3] = [TIMEOUT, TINI, DUMB_INIT];

const TIMEOUT: &str = "timeout";
const TINI: &str = "tini";
const DUMB_INIT: &str = "dumb-init";

/// Returns where `parent` forwards the signal, if it is one of [`GROUP_WRAPPERS`].
pub(super) fn reach(parent: &Process, child: &Process, signal: Signal) -> Option<Reach> {
    // SIGKILL cannot be forwarded, and SIGCONT must not depend on a wrapper.
    if [Signal::KILL, Signal::CONT].contains(&signal) {
        return None;
    }

    let arguments = parent.words.iter().skip(1);
    let signals_group = match parent.name.as_str() {
        // `timeout` makes a group and signals all of it, unless it has `--foreground`. `words` is
        // its command line, or empty if that was not read.
        TIMEOUT if parent.handles(signal) => {
            let leads_group_of_child = child.group == parent.pid;
            let has_known_options = !parent.words.is_empty();
            leads_group_of_child && has_known_options && !has_option(arguments, 'f', "foreground")
        }
        // These two receive signals by `sigwait`, and so show no handler. `tini` signals the group
        // with `-g`, which has no long form.
        TINI => has_option(arguments.take_while(|word| word.starts_with('-')), 'g', ""),
        // `dumb-init` signals the group if it has given its child a session of its own.
        DUMB_INIT => child.session == child.pid,
        _ => return None,
    };

    Some(if signals_group {
        Reach::Group
    } else {
        Reach::Child
    })
}

/// Returns whether the arguments of `parent` name what `child` runs, as those of `sudo job` name
/// `/bin/sh -e /bin/job`.
pub(super) fn wraps(parent: &Process, child: &Process) -> bool {
    // The first of several words may be an interpreter, which the wrapper does not name.
    let interpreter = usize::from(child.words.len() > 1);
    let mut words = child
        .words
        .iter()
        .skip(interpreter)
        .filter(|word| !word.starts_with('-'))
        .peekable();
    let arguments: BTreeSet<_> = parent
        .words
        .iter()
        .skip(1)
        .map(|word| file_name(word))
        .collect();

    words.peek().is_some() && words.all(|word| arguments.contains(file_name(word)))
}

/// Returns whether `parent` is a wrapper, and `child` no copy of it. A worker has the command line
/// of its service.
pub(super) fn runs_other_program(parent: &Process, child: &Process) -> bool {
    parent.words != child.words && wraps(parent, child)
}

/// Returns whether a path, or the first word of a command line, is that of a shell.
pub(super) fn is_shell(program: &str) -> bool {
    // An update may have replaced the file, and the first word of a login shell begins with a dash.
    let name = file_name(program)
        .trim_end_matches(" (deleted)")
        .trim_start_matches('-')
        .trim_end_matches("-static");
    SHELLS.contains(&name.trim_end_matches(|letter| matches!(letter, '0'..='9' | '.' | '-')))
}

/// `make` counts as one, because after SIGINT or SIGHUP it waits for its recipes without signalling
/// them.
const SHELLS: [&str; 18] = [
    "sh", "ash", "bash", "dash", "hush", "ksh", "lksh", "mksh", "oksh", "posh", "yash", "zsh",
    "bsd-csh", "csh", "tcsh", "fish", "make", "gmake",
];

fn has_option<'a>(mut words: impl Iterator<Item = &'a String>, short: char, long: &str) -> bool {
    words.any(|word| match word.strip_prefix("--") {
        Some(start) => !start.is_empty() && long.starts_with(start),
        None => word.starts_with('-') && word.contains(short),
    })
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shells_are_known_by_their_files() {
        for shell in [
            "/usr/bin/dash",
            "-bash",
            "/bin/bash (deleted)",
            "/bin/zsh-5.9",
            "ksh93",
            "bash-static",
        ] {
            assert!(is_shell(shell), "{shell}");
        }
        for other in [
            "/usr/bin/ssh",
            "/opt/sh/python3.11",
            "fish-farm",
            "sha256",
            "",
        ] {
            assert!(!is_shell(other), "{other}");
        }
    }

    #[test]
    fn wrapper_names_its_child_and_a_service_does_not_name_its_task() {
        let process = |line: &str| Process {
            words: line.split(' ').map(str::to_owned).collect(),
            ..Process::default()
        };
        for (parent, child, expected) in [
            (
                "sudo -u app job today",
                "/bin/bash -e /usr/bin/job today",
                true,
            ),
            ("su -c a; b app", "bash -c a; b", true),
            ("time ./report", "./report", true),
            ("python service.py", "sh -c convert a b", false),
            ("service -c 3", "sh -c", false),
            ("service", "service", false),
        ] {
            assert_eq!(
                wraps(&process(parent), &process(child)),
                expected,
                "{parent}"
            );
        }
    }
}
