//! The back end of a [`Transport`] that the user has implemented.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream as _};
use redlock_core::{Cause, CommandExtras, Problem};

use super::tasks::{Destination, RequestTasks, Target};
use super::{BackendOptions, ReplyFuture, Services};
use crate::node::transport::Transport;
use crate::request::{KeyState, KeyWatch, Request, ValueDigest};

/// Passes commands to a user's transport.
pub(in crate::node) struct UserTransport<T> {
    transport: Arc<T>,
}

impl<T: Transport> UserTransport<T> {
    pub(in crate::node) fn backend(transport: Arc<T>, options: &BackendOptions) -> RequestTasks {
        let destination = if transport.is_etcd() {
            Destination::Etcd
        } else {
            Destination::OtherTransport
        };
        RequestTasks::new(Box::new(Self { transport }), destination, options)
    }
}

impl<T: Transport> Target for UserTransport<T> {
    /// Calls the method of the transport that is meant for this request.
    fn start(&self, request: &Request) -> ReplyFuture {
        if request.is_read() {
            return Box::pin(self.transport.read_key(&request.key, request.deadline));
        }

        let (command, extras) = request.to_command();
        if let Some(holder) = request.holder() {
            return Box::pin(self.transport.send_labelled(
                &command,
                &extras,
                request.delayed(),
                holder,
            ));
        }

        // A transport without delayed releases gets the command as an extension.
        if let Some(release) = request.delayed()
            && let Some(reply) = self
                .transport
                .send_delayed_release(&command, &extras, release)
        {
            return Box::pin(reply);
        }

        if extras == CommandExtras::default() {
            Box::pin(self.transport.send(&command))
        } else {
            Box::pin(self.transport.send_with_extras(&command, &extras))
        }
    }
}

impl<T: Transport> Services for UserTransport<T> {
    fn provider_failure(&self, problem: Problem) -> Option<Cause> {
        self.transport.provider_failure(problem)
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        Some(Box::new(StreamWatch(Box::pin(self.transport.watch(key)?))))
    }

    fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        Some(Box::pin(self.transport.join_line(key)?))
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        Box::pin(self.transport.check())
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.transport.cleaned_up())
    }

    fn close(&self) {
        self.transport.close();
    }
}

