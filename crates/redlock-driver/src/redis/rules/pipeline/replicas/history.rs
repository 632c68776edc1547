//! Follows each replica of a server, and decides for which of them writes wait.
//!
//! A *candidate* is a replica that a failover would promote first. Writes wait for the candidates
//! until these are *ruled out*. A replica counts again once it has caught up.
//!
//! | a late candidate that | is ruled out |
//! | --- | --- |
//! | loads its copy | after [`LOADING_PATIENCE`] |
//! | answers the primary | after [`REPLICA_PAUSE`] |
//! | is silent | by its [`Supervisor`], because it may be promoted behind a partition |

use std::cmp::Reverse;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use redlock_core::{Instant, Ttl};

use crate::redis::codec::{ListSource, MISSED_ACK, OnlineReplica, Replication};
use crate::request::REPLICA_PAUSE;

/// What a connection knows of the replicas of its server, and passes on to the next connection. It
/// counts only if that has the same server.
#[derive(Clone, Default)]
pub(crate) struct ReplicaHistory {
    /// The id and the offset of the replication stream in the last list.
    stream: Option<Arc<str>>,
    offset: Option<u64>,
    listed_at: Instant,
    /// The one with the highest offset first.
    replicas: Vec<Replica>,
    /// Since when the oldest write has waited that is not confirmed.
    waiting_since: Option<Instant>,
    /// The offset in the first list behind that write. Its caller may have gone, so only this shows
    /// that it is confirmed.
    awaited_offset: Option<u64>,
    /// When the lease of that write stops waiting. A later confirmation is of no use.
    useless_at: Option<Instant>,
    /// When the last write was sent that the primary has executed.
    written_at: Instant,
}

#[derive(Clone, Default)]
struct Replica {
    address: Arc<str>,
    progress: Progress,
    /// The primary has heard from it at this time or later.
    heard_at: Instant,
    silence: Duration,
    has_missed_ack: bool,
    link: Link,
    /// It has all that the primary had written by the list before the last.
    has_caught_up: bool,
    is_ruled_out: bool,
}

/// How much of the replication stream a replica has acknowledged.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Progress {
    /// The primary tells no offsets.
    #[default]
    Unknown,
    /// Nothing, since a time at which nothing was written.
    BeganEmpty,
    /// Nothing, although it has joined a stream with writes.
    Loading,
    At(u64),
}

/// The connection of a replica to the primary. Only in a cluster is a replica awaited without one.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Link {
    #[default]
    Online,
    /// It has ended while the replica answered.
    Closed,
    /// It has ended while the replica was silent, as at the primary's `repl-timeout`.
    TimedOut,
}

/// Who decides which replica is promoted, and therefore when a silent one is ruled out.
#[derive(Clone, Copy)]
pub(crate) enum Supervisor<'a> {
    /// The client cannot ask, so it waits for [`REPLICA_PAUSE`].
    Unknown,
    /// Any replica may be promoted, so all must confirm. It has the last result of a [`ContactQuery`].
    Cluster(Option<ClusterContact>),
    /// A replica that the sentinels rule out is no candidate.
    Sentinels(&'a dyn PromotionOrder),
}

/// The order in which sentinels would promote replicas.
pub(crate) trait PromotionOrder {
    /// Returns the rank of the replica at this address, or `None` if it would not be promoted. The
    /// lowest comes first.
    fn rank(&self, address: &Arc<str>) -> Option<u32>;

    /// Returns whether each replica could be the first.
    fn are_all_first(&self) -> bool;

    /// Returns whether a majority of the sentinels hears both this replica and the primary, which
    /// is then not cut off.
    fn hears_with_primary(&self, address: &Arc<str>) -> bool;
}

/// The members of a cluster that the client must try to reach, before a replica is ruled out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ContactQuery {
    Primaries,
    PrimariesAndReplicas,
}

/// Says that the client has reached a majority of the primaries, for which its own is still one.
///
/// A replica that it has not reached is then down, and not on the other side of a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterContact {
    pub(crate) asked_at: Instant,
    /// How many replicas of its primary have replied, if they were asked.
    pub(crate) replicas: Option<usize>,
}

