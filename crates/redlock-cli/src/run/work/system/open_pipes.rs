//! Keeps pipes open while their processes get a signal one after the other.
//!
//! If a producer dies before its consumer has the signal, the consumer takes the end of its input
//! for success. A pipe has no end while this process can write to it, whatever the order is.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::slice;

use rustix::fs::{Mode, OFlags, open};

use crate::run::work::Target;
use crate::run::work::table::Process;

/// Write ends of pipes, which are closed when this is dropped.
#[derive(Default)]
pub(crate) struct OpenPipes(BTreeMap<Pipe, OwnedFd>);

/// Identifies a pipe, so that it is opened once however many processes share it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Pipe {
    /// Has the name that `/proc` shows, such as `pipe:[4711]`.
    Anonymous(PathBuf),
    Named {
        path: PathBuf,
        inode: u64,
    },
}

impl OpenPipes {
    /// Opens the pipes that the targets write to or have as their standard input, as far as this
    /// process is permitted to.
    pub(crate) fn of(targets: &[Target]) -> Self {
        let mut pipes = Self::default();
        if targets.len() < 2 {
            return pipes;
        }

        for target in targets {
            let processes = match target {
                Target::CommandGroup => &[],
                Target::Group(members) => members.as_slice(),
                Target::Process(process) => slice::from_ref(process),
            };
            for process in processes.iter().filter(|process| !process.is_hidden()) {
                pipes.add_process(process);
            }
        }
        pipes
    }

    fn add_process(&mut self, process: &Process) {
        let Ok(descriptors) = fs::read_dir(format!("/proc/{}/fd", process.pid)) else {
            return;
        };

        for descriptor in descriptors.take(MAX_DESCRIPTORS).flatten() {
            // Another input may be a named pipe that still awaits its first writer. Its reader
            // would see an end when this process closes it.
            let is_stdin = descriptor.file_name() == "0";
            if is_stdin || is_output(&descriptor) {
                self.add_descriptor(&descriptor.path());
            }
        }
    }

    fn add_descriptor(&mut self, link: &Path) {
        let Some(pipe) = Pipe::behind(link) else {
            return;
        };
        if self.0.len() == MAX_PIPES || self.0.contains_key(&pipe) {
            return;
        }

        // Without `NONBLOCK`, the call would hang if a named pipe has lost its reader.
        let flags = OFlags::WRONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        if let Ok(write_end) = open(link, flags, Mode::empty()) {
            self.0.insert(pipe, write_end);
        }
    }
}

impl Pipe {
    /// Returns the pipe to which a link in `/proc/PID/fd` leads, or `None` for any other file.
    fn behind(link: &Path) -> Option<Self> {
        let path = fs::read_link(link).ok()?;
        if path.to_string_lossy().starts_with("pipe:") {
            return Some(Self::Anonymous(path));
        }

        let inode = inode_of_named_pipe(link)?;
        Some(Self::Named { path, inode })
    }
}

/// Returns whether a descriptor is open for writing, which the mode of its link shows.
fn is_output(descriptor: &DirEntry) -> bool {
    descriptor
        .metadata()
        .is_ok_and(|link| !link.permissions().readonly())
}

#[cfg(target_os = "linux")]
fn inode_of_named_pipe(link: &Path) -> Option<u64> {
    use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};

    // A plain `stat` blocks while a file server does not reply.
    let fields = StatxFlags::TYPE | StatxFlags::INO;
    let file = statx(CWD, link, AtFlags::STATX_DONT_SYNC, fields).ok()?;
    let is_pipe = FileType::from_raw_mode(file.stx_mode.into()) == FileType::Fifo;
    is_pipe.then_some(file.stx_ino)
}

#[cfg(not(target_os = "linux"))]
const fn inode_of_named_pipe(_link: &Path) -> Option<u64> {
    None
}

/// How many descriptors of a process are examined. The sockets of a server must not delay a signal.
const MAX_DESCRIPTORS: usize = 256;

/// Half of the usual limit of open files. Sending a signal needs descriptors too.
const MAX_PIPES: usize = 512;
