//! Keeps one reply that lacks evidence, with the replicas that have confirmed its write.

use std::sync::Arc;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem};

use crate::redis::rules::pipeline::wait_timeout::MAX_FOR_SENTINEL;
use crate::redis::rules::pipeline::{BatchId, EndedTry, Entry};
use crate::redis::sentinel::rules::replicas::{Write, WriteKind};
use crate::redis::sentinel::rules::{View, reset_advice};
use crate::request::Role;

/// A reply that is held.
pub(crate) struct HeldReply<S> {
    write: Write,
    batch: BatchId,
    /// The replicas that have confirmed it in its last confirmation query. `None` before its first
    /// confirmation query.
    confirming: Option<Arc<[Arc<str>]>>,
    ended: EndedTry<S>,
}

/// A request whose reply has had no evidence in time.
pub(crate) struct ExpiredReply<S> {
    /// Has a fault in place of the reply.
    pub(crate) ended: EndedTry<S>,
    /// A copy to send again, if it is a release that a failover may undo.
    pub(crate) repetition: Option<Entry<S>>,
}

impl<S> HeldReply<S> {
    /// Holds a reply that was read at `now`.
    pub(super) const fn new(now: Instant, batch: BatchId, ended: EndedTry<S>) -> Self {
        let request = &ended.entry().request;
        let kind = match request.role {
            Role::Acquire => WriteKind::Grant,
            // Such a script adds an item to a queue, for example.
            Role::Other if request.description.is_replicated => WriteKind::Grant,
            Role::Other | Role::Extend | Role::Release => WriteKind::NonGrant,
        };

        Self {
            write: Write {
                kind,
                reply_read_at: now,
            },
            batch,
            confirming: None,
            ended,
        }
    }

    pub(crate) const fn read_at(&self) -> Instant {
        self.write.reply_read_at
    }

    pub(crate) fn into_ended_try(self) -> EndedTry<S> {
        self.ended
    }

    pub(super) const fn entry(&self) -> &Entry<S> {
        self.ended.entry()
    }

    /// Returns the generation of its connection.
    pub(super) const fn generation(&self) -> u64 {
        self.batch.generation
    }

    /// Returns whether the confirmation query at the end of this batch says anything about the
    /// reply. A `WAIT` confirms only what its own connection has written before it.
    pub(super) const fn is_written_by_end_of(&self, batch: BatchId) -> bool {
        self.batch.generation == batch.generation && self.batch.number <= batch.number
    }

    pub(super) fn on_confirmation(&mut self, confirming: Arc<[Arc<str>]>) {
        self.confirming = Some(confirming);
    }

    pub(super) const fn were_replicas_asked(&self) -> bool {
        self.confirming.is_some()
    }

    /// Returns whether each replica that a sentinel could promote has confirmed the write.
    pub(super) fn is_confirmed(&self, view: &View) -> bool {
        self.is_confirmed_as(self.write, view)
    }

    /// Returns whether the write is confirmed once the sentinels repeat their last reports, which
    /// may be too old to leave a replica out of it.
    pub(super) fn has_enough_replicas(&self, view: &View) -> bool {
        self.is_confirmed_as(Write::covered_by_reports(self.write.kind), view)
    }

    fn is_confirmed_as(&self, write: Write, view: &View) -> bool {
        match (view.candidates(), &self.confirming) {
            (Some(candidates), Some(confirming)) => candidates.have_confirmed(write, confirming),
            _ => false,
        }
    }

    /// Returns until when the reply may be held, as of `now`.
    pub(super) fn deadline(&self, now: Instant) -> Instant {
        if self.entry().sink.is_none() {
            // A repeated release has no caller, and its own deadline may have passed long ago.
            return self.read_at().saturating_add(MAX_FOR_SENTINEL);
        }

        let request = &self.entry().request;
        if now < request.deadline {
            return request.deadline;
        }

        // If the server or this process is late, the request has timed out already. Its reply still
        // prolongs the lease, or counts for an attempt that has stayed open.
        match (request.role, request.ttl) {
            (Role::Extend, Some(ttl)) => request.deadline.saturating_add(ttl.as_duration()),
            _ => self.entry().awaited_until(),
        }
    }

    /// Replaces the reply with a fault that names the missing evidence.
    pub(super) fn expire(self, view: &View) -> ExpiredReply<S> {
        // The promoted replica may have the key. A release that is pending makes `close` wait for
        // the new primary.
        let must_repeat = self.entry().is_open_release() && self.ended.may_have_removed_key();

        let cause = self.explain(view);
        let mut ended = self.ended.replace(Fault::Unknown(cause));
        let repetition = must_repeat.then(|| ended.copy_unconfirmed());
        ExpiredReply { ended, repetition }
    }

    /// Says which sentinels and replicas have not given their evidence.
    fn explain(&self, view: &View) -> Cause {
        let mut sentinels = Vec::new();
        for (address, covered_until) in &view.sentinels {
            if covered_until.is_none_or(|until| until < self.read_at()) {
                sentinels.push(&**address);
            }
        }

        let confirming = self.confirming.as_deref().unwrap_or_default();
        let replicas = match view.candidates() {
            Some(candidates) => candidates.missing(self.write, confirming),
            None => Vec::new(),
        };

        let detail = format!(
            "a failover may be under way: no report from {}, and no confirmation from {}; {}",
            list("sentinel", &sentinels),
            list("replica", &replicas),
            reset_advice(&view.service)
        );
        Cause::described(CauseKind::NotReplicated, detail).with_problem(Problem::Unconfirmed)
    }
}

/// Returns a text such as "replicas a:1, b:1", or "a replica" if no name is known.
fn list(role: &str, names: &[&str]) -> String {
    match names {
        [] => format!("a {role}"),
        [name] => format!("{role} {name}"),
        _ => format!("{role}s {}", names.join(", ")),
    }
}
