//! Decides when the primary behind a plain URL may have been replaced, and the node must look for
//! its successor.
//!
//! A replica that is promoted looks to its primary like one that has died. So after the loss of the
//! last replica, the node *looks*: it dials again, because the address may lead to another primary
//! by then. It grants nothing during a *pause*, in which the address has the time to follow.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::Instant;

use crate::redis::codec::{Greeting, Lineage, Replication, RunReply};
use crate::redis::rules::pipeline::Hold;

/// What a node knows of the replicas and the predecessor of its primary.
#[derive(Default)]
pub(crate) struct Succession {
    primary: Option<KnownPrimary>,
    /// Since when dials have found only a predecessor of that primary, and needed another server.
    refusing_since: Option<Instant>,
    replica: Replica,
    search: Option<Search>,
    /// When to ask whether the replica is still there, because it may lack a release.
    check_at: Option<Instant>,
    /// The connections before this generation lead to a primary that is replaced.
    current_from: u64,
}

/// The last primary that the node has used.
struct KnownPrimary {
    lineage: Lineage,
    reported_at: Instant,
    /// The last connection to it.
    generation: u64,
    /// When the last command was sent that it has replied to.
    served_at: Instant,
    /// It has since said that it is a replica.
    is_demoted: bool,
}

/// Whether any replica follows the primary, as far as this node has seen.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Replica {
    #[default]
    NeverSeen,
    Following,
    Lost,
}

/// The looks after one loss of the last replica.
struct Search {
    lost_at: Instant,
    /// The replica is still online, and writes have waited for it for longer than a pause.
    is_silent: bool,
    next_look: Instant,
    /// Set during the pause, which ends with the first look that begins at this time or later.
    last_look_of_pause: Option<Instant>,
}

/// What a dial has found, compared with the primary of the current connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Same,
    /// A primary that the current one has replaced.
    Predecessor,
    /// The same, or the current one after a restart.
    YoungRival,
    /// A primary that has replaced the current one.
    Successor,
    /// Another primary, to which the address has been moved.
    Other,
    Replica,
    /// A server that does not tell where it comes from, or the first one.
    Unknown,
}

/// Questions.
impl Succession {
    /// Returns whether new grants wait for a look.
    #[inline]
    pub(crate) fn is_paused(&self) -> bool {
        self.end_of_pause().is_some()
    }

