//! A node whose connections come from a function of the user.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io, iter};

use redis::{Client, RedisError, RedisResult};
use redlock_core::Instant;

use crate::redis::socket::without_response_timeout;
use crate::redis::{Connect, Connection};
use crate::runtime::{NotRunning, Runtime};

/// A node that calls a function for each connection. Made by
/// [`Node::from_fn`](crate::Node::from_fn).
#[derive(Clone)]
pub struct FnNode<F> {
    pub(in crate::node) name: Arc<str>,
    pub(in crate::node) connect: F,
}

impl<F> fmt::Debug for FnNode<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FnNode")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// A runtime that connects through a function, whatever the address.
#[derive(Clone)]
pub(super) struct FnRuntime<R, F> {
    runtime: R,
    connect: F,
}

impl<R, F> FnRuntime<R, Arc<F>> {
    pub(super) fn new(runtime: R, connect: F) -> Self {
        let connect = Arc::new(connect);
        Self { runtime, connect }
    }
}

impl<R: Runtime, F: Send + Sync + 'static> Runtime for FnRuntime<R, Arc<F>> {
    fn now(&self) -> Instant {
        self.runtime.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        self.runtime.sleep_until(deadline)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        self.runtime.spawn(task)
    }

    fn fill_with_random(&self, bytes: &mut [u8]) -> Result<(), redlock_core::Error> {
        self.runtime.fill_with_random(bytes)
    }

    fn runs_on_caller(&self) -> bool {
        self.runtime.runs_on_caller()
    }

    fn callers_are_threads(&self) -> bool {
        self.runtime.callers_are_threads()
    }
}

impl<R, F, T, C> Connect for FnRuntime<R, Arc<F>>
where
    R: Runtime,
    F: Fn() -> T + Send + Sync + 'static,
    T: Future<Output = Result<C, BoxError>> + Send + 'static,
    C: Connection,
{
    type Connection = C;

    fn connect(&self, _: &Client) -> impl Future<Output = RedisResult<C>> + Send + 'static {
        let connecting = (self.connect)();
        async {
            let connection = connecting.await.map_err(|error| redis_error(&*error))?;
            Ok(without_response_timeout(connection))
        }
    }
}

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// Returns the error of the `redis` crate that a pool has wrapped, which tells a refusal from an
/// outage.
fn redis_error(error: &(dyn Error + 'static)) -> RedisError {
    let inner = iter::successors(Some(error), |&error| error.source())
        .find_map(|error| error.downcast_ref());
    inner
        .cloned()
        .unwrap_or_else(|| io::Error::other(error.to_string()).into())
}
