//! Joins the adds that wait together into one script, and gives each caller its part of the reply.
//! No I/O.
//!
//! In a script of 16, an item takes the server 35 % of the instructions of a lone one. To measure
//! the gain, let [`ScriptCall::is_same`] return false.

use std::collections::VecDeque;
use std::time::Duration;

use futures_channel::oneshot;
use redlock_core::{Cause, CauseKind, Fault, Instant, Reply};

use super::in_flight_rules::{Flight, Window};
use super::script::{ScriptCall, error_as_fault};
use crate::request::Request;

/// The id and the payload of an item.
pub(super) type IdAndPayload = [Vec<u8>; 2];

/// What the caller of one call gets.
pub(super) struct CallReply {
    /// How many of the call's first items the reply is about. The others were not sent.
    pub(super) items: usize,
    pub(super) reply: Result<Reply, Fault>,
}

/// A call that is not sent yet.
pub(super) struct QueueCall {
    pub(super) script: ScriptCall,
    /// A call without items shares its script with no other.
    pub(super) items: Vec<IdAndPayload>,
    pub(super) begun: Instant,
    pub(super) result: oneshot::Sender<CallReply>,
}

/// Calls that are sent as one script.
pub(super) struct CallBatch {
    pub(super) request: Request,
    pub(super) timeout: Duration,
    pub(super) flight: Flight,
    /// It is set when the batch is sent.
    pub(super) sent_at: Instant,
    /// In the order of their items in the request.
    callers: Vec<BatchCaller>,
}

/// A caller that waits for the reply to a batch.
struct BatchCaller {
    /// How many items it has in the batch.
    items: usize,
    result: oneshot::Sender<CallReply>,
}

/// The room that a batch has reserved so far, in its script and in the window of bytes in flight.
struct BatchRoom<'a> {
    window: &'a mut Window,
    flight: Flight,
    items: usize,
    item_bytes: usize,
}

impl ScriptCall {
    /// How many items one script has at most. They take the server about 2 ms.
    pub const MOST_ITEMS: usize = 512;

    /// How many bytes the items of one script have at most: as many as the largest item.
    pub const MOST_BYTES: usize = 128 * 1_024;
}

impl CallBatch {
    /// Takes up to `max_calls` of the first calls, as far as they have the same script and `window`
    /// has room for them. Calls that were dropped are not sent.
    pub(super) fn take(
        waiting: &mut VecDeque<QueueCall>,
        window: &mut Window,
        max_calls: usize,
    ) -> Option<Self> {
        while waiting.front()?.result.is_canceled() {
            waiting.pop_front();
        }

        let first = waiting.front()?;
        let mut room = BatchRoom::reserve_script(window, first)?;
        let script = first.script.clone();

        // Most calls have one item, which is two arguments. The script's own few follow them.
        let expected_calls = waiting.len().min(ScriptCall::MOST_ITEMS);
        let mut arguments = Vec::with_capacity(2 * expected_calls + 4);
        let mut callers = Vec::with_capacity(expected_calls);

        while let Some(call) = waiting.pop_front() {
            // The first call has its room already, so it is always taken, even if it was dropped
            // since the check above.
            let is_first = callers.is_empty();
            if !is_first && call.result.is_canceled() {
                continue;
            }

            let has_same_script = is_first || call.script.is_same(&script);
            let items = if has_same_script {
                room.reserve_items(&call.items)
            } else {
                0
            };
            if !is_first && items == 0 {
                // This call begins the next batch.
                waiting.push_front(call);
                break;
            }

            // A shared reply is divided by items, so a call without items cannot share a script. If
            // only some items fit, the caller learns how many, and sends the rest in another call.
            let goes_alone = call.items.is_empty();
            let is_full = items < call.items.len();
            arguments.extend(call.items.into_iter().take(items).flatten());
            callers.push(BatchCaller {
                items,
                result: call.result,
            });

            if goes_alone || is_full || callers.len() >= max_calls {
                break;
            }
        }

        Some(Self {
            request: script.to_request(arguments),
            timeout: script.timeout,
            flight: room.flight,
            sent_at: Instant::EPOCH,
            callers,
        })
    }

    pub(super) const fn calls(&self) -> usize {
        self.callers.len()
    }

    /// Passes each caller its part of the reply. A shared script replies one byte for each item.
    pub(super) fn finish(mut self, reply: Result<Reply, Fault>) {
        let reply = error_as_fault(reply);

        // A lone call may be of any script, so its reply may have any form.
        if self.callers.len() == 1
            && let Some(caller) = self.callers.pop()
        {
            caller.send(reply);
            return;
        }

        let all_items: usize = self.callers.iter().map(|caller| caller.items).sum();
        let mut start = 0;
        for caller in self.callers {
            let end = start + caller.items;
            let part = match &reply {
                Ok(Reply::Text(bytes)) if bytes.len() == all_items => {
                    Ok(Reply::Text(bytes[start..end].into()))
                }
                Ok(_) => Err(Fault::Unknown(Cause::new(CauseKind::UnexpectedReply))),
                Err(fault) => Err(fault.clone()),
            };

            caller.send(part);
            start = end;
        }
    }
}

impl BatchCaller {
    fn send(self, reply: Result<Reply, Fault>) {
        // The caller may have dropped its future.
        let _ = self.result.send(CallReply {
            items: self.items,
            reply,
        });
    }
}

impl<'a> BatchRoom<'a> {
    /// Reserves room in the window for the script of `first` together with its first item, so that
    /// each batch makes progress. Returns `None` if the call has to wait.
    fn reserve_script(window: &'a mut Window, first: &QueueCall) -> Option<Self> {
        let first_item_bytes = first.items.first().map_or(0, size);
        let bytes = first.script.request.argument_bytes() + first_item_bytes;
        let flight = window.take(bytes, first.script.timeout)?;

        Some(Self {
            window,
            flight,
            items: 0,
            item_bytes: 0,
        })
    }

    /// Reserves room for as many of the first items as fit, and returns their number.
    fn reserve_items(&mut self, items: &[IdAndPayload]) -> usize {
        for (reserved, item) in items.iter().enumerate() {
            if !self.try_reserve_item(size(item)) {
                return reserved;
            }
        }

        items.len()
    }

    /// Reserves room for one item. Returns false, and changes nothing, if it does not fit.
    fn try_reserve_item(&mut self, bytes: usize) -> bool {
        // The first item has got its room with the script.
        if self.items > 0 {
            let fits_script = self.items < ScriptCall::MOST_ITEMS
                && self.item_bytes + bytes <= ScriptCall::MOST_BYTES;
            if !fits_script {
                return false;
            }

            if !self.window.extend(&mut self.flight, bytes) {
                return false;
            }
        }

        self.items += 1;
        self.item_bytes += bytes;
        true
    }
}

/// Returns how many of all open calls share a script at most.
///
/// With two halves, the server runs one script while the callers of the other prepare their next.
/// If it has a processor of its own, that gives 32 callers 15 % more adds. To measure it, return
/// `calls.max(8)`.
pub(super) fn max_calls_per_batch(calls: usize) -> usize {
    calls.div_ceil(2).max(8)
}

const fn size([id, payload]: &IdAndPayload) -> usize {
    id.len() + payload.len()
}
