//! Tells `redlock run` that the command could not be started.
//!
//! The exit code does not show that: a script that has done half of its work can exit with 127 too. So the process that
//! calls exec inherits a pipe, and writes to it if exec fails.

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};

use rustix::io::{FdFlags, fcntl_setfd};

/// The pipe, in the process of `redlock run`.
pub(crate) struct StartReport {
    reader: PipeReader,
    writer: PipeWriter,
}

impl StartReport {
    /// Opens a pipe that the next child process inherits.
    pub(crate) fn open() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        fcntl_setfd(&writer, FdFlags::empty())?;
        Ok(Self { reader, writer })
    }

    /// Returns the descriptor for [`StartReporter::inherit`].
    pub(crate) fn descriptor(&self) -> RawFd {
        self.writer.as_raw_fd()
    }

    /// Returns whether the command has certainly not run. Blocks until the child process has called exec or has ended.
    pub(crate) fn has_failed(mut self) -> bool {
        drop(self.writer);
        self.reader.read_exact(&mut [0]).is_ok()
    }
}

/// The pipe, in the process that calls exec. The command does not inherit it.
pub(crate) struct StartReporter(File);

impl StartReporter {
    /// Takes over an inherited descriptor. Returns `None` on a system without `/dev/fd`: there the command counts as
    /// started.
    pub(crate) fn inherit(descriptor: RawFd) -> Option<Self> {
        // Safe code cannot make a file from a number. The file that is opened here is closed by exec.
        let file = File::options().write(true).open(format!("/dev/fd/{descriptor}"));
        let _ = nix::unistd::close(descriptor);
        file.ok().map(Self)
    }

    pub(crate) fn report_failure(mut self) {
        // Fails only if `redlock run` has ended.
        let _ = self.0.write_all(&[1]);
    }
}
