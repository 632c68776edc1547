//! The one loop that repeats a failed call. [`RepeatRules`] decides whether and when.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use redlock_core::{Config, Error, Instant, NotAcquired, NotAcquiredReason};

use super::Lock;
use super::repeat_rules::{
    Decision, Evidence, Holders, MAX_FAILOVER_TIME, RepeatRules, Try, may_be_split,
};
use crate::api::holder::reader::HolderReader;
use crate::request::FailoverSign;
use crate::runtime::{BoxedStep, Runtime, random_seed, timeout};

/// A call of `acquire` for these locks.
pub(crate) struct Repeated<'a, R> {
    locks: &'a [Lock<R>],
    /// For how long it is repeated while nodes are only slow. Zero but in the CLI.
    stall_limit: Duration,
    repeat_for: RepeatFor,
}

/// The failures after which a call is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RepeatFor {
    /// All that [`RepeatRules`] knows.
    AllRules,
    /// Only those of an attempt that has met a failover which the sentinels report.
    ReportedFailover,
}

impl<'a, R: Runtime> Repeated<'a, R> {
    pub(crate) const fn new(locks: &'a [Lock<R>], stall_limit: Duration) -> Self {
        Self {
            locks,
            stall_limit,
            repeat_for: RepeatFor::AllRules,
        }
    }

    /// Makes a call of `try_acquire`, which must not take longer if the primary is only overloaded.
    pub(crate) const fn for_reported_failover(locks: &'a [Lock<R>]) -> Self {
        Self {
            locks,
            stall_limit: Duration::ZERO,
            repeat_for: RepeatFor::ReportedFailover,
        }
    }

    /// Makes tries until one succeeds or its failure stands. `error_of` finds the error of a lock in
    /// that of the call, and `contended` the locks whose vote may have been split.
    pub(crate) async fn run<T, E, F: Future<Output = Result<T, E>>>(
        self,
        error_of: fn(&mut E) -> &mut Error,
        contended: impl Fn(&E) -> &'a [Lock<R>],
        make_try: impl Fn(Try) -> F,
    ) -> Result<T, E> {
        let configs = self.locks.iter().filter_map(|lock| lock.config().ok());
        let hold = configs.filter_map(Config::hold_at_least).min();

        // Other calls are spared this reading of the clock.
        let has_deadline = hold.is_some() || !self.stall_limit.is_zero();
        let begun = match self.locks.first() {
            Some(first) if has_deadline => first.runtime().now(),
            _ => Instant::EPOCH,
        };

        let mut failed = match make_try(Try::First).await {
            Ok(acquired) => return Ok(acquired),
            Err(failed) => failed,
        };

        let mut rules = RepeatRules::new(begun, hold, self.stall_limit);
        loop {
            let contended = contended(&failed);
            let Error::NotAcquired(failure) = error_of(&mut failed) else {
                return Err(failed);
            };
            let Some((next, deadline)) = self.wait_for_next(&mut rules, failure, contended).await
            else {
                return Err(failed);
            };

            // In a box, so that this rare case does not enlarge the future of each call.
            let repetition = Box::pin(make_try(next));
            let result = match (deadline, self.locks.first()) {
                (Some(deadline), Some(first)) => {
                    timeout::timeout_in_task(first.runtime(), deadline, repetition).await
                }
                _ => Some(repetition.await),
            };

            match result {
                Some(Ok(acquired)) => return Ok(acquired),
                Some(Err(again)) => failed = again,
                // At the deadline, the previous failure stands.
                None => {}
            }
        }
    }

    /// Waits until the next try is due, and returns it with its deadline. `None` if there is none.
    #[inline(never)]
    fn wait_for_next<'b>(
        &'b self,
        rules: &'b mut RepeatRules,
        failure: &'b mut NotAcquired,
        contended: &'b [Lock<R>],
    ) -> BoxedStep<'b, Option<(Try, Option<Instant>)>> {
        Box::pin(async move {
            let first = contended.first().or_else(|| self.locks.first())?;
            let config = first.config().ok()?;
            let runtime = self.locks.first()?.runtime();

            let needs_report = self.repeat_for == RepeatFor::ReportedFailover;
            if needs_report
                && failover_sign(first, config.operation_timeout()) != FailoverSign::Reported
            {
                return None;
            }

            let asked_at = runtime.now();
            let must_read = !contended.is_empty() && may_be_split(failure);
            let holders = if must_read {
                read_holders(contended).await
            } else {
                Holders::Found
            };

            let evidence = Evidence {
                holders,
                asked_at,
                had_failover: self.locks.iter().any(had_failover),
                seed: if must_read {
                    random_seed(runtime).ok()?
                } else {
                    0
                },
            };
            match rules.decide(runtime.now(), config, failure, evidence) {
                Decision::Fail => None,
                Decision::FailAsSplit => {
                    failure.reason = NotAcquiredReason::SplitVote;
                    None
                }
                Decision::Repeat { next, at, deadline } => {
                    timeout::sleep_in_task(runtime, at).await.ok()?;
                    Some((next, deadline))
                }
            }
        })
    }
}

/// Finds out whether each of these locks has a holder.
async fn read_holders<R: Runtime>(locks: &[Lock<R>]) -> Holders {
    let mut reads: FuturesUnordered<_> = locks.iter().map(read_holder).collect();

    let mut holders = Holders::Found;
    while let Some(read) = reads.next().await {
        match read {
            Holders::None => return read,
            Holders::Unknown => holders = read,
            Holders::Found => {}
        }
    }
    holders
}

/// Finds out whether any resource of a lock has a holder.
async fn read_holder<R: Runtime>(lock: &Lock<R>) -> Holders {
    let Ok(spec) = &lock.spec else {
        return Holders::Found;
    };

    let mut reads = FuturesUnordered::new();
    for key in spec.resources() {
        let reader = HolderReader {
            context: Arc::clone(lock.acquirer.context()),
            defaults: spec.clone(),
            key: Arc::clone(key),
        };
        reads.push(reader.in_task(async |reader| reader.read().await));
    }

    let mut holders = Holders::None;
    while let Some(read) = reads.next().await {
        match read {
            Ok(None) => {}
            Err(Error::HolderUnknown(_)) => holders = Holders::Unknown,
            Ok(Some(_)) | Err(_) => return Holders::Found,
        }
    }
    holders
}

/// Returns whether a failover at the nodes of this lock can explain the failure of the last attempt.
fn had_failover<R: Runtime>(lock: &Lock<R>) -> bool {
    // That attempt may have begun one timeout ago.
    let span = match lock.config() {
        Ok(config) if config.replicas() > 0 => MAX_FAILOVER_TIME.max(config.operation_timeout()),
        Ok(config) => config.operation_timeout(),
        Err(_) => return false,
    };

    failover_sign(lock, span) != FailoverSign::None
}

/// Returns the most certain sign of a failover at the nodes of this lock within the last `span`.
fn failover_sign<R: Runtime>(lock: &Lock<R>, span: Duration) -> FailoverSign {
    let nodes = lock.acquirer.context().nodes.iter();
    let signs = nodes.map(|node| node.failover_sign(span));
    signs.max().unwrap_or(FailoverSign::None)
}
