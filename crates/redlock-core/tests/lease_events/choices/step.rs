//! Decodes one step from a few bytes and runs it.

use std::time::Duration;

use redlock_core::{
    Command, CommandId, Event, Fault, Instant, Intent, LeaseMachine, MemoryScript, NodeId,
    Override, Patience, Reply, Ttl,
};

use super::bytes::Bytes;
use super::reply;
use super::setup::ms;
use crate::lease_events::client::{Client, ExtendMethod, HintMethod, Start};
use crate::lease_events::world::World;

/// What a step does. Its bytes choose the client, and then the details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Acquire,
    Extend,
    Release,
    Abandon,
    ReplyToOldest,
    ReplyToOne,
    Execute,
    ExecuteAndDefer,
    LoseRequest,
    LoseReply,
    RepeatReply,
    DrainTwin,
    PassMicros,
    PassMillis,
    Timeout,
    PassToTimer,
    Hint,
    JumpClock,
    RequireAdmission,
    Admit,
    AcquireAfterPause,
    SkipAttempts,
    HintWithFullTimeout,
    StopHolding,
    AbandonUnused,
    PrepareHandOver,
    HandOver,
    TakeOver,
    Restart,
    MissingKey,
}

impl Kind {
    /// The inputs that only `redlock-driver` gives.
    pub(crate) const OF_DRIVER: [Self; 10] = [
        Self::RequireAdmission,
        Self::Admit,
        Self::AcquireAfterPause,
        Self::SkipAttempts,
        Self::HintWithFullTimeout,
        Self::StopHolding,
        Self::AbandonUnused,
        Self::PrepareHandOver,
        Self::HandOver,
        Self::TakeOver,
    ];

    /// Returns `None` if no byte is left. The corpus of the fuzzer depends on these numbers.
    pub(crate) fn decode(bytes: &mut Bytes<'_>) -> Option<Self> {
        if bytes.is_empty() {
            return None;
        }

        let byte = bytes.byte();
        Some(match byte % 32 {
            24 | 25 if byte >= 96 => Self::OF_DRIVER[usize::from((byte - 96) / 32 * 2 + byte % 2)],
            20 if byte >= 192 => Self::ExecuteAndDefer,
            30 if byte >= 224 => Self::Restart,
            30 if byte >= 192 => Self::MissingKey,
            0..=2 => Self::Acquire,
            3..=5 => Self::Extend,
            6..=7 => Self::Release,
            8 => Self::Abandon,
            9..=14 => Self::ReplyToOldest,
            15..=18 => Self::ReplyToOne,
            19..=20 => Self::Execute,
            21 => Self::LoseRequest,
            22 => Self::LoseReply,
            23 => Self::RepeatReply,
            24 => Self::DrainTwin,
            25 => Self::PassMicros,
            26..=27 => Self::PassMillis,
            28 => Self::Timeout,
            29 => Self::PassToTimer,
            30 => Self::Hint,
            _ => Self::JumpClock,
        })
    }
}

