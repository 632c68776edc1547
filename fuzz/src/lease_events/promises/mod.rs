//! Checks that a machine keeps its promises. Works out from the requests, the commands and the replies what the machine
//! may report.

mod conclusions;
mod fencing;
mod span;

use redlock_core::{
    Command, CommandId, Event, FencingToken, Instant, Intent, LeaseMachine, LeaseState, LossReason,
    NotAcquiredReason, Patience, Token, Ttl,
};

use super::sent::SentLog;
use super::setup::{Drift, Settings};
use crate::meaning::Meaning;

#[derive(Debug)]
pub(crate) struct Promises {
    settings: Settings,
    drift: Drift,
    now: Instant,
    /// The requests that have not ended.
    acquiring: Option<Patience>,
    extending: bool,
    releasing: bool,
    /// The last request was to abandon the handle.
    abandoned: bool,
    /// The end of the lease that the machine holds.
    valid_until: Option<Instant>,
    /// The time at which the lease was acquired.
    acquired_at: Instant,
    fencing: Option<FencingToken>,
    new_token: Option<FencingToken>,
    /// The number of attempts of the last acquire.
    attempts: u32,
    /// The end of the current pause between two attempts.
    pause_until: Option<Instant>,
    /// Set while a hint is handled: the end of the pause in which it came.
    hint_pause: Option<Instant>,
    /// Set if a hint caused the attempt: the end of the pause in which it was made. The pause goes on after the
    /// attempt.
    attempt_pause: Option<Instant>,
    /// The number of attempts that hints have caused, and the number of hints.
    hinted_attempts: u32,
    hints: u32,
    /// Attempts that were repeated at once, because the nodes gave different fencing numbers: all of this acquire, and
    /// those since the last pause.
    repetitions: u32,
    repeated_in_a_row: u32,
    /// The next attempt is such a repetition.
    repeating: bool,
    /// An attempt of this acquire has failed because of different fencing numbers.
    has_disagreed: bool,
    attempt: Broadcast,
    extension: Broadcast,
    /// The token of every attempt, with one bit for each node that was sent a delete.
    tokens: Vec<(Token, u8)>,
    spans: Vec<Span>,
}

/// The `hold_at_least` of one lease.
#[derive(Debug)]
pub(crate) struct Span {
    token: Token,
    pub(crate) begin: Instant,
    pub(crate) end: Instant,
    /// The value that its release leaves in the keys.
    pub(crate) replacement: Option<Token>,
    /// The release has succeeded.
    pub(crate) is_promised: bool,
}

/// The same command to every node.
#[derive(Debug, Default)]
struct Broadcast {
    started: Instant,
    ttl: Option<Ttl>,
    ids: Vec<CommandId>,
}

/// Requests.
impl Promises {
    pub(crate) fn new(settings: Settings, drift: Drift) -> Self {
        Self {
            settings,
            drift,
            now: Instant::EPOCH,
            acquiring: None,
            extending: false,
            releasing: false,
            abandoned: false,
            valid_until: None,
            acquired_at: Instant::EPOCH,
            fencing: None,
            new_token: None,
            attempts: 0,
            pause_until: None,
            hint_pause: None,
            attempt_pause: None,
            hinted_attempts: 0,
            hints: 0,
            repetitions: 0,
            repeated_in_a_row: 0,
            repeating: false,
            has_disagreed: false,
            attempt: Broadcast::default(),
            extension: Broadcast::default(),
            tokens: Vec::new(),
            spans: Vec::new(),
        }
    }

    pub(crate) const fn acquire_requested(&mut self, patience: Patience) {
        self.acquiring = Some(patience);
        self.attempts = 0;
        self.hinted_attempts = 0;
        self.hints = 0;
        self.has_disagreed = false;
        self.repetitions = 0;
        self.repeated_in_a_row = 0;
        self.abandoned = false;
    }

    pub(crate) const fn extension_requested(&mut self) {
        self.extending = true;
    }

    /// Records a release. `over` tells that the lease has ended, which the machine will report.
    pub(crate) const fn release_requested(&mut self, over: bool) {
        self.releasing = true;
        if !over {
            self.valid_until = None;
        }
    }

    pub(crate) const fn abandoned(&mut self) {
        self.abandoned = true;
    }

    pub(crate) const fn hinted(&mut self) {
        self.hint_pause = self.pause_until;
        self.hints += 1;
    }

    /// Returns whether an attempt has failed and the next one has not begun.
    pub(crate) const fn is_pausing(&self) -> bool {
        self.pause_until.is_some()
    }

    pub(crate) const fn acquiring(&self) -> Option<Patience> {
        self.acquiring
    }

    pub(crate) const fn extension_pending(&self) -> bool {
        self.extending
    }

    pub(crate) const fn is_pending(&self) -> bool {
        self.acquiring.is_some() || self.extending || self.releasing
    }

    pub(crate) const fn end(&self) -> Option<Instant> {
        self.valid_until
    }
}

/// Commands.
impl Promises {
    pub(crate) const fn begin_input(&mut self, now: Instant) {
        self.now = now;
    }

