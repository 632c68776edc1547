//! Remembers whether a command may have changed its key.

use redlock_driver::{Cause, Fault};

/// The requests that one command has sent to change its key, over all members, logins and
/// repetitions.
///
/// A transaction cannot be sent without this record, and errors do not convert to a [`Fault`]
/// without it. So the error of a later step cannot hide that an earlier request may have been
/// executed.
#[derive(Debug, Default)]
pub(crate) struct Tries {
    /// How many were executed, may have been, or may still be.
    possible: usize,
}

/// One request to one member. If this is dropped, the request counts as possibly executed for good.
#[derive(Debug)]
pub(super) struct Try(());

impl Tries {
    /// Counts a request, before it is sent.
    pub(super) const fn begin(&mut self) -> Try {
        self.possible += 1;
        Try(())
    }

    /// Takes back a request whose own reply shows that it has changed nothing.
    pub(super) const fn rule_out(&mut self, _: Try) {
        self.possible -= 1;
    }

    pub(crate) const fn may_be_executed(&self) -> bool {
        self.possible > 0
    }

    /// Ends a command that has failed. It can send nothing afterwards.
    pub(crate) const fn into_fault(self, cause: Cause) -> Fault {
        if self.may_be_executed() {
            Fault::Unknown(cause)
        } else {
            Fault::NotExecuted(cause)
        }
    }
}