/// Runs one step, and checks the world.
pub(crate) fn run(world: &mut World, kind: Kind, bytes: &mut Bytes<'_>) {
    let choice = bytes.byte();
    let client = usize::from(choice) % world.clients.len();
    match kind {
        Kind::Acquire => acquire(world, client, bytes, &Start::AtOnce),
        Kind::AcquireAfterPause => acquire(world, client, bytes, &Start::AfterPause),
        Kind::TakeOver => take_over(world, client),
        Kind::RequireAdmission => {
            world.clients[client].require_admission();
            if choice >= 64 {
                world.clients[client].keep_attempts_open();
            }
        }
        Kind::Admit => world.clients[client].admit(world.now),
        Kind::SkipAttempts => {
            let until = world.now.saturating_add(ms(u64::from(bytes.byte())));
            world.clients[client].skip_attempts_until(until);
            if choice >= 128 {
                world.clients[client].limit_wait_for_replicas(until);
            }
        }
        Kind::StopHolding => world.clients[client].stop_holding(world.now),
        Kind::AbandonUnused => world.clients[client].abandon_unused(world.now),
        Kind::HandOver => hand_over(world, client),
        Kind::Restart => restart(world, client, bytes.byte()),
        Kind::MissingKey => missing_key(world, client, bytes.byte()),
        Kind::PrepareHandOver if world.clients[client].is_transferable() => {
            extend(world, client, bytes, LeaseMachine::prepare_hand_over);
        }
        Kind::Extend | Kind::PrepareHandOver => extend(world, client, bytes, LeaseMachine::extend),
        Kind::Release => world.clients[client].release(world.now),
        Kind::Abandon => world.clients[client].abandon(world.now),
        Kind::ReplyToOldest => reply_to_oldest(world, client, bytes),
        Kind::ReplyToOne => reply_to_one(world, client, bytes),
        Kind::Execute => execute(world, client, bytes.byte()),
        Kind::ExecuteAndDefer => execute_and_defer(world, client, bytes.byte()),
        Kind::LoseRequest => lose_request(world, client, bytes),
        Kind::LoseReply => lose_reply(world, client, bytes),
        Kind::RepeatReply => repeat_reply(world, client, bytes),
        Kind::DrainTwin => world.clients[client].drain_twin(),
        Kind::PassMicros => world.advance(Duration::from_micros(u64::from(bytes.byte()))),
        Kind::PassMillis => world.advance(ms(u64::from(bytes.byte()))),
        Kind::Timeout => world.clients[client].timeout(world.now),
        Kind::PassToTimer => advance_to_timer(world, client),
        Kind::Hint => hint(world, client, bytes.byte(), LeaseMachine::handle_hint),
        Kind::HintWithFullTimeout => hint(
            world,
            client,
            bytes.byte(),
            LeaseMachine::handle_hint_with_full_timeout,
        ),
        Kind::JumpClock => jump_clock(world, client, bytes),
    }
    world.check();
}

fn acquire(world: &mut World, client: usize, bytes: &mut Bytes<'_>, start: &Start) {
    let patience = match bytes.byte() {
        attempts @ 0..=127 => Patience::Attempts(u32::from(attempts % 8)),
        // A time limit of up to four attempts.
        eighths => {
            let config = world.clients[client].machine().spec().config();
            let attempt = config.operation_timeout() + config.retry_delay();
            Patience::Until(
                world
                    .now
                    .saturating_add(attempt * u32::from(eighths % 32) / 8),
            )
        }
    };
    world.clients[client].acquire(world.now, patience, start);
}

fn hand_over(world: &mut World, client: usize) {
    let giver = &mut world.clients[client];
    // `hand_over` requires an extension first. Without one it would take the votes that the acquire
    // did not wait for as those of an extension. A single node has no such vote.
    let is_unprepared = matches!(giver.events.last(), Some((Event::Acquired { .. }, _)))
        && giver.machine().spec().nodes().len() > 1;

    if giver.is_transferable()
        && !is_unprepared
        && let Some(ticket) = giver.hand_over(world.now)
    {
        world.ticket = Some(ticket);
        // The keys stay, as if their deletes were lost.
        world.lossy = true;
    }
}

/// Tells the client that a node has restarted, which may not exist. An honest node keeps its data.
fn restart(world: &mut World, client: usize, number: u8) {
    let client = &mut world.clients[client];
    client.restart(world.now, node_of(client, number));
}

/// Tells the client that a read has not found its key. An honest node may still have it.
fn missing_key(world: &mut World, client: usize, number: u8) {
    let client = &mut world.clients[client];
    client.missing_key(world.now, node_of(client, number));
}

