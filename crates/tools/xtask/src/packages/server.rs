//! A Redis server for programs that run outside of the tests.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use crate::cleanup::KillOnExit;

/// A running server. It listens on a Unix socket, so it needs no free port. It is killed when this is dropped.
pub(super) struct Server {
    process: Child,
    _guard: KillOnExit,
    pub(super) url: String,
}

impl Server {
    /// Starts `program`, with its files in `folder`, and waits until it listens.
    pub(super) fn start(program: &Path, folder: &Path) -> Result<Self, String> {
        let socket = folder.join("redis.sock");
        let mut command = Command::new(program);
        command
            .args(["--port", "0", "--save", "", "--dir"])
            .arg(folder)
            .arg("--unixsocket")
            .arg(&socket);
        let text = |error| format!("{}: {error}", program.display());
        let process = command.stdout(Stdio::null()).spawn().map_err(text)?;
        let _guard = KillOnExit::new(&process).map_err(text)?;
        let mut server = Self {
            process,
            _guard,
            url: format!("redis+unix://{}", socket.display()),
        };
        while !socket.exists() {
            if let Some(status) = server.process.try_wait().map_err(text)? {
                return Err(format!("{} did not start: {status}", program.display()));
            }
            thread::sleep(Duration::from_millis(10));
        }
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Fails if the process has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
