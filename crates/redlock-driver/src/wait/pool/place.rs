//! Keeps a manager's place in the line of a pool, and takes a new one after each turn.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::StreamExt as _;
use redlock_core::Instant;

use super::line_rules::LineEvent;
use super::search_rules::Search;
use super::shared::SharedSearch;
use crate::runtime::{Runtime, timeout};
use crate::wait::between_processes::line::{Lines, Place};

/// The place of a search in the line of its pool. The pool's task must poll it, because only that
/// task is woken by the result of an attempt.
pub(super) struct PoolPlace<'a> {
    search: &'a SharedSearch,
    lines: &'a Arc<Lines>,
    name: &'a Arc<str>,
    operation_timeout: Duration,
}

impl<'a> PoolPlace<'a> {
    pub(super) const fn new(
        search: &'a SharedSearch,
        lines: &'a Arc<Lines>,
        name: &'a Arc<str>,
        operation_timeout: Duration,
    ) -> Self {
        Self {
            search,
            lines,
            name,
            operation_timeout,
        }
    }

    /// Waits for one turn after the other. Resolves if no node keeps the line.
    pub(super) async fn run(self, runtime: &impl Runtime) {
        loop {
            let (mut place, given_up) =
                self.lines
                    .join_for_pool(runtime, self.name, self.operation_timeout);
            self.search.set_given_up(given_up);
            self.report(LineEvent::Join);

            let Some(end) = poll_fn(|cx| self.poll_turn(runtime, &mut place, cx)).await else {
                self.report(LineEvent::PlaceEnded);
                return;
            };
            timeout::sleep_until(runtime, end).await;

            // The task of the old place leaves the line first. Otherwise the new place would be
            // behind it, and a lone manager would wait for itself.
            drop(place);
            timeout::yield_now().await;
        }
    }

    /// Reports each position, until the end of the manager's turn is known. Returns `None` if the
    /// place ends before.
    fn poll_turn(
        &self,
        runtime: &impl Runtime,
        place: &mut Place,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Instant>> {
        while let Poll::Ready(position) = place.poll_next_unpin(cx) {
            match position {
                Some(position) if position.is_first => self.report(LineEvent::First(runtime.now())),
                Some(_) => self.report(LineEvent::Behind),
                None => return Poll::Ready(None),
            }
        }

        match self.search.read(Search::end_of_turn) {
            Some(end) => Poll::Ready(Some(end)),
            None => Poll::Pending,
        }
    }

    fn report(&self, event: LineEvent) {
        self.search.update(|search| search.on_line_event(event));
    }
}
