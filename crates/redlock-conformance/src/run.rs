//! A single check, and how it is run.

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use redlock_driver::Runtime;

use super::outcome::{Failure, Outcome};
use super::{Report, Violation, watchdog};

/// A check of one thing that a runtime must do.
pub struct Check<R> {
    name: &'static str,
    demand: &'static str,
    run: Box<dyn Fn(R) -> Try + Send + Sync>,
}

type Try = Pin<Box<dyn Future<Output = Outcome> + Send>>;

impl<R: Runtime> Check<R> {
    /// Creates a check. `run` makes one try, and `demand` is the rule that a violation quotes.
    pub(crate) fn new<F>(
        name: &'static str,
        demand: &'static str,
        run: impl Fn(R) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self {
            name,
            demand,
            run: Box::new(move |runtime| Box::pin(run(runtime))),
        }
    }

    /// The unique name of the check. It is the same for all runtimes.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// What the runtime must do, in words.
    #[must_use]
    pub const fn demand(&self) -> &'static str {
        self.demand
    }

    /// Runs this check alone. It may rely on the earlier checks in the list.
    ///
    /// # Errors
    /// A [`Violation`] with the name of this check.
    ///
    /// # Cancel safety
    /// As for [`check`](super::check).
    pub async fn run(&self, runtime: R) -> Result<(), Violation> {
        self.run_within(LIMIT, runtime).await.map(|_| ())
    }

    /// Runs the check with `limit` for each try, and tries again after a failure that a busy
    /// machine may have caused. Returns whether the check was repeated.
    pub(crate) async fn run_within(&self, limit: Duration, runtime: R) -> Result<bool, Violation> {
        let mut tries = 0;
        loop {
            tries += 1;
            match self.try_once(limit, runtime.clone()).await {
                Ok(()) => return Ok(tries > 1),
                Err(failure) if failure.certain || tries == TRIES => {
                    return Err(Violation {
                        check: self.name,
                        seen: failure.seen,
                        demand: self.demand,
                    });
                }
                Err(_) => {}
            }
        }
    }

    /// Makes one try. A panic, or taking longer than `limit`, is a certain failure.
    async fn try_once(&self, limit: Duration, runtime: R) -> Outcome {
        // No state of a check is used after its end, so a panic cannot leave a broken state.
        let outcome = AssertUnwindSafe(async { (self.run)(runtime).await }).catch_unwind();
        match watchdog::within(limit, outcome).await {
            Some(Ok(outcome)) => outcome,
            Some(Err(payload)) => Err(Failure::certain(format_args!(
                "panicked: {}",
                text_of(&*payload)
            ))),
            None => Err(Failure::certain(format_args!(
                "it made no progress for {limit:?}"
            ))),
        }
    }
}

/// Runs the checks until one fails. `limit` is the real time that each may take.
pub(crate) async fn run_all<R: Runtime>(
    checks: Vec<Check<R>>,
    limit: Duration,
    runtime: R,
) -> Result<Report, Violation> {
    let mut report = Report::default();
    for check in checks {
        let repeated = check.run_within(limit, runtime.clone()).await?;
        report.enter(check.name, repeated);
    }
    Ok(report)
}

fn text_of(payload: &(dyn Any + Send)) -> &str {
    let text = payload.downcast_ref::<&str>().copied();
    text.or_else(|| payload.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("with no text")
}

impl<R> fmt::Debug for Check<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Check")
            .field("name", &self.name)
            .field("demand", &self.demand)
            .finish_non_exhaustive()
    }
}

/// The real time that one try of a check may take. None needs a tenth of it.
pub(crate) const LIMIT: Duration = Duration::from_secs(10);

/// How often a check is tried if a busy machine may have caused its failure. On a machine with
/// eight times as much to do as it can, a check may fail every other time.
pub(crate) const TRIES: u32 = 10;
