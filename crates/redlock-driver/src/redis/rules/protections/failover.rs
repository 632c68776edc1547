//! Decides when the primary behind a plain URL may have been replaced, and leads the node to the new
//! one.
//!
//! A replica that is promoted looks to its primary like one that has died. So after the loss of the
//! last replica, the node redials, because the address may lead to another primary by then. It
//! grants nothing during a *pause*, in which the address has the time to follow.

use std::mem;
use std::time::Duration;

use redlock_core::{Cause, CauseKind, Fault, Instant, Problem};

use super::identity::{Found, ServerIdentity};
use crate::redis::codec::{Greeting, Replication, ReplicationIds};
use crate::redis::rules::pipeline::{EndedTry, Hold, is_executed_write};
use crate::request::{REPLICA_PAUSE, Role};

/// What a node knows of the replicas of its primary, and whether one may have been promoted.
#[derive(Default)]
pub(crate) struct FailoverDetection {
    /// Whether any replica follows the primary, as far as this node has seen.
    is_followed: bool,
    redials: Option<Redials>,
    /// When to ask whether the replica is still there, because it may lack a release.
    check_at: Option<Instant>,
    /// The connections before this generation lead to a primary that is replaced.
    current_from: u64,
    /// Since when dials have found only an old primary, and needed another server.
    refusing_since: Option<Instant>,
}

/// The dials after one loss of the last replica.
struct Redials {
    /// When the last redial of the pause is due.
    pause_until: Instant,
    /// The replica is still online, and writes have waited for it for a whole pause.
    is_silent: bool,
    next_at: Instant,
    /// Set during the pause, which ends with the first redial that begins at this time or later.
    last_of_pause: Option<Instant>,
}

/// A dial that has a connection, and the connection that it would replace.
#[derive(Clone, Copy)]
pub(crate) struct EndedDial {
    pub(crate) began: Instant,
    /// The current connection works, and is no fallback.
    pub(crate) can_keep: bool,
    pub(crate) is_old: bool,
    /// The host name has left the server of the current connection.
    pub(crate) has_moved: bool,
}

/// What becomes of the connection of a dial.
pub(crate) enum DialVerdict {
    Use,
    KeepCurrent,
    Refuse(Cause),
}

/// Questions.
impl FailoverDetection {
    /// Returns whether new grants wait for a redial.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.end_of_pause().is_some()
    }

    /// Returns which executed writes wait for the end of the pause.
    ///
    /// A grant is made again after it, because a short ttl would not outlast it. But one that has
    /// waited for a silent replica keeps its key during the one redial that is left.
    pub(crate) fn hold(&self) -> Hold {
        match &self.redials {
            Some(redials) if self.is_paused() && redials.is_silent => Hold::WritesAndGrants,
            Some(_) if self.is_paused() => Hold::Writes,
            Some(_) | None => Hold::Nothing,
        }
    }

    /// Returns whether the replies on this connection are those of a replaced primary.
    #[inline]
    pub(crate) const fn is_replaced(&self, generation: u64) -> bool {
        generation < self.current_from
    }

    #[inline]
    pub(crate) fn is_redial_due(&self, now: Instant) -> bool {
        self.redials.as_ref().is_some_and(|it| now >= it.next_at)
    }

    /// Returns when a redial of the pause, its end or a check of the replica is due. Later redials
    /// wait for a request, so that an idle node dials no more.
    pub(crate) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let next_redial = match &self.redials {
            Some(redials) if self.is_paused() && now < redials.next_at => Some(redials.next_at),
            Some(_) | None => None,
        };
        [next_redial, self.end_of_pause(), self.check_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns when the pause ends even if its last redial has not.
    #[inline]
    fn end_of_pause(&self) -> Option<Instant> {
        let last_redial = self.redials.as_ref()?.last_of_pause?;
        Some(last_redial.saturating_add(MAX_REDIAL_TIME))
    }
}

/// Requests.
impl FailoverDetection {
    /// Turns the yes to a write into a fault if its primary may be replaced, and it cannot wait to
    /// find that out.
    pub(crate) fn judge<S>(&self, generation: u64, ended: EndedTry<S>) -> EndedTry<S> {
        let is_replaced = self.is_replaced(generation);
        let may_be_replaced = is_replaced || self.is_paused();
        if !may_be_replaced || !is_executed_write(&ended) {
            return ended;
        }

        let request = &ended.entry().request;
        let is_lost = if is_replaced {
            // The recent releases are repeated at the new primary.
            request.role != Role::Release
        } else {
            // The lease deletes its key, and waits for the end of the pause.
            request.needs_open_server() && !self.hold().includes(request)
        };

        if is_lost {
            ended.replace(Fault::Unknown(Problem::LostReplica.cause()))
        } else {
            ended
        }
    }

    /// Notes a release. No `WAIT` follows it, so an idle node would not learn that the replica has
    /// been promoted without it. Returns when to ask for that.
    #[inline]
    pub(super) fn on_release(&mut self, now: Instant) -> Option<Instant> {
        if !self.is_followed {
            return None;
        }

        let check_at = now.saturating_add(CHECK_DELAY);
        Some(*self.check_at.get_or_insert(check_at))
    }

    /// Notes that a replica has confirmed a write, and so has all earlier releases.
    pub(super) const fn on_confirmed(&mut self) {
        self.check_at = None;
    }

    /// Returns whether the node must ask for the replicas after a release.
    pub(super) fn take_check(&mut self, now: Instant) -> bool {
        self.check_at.take_if(|at| now >= *at).is_some()
    }
}

