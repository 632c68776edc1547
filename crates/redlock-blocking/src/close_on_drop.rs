//! The driver's manager, which is closed when its last handle is dropped.

use std::mem;

use futures_util::FutureExt as _;

use crate::background::{self, BackgroundThread, block_on};

/// Closes the driver's manager when this is dropped. All handles of a manager share one.
#[derive(Debug)]
pub(crate) struct CloseOnDrop {
    pub(crate) manager: redlock_driver::Manager<BackgroundThread>,
}

impl CloseOnDrop {
    /// Does nothing in a forked child: the connections are the parent's too, and every call fails
    /// there anyway.
    pub(crate) fn close(&self) {
        if background::is_forked() {
            return;
        }

        if background::is_current_thread() {
            // A listener has dropped the last handle, and this thread cannot wait for its own
            // tasks. After one poll, closing goes on in a task.
            self.manager.close().now_or_never();
        } else {
            block_on(self.manager.close());
        }
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        if background::is_forked() {
            // The connections are the parent's too, so the child must not close them. A handle that
            // is never dropped keeps them open.
            mem::forget(self.manager.clone());
        } else if background::is_started() {
            // If the thread has not started there is no lease, and closing would only start it.
            self.close();
        }
    }
}
