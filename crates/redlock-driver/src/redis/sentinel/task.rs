//! The task of a group: keeps a connection to each sentinel, and passes its reports to the machine.
//!
//! A *group* is the nodes on one runtime that share these connections. Its machine has the *roster*
//! of the sentinels to follow, each with a *key*. Calls to the primary wait for the reports of all
//! sentinels that are not reported as failed.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Cause, Instant};
use tracing::debug;

use super::Sentinels;
use super::group::Group;
use super::queries::{SentinelConnection, needs_query};
use super::rules::Peer;
use super::rules::primary::{FIRST_REPORTS_TIMEOUT, SentinelMachine};
use super::rules::query_plan::QUERY_INTERVAL;
use super::rules::roster::{Sentinel, no_report};
use super::rules::schedule::max_queries;
use crate::log_target;
use crate::redis::connect::server::Server;
use crate::redis::connect::{Attempt, DIAL_TIMEOUT, OnDnsFailure, Progress, backoff, within};
use crate::redis::socket::{Connect, PushSender};
use crate::runtime::{KeptSleep, Runtime, lock, random_seed, timeout};

/// Runs one [`Follower`] for each sentinel, and the machine's timer, until the group has no
/// members.
pub(super) async fn follow<R: Connect>(runtime: &R, sentinels: &Sentinels, group: &Arc<Group>) {
    let settings = &Mutex::default();
    let mut followers = BTreeMap::new();
    let mut timer = KeptSleep::default();

    poll_fn(|cx| {
        group.register_task(cx.waker());
        if group.is_over() {
            return Poll::Ready(());
        }

        // The machine adds and drops sentinels.
        let wanted = followed_addresses(group);
        followers.retain(|key, _| wanted.iter().any(|(it, _)| it == key));
        for (key, peer) in wanted {
            let follower = Follower {
                runtime,
                sentinels,
                group,
                settings,
                key,
            };
            followers
                .entry(key)
                .or_insert_with(|| follower.run(peer).boxed());
        }

        followers.retain(|_, follower| follower.poll_unpin(cx).is_pending());
        poll_timeout(runtime, group, &mut timer, cx);
        Poll::Pending
    })
    .await;
}

/// Returns each key in the roster with its address. `None` stands for an address of the URL.
fn followed_addresses(group: &Group) -> Vec<(usize, Option<Peer>)> {
    let address = |sentinel: &Sentinel| (sentinel.key(), sentinel.discovered_as().cloned());
    group.read(|machine| machine.roster().iter().map(address).collect())
}

/// Updates the view if a timeout of the machine is due, and sets the timer for the next one.
fn poll_timeout(
    runtime: &impl Runtime,
    group: &Group,
    timer: &mut KeptSleep,
    cx: &mut Context<'_>,
) {
    // The machine names only timeouts after `now`, so one that is due must be handled first.
    let now = runtime.now();
    if timer.end().is_some_and(|due| due <= now) {
        group.refresh(now);
    }

    let next_timeout = group.read(|machine| machine.next_timeout(now));
    if poll_timer(runtime, timer, next_timeout, cx).is_ready() {
        // This wakes the task, whose next poll sets the timer again.
        group.refresh(runtime.now());
    }
}

/// Follows the sentinel at one address. It is polled after each input to the machine.
struct Follower<'a, R> {
    runtime: &'a R,
    sentinels: &'a Sentinels,
    group: &'a Arc<Group>,
    /// The settings and the login with which an address of the URL was last reached. Other
    /// sentinels get them too.
    settings: &'a Mutex<Option<Server>>,
    key: usize,
}

type Opened<R> = SentinelConnection<<R as Connect>::Connection>;

/// When an attempt to connect is expected to have succeeded.
#[derive(Clone, Copy)]
enum ExpectedOpen {
    /// When it has taken as long as the last connection to any sentinel.
    AfterUsualTime,
    /// At once: an attempt under another address may have been waiting for the same sentinel.
    AtOnce,
}

