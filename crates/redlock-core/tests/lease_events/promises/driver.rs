//! Follows the attempts that the driver delays or leaves out. No event reports these.

use redlock_core::{Instant, LeaseMachine, TimerKind};

use super::Promises;

/// What the driver has told the machine about its attempts.
#[derive(Clone, Debug, Default)]
pub(crate) struct DriverInputs {
    requires_admission: bool,
    keeps_attempts_open: bool,
    /// The number of the first attempt of the current acquire that has stayed open.
    first_open_attempt: Option<u32>,
    may_top_up: bool,
    /// A reply has waited for replicas since the current acquire began.
    has_deferred: bool,
    admission: Admission,
    began_with_pause: bool,
    skip_until: Instant,
    /// The current acquire may have used up an attempt without sending it.
    has_skipped: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Admission {
    #[default]
    NotAwaited,
    Awaited {
        since: Instant,
        /// The end of the pause that a hint has interrupted.
        hint_pause: Option<Instant>,
    },
    /// The current input admits an attempt.
    Granted,
}

impl DriverInputs {
    pub(crate) const fn on_admission_required(&mut self) {
        self.requires_admission = true;
    }

    pub(crate) const fn on_attempts_kept_open(&mut self) {
        self.keeps_attempts_open = true;
    }

    pub(crate) fn on_acquire(&mut self, began_with_pause: bool) {
        *self = Self {
            requires_admission: self.requires_admission,
            keeps_attempts_open: self.keeps_attempts_open,
            began_with_pause,
            has_skipped: began_with_pause,
            ..Self::default()
        };
    }

    pub(crate) const fn on_deferred(&mut self) {
        self.has_deferred = true;
    }

    pub(crate) const fn has_deferred(&self) -> bool {
        self.has_deferred
    }

    pub(crate) const fn on_skip(&mut self, until: Instant) {
        self.skip_until = until;
    }

    /// Returns how many operation timeouts an acquire may take beyond its attempts or its time limit.
    pub(crate) fn further_timeouts(&self) -> u32 {
        u32::from(self.requires_admission) + u32::from(self.began_with_pause)
    }

    pub(super) const fn first_open_attempt(&self) -> Option<u32> {
        self.first_open_attempt
    }

    /// Uses up the one renewal that a lease may have although renewal is off, if it is left. Each wait for replicas
    /// allows another.
    pub(super) const fn take_top_up(&mut self) -> bool {
        std::mem::replace(&mut self.may_top_up, false) || self.has_deferred
    }

    pub(super) fn is_admitting(&self) -> bool {
        self.admission == Admission::Granted
    }

    pub(super) fn may_begin_attempt(&self) -> bool {
        !self.requires_admission || self.is_admitting()
    }

    pub(super) const fn may_leave_attempts(&self) -> bool {
        self.has_skipped || matches!(self.admission, Admission::Awaited { .. })
    }
}

impl Promises {
    /// Records an admission. A hinted attempt that has had to wait counts as a scheduled one.
    pub(crate) fn admitted(&mut self, now: Instant) {
        match self.driver.admission {
            Admission::Awaited { since, hint_pause } if since == now => {
                self.hint_pause = hint_pause;
            }
            _ => self.driver.has_skipped = true,
        }
        self.driver.admission = Admission::Granted;
    }

    /// Allows one top-up if the attempt that has just won was late, or may repeat a late one.
    pub(super) fn allow_top_up_if_late(&mut self) {
        let timeout = self.settings.spec.config().operation_timeout();
        let first_deadline = self.attempt.started.saturating_add(timeout);
        let is_late = self.now >= first_deadline.min(self.attempt_deadline);
        let may_be_overdue = is_late || self.repeated_in_a_row > 0;
        self.driver.may_top_up = self.driver.keeps_attempts_open && may_be_overdue;
    }

    /// Checks for how long an attempt waits beyond its timeout, and notes that it may use up others.
    fn follow_open_attempt(&mut self, machine: &LeaseMachine) {
        let config = self.settings.spec.config();
        let timeout = config.operation_timeout();
        let (Some(_), Some((deadline, TimerKind::OperationTimeout))) =
            (self.acquiring, machine.next_timeout())
        else {
            return;
        };

        let length = deadline.saturating_since(self.attempt.started);
        if self.driver.has_deferred {
            assert!(length <= timeout.max(config.ttl().as_duration()));
            self.driver.first_open_attempt.get_or_insert(self.attempts);
        } else if length > timeout {
            assert!(self.driver.keeps_attempts_open, "stays open unasked");
            assert!(length <= 4 * timeout && length <= config.ttl().as_duration() / 5);
            self.driver.first_open_attempt.get_or_insert(self.attempts);
        }

        // The repetition of an overdue attempt takes the time of later attempts too.
        let may_be_overdue = length > timeout || self.repeated_in_a_row > 0;
        self.driver.has_skipped |= self.driver.keeps_attempts_open && may_be_overdue;
    }

    /// Records that the lease has ended, and that its keys need no delete.
    pub(crate) fn handed_over(&mut self) {
        self.valid_until = None;
        self.tokens.last_mut().expect("an attempt").1 = (1 << self.nodes()) - 1;
    }

    /// Notes after an input whether an attempt waits for admission, or a pause has taken its place.
    ///
    /// `has_handled_pause` tells that the input was one that ends a pause whose time is over.
    pub(crate) fn follow_unsent_attempts(
        &mut self,
        machine: &LeaseMachine,
        has_handled_pause: bool,
    ) {
        self.follow_open_attempt(machine);

        if machine.awaits_admission() {
            assert!(self.driver.requires_admission, "waits without a reason");
            if self.driver.admission == Admission::NotAwaited {
                self.driver.admission = Admission::Awaited {
                    since: self.now,
                    hint_pause: self.hint_pause,
                };
            }
            self.pause_until = None;
            return;
        }
        self.driver.admission = Admission::NotAwaited;

        let may_skip = match self.pause_until {
            Some(end) => end <= self.now && self.now < self.driver.skip_until && has_handled_pause,
            None => self.driver.began_with_pause && self.acquiring.is_some() && self.attempts == 0,
        };
        if may_skip {
            self.driver.has_skipped = true;
            self.pause_until = Some(end_of_pause(machine.clone()));
        }
    }
}

fn end_of_pause(mut machine: LeaseMachine) -> Instant {
    loop {
        match machine.next_timeout() {
            Some((at, TimerKind::Retry)) => return at,
            Some((at, TimerKind::Forget)) => machine.handle_timeout(at),
            other => panic!("no pause, but {other:?}"),
        }
    }
}
