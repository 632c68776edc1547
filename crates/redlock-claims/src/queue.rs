//! One queue on the server: chooses the script for each command of its claims, and reads the replies.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use redlock_driver::{
    Cause, CauseKind, ClaimCall, ClaimScripts, Config, Fault, Instant, Manager, NodeState, Outcome,
    QuorumError, Reply, Runtime, ScriptCall, ScriptRunner, Token, Ttl,
};

use crate::item::Item;
use crate::keys::Keys;
use crate::scripts;
use crate::time::delay_argument;
use crate::tokens::{End, Ending, Tokens};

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
    pub(crate) fn new(
        parent: Manager<R>,
        scripts: ScriptRunner<R>,
        keys: Keys,
        config: &Config,
    ) -> Self {
        let (
            Keys {
                items,
                ready,
                claimed,
                added,
                ..
            },
            attempts,
        ) = (&keys, config.attempts().get());
        Self {
            add: add_call(&keys, config, Duration::ZERO),
            claim: claim_call(&keys, attempts, 0),
            complete: ClaimCall::new(
                &scripts::COMPLETE,
                &[items, ready, claimed, added],
                &[],
                false,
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

    /// Replaces a timeout with the reason why the server is down. The end of a claim waits for the next connection, so
    /// its caller does not get the errors of the attempts to connect.
    pub(crate) fn explain(&self, mut replies: QuorumError) -> QuorumError {
        let is_timeout = |cause: &Cause| cause.kind() == CauseKind::Timeout;
        for (node, health) in replies.nodes.iter_mut().zip(self.parent.health().nodes()) {
            let is_late = match &node.outcome {
                Outcome::Fault(fault) => is_timeout(fault.cause()),
                outcome => matches!(outcome, Outcome::Silent { .. }),
            };
            if let NodeState::Down { cause, .. } = health.state()
                && is_late
                && !is_timeout(cause)
            {
                node.outcome = Outcome::Fault(Fault::Unknown(cause.clone()));
            }
        }
        replies
    }

    /// Takes the item out of the reply to a claim. To the machine of the lease, an empty queue is a key that is taken.
    fn on_claim(
        &self,
        token: Token,
        ttl: Ttl,
        reply: Result<Reply, Fault>,
    ) -> Result<Reply, Fault> {
        let now = self.scripts.runtime().now();
        let until = now.saturating_add(ttl.as_duration());
        let nothing = || self.tokens.on_reply(now, until, token, None);
        match reply {
            Ok(Reply::Array(fields)) => {
                let (fence, item) = read_claim(fields)?;
                self.tokens.on_reply(now, until, token, Some(item));
                Ok(fence)
            }
            Ok(Reply::Int(millis)) => {
                nothing();
                self.unfinished
                    .fetch_add(usize::from(millis == 0), Ordering::Relaxed);
                let due = u64::try_from(millis)
                    .map(|millis| now.saturating_add(Duration::from_millis(millis)));
                *self.next_due.lock().unwrap_or_else(PoisonError::into_inner) = due.ok();
                Ok(Reply::Int(0))
            }
            Err(fault @ Fault::NotExecuted(_)) => {
                nothing();
                Err(fault)
            }
            reply => reply,
        }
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
        let call = if proposal == 0 {
            self.claim.clone()
        } else {
            claim_call(&self.keys, self.attempts, proposal)
        };
        (call, PendingCall::Claim(token, ttl))
    }

    fn prolong(&self) -> (ClaimCall, PendingCall) {
        let Keys { items, claimed, .. } = &self.keys;
        (
            ClaimCall::new(&scripts::PROLONG, &[items, claimed], &[], false),
            PendingCall::Prolong,
        )
    }

    fn end(&self, token: Token) -> Option<(ClaimCall, PendingCall)> {
        let ending = self.tokens.end(token)?;
        let Keys {
            items,
            ready,
            later,
            claimed,
            failed,
            added,
        } = &self.keys;
        let give_back = |delay, attempt: &str, most: u32, reason: &str| {
            let keys = [&**items, ready, later, claimed, failed, added];
            let (delay, most) = (delay_argument(delay), most.to_string());
            let arguments = [&delay, attempt, &most, reason].map(str::as_bytes);
            let is_dropped = ending.accepted.is_none();
            ClaimCall::new(&scripts::GIVE_BACK, &keys, &arguments, is_dropped)
        };
        let (at_once, most) = (Duration::ZERO, self.attempts);
        let call = match &ending.end {
            End::Complete => self.complete.clone(),
            End::Retry(delay) => give_back(*delay, "failed", most, "the last attempt failed"),
            // With a limit of one attempt, only an item that was updated meanwhile is handed out again.
            End::SetAside(reason) => give_back(at_once, "failed", 1, reason),
            End::Unused => give_back(at_once, "unused", most, "no attempt was left"),
            End::Dropped => give_back(
                at_once,
                "dropped",
                most,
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

    fn on_reply(&self, pending: PendingCall, reply: Result<Reply, Fault>) -> Result<Reply, Fault> {
        match (pending, &reply) {
            (PendingCall::Claim(token, ttl), _) => return self.on_claim(token, ttl, reply),
            (
                PendingCall::End(
                    _,
                    Ending {
                        accepted: Some(accepted),
                        ..
                    },
                ),
                Ok(Reply::Int(ended)),
            ) => {
                // The caller may have gone away.
                let _ = accepted.send(*ended == 1);
            }
            _ => {}
        }
        reply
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

/// Returns the last argument of a script that replicas confirm.
pub(crate) const fn replicas_argument(config: &Config) -> &'static [u8] {
    if config.replicas() > 0 { b"1" } else { b"0" }
}

fn claim_call(keys: &Keys, attempts: u32, proposal: u64) -> ClaimCall {
    let Keys {
        items,
        ready,
        later,
        claimed,
        failed,
        ..
    } = keys;
    let arguments = [attempts.into(), proposal].map(|number| number.to_string());
    ClaimCall::new(
        &scripts::CLAIM,
        &[items, ready, later, claimed, failed],
        &arguments.each_ref().map(String::as_bytes),
        false,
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