impl<R: Connect> Follower<'_, R> {
    /// Connects to the sentinel, asks it, and connects again after each failure. Never returns.
    ///
    /// `peer` is `None` for an address of the URL.
    async fn run(self, peer: Option<Peer>) {
        let runtime = self.runtime;

        // While an address of the URL is being dialled, it may lead to this very sentinel. If that
        // is silent, calls must not wait for it twice, so this attempt counts as slow sooner.
        let may_be_duplicate = peer.is_some() && self.group.read(|it| it.roster().is_asking_url());
        let expected = if may_be_duplicate {
            ExpectedOpen::AtOnce
        } else {
            ExpectedOpen::AfterUsualTime
        };

        // A delay before the first dial saves connections: a duplicate is dropped when the first
        // reports come, and a short process ends before it dials the sentinels that are reported as
        // down.
        let is_down = self.read_sentinel(Sentinel::has_failed) == Some(true);
        let mut delay = if may_be_duplicate || is_down {
            FIRST_REPORTS_TIMEOUT
        } else {
            Duration::ZERO
        };

        let mut failures = 0_u32;
        loop {
            let began = runtime.now();
            let open = async {
                timeout::sleep(runtime, delay).await;
                self.open(&self.server(peer.as_ref())?).await
            };
            let opened = self.report_if_slow(expected, open).await;

            let was_open = opened.is_ok();
            let cause = match opened {
                Ok(opened) => self.use_until_failure(opened).await,
                Err(cause) => cause,
            };
            debug!(
                target: log_target::SENTINEL_QUERIES,
                node = %self.group.name(), sentinel = self.key, %cause,
                "sentinel query failed"
            );

            // A pause of this process is no failure of the sentinel.
            if !was_open && self.was_paused_while_dialling(began) {
                continue;
            }
            delay = Duration::ZERO;

            // A connection that breaks soon after its dial counts as a failure, so that such dials
            // get a backoff too.
            let has_lasted = runtime.now().saturating_since(began) > QUERY_INTERVAL;
            failures = if was_open && has_lasted {
                0
            } else {
                failures.saturating_add(1)
            };

            // A failed dial is reported at once. One connection that breaks says nothing of its
            // sentinel, so that is reported only the second time in a row.
            if !was_open || failures > 1 {
                self.report_failure(cause);
                let random = random_seed(runtime).unwrap_or(u64::MAX);
                timeout::sleep(runtime, backoff::pause(failures, backoff::NEEDED, random)).await;
            }
        }
    }

    /// Returns whether an attempt to connect has timed out because this process was paused.
    ///
    /// Once the usual time to connect is known, [`Self::report_if_slow`] reports a silent sentinel
    /// long before [`DIAL_TIMEOUT`]. If it has not done so, it did not get to run.
    fn was_paused_while_dialling(&self, began: Instant) -> bool {
        if self.runtime.now().saturating_since(began) < DIAL_TIMEOUT {
            return false;
        }

        self.group.read(|machine| {
            let sentinel = machine.roster().get(self.key);
            let is_awaited = sentinel.is_some_and(|it| !it.has_failed());
            machine.open_time().is_some() && is_awaited
        })
    }

    /// Asks on a connection and on those that replace it.
    async fn use_until_failure(&self, mut opened: Opened<R>) -> Cause {
        loop {
            let next = {
                let ask = pin!(self.ask_until_replaced(&opened));
                let renew = pin!(self.reopen_when_old(&opened.server));
                match select(ask, renew).await {
                    Either::Left((result, _)) => result,
                    Either::Right((renewed, _)) => Ok(renewed),
                }
            };

            match next {
                Ok(next) => opened = next,
                Err(cause) => return cause,
            }
        }
    }

    /// Tries to open another connection about every [`MAX_CONNECTION_AGE`], until that succeeds.
    async fn reopen_when_old(&self, server: &Server) -> Opened<R> {
        loop {
            let random = random_seed(self.runtime).unwrap_or_default();
            let jitter = backoff::part_of(backoff::BACKGROUND, random);
            timeout::sleep(self.runtime, MAX_CONNECTION_AGE.saturating_sub(jitter)).await;

            if let Ok(next) = self.open(server).await {
                return next;
            }
        }
    }

    /// Waits until a report is overdue, and opens another connection.
    async fn reopen_when_overdue(&self, server: &Server) -> Result<Opened<R>, Cause> {
        let round_trip = self.read_sentinel(Sentinel::round_trip).unwrap_or_default();
        sleep_awake(self.runtime, REPORT_MARGIN + 2 * round_trip).await;

        self.report_if_slow(ExpectedOpen::AfterUsualTime, self.open(server))
            .await
    }

    /// Sends the queries that are due. If one has no reply in time, another connection is opened,
    /// and is returned if it is the first of the two that brings a report.
    async fn ask_until_replaced(&self, opened: &Opened<R>) -> Result<Opened<R>, Cause> {
        let Self {
            runtime,
            group,
            key,
            ..
        } = *self;
        let mut queries = FuturesUnordered::new();
        let mut replacement = None;
        let mut timer = KeptSleep::default();
        let mut min_round_trip = QUERY_INTERVAL;

        poll_fn(|cx| {
            loop {
                // Pass on the replies. Each shows that this connection needs no replacement.
                while let Poll::Ready(Some((asked_at, reply))) = queries.poll_next_unpin(cx) {
                    let reply = match reply {
                        Ok(reply) => reply,
                        Err(cause) => return Poll::Ready(Err(cause)),
                    };

                    let now = runtime.now();
                    group.input(now, |machine| machine.on_report(now, key, asked_at, reply));
                    replacement = None;
                    min_round_trip = min_round_trip.min(now.saturating_since(asked_at));
                }

                // While a reply is awaited, the time to a replacement runs.
                if !queries.is_empty() {
                    let reopen = replacement
                        .get_or_insert_with(|| self.reopen_when_overdue(&opened.server).boxed());
                    if let Poll::Ready(next) = reopen.poll_unpin(cx) {
                        return Poll::Ready(next);
                    }
                }

                // Wait until the next query is allowed and due.
                if queries.len() >= max_queries(min_round_trip) {
                    return Poll::Pending;
                }
                let due_at = group.read(|machine| machine.next_query(key, opened.is_subscribed));
                ready!(poll_timer(runtime, &mut timer, due_at, cx));

                let asked_at = runtime.now();
                let query = group.begin_query(asked_at, key);
                let reply = self.sentinels.ask(opened, query);
                queries.push(reply.map(move |reply| (asked_at, reply)));
            }
        })
        .await
    }

    /// Waits for an attempt to connect. If it takes [`OPEN_MARGIN`] longer than expected, reports
    /// the sentinel as failed, so that calls stop waiting for it. The attempt goes on.
    async fn report_if_slow<T>(&self, expected: ExpectedOpen, open: impl Future<Output = T>) -> T {
        let began = self.runtime.now();
        let report = async {
            let usual_time = self.usual_open_time().await;
            let expected_at = match expected {
                ExpectedOpen::AfterUsualTime => began.saturating_add(usual_time),
                ExpectedOpen::AtOnce => began,
            };
            timeout::sleep_until(self.runtime, expected_at).await;
            sleep_awake(self.runtime, OPEN_MARGIN).await;

            self.report_failure(no_report());
            pending().await
        };

        match select(pin!(open), pin!(report)).await {
            Either::Left((output, _)) | Either::Right((output, _)) => output,
        }
    }

    /// Waits until a connection to any sentinel has been opened, and returns how long that took.
    async fn usual_open_time(&self) -> Duration {
        // No waker is needed: each input to the machine wakes this task.
        poll_fn(|_| match self.group.read(SentinelMachine::open_time) {
            Some(open_time) => Poll::Ready(open_time),
            None => Poll::Pending,
        })
        .await
    }

    /// Opens a connection, and passes on its first report.
    async fn open(&self, server: &Server) -> Result<Opened<R>, Cause> {
        let Self {
            runtime,
            group,
            sentinels,
            key,
            ..
        } = *self;
        let pushes = &self.pushes();

        let attempt = |attempt: Attempt| async move {
            let attempt = attempt.for_server(OnDnsFailure::UseLastAddresses);
            let (opened, first) = sentinels.open(runtime, server, &attempt, pushes).await?;

            // If DNS fails, the last address of the name is dialled. That may belong to a sentinel
            // of another deployment.
            if let Some(dns_failure) = attempt.resolved().failure
                && !group.read(|machine| machine.roster().recognises(&first.reply))
            {
                return Err(dns_failure);
            }
            Ok((opened, first))
        };
        let (opened, first) = within(runtime, DIAL_TIMEOUT, &Progress::default(), attempt).await?;

        if self.url_server().is_some() {
            *lock(self.settings) = Some(opened.server.clone());
        }

        let now = runtime.now();
        let open_time = now.saturating_since(first.dialled_at);
        group.input(now, |machine| {
            machine.on_opened(key, first.asked_at, open_time);
            machine.on_report(now, key, first.asked_at, first.reply);
        });
        Ok(opened)
    }

    /// Returns the address and the settings with which this sentinel is dialled.
    fn server(&self, peer: Option<&Peer>) -> Result<Server, Cause> {
        let settings = lock(self.settings).clone();
        match (peer, settings) {
            (Some(peer), Some(settings)) => {
                settings.announced(&peer.host, peer.port, self.sentinels.hosts())
            }
            _ => self.url_server().cloned().ok_or_else(no_report),
        }
    }

    /// Returns the entry of this sentinel in the URL, if it has one.
    fn url_server(&self) -> Option<&Server> {
        self.sentinels.0.sentinels.get(self.key)
    }

    /// Returns the receiver of a connection's events. An event only causes a query, so no lease
    /// depends on it. With events, an idle node learns of a failover before its next query, and
    /// sends no calls to the old primary.
    fn pushes(&self) -> PushSender {
        let group = Arc::downgrade(self.group);
        let sentinels = self.sentinels.clone();
        let key = self.key;

        PushSender::new(move |message| {
            if let Some(group) = group.upgrade()
                && needs_query(&message, &sentinels.0.service)
            {
                group.on_event(key);
            }
        })
    }

    fn report_failure(&self, cause: Cause) {
        let now = self.runtime.now();
        self.group
            .input(now, |machine| machine.on_failure(self.key, cause));
    }

    /// Reads what is known of this sentinel, unless the roster has dropped it.
    fn read_sentinel<T>(&self, read: impl FnOnce(&Sentinel) -> T) -> Option<T> {
        self.group
            .read(|machine| machine.roster().get(self.key).map(read))
    }
}

