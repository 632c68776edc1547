//! Waits for children that have ended.
//!
//! A process that has ended stays, as a zombie, until its parent waits for it. Process 1 of a container may never do that.

use std::convert::Infallible;

use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};

/// Makes this process the parent of each descendant that loses its own. Linux only.
pub(crate) fn adopt_orphans() {
    // If a sandbox refuses this, process 1 becomes their parent, as on other systems.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

/// Removes each child that ends, for use before the command starts. Process 1 of a container has children then too.
pub(crate) async fn remove_zombies() -> Infallible {
    if let Ok(mut sigchld) = unix::signal(SignalKind::child()) {
        loop {
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            sigchld.recv().await;
        }
    }
    // The start of the guardian reports the same error.
    std::future::pending().await
}
