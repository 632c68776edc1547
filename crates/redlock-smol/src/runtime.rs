//! The driver's runtime traits for smol.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};

use redis::{Client, RedisResult};
use redlock_driver::{
    AdapterConnection, Connect, Instant, LookUp, NotRunning, PushSender, Route, Runtime,
    SuspendAwareClock, catch_panic, smol_io, system_look_up,
};

/// smol's global executor, which starts by itself. So a lease can be acquired on any thread.
///
/// Its clock also counts the time for which the machine is suspended, as a Redis server does.
#[derive(Clone, Debug, Default)]
pub struct Smol {
    clock: SuspendAwareClock,
}

impl Runtime for Smol {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        smol_io::sleep_until(self, deadline)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        // smol starts its threads with the first task. If it cannot, it panics, and tries again
        // with the next task.
        catch_unwind(AssertUnwindSafe(|| smol::spawn(catch_panic(task)).detach()))
            .map_err(|_| NotRunning)
    }

    fn here(&self) -> Option<impl Eq + Send + Sync + 'static> {
        // The same executor everywhere.
        Some(())
    }
}

impl Connect for Smol {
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
