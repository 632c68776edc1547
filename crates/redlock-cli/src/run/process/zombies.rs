//! Waits for children that have ended.
//!
//! A process that has ended stays, as a zombie, until its parent waits for it. Process 1 of a
//! container may never do that.

use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{self, SignalKind};

/// Makes this process the parent of each descendant that loses its own. Returns false if a sandbox
/// refuses that, and on systems other than Linux. Process 1 then becomes their parent.
pub(crate) fn adopt_orphans() -> bool {
    cfg_select! {
        target_os = "linux" => {
            rustix::process::set_child_subreaper(Some(rustix::process::getpid())).is_ok()
        }
        _ => false,
    }
}

/// Removes each child that ends, for use before the command starts. Process 1 of a container has
/// children then too.
pub(crate) async fn remove_zombies() -> ! {
    if let Ok(mut sigchld) = unix::signal(SignalKind::child()) {
        loop {
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
            sigchld.recv().await;
        }
    }
    // The start of the guardian reports the same error.
    std::future::pending().await
}
