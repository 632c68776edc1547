//! A caller on another thread can preempt the thread that wakes it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use redlock_tokio::{Config, Error, Lease, Manager, MemoryServer, Tokio};
use tokio::time::sleep;

/// Polls its calls within the first `wake`, and never after it.
struct PreemptingCaller(Mutex<BoxFuture<'static, Result<Lease, Error>>>);

impl PreemptingCaller {
    fn poll(&self, waker: &Waker) {
        let mut calls = self.0.lock().unwrap();
        let polled = calls.poll_unpin(&mut Context::from_waker(waker));
        assert!(polled.is_pending(), "{polled:?}");
    }
}

impl Wake for PreemptingCaller {
    fn wake(self: Arc<Self>) {
        self.poll(Waker::noop());
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_after_a_release_does_not_wait_for_the_thread_that_woke_it() {
    let server = MemoryServer::new(Tokio::default());
    server.set_reply_delay(Duration::from_millis(1));
    let manager = Manager::single(&server, Config::default()).unwrap();
    let lock = manager.lock("report");
    let lease = lock.acquire().await.unwrap();
    let first_token = server.get("report").unwrap();

    let calls = async move {
        lease.release().await?;
        lock.acquire().await
    };
    let caller = Arc::new(PreemptingCaller(Mutex::new(calls.boxed())));
    caller.poll(&Waker::from(Arc::clone(&caller)));
    sleep(Duration::from_millis(10)).await;

    let second_token = server.get("report").expect("the acquire is sent");
    assert_ne!(second_token, first_token);
}