/// The replicas for which writes wait.
pub(super) struct Awaited {
    pub(super) addresses: Vec<Arc<str>>,
    /// How many of them must confirm.
    pub(super) needed: usize,
    /// The offset that so many have reached.
    pub(super) reached: u64,
    /// Too few of them have acknowledged anything lately.
    pub(super) seem_silent: bool,
}

/// Inputs.
impl ReplicaHistory {
    /// Takes a list that was asked for at this time.
    pub(super) fn on_list(&mut self, at: Instant, list: &Replication, supervisor: Supervisor<'_>) {
        let is_other_server = list.id.is_some() && list.id != self.stream;
        if is_other_server {
            *self = Self::default();
            self.stream.clone_from(&list.id);
        }

        let mut missing = mem::take(&mut self.replicas);
        for listed in list.online.iter().filter(|it| !it.is_outsider) {
            let known = missing.iter().position(|it| it.address == listed.address);
            let mut replica = match known {
                Some(index) => missing.remove(index),
                None => Replica::new(Arc::clone(&listed.address)),
            };

            self.update(&mut replica, at, listed, list.offset);
            self.replicas.push(replica);
        }

        let is_listed = |it: &Replica| {
            let mut outsiders = list.online.iter().map(|listed| &listed.address);
            list.syncing.contains(&it.address) || outsiders.any(|address| *address == it.address)
        };
        missing.retain(|it| !it.is_ruled_out && !is_listed(it));
        if list.source == ListSource::PartlyCounted {
            self.replicas.append(&mut missing);
        } else if matches!(supervisor, Supervisor::Cluster(_)) {
            // The primary may be cut off, and have dropped a replica that is being promoted.
            missing.retain(|it| it.progress != Progress::Loading);
            missing.iter_mut().for_each(Replica::on_missing);
            self.replicas.append(&mut missing);
        }

        // A replica of the cluster may have been cut off before this client's first list.
        let known = self.replicas.len() + list.count_syncing();
        let unseen = (known + 1..=list.in_cluster).map(Replica::unseen);
        self.replicas.extend(unseen);

        self.offset = list.offset;
        self.listed_at = at;

        if self.waiting_since.is_some() {
            self.awaited_offset = self.awaited_offset.or(list.offset);
        }
        let is_in_time = self.useless_at.is_none_or(|useless_at| at < useless_at);
        let awaited = self.awaited_offset.filter(|_| is_in_time);
        let has_write = |it: &&&Replica| {
            it.has_caught_up || awaited.is_some_and(|offset| it.offset() >= offset)
        };

        let candidates = self.candidates(supervisor);
        let confirming = candidates.iter().filter(has_write).count();
        if confirming >= supervisor.needed_of(candidates.len()) {
            self.on_settled();
        }
    }

    /// Takes the line of one replica in a list. `offset` is that of the primary there.
    fn update(
        &self,
        replica: &mut Replica,
        at: Instant,
        listed: &OnlineReplica,
        offset: Option<u64>,
    ) {
        let before = replica.progress;
        replica.link = Link::Online;
        replica.progress = match (offset, listed.offset) {
            (None, _) => Progress::Unknown,
            (Some(0), 0) => Progress::BeganEmpty,
            (Some(_), 0) if before == Progress::BeganEmpty => Progress::BeganEmpty,
            (Some(_), 0) => Progress::Loading,
            (Some(_), acknowledged) => Progress::At(acknowledged),
        };

        if matches!(before, Progress::At(earlier) if listed.offset > earlier) {
            replica.heard_at = replica.heard_at.max(self.listed_at);
        }
        replica.silence = listed.silence.unwrap_or_default();
        replica.has_missed_ack = listed.is_silent();
        if let Some(silence) = listed.silence {
            // The server counts whole seconds.
            let heard_at = at.saturating_sub(silence.saturating_add(Duration::from_secs(1)));
            replica.heard_at = replica.heard_at.max(heard_at);
        }

        replica.has_caught_up = match self.offset.or(offset) {
            Some(written) => offset.is_some() && listed.offset >= written,
            None => false,
        };
        if replica.has_caught_up {
            replica.is_ruled_out = false;
        }
    }

