//! One queue on the server: chooses the script for each command of its claims, and reads the
//! replies.
//!
//! An *urgent* call is sent without waiting for the test of an idle connection.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use redlock_driver::{
    Cause, CauseKind, ClaimCall, ClaimScripts, Config, Fault, Instant, Manager, Reply, Runtime,
    ScriptCall, ScriptRunner, Token, Ttl,
};

use crate::item::Item;
use crate::keys::Keys;
use crate::scripts;
use crate::time::delay_argument;
use crate::tokens::{End, Ending, Tokens};

/// The proposal of a claim that asks for no minimum of its fencing token.
const NO_PROPOSAL: u64 = 0;

/// A queue, with the settings of one [`Claims`](crate::Claims).
pub(crate) struct Queue<R> {
    /// The user's manager, whose health includes the connections of `scripts`.
    pub(crate) parent: Manager<R>,
    pub(crate) scripts: ScriptRunner<R>,
    pub(crate) keys: Keys,
    /// How often an item is handed out.
    pub(crate) attempts: u32,
    pub(crate) tokens: Tokens,
    /// The calls that each item needs, made once.
    pub(crate) add: ScriptCall,
    claim: ClaimCall,
    complete: ClaimCall,
    /// When the next item is due, by the last reply that there was none.
    next_due: Mutex<Option<Instant>>,
    /// How many claims have stopped without an item although there was more to look at.
    unfinished: AtomicUsize,
}

impl<R: Runtime> Queue<R> {
    /// Makes a queue, and prepares the calls that are the same for each item.
    pub(crate) fn new(
        parent: Manager<R>,
        scripts: ScriptRunner<R>,
        keys: Keys,
        config: &Config,
    ) -> Self {
        let [items, ready, _, claimed, _, added] = keys.all();
        let is_urgent = false;
        let attempts = config.attempts().get();

        Self {
            add: add_call(&keys, config, Duration::ZERO),
            claim: claim_call(&keys, attempts, NO_PROPOSAL),
            complete: ClaimCall::new(
                &scripts::COMPLETE,
                &[items, ready, claimed, added],
                &[],
                is_urgent,
            ),
            parent,
            scripts,
            keys,
            attempts,
            tokens: Tokens::default(),
            next_due: Mutex::default(),
            unfinished: AtomicUsize::new(0),
        }
    }

    pub(crate) fn unfinished(&self) -> usize {
        self.unfinished.load(Ordering::Relaxed)
    }

    pub(crate) fn next_due(&self) -> Option<Instant> {
        *self.next_due.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the item from the reply to a claim in `tokens`, where the caller collects it.
    ///
    /// A claim is a fenced lease, so this returns the reply that a fenced acquire would have: the
    /// fencing token, or for an empty queue 0, as for a key that is taken.
    fn on_claim(
        &self,
        token: Token,
        ttl: Ttl,
        reply: Result<Reply, Fault>,
    ) -> Result<Reply, Fault> {
        let now = self.scripts.runtime().now();
        let until = now.saturating_add(ttl.as_duration());
        // If the token has certainly got no item, its end needs no script that gives one back.
        let note_no_item = || self.tokens.on_reply(now, until, token, None);

        match reply {
            Ok(Reply::Array(fields)) => {
                let (fence, item) = read_claim(fields)?;
                self.tokens.on_reply(now, until, token, Some(item));
                Ok(fence)
            }
            Ok(Reply::Int(millis)) => {
                note_no_item();
                self.on_no_item(now, millis);
                Ok(Reply::Int(0))
            }
            Err(fault @ Fault::NotExecuted(_)) => {
                note_no_item();
                Err(fault)
            }
            // The server may have handed out an item. Nothing is noted, so the end of the token
            // sends the script that gives it back.
            reply => reply,
        }
    }

    /// Notes in how many milliseconds the next item is due. The script replies a negative number if
    /// there is none, and 0 if it has stopped before it has read all entries.
    fn on_no_item(&self, now: Instant, millis: i64) {
        if millis == 0 {
            self.unfinished.fetch_add(1, Ordering::Relaxed);
        }

        let due_in = u64::try_from(millis).ok().map(Duration::from_millis);
        let due = due_in.map(|time| now.saturating_add(time));
        *self.next_due.lock().unwrap_or_else(PoisonError::into_inner) = due;
    }
}

/// What the reply to a script is needed for.
pub(crate) enum PendingCall {
    Claim(Token, Ttl),
    Prolong,
    End(Token, Ending),
}

impl<R: Runtime> ClaimScripts for Queue<R> {
    type Pending = PendingCall;

    fn claim(&self, token: Token, ttl: Ttl, proposal: u64) -> (ClaimCall, PendingCall) {
        let call = if proposal == NO_PROPOSAL {
            self.claim.clone()
        } else {
            claim_call(&self.keys, self.attempts, proposal)
        };
        (call, PendingCall::Claim(token, ttl))
    }

