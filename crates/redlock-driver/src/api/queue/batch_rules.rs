//! Joins the adds that wait together into one script, and gives each caller its part of the reply. No I/O.
//!
//! In a script of 16, an item takes the server 35 % of the instructions of a lone one. To measure the gain,
//! let [`ScriptCall::is_same`] return false.

use std::collections::VecDeque;
use std::time::Duration;

use futures_channel::oneshot;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::in_flight_rules::{Flight, Window};
use super::script::{ScriptCall, error_as_fault};
use crate::request::Request;

/// The number of a call's items that a reply is about, and that reply.
pub(super) type CallReply = (usize, Result<Reply, Fault>);

/// A call that is not sent yet.
pub(super) struct QueueCall {
    pub(super) script: ScriptCall,
    /// Ids and payloads. A call without items shares its script with no other.
    pub(super) items: Vec<[Vec<u8>; 2]>,
    pub(super) begun: Instant,
    pub(super) result: oneshot::Sender<CallReply>,
}

/// Calls that are sent as one script.
pub(super) struct CallBatch {
    pub(super) request: Request,
    pub(super) timeout: Duration,
    pub(super) flight: Flight,
    /// Each with its number of items.
    callers: Vec<(usize, oneshot::Sender<CallReply>)>,
}

impl ScriptCall {
    /// How many items one script has at most. They take the server about 2 ms.
    pub const MOST_ITEMS: usize = 512;

    /// How many bytes the items of one script have at most: as many as the largest item.
    pub const MOST_BYTES: usize = 128 * 1_024;
}

impl CallBatch {
    /// Takes the first calls, as far as `window` has room for them. Calls that were dropped are not sent.
    pub(super) fn take(
        waiting: &mut VecDeque<QueueCall>,
        window: &mut Window,
        most_calls: usize,
    ) -> Option<Self> {
        while waiting.front()?.result.is_canceled() {
            waiting.pop_front();
        }
        let first = waiting.front()?;
        let mut bytes = first.items.first().map_or(0, size);
        let mut flight = window.take(
            first.script.request.argument_bytes() + bytes,
            first.script.timeout,
        )?;
        let (script, expected) = (
            first.script.clone(),
            waiting.len().min(ScriptCall::MOST_ITEMS),
        );
        let (mut arguments, mut callers, mut items) = (
            Vec::with_capacity(2 * expected + 4),
            Vec::with_capacity(expected),
            0,
        );
        // The first item has its room already.
        let mut fits = |item: &&[Vec<u8>; 2]| {
            items += 1;
            items == 1 || {
                bytes += size(item);
                items <= ScriptCall::MOST_ITEMS
                    && bytes <= ScriptCall::MOST_BYTES
                    && window.extend(&mut flight, size(item))
            }
        };
        while let Some(call) = waiting.pop_front() {
            let is_first = callers.is_empty();
            if !is_first && call.result.is_canceled() {
                continue;
            }
            let count = if is_first || call.script.is_same(&script) {
                call.items.iter().take_while(&mut fits).count()
            } else {
                0
            };
            if !is_first && count == 0 {
                waiting.push_front(call);
                break;
            }
            let is_last = count == 0 || count < call.items.len();
            arguments.extend(call.items.into_iter().take(count).flatten());
            callers.push((count, call.result));
            if is_last || callers.len() >= most_calls {
                break;
            }
        }
        Some(Self {
            request: script.to_request(arguments),
            timeout: script.timeout,
            flight,
            callers,
        })
    }

    pub(super) const fn calls(&self) -> usize {
        self.callers.len()
    }

    /// Passes the reply to the callers that have not gone away.
    pub(super) fn finish(mut self, reply: Result<Reply, Fault>) {
        let (reply, mut at) = (error_as_fault(reply), 0);
        if self.callers.len() == 1
            && let Some((count, caller)) = self.callers.pop()
        {
            return drop(caller.send((count, reply)));
        }
        let items = self.callers.iter().map(|(count, _)| count).sum::<usize>();
        for (count, caller) in self.callers {
            let part = match &reply {
                Ok(Reply::Text(bytes)) if bytes.len() == items => {
                    Ok(Reply::Text(bytes[at..at + count].into()))
                }
                Ok(_) => Err(Fault::Unknown(Cause::new(CauseKind::UnexpectedReply))),
                Err(fault) => Err(fault.clone()),
            };
            at += count;
            let _ = caller.send((count, part));
        }
    }
}

/// Returns how many of all open calls share a script at most.
///
/// With two halves, the server runs one script while the callers of the other prepare their next. If it has a processor of its
/// own, that gives 32 callers 15 % more adds. To measure it, return `calls.max(8)`.
pub(super) fn share(calls: usize) -> usize {
    calls.div_ceil(2).max(8)
}

const fn size([id, payload]: &[Vec<u8>; 2]) -> usize {
    id.len() + payload.len()
}
