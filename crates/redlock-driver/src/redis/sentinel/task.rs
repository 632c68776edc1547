//! The task of a group: keeps a connection to each sentinel, and passes its reports to the machine.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use redlock_core::{Cause, Instant};
use tracing::debug;

use super::Sentinels;
use super::group::Group;
use super::queries::{SentinelConnection, is_news};
use super::rules::Peer;
use super::rules::primary::{FIRST_REPORTS, INTERVAL, SentinelMachine};
use super::rules::roster::no_report;
use super::rules::schedule::most_queries;
use crate::log_target;
use crate::redis::connect::server::Server;
use crate::redis::connect::{Attempt, DIAL_TIMEOUT, Progress, backoff, within};
use crate::redis::socket::{Connect, PushSender};
use crate::runtime::{Runtime, lock, random_seed, timeout};

/// Follows all sentinels until the group has no members.
pub(super) async fn follow<R: Connect>(runtime: &R, sentinels: &Sentinels, group: &Arc<Group>) {
    let settings = &Mutex::default();
    let (mut followers, mut timer) = (
        Vec::<(usize, BoxFuture<'_, ()>)>::new(),
        MovableSleep::default(),
    );
    poll_fn(|cx| {
        group.task.register(cx.waker());
        if group.is_over() {
            return Poll::Ready(());
        }
        let roster: Vec<_> = group.with(|it| {
            it.roster
                .sentinels
                .iter()
                .map(|it| (it.key, it.found.clone()))
                .collect()
        });
        followers.retain(|(key, _)| roster.iter().any(|it| it.0 == *key));
        for (key, found) in roster {
            if followers.iter().all(|it| it.0 != key) {
                followers.push((
                    key,
                    Follower {
                        runtime,
                        sentinels,
                        group,
                        settings,
                        key,
                    }
                    .run(found)
                    .boxed(),
                ));
            }
        }
        followers.retain_mut(|(_, follower)| follower.poll_unpin(cx).is_pending());
        // The time is read before the machine is asked, so that a timeout between the two is not skipped.
        let (now, due) = (runtime.now(), timer.deadline());
        if due.is_some_and(|due| due <= now) {
            group.input(now, |_| ());
        }
        if timer
            .poll(runtime, group.with(|machine| machine.next_timeout(now)), cx)
            .is_ready()
        {
            group.input(runtime.now(), |_| ());
        }
        Poll::Pending
    })
    .await;
}

/// Follows the sentinel at one address. It is polled after each input to the machine.
struct Follower<'a, R> {
    runtime: &'a R,
    sentinels: &'a Sentinels,
    group: &'a Arc<Group>,
    /// The settings and the login with which an address of the URL was last reached. Other sentinels get them too.
    settings: &'a Mutex<Option<Server>>,
    key: usize,
}

type Opened<R> = SentinelConnection<<R as Connect>::Connection>;

