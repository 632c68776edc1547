//! Matches the replies on a connection to its requests, which are answered in order.

use std::collections::VecDeque;
use std::task::Waker;

use redis::{RedisError, RedisResult, Value};

use super::decoder::ReplyDecoder;
use crate::redis::codec::{MAX_CLIENTS, unexpected_message};

/// The requests on a connection, of one or more commands each. A request stays until its caller
/// takes the replies or is dropped.
#[derive(Default)]
pub(super) struct StreamRequests {
    all: VecDeque<StreamRequest>,
    /// The number of the first request in `all`.
    first: u64,
    /// How many requests at the front of `all` have all their replies.
    answered: usize,
    /// How many of the other requests have a caller that waits.
    open: usize,
    /// Why there will be no more replies.
    ended: Option<RedisError>,
}

struct StreamRequest {
    /// How many replies are missing.
    left: usize,
    values: Vec<Value>,
    waker: Option<Waker>,
    /// The caller has neither taken the replies nor been dropped.
    wanted: bool,
}

/// A request that was added.
pub(super) struct Added {
    pub(super) number: u64,
    /// No other caller waits for a reply, so none reads for this one.
    pub(super) is_only_waiter: bool,
}

/// The result of [`StreamRequests::take`].
pub(super) enum Taken {
    /// The replies, or the error that ended the connection.
    Ready(RedisResult<Vec<Value>>),
    Pending {
        /// The previous waker. Drop it outside of the lock: its task may be dropped with it.
        _replaced: Option<Waker>,
    },
}

impl Taken {
    const PENDING: Self = Self::Pending { _replaced: None };
}

impl StreamRequests {
    /// Adds a request of this many commands. Fails if the connection has ended.
    pub(super) fn add(&mut self, commands: usize, waker: &Waker) -> RedisResult<Added> {
        if let Some(error) = &self.ended {
            return Err(error.clone());
        }

        let number = self.first + self.all.len() as u64;
        self.all.push_back(StreamRequest {
            left: commands,
            values: Vec::with_capacity(commands),
            waker: Some(waker.clone()),
            wanted: true,
        });
        self.open += 1;

        Ok(Added {
            number,
            is_only_waiter: self.open == 1,
        })
    }

    /// Whether a caller waits for a reply that has not arrived.
    pub(super) const fn has_unanswered(&self) -> bool {
        self.open > 0
    }

    /// Assigns the replies that have arrived to their requests.
    pub(super) fn dispatch_replies(&mut self, replies: &mut ReplyDecoder) -> RedisResult<()> {
        if let Some(error) = &self.ended {
            // The next bytes may be in the middle of a reply.
            return Err(error.clone());
        }

        while let Some(value) = replies.next()? {
            if matches!(value, Value::Push { .. }) {
                continue;
            }
            if is_max_clients_error(&value) {
                return Err(unexpected_message(&value).into());
            }
            let Some(request) = self.all.get_mut(self.answered) else {
                return Err(unexpected_message(&value).into());
            };

            if request.wanted {
                request.values.push(value);
            }
            request.left -= 1;

            if request.left == 0 {
                self.answered += 1;
                if request.wanted {
                    self.open -= 1;
                }
            }
        }

        self.remove_finished();
        Ok(())
    }

    /// Takes the replies to a request, or the error that ended the connection. If there is neither,
    /// stores `waker`.
    ///
    /// The request must be neither taken nor cancelled, so it is still in `all`.
    pub(super) fn take(&mut self, number: u64, waker: &Waker) -> Taken {
        let Some(at) = self.index(number) else {
            return Taken::PENDING;
        };
        let Some(request) = self.all.get_mut(at) else {
            return Taken::PENDING;
        };

        if at < self.answered {
            let values = std::mem::take(&mut request.values);
            request.wanted = false;
            self.remove_finished();
            return Taken::Ready(Ok(values));
        }
        if let Some(error) = &self.ended {
            return Taken::Ready(Err(error.clone()));
        }

        match &request.waker {
            Some(known) if known.will_wake(waker) => Taken::PENDING,
            _ => Taken::Pending {
                _replaced: request.waker.replace(waker.clone()),
            },
        }
    }

    /// Notes that the caller of this request was dropped. Its replies will be discarded.
    pub(super) fn cancel(&mut self, number: u64) {
        let Some(at) = self.index(number) else { return };
        if let Some(request) = self.all.get_mut(at) {
            let was_waiting = request.wanted && at >= self.answered;
            request.wanted = false;
            if was_waiting {
                self.open -= 1;
            }
        }
        self.remove_finished();
    }

    /// Notes the error that ended the connection. The first one is kept.
    pub(super) fn end(&mut self, error: RedisError) {
        self.ended.get_or_insert(error);
    }

    /// Returns the waker of the next request that has its result. Each is returned once.
    pub(super) fn next_ready(&mut self) -> Option<Waker> {
        let known = if self.ended.is_some() {
            self.all.len()
        } else {
            self.answered
        };
        self.all
            .iter_mut()
            .take(known)
            .find_map(|request| request.waker.take())
    }

    /// Returns the waker of the first caller that still waits: the one that is to read next.
    pub(super) fn next_reader(&self) -> Option<&Waker> {
        let mut open = self
            .all
            .iter()
            .skip(self.answered)
            .filter(|request| request.wanted);
        open.next()?.waker.as_ref()
    }

    fn index(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    fn remove_finished(&mut self) {
        while self.answered > 0 && self.all.front().is_some_and(|request| !request.wanted) {
            self.all.pop_front();
            self.first += 1;
            self.answered -= 1;
        }
    }
}

/// Returns whether this is the error of a server at its `maxclients`. That is no reply: the server
/// sends it at once, and closes the connection.
#[inline]
fn is_max_clients_error(value: &Value) -> bool {
    let Value::ServerError(error) = value else {
        return false;
    };
    error
        .details()
        .is_some_and(|text| text.starts_with(MAX_CLIENTS))
}