/// Chooses a node, which may not exist.
fn node_of(client: &Client, number: u8) -> NodeId {
    let nodes = client.machine().spec().nodes().len() as u8;
    let node = if number == u8::MAX {
        nodes
    } else {
        number % nodes
    };
    NodeId::new(node)
}

fn take_over(world: &mut World, client: usize) {
    let receiver = &mut world.clients[client];
    let spec = receiver.machine().spec();
    // `shared_counter.rs` checks the second step.
    let may_take_second_step = spec.fencing_key().is_some() && spec.nodes().len() > 1;

    if receiver.is_transferable()
        && !may_take_second_step
        && let Some(ticket) = world.ticket.clone()
    {
        receiver.acquire(world.now, Patience::Attempts(1), &Start::TakeOver(ticket));
    }
}

fn extend(world: &mut World, client: usize, bytes: &mut Bytes<'_>, method: ExtendMethod) {
    let ttl = match bytes.byte() {
        // The machine must refuse some of these.
        0 => Duration::ZERO,
        1 => Duration::MAX,
        2 => Ttl::MAX,
        3 => ms(1 << 40),
        byte => Duration::from_micros(2_500 * u64::from(byte)),
    };
    world.clients[client].extend(world.now, ttl, method);
}

/// Delivers the replies to the oldest commands to some nodes.
fn reply_to_oldest(world: &mut World, client: usize, bytes: &mut Bytes<'_>) {
    let nodes = bytes.byte();
    let limit = 1 + nodes / 32;
    for _ in 0..limit {
        let Some(position) = world.clients[client].sent.oldest(nodes) else {
            return;
        };
        reply_to(world, client, position, bytes);
    }
}

fn reply_to_one(world: &mut World, client: usize, bytes: &mut Bytes<'_>) {
    if let Some(position) = world.clients[client].sent.pick(bytes.byte()) {
        reply_to(world, client, position, bytes);
    }
}

/// Delivers the reply of an honest node, or an arbitrary one.
fn reply_to(world: &mut World, client: usize, position: usize, bytes: &mut Bytes<'_>) {
    if world.nodes.is_some() {
        return execute_and_reply(world, client, position);
    }
    let intent = world.clients[client].sent.get(position).replies_as();
    let reply = reply::decode(bytes, Some(&intent));
    deliver(world, client, position, reply);
}

pub(crate) fn execute_and_reply(world: &mut World, client: usize, position: usize) {
    carry_out(world, client, position);
    if let Some(reply) = world.clients[client].sent.get(position).reply.clone() {
        deliver(world, client, position, Ok(reply));
    }
}

fn deliver(world: &mut World, client: usize, position: usize, reply: Result<Reply, Fault>) {
    let id = world.clients[client].sent.get(position).command.id;
    world.clients[client].sent.close(position);
    world.clients[client].reply(world.now, id, reply);
    world.check_events();
}

/// Lets the node execute a command. The reply stays in flight.
pub(crate) fn execute(world: &mut World, client: usize, number: u8) {
    if let Some(position) = world.clients[client].sent.pick(number) {
        carry_out(world, client, position);
    }
}

/// Does the same, and tells the machine that a yes to a plain acquire or extension waits for replicas.
fn execute_and_defer(world: &mut World, client: usize, number: u8) {
    let Some(position) = world.clients[client].sent.pick(number) else {
        return;
    };
    carry_out(world, client, position);

    let sent = world.clients[client].sent.get(position);
    let is_yes = matches!(sent.reply, Some(Reply::Ok | Reply::Int(1..)));
    let is_delete = matches!(sent.command.intent, Intent::CompareAndDelete { .. });
    if is_yes && !is_delete && sent.overridden.is_none() {
        let id = sent.command.id;
        world.clients[client].defer(world.now, id);
    }
}