/// Turns the values of a key into its states.
struct StreamWatch(BoxStream<'static, Option<Vec<u8>>>);

impl KeyWatch for StreamWatch {
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        Pin::new(&mut self.0)
            .poll_next(cx)
            .map(|value| match value {
                Some(Some(value)) => KeyState::Held(ValueDigest::of(&value)),
                Some(None) => KeyState::Free,
                None => KeyState::Ended,
            })
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::future::Future;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures_util::stream::{Stream, unfold};
    use redlock_core::{
        CauseKind, Command, Config, ConfigBuilder, ConfigError, Error, Fault, Reply,
    };

    use super::*;
    use crate::api::manager::Manager;
    use crate::api::verify::{FindingKind, Severity};
    use crate::node::{MemoryServer, Node};
    use crate::redis::testing::FakeServer;

    /// A transport to a server in memory, which reports changes and numbers each acquire.
    #[derive(Clone)]
    struct Mock {
        server: MemoryServer,
        runtime: FakeServer,
        offers_more: bool,
        problem: Option<Cause>,
        closed: Arc<AtomicUsize>,
    }

    impl Mock {
        fn new() -> Self {
            let runtime = FakeServer::new([]);
            let server = MemoryServer::new(runtime.clone());
            Self {
                server,
                runtime,
                offers_more: true,
                problem: None,
                closed: Arc::default(),
            }
        }

        fn manager(&self, config: ConfigBuilder) -> Result<Manager<FakeServer>, ConfigError> {
            Manager::single_on(
                self.runtime.clone(),
                Node::transport("mock", self.clone()),
                config.build()?,
            )
        }
    }

    impl Transport for Mock {
        fn send(
            &self,
            command: &Command,
        ) -> impl Future<Output = Result<Reply, Fault>> + Send + 'static {
            self.server.send(&self.runtime, &command.clone().into())
        }

        fn watch(
            &self,
            key: &Arc<str>,
        ) -> Option<impl Stream<Item = Option<Vec<u8>>> + Send + 'static> {
            let server = self.server.clone();
            let key = Arc::clone(key);
            let changes = unfold(None, move |last| {
                let server = server.clone();
                let key = Arc::clone(&key);
                async move {
                    loop {
                        let value = server.get(&key).map(String::into_bytes);
                        if last.as_ref() != Some(&value) {
                            return Some((value.clone(), Some(value)));
                        }
                        tokio::time::sleep(Duration::from_millis(1)).await;
                    }
                }
            });
            self.offers_more.then_some(changes)
        }

        fn always_fences(&self) -> bool {
            self.offers_more
        }

        fn never_forgets(&self) -> bool {
            self.offers_more
        }

        fn min_ttl(&self) -> Duration {
            if self.offers_more {
                Duration::from_secs(60)
            } else {
                Duration::ZERO
            }
        }

        fn check(&self) -> impl Future<Output = Result<(), Cause>> + Send + 'static {
            std::future::ready(self.problem.clone().map_or(Ok(()), Err))
        }

        fn close(&self) {
            self.closed.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Settings with a retry delay of an hour.
    fn rare_retries() -> ConfigBuilder {
        Config::builder().retry_delay(Duration::from_secs(3_600))
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_caller_is_woken_by_the_transport() {
        let mock = Mock::new();
        let holder = mock.manager(rare_retries()).unwrap();
        let waiter = mock.manager(rare_retries()).unwrap();
        let lease = holder.lock("r").acquire().await.unwrap();
        let waits = tokio::spawn(async move {
            waiter
                .lock("r")
                .acquire_within(Duration::from_secs(86_400))
                .await
        });
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(!waits.is_finished());
        let start = tokio::time::Instant::now();
        lease.release().await.unwrap();
        drop(waits.await.unwrap().unwrap());
        assert!(
            start.elapsed() < Duration::from_millis(10),
            "{:?}",
            start.elapsed()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn each_lease_has_a_fencing_token_without_a_counter() {
        let mock = Mock::new();
        let manager = mock.manager(Config::builder()).unwrap();
        let mut last = None;
        let plain = manager.lock("r");
        for lock in [
            plain.clone(),
            plain.clone().ttl(Duration::from_secs(5)),
            plain.fencing("counter"),
        ] {
            // The counter of the mock belongs to its name, so the first two locks share one.
            let lease = lock.acquire().await.unwrap();
            let token = lease.fencing_token();
            assert!(token.is_some());
            last = last.max(token);
            lease.release().await.unwrap();
        }
        assert_eq!(last.map(redlock_core::FencingToken::get), Some(2));

        // Numbers that follow the clock are proposed, which this transport does not support.
        let by_clock = mock
            .manager(Config::builder().fencing_by_clock(true))
            .unwrap()
            .lock("r");
        assert_eq!(by_clock.acquire().await.unwrap().fencing_token(), None);
        let refused = by_clock.fencing("counter").acquire().await;
        assert_matches!(refused, Err(Error::FencingUnsupported(_)));
    }

    #[tokio::test(start_paused = true)]
    async fn restart_guard_is_accepted_if_nothing_is_forgotten() {
        let guarded = || Config::builder().restart_guard(Duration::from_secs(60));
        let mut mock = Mock::new();
        let manager = mock.manager(guarded()).unwrap();
        manager
            .lock("r")
            .acquire()
            .await
            .unwrap()
            .release()
            .await
            .unwrap();
        mock.offers_more = false;
        let refused = mock.manager(guarded()).unwrap_err();
        assert_eq!(
            refused,
            ConfigError::RestartGuardUnsupported {
                node: "mock".into()
            }
        );
    }

    #[tokio::test(start_paused = true)]
    async fn transport_is_checked_and_closed() {
        let mut mock = Mock::new();
        mock.problem = Some(Cause::new(CauseKind::UnexpectedReply));
        let manager = mock.manager(Config::builder()).unwrap();
        let report = manager.verify(Duration::from_secs(5)).await.unwrap();
        let [check, ttl] = &report.findings[..] else {
            panic!("{report:?}")
        };
        assert_matches!(check.kind, FindingKind::CheckFailed { .. }, "{check}");
        assert_matches!(ttl.kind, FindingKind::ShortTtl { .. }, "{ttl}");
        assert_eq!(report.worst(), Some(Severity::Warning));

        assert_eq!(mock.closed.load(Ordering::Relaxed), 0);
        manager.close().await;
        assert_eq!(mock.closed.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn transport_that_only_sends_has_no_extras() {
        let mut mock = Mock::new();
        mock.offers_more = false;
        let manager = mock.manager(Config::builder()).unwrap();
        assert_eq!(
            manager.lock("r").acquire().await.unwrap().fencing_token(),
            None
        );
        assert_eq!(
            manager
                .verify(Duration::from_secs(5))
                .await
                .unwrap()
                .findings,
            []
        );
    }
}