    /// Returns which executed writes wait for the end of the pause.
    ///
    /// A grant begins again after it, because a short ttl would not outlast it. But one that has
    /// waited for a silent replica keeps its key during the one look that is left.
    pub(crate) fn hold(&self) -> Hold {
        match &self.search {
            Some(search) if self.is_paused() && search.is_silent => Hold::WritesAndGrants,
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
    pub(crate) fn is_look_due(&self, now: Instant) -> bool {
        self.search.as_ref().is_some_and(|it| now >= it.next_look)
    }

    /// Returns whether the primary has a replica, or has had one.
    pub(crate) fn is_replicated(&self) -> bool {
        let has_backlog = self.lineage().is_some_and(Lineage::has_backlog);
        self.replica != Replica::NeverSeen || has_backlog
    }

    /// Returns when a look of the pause, its end or a check of the replica is due. Later looks wait
    /// for a request, so that an idle node dials no more.
    pub(crate) fn next_timeout(&self, now: Instant) -> Option<Instant> {
        let next_look = match &self.search {
            Some(search) if self.is_paused() && now < search.next_look => Some(search.next_look),
            Some(_) | None => None,
        };
        [next_look, self.end_of_pause(), self.check_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns when the pause ends even if its last look has not.
    #[inline]
    fn end_of_pause(&self) -> Option<Instant> {
        let last_look = self.search.as_ref()?.last_look_of_pause?;
        Some(last_look.saturating_add(MAX_LOOK_TIME))
    }

    /// Returns whether a dial with this result must look for a successor.
    ///
    /// A server that this node has known without a replica has only restarted. Further connections
    /// would delay the restores of held leases there, and load it with handshakes.
    pub(crate) fn must_compare(&self, greeting: &Greeting) -> bool {
        let was_alone = self.primary.is_some() && !self.is_replicated();
        let lineage = greeting.server.lineage.as_ref();
        let is_still_alone = was_alone && !lineage.is_some_and(Lineage::has_backlog);

        !is_still_alone && may_be_replaced(greeting)
    }

    /// Compares the server of a new connection with the current primary.
    pub(crate) fn compare(&self, now: Instant, greeting: Option<&Greeting>) -> Found {
        if greeting.is_some_and(|it| it.server.is_replica() == Some(true)) {
            return Found::Replica;
        }

        let found = greeting.and_then(|it| it.server.lineage.as_ref());
        let (Some(primary), Some(found)) = (&self.primary, found) else {
            return Found::Unknown;
        };
        let current = primary
            .lineage
            .after(now.saturating_since(primary.reported_at));

        // Without the sign of a failover, a younger server is one to which the user has moved.
        let may_have_returned = current.was_promoted() && greeting.is_some_and(may_be_replaced);
        let has_just_started = found.is_young() && !found.was_promoted();
        let is_young_rival = may_have_returned && has_just_started && current.replaces(found);
        let has_run_beside = found.has_run_for(now.saturating_since(primary.served_at));

        if found.id() == current.id() {
            Found::Same
        } else if current.succeeds(found) || (is_young_rival && has_run_beside) {
            Found::Predecessor
        } else if is_young_rival {
            Found::YoungRival
        } else if found.was_promoted() {
            Found::Successor
        } else {
            Found::Other
        }
    }
}

/// Inputs.
impl Succession {
    /// Notes that the connection of this generation leads to another server than the earlier ones.
    /// After a failover, their replies count no more.
    pub(crate) fn on_other_server(&mut self, generation: u64, found: Found) {
        let current_from = if found == Found::Successor || self.is_paused() {
            generation
        } else {
            self.current_from
        };

        let earlier = mem::take(self);
        self.current_from = current_from;

        // The address may lead to a replica, and then to an old primary.
        if found == Found::Replica {
            self.primary = earlier.primary;
            self.refusing_since = earlier.refusing_since;
        }
    }

    /// Notes that a dial has found only a predecessor. Returns whether the node must not use that.
    ///
    /// The operator may have returned to it, so the refusal ends after some time, or when the current
    /// primary has become a replica.
    pub(crate) fn refuse_predecessor(&mut self, now: Instant) -> bool {
        let since = *self.refusing_since.get_or_insert(now);
        let is_demoted = self.primary.as_ref().is_some_and(|it| it.is_demoted);
        !is_demoted && now.saturating_since(since) < MAX_REFUSAL
    }

    /// Notes that a dial has found the current primary.
    pub(crate) const fn on_found_again(&mut self) {
        self.refusing_since = None;
    }

    /// Notes a reply on this connection, to a command that was sent at `sent_at`.
    #[inline]
    pub(crate) fn on_served(&mut self, generation: u64, sent_at: Instant) {
        if let Some(primary) = self.primary_of(generation) {
            primary.served_at = sent_at;
        }
    }

    /// Notes that the server of this connection is a replica.
    pub(crate) fn on_replica(&mut self, generation: u64) {
        if let Some(primary) = self.primary_of(generation) {
            primary.is_demoted = true;
        }
    }

    /// Takes what the server of the current connection says about its predecessor.
    pub(crate) fn on_lineage(&mut self, now: Instant, generation: u64, lineage: &Lineage) {
        match self.lineage() {
            Some(earlier) if earlier.id() == lineage.id() => {
                // A replica may have joined and been promoted while the node was idle. At a server
                // that has never had one, a sync is more likely a backup.
                let has_had_replica = self.replica == Replica::Lost || lineage.was_promoted();
                if has_had_replica && lineage.has_synced_since(earlier) {
                    self.replica = Replica::Following;
                }
            }
            Some(_) | None => {
                self.replica = Replica::NeverSeen;
                self.search = None;
            }
        }

        self.primary = Some(KnownPrimary {
            lineage: lineage.clone(),
            reported_at: now,
            generation,
            served_at: now,
            is_demoted: false,
        });
    }

    /// Takes a list of replicas. `is_confirming` says that writes still wait for one of them.
    pub(crate) fn on_list(&mut self, now: Instant, list: &Replication, is_confirming: bool) {
        if list.id.is_none() || list.id.as_ref() != self.id() {
            return;
        }
        self.check_at = None;

        if is_confirming || list.is_followed() {
            self.replica = Replica::Following;
            self.search = None;
        } else if self.replica == Replica::Following {
            self.replica = Replica::Lost;

            let is_silent = list.online.iter().any(|it| !it.is_backup());
            let pause = if is_silent { Duration::ZERO } else { PAUSE };
            self.search = Some(Search {
                lost_at: now,
                is_silent,
                next_look: now,
                last_look_of_pause: Some(now.saturating_add(pause)),
            });
        }
    }

    /// Notes that a replica has confirmed a write, and so has all earlier releases.
    pub(crate) const fn on_confirmed(&mut self) {
        self.check_at = None;
    }

    /// Notes a release. No `WAIT` follows it, so an idle node would not learn that the replica has
    /// been promoted without it. Returns when to ask for that.
    #[inline]
    pub(crate) fn on_release(&mut self, now: Instant) -> Option<Instant> {
        if self.replica != Replica::Following {
            return None;
        }

        let check_at = now.saturating_add(CHECK_DELAY);
        Some(*self.check_at.get_or_insert(check_at))
    }

    /// Returns whether the node must ask for the replicas after a release.
    pub(crate) fn take_check(&mut self, now: Instant) -> bool {
        self.check_at.take_if(|at| now >= *at).is_some()
    }

    /// Notes that a dial which `began` then has found no successor.
    pub(crate) fn on_looked(&mut self, began: Instant) {
        let Some(search) = self.search.as_mut().filter(|it| began >= it.next_look) else {
            return;
        };
        search.last_look_of_pause.take_if(|last| began >= *last);

        let since_loss = began.saturating_since(search.lost_at);
        if let Some(last) = search.last_look_of_pause {
            search.next_look = last.min(began.saturating_add(LOOK_INTERVAL));
        } else if since_loss < SEARCH_TIME {
            search.next_look = began.saturating_add(since_loss.max(LOOK_INTERVAL));
        } else {
            self.search = None;
        }
    }

    /// Ends a pause whose last look is late.
    pub(crate) fn expire_pause(&mut self, now: Instant) {
        if self.end_of_pause().is_some_and(|end| now >= end)
            && let Some(search) = &mut self.search
        {
            search.last_look_of_pause = None;
        }
    }

    fn id(&self) -> Option<&Arc<str>> {
        self.lineage().map(Lineage::id)
    }

    fn lineage(&self) -> Option<&Lineage> {
        self.primary.as_ref().map(|primary| &primary.lineage)
    }

    #[inline]
    fn primary_of(&mut self, generation: u64) -> Option<&mut KnownPrimary> {
        let primary = self.primary.as_mut();
        primary.filter(|it| it.generation == generation)
    }
}

/// Returns whether the primary that a dial has found may have a successor at the same address: no
/// replica follows it, and it may have had one.
fn may_be_replaced(greeting: &Greeting) -> bool {
    let (Some(lineage), Some(list)) = (&greeting.server.lineage, &greeting.server.replication)
    else {
        return false;
    };

    // A restart without a snapshot leaves no trace of replicas. Only a client that has found no
    // other primary leaves the mark of the restart guard.
    let is_unmarked = matches!(&greeting.run, RunReply::Known(report, _) if !report.is_marked);
    let may_have_returned = is_unmarked && lineage.is_young();

    !list.is_followed() && (lineage.has_backlog() || may_have_returned)
}

/// The health check of a load balancer needs about this long to accept a promoted replica.
const PAUSE: Duration = Duration::from_secs(2);

/// The time between two looks of a pause. After the pause it doubles with each look.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// How long calls wait for the last look of a pause.
const MAX_LOOK_TIME: Duration = Duration::from_millis(500);

/// After this time, the replacement of old connections is soon enough.
const SEARCH_TIME: Duration = Duration::from_secs(15);

/// For how long a node refuses an old primary. Sentinels demote that within 20 s. An operator's return
/// to it takes this time and the life of one connection, which is under a minute.
const MAX_REFUSAL: Duration = Duration::from_secs(25);

/// Under traffic, a replica confirms a later write within this time, and no check is needed.
const CHECK_DELAY: Duration = Duration::from_millis(900);