    /// Takes the number in a reply to `WAIT`, at a primary that tells no offsets.
    pub(super) fn on_count(&mut self, count: usize) {
        self.replicas.sort_by_key(|it| it.is_ruled_out);

        for (index, replica) in self.replicas.iter_mut().enumerate() {
            replica.has_caught_up = index < count;
            if replica.has_caught_up {
                replica.link = Link::Online;
                replica.is_ruled_out = false;
            }
        }
    }

    /// Notes that the primary has stopped listing its replicas.
    pub(super) fn forget_offsets(&mut self) {
        self.offset = None;
        self.awaited_offset = None;
        for replica in &mut self.replicas {
            replica.progress = Progress::Unknown;
            replica.silence = Duration::ZERO;
            replica.has_missed_ack = false;
        }
    }

    /// Notes that the next connection may lead to another server, which only an id would show.
    pub(crate) fn on_connection_broken(&mut self) {
        if self.offset.is_none() {
            *self = Self::default();
        }
    }

    /// Notes that a write which was sent at this time is executed, and waits.
    pub(super) fn on_waiting(&mut self, written_at: Instant, ttl: Option<Ttl>) {
        if self.waiting_since.is_none() {
            self.useless_at = useless_at(written_at, ttl);
            self.waiting_since = Some(written_at);
        }
        self.written_at = self.written_at.max(written_at);
    }

    /// Notes that the oldest write does not wait any more.
    pub(super) const fn on_settled(&mut self) {
        self.waiting_since = None;
        self.awaited_offset = None;
    }
}

/// Decisions.
impl ReplicaHistory {
    /// Rules out the candidates for which writes have waited long enough. Returns what the client
    /// must ask its cluster before it can rule out another.
    pub(super) fn rule_out(
        &mut self,
        now: Instant,
        supervisor: Supervisor<'_>,
    ) -> Option<ContactQuery> {
        let rank = self.first_rank(supervisor)?;
        let candidates = self.candidates(supervisor);
        let has_prompt_replica = candidates.iter().any(|it| it.has_caught_up);

        let mut verdicts = Vec::new();
        for (index, replica) in self.replicas.iter().enumerate() {
            if replica.rank(supervisor) == Some(rank) {
                let verdict = self.judge(now, replica, has_prompt_replica, supervisor);
                verdicts.push((index, verdict));
            }
        }

        let mut query = None;
        for (index, verdict) in verdicts {
            match verdict {
                ReplicaVerdict::Wait => {}
                ReplicaVerdict::Ask(needed) => query = query.max(Some(needed)),
                ReplicaVerdict::RuleOut => self.replicas[index].is_ruled_out = true,
            }
        }

        self.replicas
            .retain(|it| it.link == Link::Online || !it.is_ruled_out);
        query
    }

    fn judge(
        &self,
        now: Instant,
        replica: &Replica,
        has_prompt_replica: bool,
        supervisor: Supervisor<'_>,
    ) -> ReplicaVerdict {
        let since = self.waiting_since.unwrap_or(now);
        let answers = replica.heard_at >= since.max(now.saturating_sub(MISSED_ACK));

        let patience = match replica.progress {
            Progress::Loading => LOADING_PATIENCE,
            _ if has_prompt_replica => PATIENCE_BESIDE_PROMPT,
            // A replica that loads answers too, which tells it from one that is cut off.
            Progress::BeganEmpty if answers => LOADING_PATIENCE,
            Progress::BeganEmpty | Progress::At(_) | Progress::Unknown => REPLICA_PAUSE,
        };
        let has_waited = !replica.has_caught_up && now.saturating_since(since) >= patience;
        // The server's number may be almost one second too high.
        let is_overdue = has_waited || replica.silence > REPLICA_PAUSE;

        // Its last acknowledgements before a partition may arrive after the write.
        let is_heard_late = replica.heard_at >= since.saturating_add(PATIENCE_BESIDE_PROMPT);
        let may_be_cut_off = match (replica.progress, supervisor) {
            (Progress::Loading, _) => false,
            // Without offsets, a replica that lags looks like a silent one.
            (Progress::Unknown, Supervisor::Sentinels(order)) => {
                !order.hears_with_primary(&replica.address)
            }
            _ => !(answers && is_heard_late),
        };

        match supervisor {
            Supervisor::Cluster(contact) if replica.link == Link::Closed => {
                self.judge_in_cluster(now, replica, ContactQuery::Primaries, contact)
            }
            _ if !is_overdue => ReplicaVerdict::Wait,
            Supervisor::Sentinels(_) if may_be_cut_off => ReplicaVerdict::Wait,
            Supervisor::Cluster(contact) if may_be_cut_off => {
                let query = match replica.progress {
                    Progress::Unknown => ContactQuery::Primaries,
                    _ => ContactQuery::PrimariesAndReplicas,
                };
                self.judge_in_cluster(now, replica, query, contact)
            }
            _ => ReplicaVerdict::RuleOut,
        }
    }

