//! Waits for changes of the holder of a resource.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_io::Timer;
use futures_util::future::{Either, select};
use redlock_driver::{Error, Holder};

use crate::background::{block_on, is_forked};
use crate::close_on_drop::CloseOnDrop;

/// An iterator over the holders of a resource, which blocks until the next change. It keeps its
/// manager open.
///
/// See [`redlock_driver::HolderWatch`] for what it reports.
#[derive(Debug)]
#[must_use = "a watch does nothing until it is asked for an item"]
pub struct HolderWatch {
    /// `None` once a fork was noticed.
    watch: Option<redlock_driver::HolderWatch>,
    _manager: Arc<CloseOnDrop>,
}

impl HolderWatch {
    pub(crate) const fn new(manager: Arc<CloseOnDrop>, watch: redlock_driver::HolderWatch) -> Self {
        Self {
            watch: Some(watch),
            _manager: manager,
        }
    }

    /// Does what `next` does, but also returns `None` if nothing has changed within `limit`. The
    /// watch then goes on.
    pub fn next_within(&mut self, limit: Duration) -> Option<Result<Option<Holder>, Error>> {
        if is_forked() {
            // The background thread runs only in the parent. Fail once, and then end the iteration.
            return self.watch.take().map(|_| Err(Error::NoRuntime));
        }

        let next = pin!(self.watch.as_mut()?.next());
        match block_on(select(next, Timer::after(limit))) {
            Either::Left((state, _)) => state,
            Either::Right(_) => None,
        }
    }
}

impl Iterator for HolderWatch {
    type Item = Result<Option<Holder>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_within(Duration::MAX)
    }
}
