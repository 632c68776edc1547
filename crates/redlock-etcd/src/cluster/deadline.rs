//! When the reply to a call is due, and when the call is given up.

use redlock_driver::Instant;

/// The two deadlines of a call. Between them it is *overdue*: no caller waits for it, and its copies
/// become rarer. An [`Instant`] converts into a deadline without such a time.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub(crate) due: Instant,
    pub(crate) end: Instant,
}

impl Deadline {
    /// Returns `due`, or `end` if the call is overdue.
    pub(super) fn next_after(self, now: Instant) -> Instant {
        if now < self.due { self.due } else { self.end }
    }
}

impl From<Instant> for Deadline {
    fn from(end: Instant) -> Self {
        Self { due: end, end }
    }
}