    /// Decides about a replica that may be promoted on the other side of a partition.
    fn judge_in_cluster(
        &self,
        now: Instant,
        replica: &Replica,
        query: ContactQuery,
        contact: Option<ClusterContact>,
    ) -> ReplicaVerdict {
        let Some(since) = self.waiting_since else {
            return ReplicaVerdict::Wait;
        };

        // A primary that is cut off executes no write after its `cluster-node-timeout`.
        if self.written_at.saturating_since(since) >= MAX_NODE_TIMEOUT {
            return ReplicaVerdict::RuleOut;
        }

        let recent_from = since.max(now.saturating_sub(MAX_CONTACT_AGE));
        let is_down = match contact {
            Some(contact) if contact.asked_at >= recent_from => match (query, contact.replicas) {
                (ContactQuery::Primaries, _) => true,
                // The cluster may know the replicas by other addresses than their primary. So those
                // that have replied are taken to be those that the primary has heard last.
                (_, Some(reached)) => self.count_heard_since(replica) >= reached,
                (_, None) => false,
            },
            Some(_) | None => false,
        };

        if is_down {
            ReplicaVerdict::RuleOut
        } else {
            ReplicaVerdict::Ask(query)
        }
    }

    /// Counts the replicas that the primary has heard later than this one, and that do not load.
    fn count_heard_since(&self, replica: &Replica) -> usize {
        let recency = |it: &Replica| (it.heard_at, it.offset());
        let is_later =
            |it: &&Replica| it.progress != Progress::Loading && recency(it) > recency(replica);
        self.replicas.iter().filter(is_later).count()
    }

    /// Returns the candidates that are not ruled out, if there are any.
    pub(super) fn awaited(&self, supervisor: Supervisor<'_>) -> Option<Awaited> {
        let mut candidates = self.candidates(supervisor);
        candidates.sort_by_key(|it| Reverse(it.offset()));

        let needed = supervisor.needed_of(candidates.len());
        let last_needed = candidates.get(needed.checked_sub(1)?)?;
        let answering = candidates.iter().filter(|it| !it.is_silent()).count();

        Some(Awaited {
            addresses: candidates.iter().map(|it| it.address.clone()).collect(),
            needed,
            reached: last_needed.offset(),
            seem_silent: answering < needed,
        })
    }

    /// Returns the addresses of the replicas that are late, as far as that is known.
    pub(super) fn late(&self, among: &[Arc<str>]) -> Vec<Arc<str>> {
        let is_late = |address: &&Arc<str>| {
            let mut replicas = self.replicas.iter();
            replicas.any(|it| it.address == **address && !it.has_caught_up)
        };
        let late: Vec<_> = among.iter().filter(is_late).cloned().collect();

        if late.is_empty() {
            among.to_vec()
        } else {
            late
        }
    }

    /// Returns the addresses of the online replicas that a failover could promote without the
    /// writes that count.
    pub(super) fn left_out(&self, supervisor: Supervisor<'_>) -> Vec<Arc<str>> {
        let is_alone = self.first_rank(supervisor).is_none();
        let needs_all = matches!(supervisor, Supervisor::Cluster(_));

        let is_left_out = |it: &&Replica| is_alone || (needs_all && it.is_ruled_out);
        let replicas = self.replicas.iter().filter(is_left_out);
        replicas.map(|it| Arc::clone(&it.address)).collect()
    }

