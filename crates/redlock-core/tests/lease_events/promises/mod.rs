//! Checks that a machine keeps its promises. Works out from the requests, the commands and the replies what the machine
//! may report.

mod conclusions;
mod driver;
mod events;
mod fencing;
mod restore;
mod span;

use std::assert_matches;

use redlock_core::{
    Command, CommandId, FencingToken, Instant, Intent, NodeId, Patience, Token, Ttl,
};

use self::driver::DriverInputs;
use self::restore::Restarts;
use super::choices::setup::{Drift, Settings};
use super::meaning::Meaning;
use super::sent::SentLog;

#[derive(Clone, Debug)]
pub(crate) struct Promises {
    settings: Settings,
    drift: Drift,
    /// The token from which those of the attempts are made.
    base: Token,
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
    /// The deadline of its commands. A time limit or a hint can leave it less than the operation timeout.
    attempt_deadline: Instant,
    extension: Broadcast,
    /// The earlier extensions and renewals of this lease, unless a shorter one has followed them.
    earlier_extensions: Vec<Broadcast>,
    /// The token of every attempt, with one bit for each node that was sent a delete.
    tokens: Vec<(Token, u8)>,
    spans: Vec<Span>,
    pub(crate) driver: DriverInputs,
    pub(crate) restarts: Restarts,
}

/// The `hold_at_least` of one lease.
#[derive(Clone, Debug)]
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
#[derive(Clone, Debug, Default)]
struct Broadcast {
    started: Instant,
    ttl: Option<Ttl>,
    ids: Vec<CommandId>,
    /// The restores of this round, whose replies count as the votes of their nodes.
    restores: Vec<(NodeId, CommandId)>,
}

/// Requests.
impl Promises {
    pub(crate) fn new(settings: Settings, drift: Drift, base: Token) -> Self {
        Self {
            settings,
            drift,
            base,
            now: Instant::EPOCH,
            acquiring: None,
            extending: false,
            releasing: false,
            abandoned: false,
            valid_until: None,
            acquired_at: Instant::EPOCH,
            fencing: None,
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
            attempt_deadline: Instant::EPOCH,
            extension: Broadcast::default(),
            earlier_extensions: Vec::new(),
            tokens: Vec::new(),
            spans: Vec::new(),
            driver: DriverInputs::default(),
            restarts: Restarts::NONE,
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
        self.restarts = Restarts::NONE;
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

    /// Returns the end of the pause, if an attempt has failed and the next one has not begun.
    pub(crate) const fn pause_until(&self) -> Option<Instant> {
        self.pause_until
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
        let Command {
            id,
            node,
            deadline,
            key,
            intent,
        } = command;
        assert!(node.index() < self.nodes() && **key == **self.settings.spec.resource());
        // A driver that is late may admit an attempt after the end of its wait.
        let ends_with_wait =
            self.driver.is_admitting() && self.acquiring == Some(Patience::Until(*deadline));
        assert!(
            *deadline > self.now || ends_with_wait,
            "{intent:?} has a deadline in the past"
        );
        let known = self
            .tokens
            .iter()
            .any(|(token, _)| *token == intent.token());
        match intent {
            Intent::SetNxPx { token, ttl } | Intent::FencedAcquire { token, ttl, .. } => {
                let current = self.is_current(*token);
                if current && self.valid_until.is_some() {
                    assert!(
                        self.settings.spec.config().repair(),
                        "a repair although `repair` is off"
                    );
                    assert_matches!(
                        intent,
                        Intent::SetNxPx { .. },
                        "a repair with a fencing token"
                    );
                    return;
                }
                assert!(self.acquiring.is_some(), "an attempt without an acquire");
                assert_eq!(*ttl, self.settings.spec.config().ttl());
                let fenced = matches!(intent, Intent::FencedAcquire { .. });
                assert_eq!(fenced, self.settings.spec.fencing_key().is_some());
                if node.index() == 0 {
                    assert!(!known, "two attempts with the same token");
                    assert_eq!(*token, self.base.for_attempt(self.tokens.len() as u32 + 1));
                    self.tokens.push((*token, 0));
                    self.attempts += 1;
                    if std::mem::take(&mut self.repeating) {
                        self.repetitions += 1;
                        self.repeated_in_a_row += 1;
                        assert!(self.repeated_in_a_row <= 2, "repeated too often");
                    } else {
                        self.repeated_in_a_row = 0;
                        assert!(self.driver.may_begin_attempt(), "not admitted");
                        self.pause_until = None;
                        self.attempt_pause = self.hint_pause;
                        assert!(
                            self.hint_pause.is_none_or(|end| end > self.now),
                            "a hint after the pause"
                        );
                        self.hinted_attempts += u32::from(self.hint_pause.is_some());
                    }
                }
                assert!(self.is_current(*token));
                self.attempt.add(node.index(), *id, self.now, *ttl);
                self.attempt_deadline = *deadline;
            }
            Intent::CompareAndPexpire { token, ttl } => {
                assert!(
                    self.is_current(*token) && self.valid_until.is_some(),
                    "an extension without a lease"
                );
                if node.index() == 0 {
                    self.earlier_extensions
                        .push(std::mem::take(&mut self.extension));
                    self.earlier_extensions
                        .retain(|earlier| earlier.ttl <= Some(*ttl));
                }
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

    const fn scheduled_attempts(&self) -> u32 {
        self.attempts - self.hinted_attempts - self.repetitions
    }

    /// Returns whether the token is that of the last attempt.
    fn is_current(&self, token: Token) -> bool {
        self.tokens.last().is_some_and(|(last, _)| *last == token)
    }

    /// Checks that every node was sent a delete for every attempt.
    pub(crate) fn check_all_deleted(&self) {
        let all = (1 << self.nodes()) - 1;
        let left = self.tokens.iter().find(|(_, told)| *told != all);
        assert!(
            left.is_none(),
            "not every node was told to delete the token: {left:?}"
        );
    }

    fn nodes(&self) -> usize {
        self.settings.spec.nodes().len()
    }
}

impl Broadcast {
    fn add(&mut self, node: usize, id: CommandId, now: Instant, ttl: Ttl) {
        if node == 0 {
            *self = Self {
                started: now,
                ttl: Some(ttl),
                ids: Vec::new(),
                restores: Vec::new(),
            };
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
        let mut fits = |id: CommandId| {
            let meaning = sent.find(id).and_then(|sent| sent.meaning);
            meaning.is_some_and(&matches)
        };

        let mut count = 0;
        for (index, id) in self.ids.iter().enumerate() {
            let mut restores = self.restores.iter().filter(|it| it.0.index() == index);
            count += usize::from(fits(*id) || restores.any(|it| fits(it.1)));
        }
        count
    }
}
