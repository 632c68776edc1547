//! A signal that ends tasks.

use futures_channel::oneshot;
use futures_util::FutureExt;
use futures_util::future::Shared;

/// Is cancelled when it is dropped. Any number of futures can wait for that.
#[derive(Debug)]
pub(crate) struct CancelSignal {
    _sender: oneshot::Sender<()>,
    cancelled: Shared<oneshot::Receiver<()>>,
}

impl CancelSignal {
    pub(crate) fn new() -> Self {
        let (_sender, receiver) = oneshot::channel();
        Self { _sender, cancelled: receiver.shared() }
    }

    /// Resolves when the signal is dropped. The future does not keep the signal alive.
    pub(crate) fn cancelled(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.cancelled.clone().map(|_| ())
    }
}