    /// Returns whether all replicas answer the primary, and none has been late.
    pub(super) fn do_all_work(&self) -> bool {
        let recently = self.listed_at.saturating_sub(MISSED_ACK);
        let works = |it: &Replica| {
            matches!(it.progress, Progress::At(_)) && !it.is_ruled_out && it.heard_at >= recently
        };
        self.replicas.iter().all(works)
    }

    /// Returns whether the other history is known to be of the same server.
    pub(super) fn has_stream_of(&self, other: &Self) -> bool {
        self.stream.is_some() && self.stream == other.stream
    }

    /// Returns whether lists show how far each replica has come.
    pub(super) const fn has_offsets(&self) -> bool {
        self.offset.is_some()
    }

    fn candidates(&self, supervisor: Supervisor<'_>) -> Vec<&Replica> {
        let Some(first) = self.first_rank(supervisor) else {
            return Vec::new();
        };
        let is_first = |it: &&Replica| it.rank(supervisor) == Some(first);
        self.replicas.iter().filter(is_first).collect()
    }

    fn first_rank(&self, supervisor: Supervisor<'_>) -> Option<Rank> {
        let ranks = self.replicas.iter().filter_map(|it| it.rank(supervisor));
        ranks.min()
    }
}

/// The place of a replica in the order of promotion. The lowest comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_loading: bool,
    priority: u32,
}

enum ReplicaVerdict {
    Wait,
    Ask(ContactQuery),
    RuleOut,
}

impl Replica {
    fn new(address: Arc<str>) -> Self {
        Self {
            address,
            ..Self::default()
        }
    }

    /// Makes the replica with this number that the cluster lists, and its primary has not shown.
    fn unseen(number: usize) -> Self {
        Self {
            link: Link::Closed,
            ..Self::new(OnlineReplica::unlisted_name(number))
        }
    }

    /// Notes that the primary does not list it.
    fn on_missing(&mut self) {
        self.has_caught_up = false;
        if self.link != Link::Online {
            return;
        }

        self.link = if self.has_missed_ack {
            Link::TimedOut
        } else {
            Link::Closed
        };
    }

    /// Returns its rank, or `None` if writes do not wait for it.
    fn rank(&self, supervisor: Supervisor<'_>) -> Option<Rank> {
        let priority = match supervisor {
            _ if self.is_ruled_out => return None,
            Supervisor::Sentinels(order) => order.rank(&self.address)?,
            Supervisor::Unknown | Supervisor::Cluster(_) => 0,
        };

        Some(Rank {
            is_loading: self.progress == Progress::Loading,
            priority,
        })
    }

    const fn offset(&self) -> u64 {
        match self.progress {
            Progress::At(offset) => offset,
            Progress::Unknown | Progress::BeganEmpty | Progress::Loading => 0,
        }
    }

    fn is_silent(&self) -> bool {
        self.link != Link::Online || self.has_missed_ack
    }
}

impl Supervisor<'_> {
    /// Returns how many of so many candidates must confirm. In a cluster, the primary may be cut
    /// off together with those that have confirmed.
    const fn needed_of(self, candidates: usize) -> usize {
        match self {
            Self::Cluster(_) => candidates,
            Self::Unknown | Self::Sentinels(_) => 1,
        }
    }
}

/// Returns from when the confirmation of a write is of no use. An acquire waits for nine tenths of its
/// validity, which is a little below its ttl.
pub(super) fn useless_at(written_at: Instant, ttl: Option<Ttl>) -> Option<Instant> {
    ttl.map(|ttl| written_at.saturating_add(ttl.as_duration() / 8 * 7))
}

/// For how long writes wait for a late replica while another confirms, so that a crash of the
/// primary loses nothing.
const PATIENCE_BESIDE_PROMPT: Duration = Duration::from_secs(1);

/// A replica that has just joined is at the offset 0 too. Its primary sends it no write before its
/// first acknowledgement, which comes within a second.
const LOADING_PATIENCE: Duration = Duration::from_millis(1_200);

/// For how long a [`ClusterContact`] counts, from the start of its query.
const MAX_CONTACT_AGE: Duration = Duration::from_secs(10);

/// The longest `cluster-node-timeout` that is assumed: four times its default.
const MAX_NODE_TIMEOUT: Duration = Duration::from_secs(60);