    fn prolong(&self) -> (ClaimCall, PendingCall) {
        let is_urgent = false;
        let Keys { items, claimed, .. } = &self.keys;
        (
            ClaimCall::new(&scripts::PROLONG, &[items, claimed], &[], is_urgent),
            PendingCall::Prolong,
        )
    }

    fn key_check(&self) -> ClaimCall {
        let is_urgent = false;
        ClaimCall::new(&scripts::KEY_CHECK, &[&self.keys.items], &[], is_urgent)
    }

    /// Returns the call that completes the item of a token, or gives it back. Returns `None` if the
    /// token has certainly got no item.
    fn end(&self, token: Token) -> Option<(ClaimCall, PendingCall)> {
        let ending = self.tokens.end(token)?;

        // The script sets the item aside with `reason` if it has had `max_attempts`.
        let give_back = |delay, outcome: &str, max_attempts: u32, reason: &str| {
            let delay = delay_argument(delay);
            let max_attempts = max_attempts.to_string();
            let arguments = [&delay, outcome, &max_attempts, reason].map(str::as_bytes);

            // If no caller waits for the reply, the program may be about to end.
            let is_urgent = ending.accepted.is_none();
            ClaimCall::new(&scripts::GIVE_BACK, &self.keys.all(), &arguments, is_urgent)
        };

        let at_once = Duration::ZERO;
        let max_attempts = self.attempts;
        let call = match &ending.end {
            End::Complete => self.complete.clone(),
            End::Retry(delay) => {
                give_back(*delay, "failed", max_attempts, "the last attempt failed")
            }
            // With a limit of one attempt, only an item that was updated meanwhile is handed out
            // again.
            End::SetAside(reason) => give_back(at_once, "failed", 1, reason),
            End::Unused(delay) => give_back(*delay, "unused", max_attempts, "no attempt was left"),
            End::Dropped => give_back(
                at_once,
                "dropped",
                max_attempts,
                "the last claim was dropped or lost",
            ),
        };

        Some((call, PendingCall::End(token, ending)))
    }

    fn on_unsent(&self, pending: PendingCall) {
        if let PendingCall::End(token, ending) = pending {
            self.tokens.restore(token, ending);
        }
    }

    /// Takes the item out of the reply to a claim, or tells the caller whether its end was
    /// accepted. Returns the reply to pass on to the lease behind the claim.
    fn on_reply(&self, pending: PendingCall, reply: Result<Reply, Fault>) -> Result<Reply, Fault> {
        match pending {
            PendingCall::Claim(token, ttl) => self.on_claim(token, ttl, reply),
            PendingCall::Prolong => reply,
            PendingCall::End(_, ending) => {
                if let Some(accepted) = ending.accepted
                    && let Ok(Reply::Int(ended)) = &reply
                {
                    // The caller may have gone away.
                    let _ = accepted.send(*ended == 1);
                }
                reply
            }
        }
    }
}

/// Returns the call that adds items with this delay.
pub(crate) fn add_call(keys: &Keys, config: &Config, delay: Duration) -> ScriptCall {
    let [delay, ttl] = [delay, config.ttl().as_duration()].map(delay_argument);
    let arguments = [delay.as_bytes(), ttl.as_bytes(), replicas_argument(config)];
    ScriptCall::new(
        &scripts::ADD,
        &keys.all(),
        &arguments,
        config.operation_timeout(),
    )
}

/// Returns the last argument of a script that replicas confirm. Without the setting, the node makes
/// it 1 while its server has a replica.
pub(crate) const fn replicas_argument(config: &Config) -> &'static [u8] {
    if config.replicas() > 0 { b"1" } else { b"0" }
}

/// Returns the call that claims an item, with a fencing token of at least `proposal`.
fn claim_call(keys: &Keys, attempts: u32, proposal: u64) -> ClaimCall {
    let [items, ready, later, claimed, failed, _] = keys.all();
    let attempts = attempts.to_string();
    let proposal = proposal.to_string();

    let is_urgent = false;
    ClaimCall::new(
        &scripts::CLAIM,
        &[items, ready, later, claimed, failed],
        &[attempts.as_bytes(), proposal.as_bytes()],
        is_urgent,
    )
}

/// Reads the reply to a claim: the fencing token as a fenced acquire returns it, and the item.
fn read_claim(fields: Vec<Reply>) -> Result<(Reply, Item), Fault> {
    let [fence, fields @ ..] = <[Reply; 4]>::try_from(fields).map_err(|_| unexpected())?;
    Ok((fence, Item::from_reply(fields).ok_or_else(unexpected)?))
}

/// The fault for a reply that the script cannot have.
pub(crate) const fn unexpected() -> Fault {
    Fault::Unknown(Cause::new(CauseKind::UnexpectedReply))
}
