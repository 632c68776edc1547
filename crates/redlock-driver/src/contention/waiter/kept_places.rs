//! Keeps a caller of several resources from going from line to line for ever.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};

use crate::contention::line::LineTicket;
use crate::runtime::{Runtime, timeout};

/// The tickets that a caller keeps while it waits in the line of another resource.
///
/// As a rule it keeps none, and so blocks no free resource. But if it has to leave the same line a second time, other
/// managers use its resources in turns. Then it stays in that line for a `retry_delay`, and twice as long the next time.
/// It does so only while it waits for a later name, so that such callers never wait for each other in a circle.
pub(super) struct KeptPlaces {
    /// The keys whose lines it has left.
    left: BTreeSet<Arc<str>>,
    tickets: Vec<LineTicket>,
    span: Duration,
    end: Option<BoxFuture<'static, ()>>,
}

impl KeptPlaces {
    pub(super) fn new(retry_delay: Duration) -> Self {
        let span = retry_delay.max(Duration::from_millis(1));
        Self { left: BTreeSet::new(), tickets: Vec::new(), span, end: None }
    }

    /// Takes the ticket of a caller that goes from the line of one key to that of another.
    pub(super) fn on_move(
        &mut self,
        runtime: &impl Runtime,
        [from, to]: [&Arc<str>; 2],
        ticket: Option<LineTicket>,
    ) {
        let is_first_time = self.left.insert(Arc::clone(from));
        if to < from {
            (self.tickets, self.end) = (Vec::new(), None);
        } else if let Some(ticket) = ticket.filter(|_| !is_first_time) {
            self.tickets.push(ticket);
            let (runtime, span) = (runtime.clone(), self.span);
            self.end.get_or_insert_with(|| async move { timeout::sleep(&runtime, span).await }.boxed());
        }
    }

    /// Renews the tickets, until their time is over.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) {
        if self.end.take_if(|end| end.poll_unpin(cx).is_ready()).is_some() {
            self.tickets.clear();
            self.span = self.span.saturating_mul(2);
        }
        self.tickets.retain_mut(|ticket| {
            while let Poll::Ready(place) = ticket.poll_next_unpin(cx) {
                if place.is_none() {
                    return false;
                }
            }
            true
        });
    }
}
