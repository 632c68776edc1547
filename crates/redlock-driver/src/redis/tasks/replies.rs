//! Lets a node's task take replies in order, and limits how many callers it wakes before other
//! tasks get to run.

use std::future::ready;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use redis::{RedisResult, Value};

use crate::redis::rules::pipeline::MAX_BATCH;

/// Counts the callers that one run of a node's task has woken.
///
/// The commands that the first callers send next are written while the others are woken. So the
/// server and the program work at the same time and not in turn. With 64 callers on one node,
/// waking them all at once costs a fifth of the leases; on five nodes it costs nothing. To measure
/// it, set [`SHARE`] to 1.
pub(super) struct WakeBudget {
    /// How many commands were unanswered on the connection.
    unanswered: usize,
    replies: usize,
    callers: usize,
    /// Multiplies the share. For a lease, it is the number of nodes that get its commands.
    share_factor: usize,
}

impl WakeBudget {
    /// Wakes all callers at once, for a shard of a cluster: the other shards keep servers and
    /// program busy. With a share, 64 callers on three shards need more than three times as many
    /// packets.
    pub(super) const ALL: Self = Self::new(usize::MAX);

    pub(super) const fn new(unanswered: usize) -> Self {
        Self {
            unanswered,
            replies: 0,
            callers: 0,
            share_factor: 0,
        }
    }

    /// Notes that a reply was delivered, and what
    /// [`ReplySink::on_reply`](crate::request::ReplySink) has returned.
    #[inline]
    pub(super) const fn on_reply(&mut self, share_factor: usize) {
        self.replies += 1;
        if share_factor > 0 {
            self.callers += 1;
            self.share_factor = share_factor;
        }
    }

    /// Whether other tasks are to run before more callers are woken.
    ///
    /// A share of the callers keeps a server busy while the program prepares the next commands. A
    /// larger share makes larger batches. With more nodes, the servers together have more to do for
    /// each caller, so the share grows.
    #[inline]
    pub(super) const fn is_spent(&self) -> bool {
        let share = self.unanswered.saturating_mul(self.share_factor) / SHARE;
        (self.callers > 0 && self.callers >= share) || self.replies >= MAX_BATCH
    }
}

/// On one node, one of this many callers is woken at once.
const SHARE: usize = 6;

/// Resolves to the replies to a batch.
pub(super) type BatchCall = BoxFuture<'static, RedisResult<Vec<Value>>>;

/// Takes out the first call that has ended, with its result.
///
/// Replies come in order, but may come between the polls of two calls. So if a later call has
/// ended, those before it are polled again. Otherwise a delete that was sent again could count as
/// answered before the acquire that it follows, and the acquire would seem to be refused.
pub(super) fn next_ended<K>(
    calls: &mut Vec<(K, BatchCall)>,
    cx: &mut Context<'_>,
) -> Option<(K, RedisResult<Vec<Value>>)> {
    let (mut at, mut result) = poll_first(calls, cx)?;
    while let Some((earlier, first)) = poll_first(calls.get_mut(..at)?, cx) {
        // The later call has ended, and must not be polled again. Its result waits in its place.
        let (_, later) = calls.get_mut(at)?;
        *later = Box::pin(ready(result));

        at = earlier;
        result = first;
    }

    let (key, _) = calls.remove(at);
    Some((key, result))
}

/// Polls the calls in order until one has ended, and returns its index and result.
fn poll_first<K>(
    calls: &mut [(K, BatchCall)],
    cx: &mut Context<'_>,
) -> Option<(usize, RedisResult<Vec<Value>>)> {
    calls
        .iter_mut()
        .enumerate()
        .find_map(|(at, (_, call))| match call.as_mut().poll(cx) {
            Poll::Ready(result) => Some((at, result)),
            Poll::Pending => None,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_grows_with_callers_and_nodes() {
        for (unanswered, nodes, expected) in [
            (1, 1, 1),
            (11, 1, 1),
            (12, 1, 2),
            (64, 1, 10),
            (64, 5, 53),
            (3, 5, 2),
            (2_000, 3, MAX_BATCH),
            (9, 0, MAX_BATCH),
        ] {
            let mut budget = WakeBudget::new(unanswered);
            let mut replies = 0;
            while !budget.is_spent() {
                budget.on_reply(nodes);
                replies += 1;
            }
            assert_eq!(
                replies, expected,
                "{unanswered} unanswered on {nodes} nodes"
            );
        }
    }

    use std::future::poll_fn;
    use std::task::Waker;

    /// The reply to the first call comes after it was polled, and before the second one is polled.
    #[test]
    fn replies_that_come_between_two_polls_stay_in_order() {
        let mut polls = 0;
        let first = poll_fn(move |_| {
            polls += 1;
            if polls == 1 {
                Poll::Pending
            } else {
                Poll::Ready(Ok(vec![Value::Nil]))
            }
        });
        let mut calls: Vec<(u64, BatchCall)> = vec![
            (1, Box::pin(first)),
            (2, Box::pin(ready(Ok(vec![Value::Okay])))),
        ];
        let cx = &mut Context::from_waker(Waker::noop());
        assert_eq!(next_ended(&mut calls, cx), Some((1, Ok(vec![Value::Nil]))));
        assert_eq!(next_ended(&mut calls, cx), Some((2, Ok(vec![Value::Okay]))));
        assert_eq!(next_ended(&mut calls, cx), None);
    }
}