    pub(crate) fn command(&mut self, command: &Command) {
        let Command { id, node, deadline, key, intent } = command;
        assert!(node.index() < self.nodes() && **key == **self.settings.spec.resource());
        assert!(*deadline > self.now, "{intent:?} has a deadline in the past");
        let known = self.tokens.iter().any(|(token, _)| *token == intent.token());
        match intent {
            Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. } => {
                let current = self.is_current(*token);
                if current && self.valid_until.is_some() {
                    assert!(self.settings.spec.config().repair(), "a repair although `repair` is off");
                    assert!(matches!(intent, Intent::SetNxPx { .. }), "a repair with a fencing token");
                    return;
                }
                assert!(self.acquiring.is_some(), "an attempt without an acquire");
                assert_eq!(*ttl, self.settings.spec.config().ttl());
                let fenced = matches!(intent, Intent::FencedAcquire { .. });
                assert_eq!(fenced, self.settings.spec.fencing_key().is_some());
                if node.index() == 0 {
                    assert!(!known, "two attempts with the same token");
                    self.tokens.push((*token, 0));
                    self.attempts += 1;
                    if std::mem::take(&mut self.repeating) {
                        self.repetitions += 1;
                        self.repeated_in_a_row += 1;
                        assert!(self.repeated_in_a_row <= 2, "repeated too often");
                    } else {
                        self.repeated_in_a_row = 0;
                        self.pause_until = None;
                        self.attempt_pause = self.hint_pause;
                        self.hinted_attempts += u32::from(self.hint_pause.is_some());
                    }
                }
                assert!(self.is_current(*token));
                self.attempt.add(node.index(), *id, self.now, *ttl);
            }
            Intent::CompareAndPexpire { token, ttl } => {
                assert!(
                    self.is_current(*token) && self.valid_until.is_some(),
                    "an extension without a lease"
                );
                self.extension.add(node.index(), *id, self.now, *ttl);
            }
            Intent::CompareAndDelete { token } => {
                assert!(known, "a delete of an unknown token");
                assert!(
                    !self.is_current(*token) || self.valid_until.is_none(),
                    "a delete of a key that is held"
                );
                let told = self.tokens.iter_mut().find(|(sent, _)| sent == token);
                told.expect("a known token").1 |= 1 << node.index();
            }
        }
    }

    /// Returns whether the token is that of the last attempt.
    fn is_current(&self, token: Token) -> bool {
        self.tokens.last().is_some_and(|(last, _)| *last == token)
    }

    /// Checks that every node was sent a delete for every attempt.
    pub(crate) fn check_all_deleted(&self) {
        let all = (1 << self.nodes()) - 1;
        let left = self.tokens.iter().find(|(_, told)| *told != all);
        assert!(left.is_none(), "not every node was told to delete the token: {left:?}");
    }

    fn nodes(&self) -> usize {
        self.settings.spec.nodes().len()
    }
}

impl Broadcast {
    fn add(&mut self, node: usize, id: CommandId, now: Instant, ttl: Ttl) {
        if node == 0 {
            *self = Self { started: now, ttl: Some(ttl), ids: Vec::new() };
        }
        assert_eq!(
            (self.ids.len(), self.started, self.ttl),
            (node, now, Some(ttl)),
            "nodes were sent different commands"
        );
        self.ids.push(id);
    }

    /// Returns the number of nodes whose reply has such a meaning.
    fn count(&self, sent: &mut SentLog, matches: impl Fn(Meaning) -> bool) -> usize {
        self.ids
            .iter()
            .filter(|id| sent.find(**id).and_then(|sent| sent.meaning).is_some_and(&matches))
            .count()
    }
}