fn carry_out(world: &mut World, client: usize, position: usize) {
    let sent = world.clients[client].sent.get(position);
    if let Some(nodes) = &mut world.nodes
        && sent.reply.is_none()
    {
        let node = &mut nodes[sent.command.node.index()].node;
        let Command { key, intent, .. } = &sent.command;
        sent.reply = Some(match sent.delayed_release {
            Some(release) => {
                node.execute_delayed_release(world.now, &sent.command, &sent.extras, release)
            }
            // An honest node has no guard, so there is no proof, and the driver sends no restore.
            None if matches!(sent.overridden, Some(Override::Restore(_))) => Reply::Nil,
            None => {
                let script = sent
                    .overridden
                    .map_or(MemoryScript::OfIntent, MemoryScript::Override);
                node.execute_script(world.now, key, intent, &sent.extras, &script, None)
            }
        });
    }
}

/// Loses a command. The client may get an error.
fn lose_request(world: &mut World, client: usize, bytes: &mut Bytes<'_>) {
    let Some(position) = world.clients[client].sent.pick(bytes.byte()) else {
        return;
    };
    let sent = world.clients[client].sent.get(position);
    if sent.reply.is_none() {
        let id = sent.command.id;
        world.lossy = true;
        world.clients[client].sent.close(position);
        if bytes.flag() {
            world.clients[client].reply(world.now, id, Err(reply::fault(Fault::NotExecuted)));
        }
    }
}

/// Loses a reply, or fails a command as unknown before its reply has come. The command may still be executed.
fn lose_reply(world: &mut World, client: usize, bytes: &mut Bytes<'_>) {
    let Some(position) = world.clients[client].sent.pick(bytes.byte()) else {
        return;
    };
    let sent = world.clients[client].sent.get(position);
    let (id, report, executed) = (sent.command.id, bytes.flag(), sent.reply.is_some());
    world.lossy = true;
    if executed {
        world.clients[client].sent.close(position);
    }
    if report {
        world.clients[client].reply(world.now, id, Err(reply::fault(Fault::Unknown)));
    }
}

/// Delivers a reply to a command that already has one, or that was never sent.
fn repeat_reply(world: &mut World, client: usize, bytes: &mut Bytes<'_>) {
    let (number, reply) = (bytes.byte(), reply::decode(bytes, None));
    let sent = world.clients[client].sent.all();
    let id = match sent.len().checked_sub(1 + usize::from(number)) {
        Some(position) if sent[position].meaning.is_some() => sent[position].command.id,
        Some(_) => return,
        None => CommandId::new(u64::MAX - u64::from(number)),
    };
    world.clients[client].reply(world.now, id, reply);
}

/// Advances the time to the client's next timer, which is then handled on time.
fn advance_to_timer(world: &mut World, client: usize) {
    if let Some((at, _)) = world.clients[client].machine().next_timeout() {
        world.advance(at.saturating_since(world.now));
        world.clients[client].timeout(world.now);
    }
}

/// Passes hints for these nodes to the client. Some of the nodes may not exist.
fn hint(world: &mut World, client: usize, nodes: u8, method: HintMethod) {
    for node in (0..8).filter(|node| nodes & (1 << node) != 0) {
        world.clients[client].hint(world.now, NodeId::new(node), method);
    }
}

/// Lets the clock jump, or the wall clock of the client. The clock jumps back only if the nodes are not honest.
fn jump_clock(world: &mut World, client: usize, bytes: &mut Bytes<'_>) {
    let (kind, byte) = (bytes.below(4), bytes.byte());
    match kind {
        0 => world.advance(ms(u64::from(byte)) * 64),
        1 => world.advance(ms(1) * (1 << (byte % 31)) * (1 << (byte / 16))),
        2 if world.nodes.is_none() => world.now = world.now.saturating_sub(ms(u64::from(byte))),
        3 if byte >= 192 => {
            world.clients[client].set_wall_clock(world.now, u64::MAX >> (byte - 192));
        }
        3 if world.nodes.is_none() => world.now = Instant::EPOCH,
        _ => world.advance(Duration::from_nanos(1)),
    }
}
