//! Reads the holder of a resource again and again, and reports the changes.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use redlock_core::Error;

use super::Holder;
use super::reader::{HolderReader, HolderResult};
use crate::request::{KeyState, KeyWatch};
use crate::runtime::{Runtime, timeout};

/// A stream of the holders of a resource. Made by
/// [`Manager::watch_holder`](crate::Manager::watch_holder).
///
/// It reads the key when a node reports a change, and also each second. A state that lasts only
/// briefly may be skipped, and a new lease of the same process is a change. With
/// `wake_on_release(false)` it reads only each second. [`Error::HolderUnknown`] comes once for each
/// outage, and the stream goes on. It ends after any other error.
#[must_use = "a watch does nothing until it is polled"]
pub struct HolderWatch(BoxStream<'static, HolderResult>);

impl HolderWatch {
    /// Makes a stream of the present holder, and then of each change. Its state is the last result,
    /// of which there is none at first.
    pub(crate) fn new<R: Runtime>(reader: HolderReader<R>) -> Self {
        let states = stream::unfold(None, move |last: Option<HolderResult>| {
            let reader = reader.clone();
            async move {
                match &last {
                    None | Some(Ok(_) | Err(Error::HolderUnknown(_))) => {}
                    // Any other error would come again, so it ends the stream.
                    Some(Err(_)) => return None,
                }

                let state = reader.in_task(|reader| next_change(reader, last)).await;
                Some((state.clone(), Some(state)))
            }
        });
        Self(states.fuse().boxed())
    }

    /// Waits for a state that differs from the last one. Returns `None` if the watch has ended.
    ///
    /// # Cancel safety
    /// Dropping the future loses no change.
    pub async fn next(&mut self) -> Option<Result<Option<Holder>, Error>> {
        self.0.next().await
    }
}

impl Stream for HolderWatch {
    type Item = Result<Option<Holder>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for HolderWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HolderWatch").finish_non_exhaustive()
    }
}

/// Reads until the result is not `last`. The nodes are watched only meanwhile, so that no events
/// pile up for a slow caller.
async fn next_change<R: Runtime>(
    reader: HolderReader<R>,
    last: Option<HolderResult>,
) -> HolderResult {
    let runtime = &reader.context.runtime;
    let nodes = &reader.context.nodes;
    let mut hints: Vec<_> = nodes.iter().map(|_| Hints::default()).collect();

    loop {
        // The same holder is no change, and neither is a holder that is still unknown.
        match (reader.read().await, &last) {
            (Ok(holder), Some(Ok(known))) if holder == *known => {}
            (Err(Error::HolderUnknown(_)), Some(Err(_))) => {}
            (state, _) => return state,
        }

        // A new watch first reports the present state of the key. That causes another read, which
        // finds a change between the read above and the start of the watch.
        if reader.defaults.config().wake_on_release() {
            for (hints, node) in hints.iter_mut().zip(nodes.iter()) {
                if hints.watch.is_none() {
                    hints.watch = node.watch(&reader.key);
                }
            }
        }

        let changed = poll_fn(|cx| {
            // All nodes are polled, so that a change that each reports leads to one read.
            let mut changed = false;
            for hints in &mut hints {
                changed |= hints.poll_changed(cx);
            }

            if changed {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        timeout::timeout_at(
            runtime,
            runtime.now().saturating_add(READ_INTERVAL),
            changed,
        )
        .await;
    }
}

/// What one node has reported of the key.
#[derive(Default)]
struct Hints {
    watch: Option<Box<dyn KeyWatch>>,
    last: Option<KeyState>,
}

impl Hints {
    /// Takes the reports that have come, and returns whether they have changed the value. A renewal
    /// leaves it as it is.
    fn poll_changed(&mut self, cx: &mut Context<'_>) -> bool {
        let before = self.last;
        while let Some(watch) = &mut self.watch
            && let Poll::Ready(state) = watch.poll_state(cx)
        {
            match state {
                KeyState::Changed => {}
                KeyState::Ended => self.watch = None,
                state => self.last = Some(state),
            }
        }
        self.last != before
    }
}

/// The longest time between two reads. Hints get lost, and proxies send none.
const READ_INTERVAL: Duration = Duration::from_secs(1);
