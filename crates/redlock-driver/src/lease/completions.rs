//! The futures that wait for the end of an acquire, an extension or a release.

use std::task::{Context, Poll, Waker};

use futures_channel::oneshot;
use redlock_core::{Error, Event, FencingToken, LockLost, LossReason, ReleaseOutcome};

/// Keeps the result of each operation until the handle asks for it.
#[derive(Debug, Default)]
pub(super) struct Completions {
    acquire: Completion,
    extend: Completion,
    release: Completion,
    pub(super) lost: Option<oneshot::Sender<LossReason>>,
    /// Why the lease was lost, for a release that comes after.
    pub(super) loss: Option<LossReason>,
    pub(super) fencing: Option<FencingToken>,
    /// The handle was dropped, the manager closed, or the runtime stopped.
    pub(super) abandoned: bool,
}

/// An operation on a lease. There is never more than one of each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Acquire,
    Extend,
    Release,
}

/// The result of an operation. It is kept here and not in a channel, because each lease would allocate two channels.
#[derive(Debug, Default)]
enum Completion {
    /// The operation was not started, or has no result.
    #[default]
    None,
    Pending(Option<Waker>),
    /// Errors are boxed: they are rare, and each lease has room for three results.
    Done(Result<(), Box<Error>>),
}

impl Completions {
    /// Starts an operation.
    pub(super) fn start(&mut self, operation: Operation) {
        *self.completion(operation) = Completion::Pending(None);
    }

    pub(super) const fn is_pending(&mut self, operation: Operation) -> bool {
        matches!(self.completion(operation), Completion::Pending(_))
    }

    /// Returns the result of an operation, or `None` if there will be none. `stale` takes the waker that is replaced. The
    /// caller drops it outside the lock, because the task behind it may be dropped with it.
    pub(super) fn poll(
        &mut self,
        operation: Operation,
        cx: &Context<'_>,
        stale: &mut Option<Waker>,
    ) -> Poll<Option<Result<(), Error>>> {
        let completion = self.completion(operation);
        match std::mem::take(completion) {
            Completion::None => Poll::Ready(None),
            Completion::Done(result) => Poll::Ready(Some(result.map_err(|error| *error))),
            Completion::Pending(Some(waker)) if waker.will_wake(cx.waker()) => {
                *completion = Completion::Pending(Some(waker));
                Poll::Pending
            }
            Completion::Pending(waker) => {
                *stale = waker;
                *completion = Completion::Pending(Some(cx.waker().clone()));
                Poll::Pending
            }
        }
    }

    /// The error for an operation on a lease that the manager or the runtime has ended: it is lost, and not merely unheld.
    pub(super) fn loss_error(&self) -> Option<Error> {
        let reason = self
            .loss
            .or_else(|| self.abandoned.then_some(LossReason::Closed))?;
        Some(LockLost { reason }.into())
    }

    /// Notes an event, and returns the notification that it causes.
    pub(super) fn on_event(&mut self, event: &Event) -> Option<Notification> {
        let (operation, result): (_, Result<(), Error>) = match event {
            Event::Acquired { fencing, .. } => {
                self.fencing = *fencing;
                (Operation::Acquire, Ok(()))
            }
            Event::AcquireFailed(failure) => (Operation::Acquire, Err(failure.clone().into())),
            Event::Extended { .. } => (Operation::Extend, Ok(())),
            Event::ExtendFailed(failure) => (Operation::Extend, Err(failure.clone().into())),
            Event::Lost { reason } => {
                self.loss = Some(*reason);
                return self
                    .lost
                    .take()
                    .map(|sender| Notification::Lost(sender, *reason));
            }
            Event::Released(ReleaseOutcome::Released) => (Operation::Release, Ok(())),
            Event::Released(ReleaseOutcome::AlreadyExpired) => {
                let reason = self.loss.unwrap_or(LossReason::Refused);
                (Operation::Release, Err(LockLost { reason }.into()))
            }
            Event::ReleaseFailed(quorum) => {
                (Operation::Release, Err(Error::NotReleased(quorum.clone())))
            }
            _ => return None,
        };
        let completion = self.completion(operation);
        let Completion::Pending(waker) = completion else {
            return None;
        };
        let waker = waker.take();
        *completion = Completion::Done(result.map_err(Box::new));
        Some(Notification::Completed(waker))
    }

    /// Ends all operations without a result.
    pub(super) fn cancel_all(&mut self) -> [Option<Notification>; 4] {
        let cancel = |completion: &mut Completion| {
            let Completion::Pending(waker) = completion else {
                return None;
            };
            let waker = waker.take();
            *completion = Completion::None;
            Some(Notification::Completed(waker))
        };
        let [acquire, extend, release] =
            [&mut self.acquire, &mut self.extend, &mut self.release].map(cancel);
        [
            acquire,
            extend,
            release,
            self.lost.take().map(Notification::NotLost),
        ]
    }

    const fn completion(&mut self, operation: Operation) -> &mut Completion {
        match operation {
            Operation::Acquire => &mut self.acquire,
            Operation::Extend => &mut self.extend,
            Operation::Release => &mut self.release,
        }
    }
}

/// Wakes a future that waits. To be sent outside the lock, because wakers run foreign code.
#[derive(Debug)]
pub(super) enum Notification {
    /// The result of an operation is there.
    Completed(Option<Waker>),
    Lost(oneshot::Sender<LossReason>, LossReason),
    /// The lease has ended and will not be lost.
    NotLost(oneshot::Sender<LossReason>),
}

impl Notification {
    pub(super) fn send(self) {
        match self {
            Self::Completed(waker) => {
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            // The receiver may be gone.
            Self::Lost(sender, reason) => drop(sender.send(reason)),
            Self::NotLost(sender) => drop(sender),
        }
    }
}