impl<R: Connect> Follower<'_, R> {
    async fn run(self, found: Option<Peer>) {
        let (runtime, mut failures) = (self.runtime, 0_u32);
        // An address of the URL may be about to lead to the same sentinel. If that is silent, both fail together.
        let is_doubtful =
            found.is_some() && self.group.with(|machine| machine.roster.is_asking_url());
        // A short process ends before it dials the sentinels that are reported as down.
        let is_down = self.group.with(|it| {
            it.roster
                .get(self.key)
                .is_some_and(|it| it.failure.is_some())
        });
        let mut delay = if is_doubtful || is_down {
            FIRST_REPORTS
        } else {
            Duration::ZERO
        };
        loop {
            let began = runtime.now();
            let open = async {
                timeout::sleep(runtime, delay).await;
                self.open(&self.server(found.as_ref())?).await
            };
            let (cause, was_open) = match self.or_report(!is_doubtful, open).await {
                Ok(opened) => (self.use_until_failure(opened).await, true),
                Err(cause) => (cause, false),
            };
            debug!(
                target: log_target::SENTINEL_QUERIES, node = %self.group.name, sentinel = self.key, %cause,
                "sentinel query failed"
            );
            // A silent sentinel counts as failed long before this limit. If it is still awaited at the limit, this process was
            // paused during the attempt.
            let is_awaited = |it: &mut SentinelMachine| {
                it.open_time.is_some()
                    && it
                        .roster
                        .get(self.key)
                        .is_some_and(|it| it.failure.is_none())
            };
            if !was_open
                && runtime.now().saturating_since(began) >= DIAL_TIMEOUT
                && self.group.with(is_awaited)
            {
                continue;
            }
            let has_lasted = runtime.now().saturating_since(began) > INTERVAL;
            (failures, delay) = (
                if was_open && has_lasted {
                    0
                } else {
                    failures.saturating_add(1)
                },
                Duration::ZERO,
            );
            // A connection that breaks says nothing of its sentinel, so calls wait for the next one.
            if !was_open || failures > 1 {
                self.group
                    .input(runtime.now(), |machine| machine.on_failure(self.key, cause));
                let random = random_seed(runtime).unwrap_or(u64::MAX);
                timeout::sleep(runtime, backoff::pause(failures, backoff::NEEDED, random)).await;
            }
        }
    }

    /// Asks on a connection and on those that replace it.
    async fn use_until_failure(&self, mut opened: Opened<R>) -> Cause {
        loop {
            let renew = async {
                loop {
                    let random = random_seed(self.runtime).unwrap_or_default();
                    let jitter = backoff::pause(u32::MAX, backoff::BACKGROUND, random);
                    timeout::sleep(self.runtime, LIFETIME.saturating_sub(jitter)).await;
                    if let Ok(next) = self.open(&opened.server).await {
                        return Ok(next);
                    }
                }
            };
            let next = select(pin!(self.ask_until_replaced(&opened)), pin!(renew))
                .await
                .factor_first()
                .0;
            match next {
                Ok(next) => opened = next,
                Err(cause) => return cause,
            }
        }
    }

    /// Sends the queries that are due. If one has no reply in time, another connection is opened, and the first of the two
    /// that brings a report is kept.
    async fn ask_until_replaced(&self, opened: &Opened<R>) -> Result<Opened<R>, Cause> {
        let Self {
            runtime,
            group,
            key,
            ..
        } = *self;
        let replace = || async {
            let round_trip = group
                .with(|it| it.roster.get(key).map(|it| it.round_trip))
                .unwrap_or_default();
            sleep_awake(runtime, LEAD + 2 * round_trip).await;
            self.or_report(true, self.open(&opened.server)).await
        };
        let (mut queries, mut replacement, mut timer) =
            (FuturesUnordered::new(), None, MovableSleep::default());
        let mut round_trip = INTERVAL;
        poll_fn(|cx| {
            loop {
                while let Poll::Ready(Some((asked_at, reply))) = queries.poll_next_unpin(cx) {
                    let (now, reply) = match reply {
                        Ok(reply) => (runtime.now(), reply),
                        Err(cause) => return Poll::Ready(Err(cause)),
                    };
                    group.input(now, |machine| machine.on_report(now, key, asked_at, reply));
                    (replacement, round_trip) =
                        (None, round_trip.min(now.saturating_since(asked_at)));
                }
                if !queries.is_empty()
                    && let Poll::Ready(next) = replacement
                        .get_or_insert_with(|| replace().boxed())
                        .poll_unpin(cx)
                {
                    return Poll::Ready(next);
                }
                if queries.len() >= most_queries(round_trip) {
                    return Poll::Pending;
                }
                ready!(timer.poll(
                    runtime,
                    group.with(|it| it.next_query(key, opened.is_subscribed)),
                    cx
                ));
                let now = runtime.now();
                let query = group.with(|machine| machine.begin_query(now, key));
                queries.push(
                    self.sentinels
                        .ask(opened, query)
                        .map(move |reply| (now, reply)),
                );
            }
        })
        .await
    }

    /// Waits for an attempt to connect, and reports the sentinel as failed if it takes [`PATIENCE`] longer than the last attempt to
    /// any sentinel. The attempt goes on. Without `is_own_start` it counts from the end of that last attempt.
    async fn or_report<T>(&self, is_own_start: bool, open: impl Future<Output = T>) -> T {
        let began = self.runtime.now();
        let report = async {
            let usual = poll_fn(|_| {
                self.group
                    .with(|it| it.open_time)
                    .map_or(Poll::Pending, Poll::Ready)
            })
            .await;
            timeout::sleep_until(
                self.runtime,
                began.saturating_add(usual * u32::from(is_own_start)),
            )
            .await;
            sleep_awake(self.runtime, PATIENCE).await;
            self.group.input(self.runtime.now(), |machine| {
                machine.on_failure(self.key, no_report())
            });
            pending().await
        };
        match select(pin!(open), pin!(report)).await {
            Either::Left((output, _)) | Either::Right((output, _)) => output,
        }
    }

    /// Opens a connection, and passes on its first report.
    async fn open(&self, server: &Server) -> Result<Opened<R>, Cause> {
        let (
            &Self {
                runtime,
                group,
                key,
                ..
            },
            pushes,
        ) = (self, &self.pushes());
        let attempt = |attempt: Attempt| async move {
            let attempt = attempt.with_fallback(true);
            let (opened, first) = self
                .sentinels
                .open(runtime, server, &attempt, pushes)
                .await?;
            match attempt.resolved().failure {
                // The last address of a name may belong to a sentinel of another deployment by now.
                Some(cause) if !group.with(|it| it.roster.recognises(&first.reply)) => Err(cause),
                _ => Ok((opened, first)),
            }
        };
        let (opened, first) = within(runtime, DIAL_TIMEOUT, &Progress::default(), attempt).await?;
        if key < self.sentinels.0.sentinels.len() {
            *lock(self.settings) = Some(opened.server.clone());
        }
        let now = runtime.now();
        group.input(now, |machine| {
            machine.open_time = Some(now.saturating_since(first.dialled_at));
            machine
                .roster
                .get_mut(key)
                .into_iter()
                .for_each(|it| it.schedule.on_opened(first.asked_at));
            machine.on_report(now, key, first.asked_at, first.reply);
        });
        Ok(opened)
    }

    fn server(&self, found: Option<&Peer>) -> Result<Server, Cause> {
        let settings = lock(self.settings).clone();
        match found.zip(settings) {
            Some((peer, settings)) => {
                settings.announced(&peer.host, peer.port, self.sentinels.hosts())
            }
            None => self
                .sentinels
                .0
                .sentinels
                .get(self.key)
                .cloned()
                .ok_or_else(no_report),
        }
    }

    /// Returns the receiver of a connection's events. An event only causes a query, so no lease depends on it. With
    /// events, an idle node learns of a failover before its next query, and sends no calls to the old primary.
    fn pushes(&self) -> PushSender {
        let (group, sentinels, key) =
            (Arc::downgrade(self.group), self.sentinels.clone(), self.key);
        PushSender::new(move |message| {
            if let Some(group) = group
                .upgrade()
                .filter(|_| is_news(&message, &sentinels.0.service))
            {
                group.with(|it| {
                    it.roster
                        .get_mut(key)
                        .map(|it| it.schedule.ask_at(Instant::EPOCH))
                });
                group.task.wake();
            }
        })
    }
}

