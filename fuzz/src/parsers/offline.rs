//! A runtime without sockets, tasks and time, whose connections always give one reply.

use std::future::{pending, ready};

use redis::{Arg, Client, Cmd, RedisResult, Value};
use redlock_driver::{Connect, Connection, Instant, NotRunning, Runtime};

/// The runtime, and each of its connections.
#[derive(Clone)]
pub(super) struct Offline {
    /// The reply to `CLUSTER SLOTS`.
    pub(super) slots: Value,
    /// The reply to all other commands.
    pub(super) other: Value,
}

impl Offline {
    pub(super) const fn new(slots: Value) -> Self {
        Self {
            slots,
            other: Value::Okay,
        }
    }
}

impl Runtime for Offline {
    fn now(&self) -> Instant {
        Instant::EPOCH
    }

    fn sleep_until(&self, _: Instant) -> impl Future<Output = ()> + Send + 'static {
        pending()
    }

    fn spawn(&self, _: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        Ok(())
    }
}

impl Connect for Offline {
    type Connection = Self;

    fn connect(&self, _: &Client) -> impl Future<Output = RedisResult<Self>> + Send + 'static {
        ready(Ok(self.clone()))
    }
}

impl Connection for Offline {
    fn call(&self, command: Cmd) -> impl Future<Output = RedisResult<Value>> + Send + 'static {
        let asks_for_slots = matches!(command.args_iter().next(), Some(Arg::Simple(b"CLUSTER")));
        ready(Ok(if asks_for_slots {
            &self.slots
        } else {
            &self.other
        }
        .clone()))
    }
}
