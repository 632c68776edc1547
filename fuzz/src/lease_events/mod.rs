//! Passes arbitrary events to a few leases, in any order.

mod client;
mod promises;
mod reply;
mod sent;
mod settle;
mod setup;
mod step;
mod world;

use crate::bytes::Bytes;
use world::World;

/// Creates one to three clients that compete for a lease on one, three or five nodes. Then runs the steps that `data`
/// decodes to: requests, replies, lost messages, hints, and the passing of time.
///
/// In half of the inputs the nodes are honest. They are [`MemoryNode`]s whose clocks drift by as much as the drift
/// factor allows, behind a network that delays, reorders and loses messages. In the other half any reply may come, even
/// twice, and the clock jumps in both directions. After every step, the target checks:
///
/// - Nothing panics, and no assertion of the core fails.
/// - A lease is acquired, extended and renewed only after a quorum of nodes said yes in that very round, and at most
///   until the start of the round + ttl - drift.
/// - It ends no later than reported, and gets longer only by an extension. Each reported loss has its reason.
/// - Each request ends with exactly one final event, by its deadline if timers are handled on time.
/// - After `handle_timeout(t)` the next timeout lies after `t`.
/// - No input adds more outputs than the documented bound, and draining late gives the same outputs.
/// - Every attempt has a token of its own, which is deleted at every node in the end. The key of a held lease is not
///   deleted.
/// - A request that the state does not allow changes nothing, and neither does an unexpected reply.
/// - Hints cause no events and move no attempt. Each causes at most one attempt, and none outside a pause.
/// - Before the end of `hold_at_least`, a release succeeds only after a quorum said yes. Honest nodes then keep the
///   span.
/// - In the end, every machine comes to rest.
/// - With honest nodes there are never two holders, a quorum holds the token until the lease ends, and fencing tokens
///   increase. If no message was lost, no key is left.
///
/// [`MemoryNode`]: redlock_core::MemoryNode
pub fn lease_events(data: &[u8]) {
    let mut bytes = Bytes::new(data.get(..MAX_LENGTH).unwrap_or(data));
    let mut world = World::new(&setup::decode(&mut bytes));
    while !bytes.is_empty() {
        step::run(&mut world, &mut bytes);
        world.check();
    }
    settle::settle(&mut world);
}

/// The rest of an input is ignored. Long inputs are slow and find nothing that short ones do not.
const MAX_LENGTH: usize = 512;
