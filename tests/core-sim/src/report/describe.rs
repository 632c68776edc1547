//! Texts for the trace.

use std::time::Duration;

use redlock_core::{CommandId, Event, Fault, Instant, Intent, Override, Patience, Reply};

use crate::clock::format_ms;
use crate::options::Options;
use crate::options::network::HintOptions;
use crate::system::events::Request;
use crate::system::participants::Participants;

/// Describes the options of the scenario.
pub(crate) fn options(options: &Options, hints: &HintOptions) -> String {
    let speeds: Vec<String> = options
        .servers
        .iter()
        .map(|ppm| speed((*ppm).into()))
        .collect();
    let mut text = format!(
        "servers with clocks {}; drift factor {}",
        speeds.join(", "),
        percent(options.drift_ppm.into())
    );
    for (number, client) in options.clients.iter().enumerate() {
        let config = &client.config;
        let handles = if client.handles.len() == 1 {
            "one handle".to_owned()
        } else {
            format!("{} handles", client.handles.len())
        };
        text += &format!(
            "\n{}: {handles}, clock {}, ttl {} ms, {} attempts, retry delay {} ms, operation timeout {} ms",
            Participants::client_name(number),
            speed(client.clock.drift_ppm()),
            config.ttl().as_millis(),
            config.attempts(),
            millis(config.retry_delay()),
            millis(config.operation_timeout()),
        );
        if let Some(span) = config.hold_at_least() {
            text += &format!(", shortest hold {} ms", millis(span));
        }
        if let Some(max_hold) = config.max_hold() {
            text += &format!(", longest hold {} ms", millis(max_hold));
        }
        let route = &options.routes[number];
        if route
            .iter()
            .enumerate()
            .any(|(node, server)| node != *server)
        {
            text += &format!(", whose nodes are the servers {route:?}");
        }
    }
    let network = &options.network;
    let (low, high) = network.delay;
    text += &format!("\nnetwork: {} to {} ms", format_ms(low), format_ms(high));
    let chances = [
        ("stragglers", network.straggler),
        ("lost requests", network.lose_request),
        ("lost answers", network.lose_reply),
        ("repeated answers", network.repeat_reply),
        ("repeated requests", network.repeat_request),
        ("garbled answers", network.garble),
    ];
    for (name, chance) in chances.into_iter().filter(|(_, chance)| *chance > 0) {
        text += &format!(
            ", {name} {}",
            percent(i64::try_from(chance * 1_000).unwrap_or_default())
        );
    }
    if network.in_order {
        text += ", in order";
    }
    if let Some(window) = network.batch_window {
        text += &format!(", together what is sent within {} ms", format_ms(window));
    }
    if hints.enabled {
        let (low, high) = hints.delay;
        text += &format!("\nhints: {} to {} ms", format_ms(low), format_ms(high));
        let chances = [
            ("lost", hints.lose),
            ("repeated", hints.repeat),
            ("late", hints.straggler),
            ("made up", hints.spurious),
        ];
        for (name, chance) in chances.into_iter().filter(|(_, chance)| *chance > 0) {
            text += &format!(
                ", {name} {}",
                percent(i64::try_from(chance * 1_000).unwrap_or_default())
            );
        }
    }
    if let Some(error) = options.wall_clock_error {
        text += &format!(
            "\nwall clocks wrong by up to {} ms",
            format_ms(error * 1_000)
        );
    }
    text += &format!(
        "\ntroubles: {:?}; timers late by up to {} ms\n",
        options.faults,
        format_ms(options.behaviour.timer_delay)
    );
    text
}

/// Formats the drift of a clock.
fn speed(ppm: i64) -> String {
    if ppm == 0 {
        "exact".to_owned()
    } else {
        format!("{:+.3} %", ppm as f64 / 10_000.0)
    }
}

fn percent(ppm: i64) -> String {
    format!("{} %", ppm as f64 / 10_000.0)
}

fn millis(span: Duration) -> String {
    format_ms(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX))
}

pub(crate) fn acquire(patience: Patience, machine_time: Instant) -> String {
    match patience {
        Patience::Attempts(0 | 1) => "asks for the lease, once".to_owned(),
        Patience::Attempts(attempts) => format!("asks for the lease, {attempts} times"),
        Patience::Until(end) => {
            format!(
                "asks for the lease, for {} ms",
                millis(end.saturating_since(machine_time))
            )
        }
    }
}

pub(crate) fn extend(ttl: Duration) -> String {
    format!("asks to extend to {} ms", millis(ttl))
}

