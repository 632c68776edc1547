//! The task of a connection: it reads replies, and writes the commands that have queued up.

use std::future::{poll_fn, ready};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use redis::{RedisResult, Value};
use redlock_core::{Cause, CauseKind};

use super::batch_reply::BatchReplies;
use super::connection::PipelinedConnection;
use super::queue::Call;
use super::wake_budget::WakeBudget;
use crate::redis::io::Connection;
use crate::{NotRunning, Runtime};

/// Starts the task. It ends with the connection; if its runtime stops before that, the connection is closed.
pub(crate) fn start<C: Connection>(
    runtime: &impl Runtime,
    connection: &Arc<PipelinedConnection<C>>,
) -> Result<(), NotRunning> {
    // Made before the task runs: a runtime that stops may drop it unpolled.
    let mut driver = ConnectionDriver::new(connection);
    runtime.spawn(async move { driver.run().await })
}

pub(super) struct ConnectionDriver<C: Connection> {
    connection: Weak<PipelinedConnection<C>>,
    /// Batches that are in flight.
    calls: Vec<(u64, Call)>,
    /// Replies that are not delivered yet.
    undelivered: Option<BatchReplies>,
    /// Keeps the connection for as long as there are such replies.
    kept: Option<Arc<PipelinedConnection<C>>>,
}

impl<C: Connection> ConnectionDriver<C> {
    pub(super) fn new(connection: &Arc<PipelinedConnection<C>>) -> Self {
        Self { connection: Arc::downgrade(connection), calls: Vec::new(), undelivered: None, kept: None }
    }

    pub(super) async fn run(&mut self) {
        let mut yielded = false;
        poll_fn(|cx| {
            let Some(connection) = self.connection.upgrade() else { return Poll::Ready(()) };
            loop {
                self.read(&connection, cx);
                self.kept = self.undelivered.is_some().then(|| Arc::clone(&connection));
                if connection.close_reason().is_some() {
                    self.deliver_all(&connection);
                    return Poll::Ready(());
                }
                let has_work = connection.has_work();
                if self.undelivered.is_some() {
                    // The callers that were woken run in between, and their next commands are written meanwhile.
                    if has_work {
                        connection.write_next();
                    }
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                if !has_work {
                    yielded = false;
                    return Poll::Pending;
                }
                if !std::mem::replace(&mut yielded, true) {
                    // Other tasks run first: they may have more to send.
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                yielded = false;
                connection.write_next();
            }
        })
        .await;
    }

    /// Reads replies and delivers them, until enough callers were woken.
    fn read(&mut self, connection: &Arc<PipelinedConnection<C>>, cx: &mut Context<'_>) {
        let mut budget = WakeBudget::new(connection.take_calls(cx.waker(), &mut self.calls));
        loop {
            let mut replies = match self.undelivered.take() {
                Some(replies) => replies,
                None => match self.next_replies(connection, cx) {
                    Some(replies) => replies,
                    None => return,
                },
            };
            connection.deliver_some(&mut replies, &mut budget);
            if !replies.is_empty() {
                self.undelivered = Some(replies);
                return;
            }
            connection.finish_batch(replies);
        }
    }

    /// The replies to the first batch in flight that has them.
    fn next_replies(
        &mut self,
        connection: &PipelinedConnection<C>,
        cx: &mut Context<'_>,
    ) -> Option<BatchReplies> {
        let (batch, result) = next_ended(&mut self.calls, cx)?;
        connection.answered(batch, result)
    }

    fn deliver_all(&mut self, connection: &Arc<PipelinedConnection<C>>) {
        if let Some(mut replies) = self.undelivered.take() {
            connection.deliver_all(&mut replies);
        }
    }
}

impl<C: Connection> Drop for ConnectionDriver<C> {
    fn drop(&mut self) {
        let Some(connection) = self.connection.upgrade() else { return };
        self.deliver_all(&connection);
        let stopped = Cause::with_detail(CauseKind::Disconnected, "the async runtime stopped");
        connection.on_broken(&stopped, false);
    }
}

/// Takes out the first call that has ended, with its result.
///
/// Replies come in order, but may come between the polls of two calls. So if a later call has ended, those before it are
/// polled again. Otherwise a delete that was sent again could count as answered before the acquire that it follows, and
/// the acquire would seem to be refused.
fn next_ended(calls: &mut Vec<(u64, Call)>, cx: &mut Context<'_>) -> Option<(u64, RedisResult<Vec<Value>>)> {
    let (mut at, mut result) = poll_first(calls, cx)?;
    if let Some((earlier, first)) = poll_first(calls.get_mut(..at)?, cx) {
        let (_, later) = calls.get_mut(at)?;
        *later = Box::pin(ready(result));
        (at, result) = (earlier, first);
    }
    Some((calls.remove(at).0, result))
}

fn poll_first(calls: &mut [(u64, Call)], cx: &mut Context<'_>) -> Option<(usize, RedisResult<Vec<Value>>)> {
    calls.iter_mut().enumerate().find_map(|(at, (_, call))| match call.as_mut().poll(cx) {
        Poll::Ready(result) => Some((at, result)),
        Poll::Pending => None,
    })
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// The reply to the first call comes after it was polled, and before the second one is polled.
    #[test]
    fn replies_that_come_between_two_polls_stay_in_order() {
        let mut polls = 0;
        let first = poll_fn(move |_| {
            polls += 1;
            if polls == 1 { Poll::Pending } else { Poll::Ready(Ok(vec![Value::Nil])) }
        });
        let mut calls: Vec<(u64, Call)> =
            vec![(1, Box::pin(first)), (2, Box::pin(ready(Ok(vec![Value::Okay]))))];
        let cx = &mut Context::from_waker(Waker::noop());
        assert_eq!(next_ended(&mut calls, cx), Some((1, Ok(vec![Value::Nil]))));
        assert_eq!(next_ended(&mut calls, cx), Some((2, Ok(vec![Value::Okay]))));
        assert_eq!(next_ended(&mut calls, cx), None);
    }
}
