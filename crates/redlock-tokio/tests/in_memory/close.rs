//! A manager that is closed in the middle of an acquire.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Waker};
use std::time::Duration;

use redlock_driver::{Instant, Manager, NotRunning, Runtime};
use redlock_tokio::{Config, Error, MemoryServer, Tokio};

fn poll_once(future: impl Future) {
    assert!(
        pin!(future)
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    );
}

/// Closes a manager at the first reading of the clock after its second lease was registered, as another thread could.
#[derive(Clone, Default)]
struct Closing(Tokio, Arc<Mutex<Option<Manager<Self>>>>);

impl Runtime for Closing {
    fn now(&self) -> Instant {
        // `stats` reads this clock too.
        let manager = self
            .1
            .try_lock()
            .ok()
            .and_then(|mut it| it.take_if(|manager| manager.stats().running == 2));
        if let Some(manager) = manager {
            poll_once(manager.close());
        }
        self.0.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send + 'static {
        self.0.sleep_until(deadline)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> Result<(), NotRunning> {
        self.0.spawn(task)
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_that_is_closed_before_its_first_command_says_closed() {
    let runtime = Closing::default();
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::single_on(runtime.clone(), server, Config::default()).unwrap();
    let _held = manager.lock("a").acquire().await.unwrap();
    *runtime.1.lock().unwrap() = Some(manager.clone());
    assert_eq!(
        manager.lock("a").acquire().await.unwrap_err(),
        Error::Closed
    );
}

#[tokio::test(start_paused = true)]
async fn lease_that_no_caller_got_keeps_no_span() {
    let server = MemoryServer::new(Tokio::default());
    let manager = Manager::<Tokio>::single(&server, Config::default()).unwrap();
    let lock = manager.lock("a").hold_at_least(Duration::from_secs(3_600));
    let mut acquire = pin!(lock.acquire());
    poll_once(&mut acquire);
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(manager.stats().acquired, 1);
    manager.close().await;
    assert_eq!(server.get("a"), None);
}
