//! The driver's runtime traits for async-std.

use std::future::Future;

use redis::{Client, RedisResult};
use redlock_driver::{
    AdapterConnection, Connect, Instant, LookUp, NotRunning, PushSender, Route, Runtime,
    SuspendAwareClock, catch_panic, smol_io, system_look_up,
};

/// The async-std runtime, which starts by itself. So a lease can be acquired on any thread.
///
/// Its clock also counts the time for which the machine is suspended, as a Redis server does.
#[derive(Clone, Debug, Default)]
pub struct AsyncStd {
    clock: SuspendAwareClock,
}

impl Runtime for AsyncStd {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        smol_io::sleep_until(self, deadline)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        // Dropping the handle detaches the task.
        drop(async_std::task::spawn(catch_panic(task)));
        Ok(())
    }

    fn here(&self) -> Option<impl Eq + Send + Sync + 'static> {
        // The same runtime everywhere.
        Some(())
    }
}

impl Connect for AsyncStd {
    type Connection = AdapterConnection;

    fn connect(
        &self,
        client: &Client,
    ) -> impl Future<Output = RedisResult<Self::Connection>> + Send + 'static {
        smol_io::connect(self, client)
    }

    fn connect_listening(
        &self,
        client: &Client,
        pushes: PushSender,
    ) -> impl Future<Output = RedisResult<Option<Self::Connection>>> + Send + 'static {
        smol_io::connect_listening(self, client, pushes)
    }

    fn connect_via(
        &self,
        client: &Client,
        host: &str,
        pushes: Option<PushSender>,
    ) -> impl Future<Output = RedisResult<Option<Self::Connection>>> + Send + 'static {
        smol_io::connect_via(client, host, pushes)
    }

    fn look_up_host(&self, host: &str) -> Option<LookUp> {
        Some(system_look_up(host, 0))
    }

    fn connect_route(
        &self,
        client: &Client,
        route: Route,
    ) -> impl Future<Output = RedisResult<Self::Connection>> + Send + 'static {
        smol_io::connect_route(self.clone(), client.clone(), route, |stream| stream)
    }
}
