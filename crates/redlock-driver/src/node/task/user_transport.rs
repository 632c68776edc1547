//! A node behind a [`Transport`] that the user has implemented.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream as _};
use redlock_core::{Cause, CommandExtras, Fault, Reply};

use super::FutureNode;
use crate::transport::{KeyState, KeyWatch, NodeFeatures, Request, Transport, ValueDigest};

/// Passes commands to a user's transport.
pub(in crate::node) struct UserTransport<T>(Arc<T>);

impl<T> UserTransport<T> {
    pub(in crate::node) fn new(transport: T) -> Self {
        Self(Arc::new(transport))
    }
}

impl<T: Transport> FutureNode for UserTransport<T> {
    fn send(&self, request: &Request) -> BoxFuture<'static, Result<Reply, Fault>> {
        if request.is_read() {
            return Box::pin(self.0.read_key(&request.key, request.deadline));
        }
        let (command, extras) = request.to_command();
        if let Some(holder) = request.holder() {
            return Box::pin(self.0.send_labelled(&command, &extras, request.delayed(), holder));
        }
        match request.delayed().and_then(|release| self.0.send_delayed_release(&command, &extras, release)) {
            Some(reply) => Box::pin(reply),
            None if extras == CommandExtras::default() => Box::pin(self.0.send(&command)),
            None => Box::pin(self.0.send_with_extras(&command, &extras)),
        }
    }

    fn features(&self) -> NodeFeatures {
        NodeFeatures {
            supports_extras: self.0.supports_extras(),
            supports_several_resources: self.0.supports_several_resources(),
            supports_overrides: false,
            is_managed: false,
            supports_holders: self.0.is_etcd(),
            always_fences: self.0.always_fences(),
            refuses_fencing_by_clock: self.0.is_etcd(),
            min_ttl: self.0.min_ttl(),
        }
    }

    fn watch(&self, key: &Arc<str>) -> Option<Box<dyn KeyWatch>> {
        Some(Box::new(StreamWatch(Box::pin(self.0.watch(key)?))))
    }

    fn join_line(&self, key: &Arc<str>) -> Option<BoxStream<'static, bool>> {
        Some(Box::pin(self.0.join_line(key)?))
    }

    fn guarded(&self, _: Duration) -> Option<Arc<dyn FutureNode>> {
        self.0.never_forgets().then(|| Arc::new(Self(Arc::clone(&self.0))) as _)
    }

    fn check(&self) -> BoxFuture<'static, Result<(), Cause>> {
        Box::pin(self.0.check())
    }

    fn settled(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.0.cleaned_up())
    }

    fn close(&self) {
        self.0.close();
    }
}

/// Turns the values of a key into its states.
struct StreamWatch(BoxStream<'static, Option<Vec<u8>>>);

impl KeyWatch for StreamWatch {
    fn poll_state(&mut self, cx: &mut Context<'_>) -> Poll<KeyState> {
        Pin::new(&mut self.0).poll_next(cx).map(|value| match value {
            Some(Some(value)) => KeyState::Held(ValueDigest::of(&value)),
            Some(None) => KeyState::Free,
            None => KeyState::Ended,
        })
    }
}

#[cfg(test)]
#[path = "user_transport_tests.rs"]
mod tests;