/// Events.
impl Promises {
    pub(crate) fn event(&mut self, event: &Event, sent: &mut SentLog) {
        match event {
            Event::Acquired { valid_until, fencing, attempt } => {
                assert!(self.acquiring.take().is_some(), "acquired without a request");
                assert_eq!((self.valid_until, *attempt), (None, self.attempts));
                self.check_quorum(&self.attempt, sent);
                let longest = self.max_valid_until(&self.attempt);
                assert!(self.now < longest, "acquired at {:?}, after {longest:?}", self.now);
                self.acquired_at = self.now;
                self.begin_span();
                let capped = self.cap_hold(longest);
                assert!(*valid_until <= capped, "acquired until {valid_until:?}, not {capped:?}");
                self.check_fencing(*fencing, sent);
                self.fencing = *fencing;
                self.new_token = *fencing;
                self.valid_until = Some(*valid_until);
            }
            Event::AcquireFailed(failed) => {
                self.pause_until = None;
                let patience = self.acquiring.take().expect("failed without a request");
                // The last attempt of a wait, and a repetition, may be cut short. Then the reason is that of an earlier one.
                let may_be_earlier = self.has_disagreed
                    && (self.repeated_in_a_row > 0 || matches!(patience, Patience::Until(_)));
                if failed.reason == NotAcquiredReason::FencingDisagreement && !may_be_earlier {
                    self.check_disagreement(sent);
                }
                if failed.reason == NotAcquiredReason::Taken {
                    let refused = self.attempt.count(sent, |meaning| meaning == Meaning::No);
                    assert!(refused > self.nodes() - self.quorum(), "taken at {refused} nodes");
                }
                assert_eq!(failed.reason == NotAcquiredReason::Cancelled, self.abandoned);
            }
            Event::AttemptFailed { attempt, retry_at, cause } => {
                assert!(self.acquiring.is_some() && *attempt == self.attempts);
                let disagreed = cause.reason == NotAcquiredReason::FencingDisagreement;
                if disagreed {
                    self.has_disagreed = true;
                    self.check_disagreement(sent);
                }
                self.repeating = disagreed
                    && *retry_at == self.now
                    && self.attempt_pause.is_none_or(|planned| planned > self.now);
                if self.repeating {
                    return;
                }
                match self.attempt_pause.take() {
                    Some(planned) => assert_eq!(*retry_at, planned, "a hint has moved the next attempt"),
                    None => assert!(*retry_at > self.now),
                }
                self.pause_until = Some(*retry_at);
                let yes = self.attempt.count(sent, |meaning| matches!(meaning, Meaning::Yes(_)));
                assert!(
                    disagreed || yes < self.quorum() || self.now >= self.max_valid_until(&self.attempt),
                    "given up too early"
                );
            }
            Event::Extended { valid_until } => {
                assert!(self.extending, "extended without a request");
                self.extending = false;
                self.extended(*valid_until, sent);
            }
            Event::Renewed { valid_until } => {
                assert!(self.settings.renews, "renewed although renewal is off");
                self.extended(*valid_until, sent);
            }
            Event::ExtendFailed(_) => {
                assert!(self.extending, "extension failed without a request");
                self.extending = false;
            }
            Event::RenewFailed { retry_at, .. } => {
                assert!(self.settings.renews && self.valid_until.is_some() && *retry_at > self.now);
            }
            Event::Lost { reason } => self.lost(*reason, sent),
            Event::Released(outcome) => {
                assert!(self.releasing, "released without a request");
                self.releasing = false;
                self.check_released(*outcome, sent);
                self.promise_span(*outcome, sent);
            }
            Event::ReleaseFailed(_) => {
                assert!(self.releasing, "release failed without a request");
                self.releasing = false;
            }
            other => panic!("unknown: {other:?}"),
        }
    }

    fn extended(&mut self, valid_until: Instant, sent: &mut SentLog) {
        self.check_quorum(&self.extension, sent);
        let end = self.valid_until.expect("a lease to extend");
        let longest = self.cap_hold(self.max_valid_until(&self.extension)).max(end);
        assert!(valid_until <= longest, "extended until {valid_until:?}, not {longest:?}");
        assert!(valid_until > self.now, "extended until {valid_until:?}, at {:?}", self.now);
        self.valid_until = Some(valid_until);
    }

    fn lost(&mut self, reason: LossReason, sent: &SentLog) {
        let end = self.valid_until.take().expect("a lease to lose");
        let config = self.settings.spec.config();
        match reason {
            LossReason::Expired => assert!(self.now >= end, "expired at {:?}, not {end:?}", self.now),
            LossReason::MaxHold => assert!(self.now >= end && config.max_hold().is_some()),
            LossReason::RenewalFailed => {
                assert!(self.settings.renews && self.settings.renew_attempts.is_some());
            }
            LossReason::Refused => {
                let without =
                    self.nodes_that(sent, |meaning| matches!(meaning, Meaning::No | Meaning::NotExecuted));
                assert!(without > self.nodes() - self.quorum(), "refused by {without} nodes");
            }
            LossReason::Closed => assert!(self.abandoned, "closed, but not abandoned"),
            other => panic!("unknown: {other:?}"),
        }
    }

    /// Checks after each input that the state of the machine agrees with its events.
    pub(crate) fn end_input(&mut self, machine: &LeaseMachine) {
        let state = machine.state();
        self.hint_pause = None;
        assert!(self.hinted_attempts <= self.hints, "more attempts than hints");
        if let Some(Patience::Attempts(attempts)) = self.acquiring {
            assert!(
                self.attempts - self.hinted_attempts - self.repetitions <= attempts.max(1),
                "more attempts than were asked for"
            );
        }
        assert_eq!(state == LeaseState::Acquiring, self.acquiring.is_some(), "{state:?}");
        assert_eq!(state == LeaseState::Releasing, self.releasing, "{state:?}");
        assert_eq!(state == LeaseState::Held, self.valid_until.is_some(), "{state:?}");
        assert!(!self.extending || state == LeaseState::Held, "an open extension without a lease");
        for broadcast in [&self.attempt, &self.extension] {
            assert!(
                broadcast.ids.is_empty() || broadcast.ids.len() == self.nodes(),
                "not every node was sent the command"
            );
        }
        let end = machine.valid_until();
        assert!(end <= self.valid_until, "{end:?} is later than reported");
        assert!(end.is_none_or(|end| self.now < end), "expired, but not reported as lost");
        assert_eq!(machine.fencing_token(), self.fencing.filter(|_| end.is_some()));
        self.valid_until = end;
    }
}
