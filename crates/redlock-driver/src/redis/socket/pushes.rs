//! Passes on the push messages of a server.

use std::fmt;
use std::sync::Arc;

use redis::PushInfo;

/// Receives the server's push messages. Cheap to clone.
#[derive(Clone)]
pub struct PushSender(Arc<dyn Fn(PushInfo) + Send + Sync>);

impl PushSender {
    /// Passes each message to `take`, which must not block.
    #[must_use]
    pub fn new(take: impl Fn(PushInfo) + Send + Sync + 'static) -> Self {
        Self(Arc::new(take))
    }

    /// Passes on one message. Call it in the order in which the server sent the messages. If a
    /// connection notices that it is closed, it passes on a
    /// [`PushKind::Disconnection`](redis::PushKind::Disconnection).
    pub fn push(&self, message: PushInfo) {
        (self.0)(message);
    }
}

/// For connections of the `redis` crate.
#[cfg(feature = "aio")]
impl redis::aio::AsyncPushSender for PushSender {
    fn send(&self, message: PushInfo) -> Result<(), redis::aio::SendError> {
        self.push(message);
        Ok(())
    }
}

impl fmt::Debug for PushSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PushSender").finish_non_exhaustive()
    }
}