/// A sleep whose deadline may change.
#[derive(Default)]
struct MovableSleep<'a>(Option<(Instant, BoxFuture<'a, ()>)>);

impl<'a> MovableSleep<'a> {
    fn deadline(&self) -> Option<Instant> {
        self.0.as_ref().map(|(deadline, _)| *deadline)
    }

    fn poll(
        &mut self,
        runtime: &'a impl Runtime,
        deadline: Option<Instant>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        if self.deadline() != deadline {
            self.0 = deadline
                .map(|deadline| (deadline, timeout::sleep_until(runtime, deadline).boxed()));
        }
        let Some((deadline, sleep)) = &mut self.0 else {
            return Poll::Pending;
        };
        if runtime.now() < *deadline {
            ready!(sleep.poll_unpin(cx));
        }
        self.0 = None;
        Poll::Ready(())
    }
}

/// Sleeps for `span` of the time in which this runtime runs its tasks.
///
/// After a pause of the process, a single timer would be due before the reply is read that came long ago. Here a pause ends
/// one step only, and the tasks that write and read run between the steps.
async fn sleep_awake(runtime: &impl Runtime, span: Duration) {
    const STEPS: u32 = 8;
    for _ in 0..STEPS {
        timeout::sleep(runtime, span / STEPS).await;
    }
}

/// How much longer than two round trips a report may take before another connection is opened.
const LEAD: Duration = Duration::from_millis(100);

/// How much longer than usual a connection may take to open. With [`LEAD`], it leaves a call some of its default timeout.
const PATIENCE: Duration = Duration::from_millis(250);

/// A connection is replaced after this time, because its address may lead to another sentinel by then.
const LIFETIME: Duration = Duration::from_secs(30);
