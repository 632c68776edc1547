//! The node, and helpers for the checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redlock_core::{
    Command, CommandExtras, CommandId, DelayedRelease, Fault, Intent, NodeId, Reply, Token, Ttl,
    Vote, interpret,
};
use redlock_driver::{Runtime, Transport};

use super::super::key::FENCE;
use super::super::outcome::{During as _, Failure, Outcome};
use super::super::time::{LATE, ms, with_timeout};

pub(super) struct TransportBench<R, T> {
    pub(super) runtime: R,
    pub(super) transport: Arc<T>,
}

impl<R: Runtime, T: Transport> TransportBench<R, T> {
    /// Sends a command, and interprets the reply.
    pub(super) async fn vote(&self, key: &str, intent: Intent) -> Outcome<Vote> {
        vote(&intent, self.reply(&intent, self.send(key, &intent)).await?)
    }

    /// Sends a command with extras, and returns the vote of the node.
    pub(super) async fn vote_with(
        &self,
        key: &str,
        intent: Intent,
        extras: &CommandExtras,
    ) -> Outcome<Vote> {
        let sent = self
            .transport
            .send_with_extras(&self.command(key, &intent), extras)
            .boxed();

        match self.reply(&intent, sent).await? {
            // An acquire of several keys is refused with the number of the key that is taken.
            Ok(reply) if extras.resources.is_some() && reply.taken_key().is_some() => Ok(Vote::No),
            reply => vote(&intent, reply),
        }
    }

    /// Sends a delayed release, and returns the vote. Returns `None` if the transport has no such
    /// step.
    pub(super) async fn release(
        &self,
        key: &str,
        extras: &CommandExtras,
        [token, replacement]: [Token; 2],
        ttl: Duration,
    ) -> Outcome<Option<Vote>> {
        // A delayed release keeps the key for `ttl`, so its intent is that of an extension.
        let command = self.command(key, &extend(token, ttl)?);
        let release = DelayedRelease::new(replacement, self.runtime.now().saturating_add(ttl));

        let sent = self
            .transport
            .send_delayed_release(&command, extras, release)
            .map(|sent| sent.boxed());
        let Some(sent) = sent else { return Ok(None) };
        let reply = self.reply(&command.intent, sent).await?;
        vote(&command.intent, reply).map(Some)
    }

    pub(super) fn send(&self, key: &str, intent: &Intent) -> SentCommand {
        self.transport.send(&self.command(key, intent)).boxed()
    }

    /// Returns a ttl for which a check can wait, and the time after which such a key must be gone.
    pub(super) fn short_ttl(&self) -> (Duration, Duration) {
        let min_ttl = self.transport.min_ttl();
        let ttl = min_ttl.max(ms(150));
        // A node with a long shortest ttl also looks for expired keys less often.
        (ttl, ttl + min_ttl + LATE)
    }

    async fn reply(&self, intent: &Intent, sent: SentCommand) -> Outcome<Result<Reply, Fault>> {
        let reply = with_timeout(&self.runtime, GENEROUS, sent).await;
        reply.ok_or_else(|| {
            Failure::likely(format_args!(
                "{} got no reply within {GENEROUS:?}",
                intent.name()
            ))
        })
    }

    /// Builds a command with a new id and a generous deadline.
    fn command(&self, key: &str, intent: &Intent) -> Command {
        // These ids are far from those of a lease.
        static COUNT: AtomicU64 = AtomicU64::new(1 << 32);
        let id = CommandId::new(COUNT.fetch_add(1, Ordering::Relaxed));
        let deadline = self.runtime.now().saturating_add(GENEROUS);
        let node = NodeId::new(0);
        let key = key.into();
        let intent = intent.clone();
        Command {
            id,
            node,
            deadline,
            key,
            intent,
        }
    }
}

impl<R: Clone, T> Clone for TransportBench<R, T> {
    fn clone(&self) -> Self {
        Self {
            runtime: self.runtime.clone(),
            transport: Arc::clone(&self.transport),
        }
    }
}

type SentCommand = BoxFuture<'static, Result<Reply, Fault>>;

fn vote(intent: &Intent, reply: Result<Reply, Fault>) -> Outcome<Vote> {
    match interpret(intent, reply) {
        Vote::Fault(fault) => Err(Failure::likely(format_args!(
            "{} failed: {}",
            intent.name(),
            fault.cause()
        ))),
        vote => Ok(vote),
    }
}

/// Returns a unique token.
pub(super) fn token() -> Outcome<Token> {
    let mut bytes = [0; Token::LEN];
    getrandom::fill(&mut bytes).during("random numbers")?;
    Ok(Token::from_bytes(bytes))
}

pub(super) fn set(token: Token, ttl: Duration) -> Outcome<Intent> {
    Ok(Intent::SetNxPx {
        token,
        ttl: Ttl::new(ttl).during("a ttl")?,
    })
}

pub(super) fn fenced(token: Token) -> Outcome<Intent> {
    Ok(Intent::FencedAcquire {
        fence: FENCE.into(),
        token,
        ttl: Ttl::new(LONG).during("a ttl")?,
    })
}

pub(super) fn extend(token: Token, ttl: Duration) -> Outcome<Intent> {
    Ok(Intent::CompareAndPexpire {
        token,
        ttl: Ttl::new(ttl).during("a ttl")?,
    })
}

pub(super) const fn delete(token: Token) -> Intent {
    Intent::CompareAndDelete { token }
}

/// A ttl that does not end during a check.
pub(super) const LONG: Duration = Duration::from_secs(30);

/// How long to wait for something that should take almost no time.
pub(super) const GENEROUS: Duration = Duration::from_secs(2);
