//! Asks a user's function for the current password or certificates, and keeps the last usable ones.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redlock_driver::{CONNECT_TIMEOUT, Cause, DIAL_TIMEOUT, Problem, io_cause};
use tracing::warn;

/// A password or certificates.
pub(crate) trait Secret: Clone {
    /// The problem if there is no usable value.
    const MISSING: Problem;

    /// Returns why the value is not usable, without quoting it.
    fn check(&self) -> Result<(), &'static str>;
}

/// A fixed value, a function that returns the current one, both, or neither.
pub(crate) struct Provider<T> {
    function: Option<Function<T>>,
    /// In a box, because a node has three providers, and is passed by value.
    last: Box<Mutex<Last<T>>>,
}

/// Panics of the function are caught, so a node stays unwind safe with one.
type Function<T> = Arc<AssertUnwindSafe<Box<dyn Fn() -> Provided<T> + Send + Sync>>>;
type Provided<T> = BoxFuture<'static, io::Result<T>>;

#[derive(Clone)]
struct Last<T> {
    usable: Option<T>,
    /// Why that value is still in use, if the function has failed since.
    failure: Option<Cause>,
}

impl<T: Secret> Provider<T> {
    /// Sets the value that is used until the function returns a usable one.
    pub(crate) fn set_value(&mut self, value: T) {
        let last = self.last.get_mut().unwrap_or_else(PoisonError::into_inner);
        last.usable = Some(value);
    }

    pub(crate) fn set_function<F>(&mut self, function: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let function = Box::new(move || function().boxed());
        self.function = Some(Arc::new(AssertUnwindSafe(function)));
    }

    pub(crate) fn is_set(&self) -> bool {
        self.function.is_some() || self.last().is_some()
    }

    /// Returns the last usable value.
    pub(crate) fn last(&self) -> Option<T> {
        self.lock().usable.clone()
    }

    /// Returns why the previous value is in use, if it is.
    pub(crate) fn failure(&self) -> Option<Cause> {
        self.lock().failure.clone()
    }

    /// Returns the current value, or the previous one if the function fails. Of several failures in
    /// a row, only the first is logged, with the name of `member`.
    pub(crate) async fn current(&self, member: &str) -> Result<Option<T>, Cause> {
        let Some(function) = &self.function else {
            return Ok(self.last());
        };

        let cause = match self.ask(function).await {
            Ok(value) => {
                *self.lock() = Last {
                    usable: Some(value.clone()),
                    failure: None,
                };
                return Ok(Some(value));
            }
            Err(reason) => T::MISSING.cause().and(format!(": {reason}")),
        };

        let Some(previous) = self.last() else {
            return Err(cause);
        };
        let last_failure = self.lock().failure.replace(cause.clone());
        if last_failure.is_none() {
            warn!(
                target: "redlock_etcd::provider", node = %member, %cause,
                "using the previous credentials or certificates until the new ones are usable"
            );
        }
        Ok(Some(previous))
    }

    async fn ask(&self, function: &Function<T>) -> Result<T, String> {
        // A function that hangs must leave time to connect with the previous value.
        let limit = match self.last() {
            Some(_) => CONNECT_TIMEOUT / 2,
            None => DIAL_TIMEOUT,
        };

        let call = AssertUnwindSafe(async { (function.0)().await }).catch_unwind();
        let value = tokio::time::timeout(limit, call)
            .await
            .map_err(|_| "the provider takes too long")?
            .map_err(|_| "the provider has panicked")?
            .map_err(|error| reason(&error))?;

        value.check()?;
        Ok(value)
    }

    fn lock(&self) -> MutexGuard<'_, Last<T>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Default for Provider<T> {
    fn default() -> Self {
        Self {
            function: None,
            last: Box::new(Mutex::new(Last {
                usable: None,
                failure: None,
            })),
        }
    }
}

impl<T: Secret> Clone for Provider<T> {
    fn clone(&self) -> Self {
        Self {
            function: self.function.clone(),
            last: Box::new(Mutex::new(self.lock().clone())),
        }
    }
}

/// Describes an error without its text, which may have a secret.
fn reason(error: &io::Error) -> String {
    match io_cause(error) {
        Some(shortage) => shortage.brief(),
        None => error.kind().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    impl Secret for u8 {
        const MISSING: Problem = Problem::NoCredentials;

        fn check(&self) -> Result<(), &'static str> {
            if *self == 0 { Err("damaged") } else { Ok(()) }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn previous_value_is_used_while_the_function_fails() {
        let failures: [fn() -> Provided<u8>; 4] = [
            || ready(Err(io::Error::other("secret"))).boxed(),
            || ready(Ok(0)).boxed(),
            || pending().boxed(),
            || panic!("secret"),
        ];

        for fail in failures {
            let mut provider = Provider::default();
            provider.set_function(fail);
            let cause = provider.current("a:1").await.unwrap_err();
            assert!(!cause.to_string().contains("secret"), "{cause}");

            for value in [1, 2] {
                provider.set_function(move || ready(Ok(value)));
                assert_eq!(provider.current("a:1").await, Ok(Some(value)));
                assert_eq!(provider.failure(), None);

                provider.set_function(fail);
                assert_eq!(provider.current("a:1").await, Ok(Some(value)));
                assert_eq!(provider.failure().as_ref(), Some(&cause));
            }
        }
    }
}
