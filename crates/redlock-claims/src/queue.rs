//! One queue on the server: runs its scripts, and is the transport of the leases that are its claims.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use redlock_driver::{
    Cause, CauseKind, Command, CommandExtras, Fault, Instant, Intent, Manager, NodeState, Outcome,
    QuorumError, Reply, Runtime, ScriptRunner, Transport, Ttl,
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
    /// When the next item is due, by the last reply that there was none.
    next_due: Mutex<Option<Instant>>,
    /// How many claims have stopped without an item although there was more to look at.
    unfinished: AtomicUsize,
}

impl<R: Runtime> Queue<R> {
    pub(crate) fn new(parent: Manager<R>, scripts: ScriptRunner<R>, keys: Keys, attempts: u32) -> Self {
        Self {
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

    /// Claims an item. To the machine of the lease, an empty queue is a key that is taken.
    async fn claim(&self, command: &Command, ttl: Ttl, proposal: u64) -> Result<Reply, Fault> {
        let Keys { items, ready, later, claimed, failed, .. } = &self.keys;
        let (keys, token) = ([&**items, ready, later, claimed, failed], command.intent.token());
        let arguments = [self.attempts.into(), proposal].map(|number| number.to_string());
        let arguments = arguments.each_ref().map(String::as_bytes);
        let reply = self.scripts.send(&scripts::CLAIM, &keys, &arguments, command, false).await;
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
                self.unfinished.fetch_add(usize::from(millis == 0), Ordering::Relaxed);
                let due =
                    u64::try_from(millis).map(|millis| now.saturating_add(Duration::from_millis(millis)));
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

    /// Ends the claim of a token in the way that was set.
    async fn end(&self, command: &Command) -> Result<Reply, Fault> {
        let (end, accepted) = match self.tokens.end(command.intent.token()) {
            Ending::Nothing => return Ok(Reply::Int(0)),
            Ending::Of(end, accepted) => (end, accepted),
        };
        let Keys { items, ready, later, claimed, failed, added } = &self.keys;
        let give_back = |delay, attempt: &str, most: u32, reason: &str| {
            let keys = [&**items, ready, later, claimed, failed, added];
            let (delay, most) = (delay_argument(delay), most.to_string());
            let arguments = [&delay, attempt, &most, reason].map(str::as_bytes);
            let is_dropped = accepted.is_none();
            self.scripts.send(&scripts::GIVE_BACK, &keys, &arguments, command, is_dropped)
        };
        let (at_once, most) = (Duration::ZERO, self.attempts);
        let reply = match &end {
            End::Complete => {
                self.scripts.send(&scripts::COMPLETE, &[items, ready, claimed, added], &[], command, false)
            }
            End::Retry(delay) => give_back(*delay, "failed", most, "the last attempt failed"),
            // With a limit of one attempt, only an item that was updated meanwhile is handed out again.
            End::SetAside(reason) => give_back(at_once, "failed", 1, reason),
            End::Unused => give_back(at_once, "unused", most, "no attempt was left"),
            End::Dropped => give_back(at_once, "dropped", most, "the last claim was dropped or lost"),
        };
        let reply = reply.await;
        if let (Some(accepted), Ok(Reply::Int(ended))) = (accepted, &reply) {
            // The caller may have gone away.
            let _ = accepted.send(*ended == 1);
        }
        reply
    }

    async fn prolong(&self, command: &Command) -> Result<Reply, Fault> {
        self.scripts
            .send(&scripts::PROLONG, &[&self.keys.items, &self.keys.claimed], &[], command, false)
            .await
    }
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

/// Translates the commands of a lease into the scripts of the queue.
pub(crate) struct ClaimTransport<R>(pub(crate) Arc<Queue<R>>);

impl<R: Runtime> ClaimTransport<R> {
    fn run(
        &self,
        command: &Command,
        proposal: u64,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static + use<R> {
        let (queue, command) = (Arc::clone(&self.0), command.clone());
        async move {
            match command.intent {
                Intent::FencedAcquire { ttl, .. } => queue.claim(&command, ttl, proposal).await,
                Intent::CompareAndPexpire { .. } => queue.prolong(&command).await,
                Intent::CompareAndDelete { .. } => queue.end(&command).await,
                // Only a repair would send this, and claims have none.
                Intent::SetNxPx { .. } => Err(Fault::NotExecuted(Cause::new(CauseKind::Rejected))),
            }
        }
    }
}

impl<R: Runtime> Transport for ClaimTransport<R> {
    fn send(&self, command: &Command) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        self.run(command, 0)
    }

    fn supports_extras(&self) -> bool {
        true
    }

    fn send_with_extras(
        &self,
        command: &Command,
        extras: &CommandExtras,
    ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
        self.run(command, extras.proposal.unwrap_or_default())
    }
}
