//! Counts how often work begins while other work runs under the same lock.

use std::cell::Cell;
use std::rc::Rc;

#[derive(Default)]
pub(super) struct Holders {
    /// Each holder has a clone, so work that is dropped after a loss stops counting.
    working: Rc<()>,
    overlaps: Cell<usize>,
}

impl Holders {
    /// Counts the caller as a holder while `work` runs.
    pub(super) async fn during(&self, work: impl Future<Output = ()>) {
        let has_holder = Rc::strong_count(&self.working) > 1;
        if has_holder {
            self.overlaps.set(self.overlaps.get() + 1);
        }

        let _working = Rc::clone(&self.working);
        work.await;
    }

    pub(super) fn overlaps(&self) -> usize {
        self.overlaps.get()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn only_work_beside_running_work_is_an_overlap() {
        let holders = Holders::default();

        assert!(holders.during(pending()).now_or_never().is_none());
        holders.during(async {}).await;
        assert_eq!(holders.overlaps(), 0);

        holders.during(holders.during(async {})).await;
        assert_eq!(holders.overlaps(), 1);
    }
}