/// Formats a command, such as `A #3 set-nx-px A1 100 ms`.
pub(crate) fn command(participants: &Participants, request: &Request) -> String {
    let intent = &request.command.intent;
    let ttl = match intent {
        Intent::SetNxPx { ttl, .. }
        | Intent::FencedAcquire { ttl, .. }
        | Intent::CompareAndPexpire { ttl, .. } => {
            format!(" {} ms", ttl.as_millis())
        }
        Intent::CompareAndDelete { .. } => String::new(),
    };
    let proposal = request
        .extras
        .proposal
        .map_or_else(String::new, |number| format!(", proposal {number}"));
    let (name, id, token) = (
        participants.name(request.handle),
        request.command.id,
        participants.token_name(intent.token()),
    );
    let what = if request.delayed_release.is_some() {
        "delayed-release"
    } else {
        intent.name()
    };
    match request.overridden {
        Some(Override::RaiseCounter(number)) => {
            format!("{name} {id} raise-counter {token} to {number}")
        }
        Some(Override::TakeOver(ticket)) => {
            format!(
                "{name} {id} take-over {} as {token}{ttl}{proposal}",
                participants.token_name(ticket)
            )
        }
        Some(Override::Restore(_)) => format!("{name} {id} restore {token}{ttl}"),
        None => format!("{name} {id} {what} {token}{ttl}{proposal}"),
    }
}

pub(crate) fn sent(participants: &Participants, request: &Request, arrives: Option<u64>) -> String {
    let delivery = arrives.map_or_else(
        || "never arrives".to_owned(),
        |at| format!("arrives at {}", format_ms(at)),
    );
    let breaks = if request.gets_reply {
        ""
    } else {
        ", and its answer gets lost"
    };
    format!(
        "  {} -> server {}: {delivery}{breaks}",
        command(participants, request),
        request.server
    )
}

pub(crate) fn executed(
    participants: &Participants,
    request: &Request,
    result: &Result<Reply, Fault>,
) -> String {
    format!(
        "server {}: {} = {}",
        request.server,
        command(participants, request),
        outcome(result)
    )
}

pub(crate) fn reply(
    participants: &Participants,
    handle: usize,
    id: CommandId,
    matched_id: CommandId,
    result: &Result<Reply, Fault>,
) -> String {
    let mistake = if id == matched_id {
        String::new()
    } else {
        format!(", taken for the answer to {matched_id}")
    };
    format!(
        "{} hears {id} = {}{mistake}",
        participants.name(handle),
        outcome(result)
    )
}

pub(crate) fn event(participants: &Participants, handle: usize, event: &Event) -> String {
    let until =
        |end: &Instant| format!("until {}", format_ms(participants.true_time(handle, *end)));
    let what = match event {
        Event::Acquired {
            valid_until,
            fencing,
            ..
        } => {
            let fencing =
                fencing.map_or_else(String::new, |token| format!(", fencing token {token}"));
            format!("HOLDS the lease {}{fencing}", until(valid_until))
        }
        Event::AcquireFailed(failure) => format!("does not get the lease: {}", failure.reason),
        Event::AttemptFailed { attempt, cause, .. } => {
            format!("fails at attempt {attempt}: {}", cause.reason)
        }
        Event::Extended { valid_until } => format!("has extended, HOLDS {}", until(valid_until)),
        Event::ExtendFailed(error) => {
            format!(
                "has not extended: {}",
                redlock_core::Error::from(error.clone())
            )
        }
        Event::Renewed { valid_until } => format!("has renewed, HOLDS {}", until(valid_until)),
        Event::RenewFailed { failures, .. } => format!("has not renewed, {failures} in a row"),
        Event::Lost { reason } => format!("has LOST the lease: {reason}"),
        Event::Released(outcome) => format!("has released: {outcome:?}"),
        Event::ReleaseFailed(error) => format!("does not know whether it has released: {error}"),
        _ => format!("{event:?}"),
    };
    format!("{} {what}", participants.name(handle))
}

fn outcome(result: &Result<Reply, Fault>) -> String {
    match result {
        Ok(Reply::Ok) => "OK".to_owned(),
        Ok(Reply::Nil) => "nil".to_owned(),
        Ok(Reply::Int(number)) => number.to_string(),
        Ok(Reply::Text(text)) => format!("\"{}\"", String::from_utf8_lossy(text)),
        Ok(Reply::Error(error)) => format!("-{} {}", error.code(), error.message()),
        Ok(_) => "something odd".to_owned(),
        Err(Fault::NotExecuted(cause)) => format!("{cause}, not carried out"),
        Err(Fault::Unknown(cause)) => format!("{cause}, fate unknown"),
    }
}