/// Dials.
impl FailoverDetection {
    /// Decides about the connection of a dial. A redial that has found no other primary leaves the
    /// current one in its place, and an old primary is not used.
    pub(super) fn judge_dial(
        &mut self,
        now: Instant,
        identity: &ServerIdentity,
        dial: EndedDial,
        greeting: Option<&Greeting>,
    ) -> DialVerdict {
        let found = greeting.map_or(Found::Unknown, |it| identity.compare(now, it));
        if found == Found::Same {
            self.refusing_since = None;
        }
        if found == Found::OldPrimary && !dial.can_keep && self.refuse_old_primary(now, identity) {
            let detail = "the address leads to a primary that has been replaced";
            return DialVerdict::Refuse(Cause::described(CauseKind::Unreachable, detail));
        }

        let is_only_redial = self.is_redial_due(dial.began) && !dial.is_old;
        let keeps = match found {
            _ if !dial.can_keep => false,
            Found::Same | Found::Replica | Found::Unknown => is_only_redial,
            Found::OldPrimary => !dial.has_moved || self.refuse_old_primary(now, identity),
            Found::YoungRival => !dial.has_moved,
            Found::NewPrimary | Found::Other => false,
        };

        if keeps || found == Found::Same {
            let list = greeting.and_then(|it| it.server.replication.as_ref());
            if let Some(list) = list.filter(|it| it.is_followed()) {
                let is_confirming = false;
                self.on_list(now, identity, list, is_confirming);
            }
            self.on_redialled(dial.began);
        }

        if keeps {
            DialVerdict::KeepCurrent
        } else {
            DialVerdict::Use
        }
    }

    /// Notes that a dial has found only an old primary. Returns whether the node must not use that.
    ///
    /// The operator may have returned to it, so the refusal ends after some time, or when the known
    /// primary has become a replica.
    fn refuse_old_primary(&mut self, now: Instant, identity: &ServerIdentity) -> bool {
        let since = *self.refusing_since.get_or_insert(now);
        !identity.is_demoted() && now.saturating_since(since) < MAX_REFUSAL
    }

    /// Notes that a dial which `began` then has found no new primary.
    pub(super) fn on_redialled(&mut self, began: Instant) {
        let Some(redials) = self.redials.as_mut().filter(|it| began >= it.next_at) else {
            return;
        };
        redials.last_of_pause.take_if(|last| began >= *last);

        let since_pause = began.saturating_since(redials.pause_until);
        if let Some(last) = redials.last_of_pause {
            redials.next_at = last.min(began.saturating_add(REDIAL_INTERVAL));
        } else if since_pause < DETECTION_TIME {
            redials.next_at = began.saturating_add(since_pause.max(REDIAL_INTERVAL));
        } else {
            self.redials = None;
        }
    }

    /// Ends a pause whose last redial is late.
    pub(super) fn expire_pause(&mut self, now: Instant) {
        if self.end_of_pause().is_some_and(|end| now >= end)
            && let Some(redials) = &mut self.redials
        {
            redials.last_of_pause = None;
        }
    }

    /// Notes that the connection of this generation leads to another server than the earlier ones.
    /// After a failover, their replies count no more.
    pub(super) fn on_other_server(&mut self, generation: u64, found: Found) {
        let is_failover = found == Found::NewPrimary || self.is_paused();
        let earlier = mem::take(self);

        self.current_from = if is_failover {
            generation
        } else {
            earlier.current_from
        };
        if found == Found::Replica {
            self.refusing_since = earlier.refusing_since;
        }
    }
}

/// Replies.
impl FailoverDetection {
    /// Takes the ids of the primary on the current connection, before `identity` does.
    pub(super) fn on_ids(
        &mut self,
        identity: &ServerIdentity,
        ids: &ReplicationIds,
        has_had_replica: bool,
    ) {
        let Some(earlier) = identity.primary().filter(|it| it.id() == ids.id()) else {
            self.is_followed = false;
            self.redials = None;
            return;
        };

        // A replica may have joined and been promoted while the node was idle. At a server that has
        // never had one, a sync is more likely a backup.
        if has_had_replica && ids.has_synced_since(earlier) {
            self.is_followed = true;
        }
    }

    /// Takes a list of replicas. `is_confirming` says that writes still wait for one of them.
    pub(super) fn on_list(
        &mut self,
        now: Instant,
        identity: &ServerIdentity,
        list: &Replication,
        is_confirming: bool,
    ) {
        let known_id = identity.primary().map(ReplicationIds::id);
        if list.id.is_none() || list.id.as_ref() != known_id {
            return;
        }
        self.check_at = None;

        if is_confirming || list.is_followed() {
            self.is_followed = true;
            self.redials = None;
        } else if self.is_followed {
            self.is_followed = false;

            // Writes have waited for a silent replica already, and that was their pause.
            let is_silent = list.has_online_replica();
            let pause = if is_silent {
                Duration::ZERO
            } else {
                REPLICA_PAUSE
            };
            let pause_until = now.saturating_add(pause);
            self.redials = Some(Redials {
                pause_until,
                is_silent,
                next_at: now,
                last_of_pause: Some(pause_until),
            });
        }
    }
}

/// The time between two redials of a pause. After the pause it doubles with each one.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// How long calls wait for the last redial of a pause.
const MAX_REDIAL_TIME: Duration = Duration::from_millis(500);

/// So long after the pause, the replacement of old connections is soon enough.
const DETECTION_TIME: Duration = Duration::from_secs(15);

/// For how long a node refuses an old primary. Sentinels demote that within 20 s. An operator's return
/// to it takes this time and the life of one connection, which is under a minute.
const MAX_REFUSAL: Duration = Duration::from_secs(25);

/// Under traffic, a replica confirms a later write within this time, and no check is needed.
const CHECK_DELAY: Duration = Duration::from_millis(900);