/// Moves the timer to `deadline`, and returns `Ready` if that has come. `None` never comes.
fn poll_timer(
    runtime: &impl Runtime,
    timer: &mut KeptSleep,
    deadline: Option<Instant>,
    cx: &mut Context<'_>,
) -> Poll<()> {
    if let Some(end) = deadline
        && runtime.now() < end
    {
        return timer.poll_until(runtime, end, cx);
    }

    *timer = KeptSleep::default();
    deadline.map_or(Poll::Pending, |_| Poll::Ready(()))
}

/// Sleeps for `span` of the time in which this runtime runs its tasks.
///
/// After a pause of the process, a single timer would be due before the reply is read that came
/// long ago. Here a pause ends one step only, and the tasks that write and read run between the
/// steps.
async fn sleep_awake(runtime: &impl Runtime, span: Duration) {
    const STEPS: u32 = 8;
    for _ in 0..STEPS {
        timeout::sleep(runtime, span / STEPS).await;
    }
}

/// How much longer than two round trips a report may take before another connection is opened.
const REPORT_MARGIN: Duration = Duration::from_millis(100);

/// How much longer than usual a connection may take to open. With [`REPORT_MARGIN`], it leaves a
/// call some of its default timeout.
const OPEN_MARGIN: Duration = Duration::from_millis(250);

/// A connection is replaced after this time, because its address may lead to another sentinel by
/// then.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(30);
