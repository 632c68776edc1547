//! Reads the settings and inputs of a transcript.

use std::time::Duration;

use redlock_core::{
    Cause, CauseKind, CommandId, Config, Fault, Instant, LeaseMachine, LeaseSpec, NodeId, Patience,
    Problem, Renewal, Token,
};

use super::render::Renderer;

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

#[derive(Clone)]
pub(crate) struct Settings {
    nodes: usize,
    fencing: bool,
    shared_counter: bool,
    several_resources: bool,
    keeps_attempts_open: bool,
    seed: u64,
    config: redlock_core::ConfigBuilder,
}

/// One input of the machine, and its time.
pub(crate) struct Input {
    pub(crate) now: Instant,
    pub(crate) kind: InputKind,
}

pub(crate) enum InputKind {
    Acquire(Patience),
    /// What the wall clock shows, in microseconds since 1970.
    Clock(u64),
    Extend(Duration),
    PrepareHandOver(Duration),
    HandOver,
    /// With the ticket of the last hand-over.
    TakeOver,
    Release,
    Abandon,
    Timeout,
    Reply(CommandId, ReplyKind),
    Defer(CommandId),
    /// The caller's limit on the wait for a replica.
    ConfirmBy(Instant),
    Hint(NodeId),
    Restart(NodeId),
    MissingKey(NodeId),
    /// Print the values of the getters.
    State,
}

#[derive(Clone)]
pub(crate) enum ReplyKind {
    Yes,
    No,
    Fence(u64),
    Fault(Fault),
    Error(String),
    /// The first of several keys is taken.
    FirstTaken,
    Odd,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            nodes: 3,
            fencing: false,
            shared_counter: false,
            several_resources: false,
            keeps_attempts_open: false,
            seed: 1,
            // Each transcript names the automatic steps that it shows.
            config: Config::builder()
                .ttl(Duration::from_secs(10))
                .auto_renew(Renewal::Off)
                .repair(false)
                .fencing_by_clock(false),
        }
    }
}

impl Settings {
    pub(crate) fn machine(&self) -> (LeaseMachine, Renderer) {
        let names = NAMES.map(Into::into)[..self.nodes].to_vec();
        let spec = LeaseSpec::new("lock", names, self.config.clone().build().unwrap()).unwrap();
        let spec = if self.fencing {
            spec.with_fencing("fence").unwrap()
        } else {
            spec
        };
        let spec = if self.shared_counter {
            spec.with_shared_counter()
        } else {
            spec
        };
        let spec = if self.several_resources {
            spec.for_resources(["a", "b"].map(Into::into)).unwrap()
        } else {
            spec
        };
        let base = Token::from_bytes([7; Token::LEN]);
        let mut machine = LeaseMachine::new(spec, base, self.seed);
        if self.keeps_attempts_open {
            machine.keep_attempts_open();
        }
        (machine, Renderer::new(base))
    }
}

/// Reads a line of settings: `name value, name value, ...`.
pub(crate) fn settings(line: &str, into: &mut Settings) -> Result<(), String> {
    for setting in line.split(", ") {
        let (name, value) = setting.split_once(' ').unwrap_or((setting, ""));
        let config = into.config.clone();
        into.config = match name {
            "ttl" => config.ttl(span(value)?),
            "retry_delay" => config.retry_delay(span(value)?),
            "drift" => config.drift_factor(value.parse().map_err(|_| format!("drift {value}?"))?),
            "operation_timeout" => config.operation_timeout(span(value)?),
            "auto_renew" if value.is_empty() => config.auto_renew(Renewal::ThirdOfTtl),
            "auto_renew" => config.auto_renew(span(value)?),
            "renewal_off" => config.auto_renew(Renewal::Off),
            "renew_attempts" => config.renew_attempts(number(value)?),
            "max_hold" => config.max_hold(span(value)?),
            "hold_at_least" => config.hold_at_least(span(value)?),
            "repair" => config.repair(true),
            "defaults" => Config::builder(),
            "fencing_by_clock" => config.fencing_by_clock(true),
            _ => config,
        };
        match name {
            "nodes" => into.nodes = number(value)?,
            "fencing" => into.fencing = true,
            "shared_counter" => into.shared_counter = true,
            "several_resources" => into.several_resources = true,
            "keep_attempts_open" => into.keeps_attempts_open = value == "on",
            "seed" => into.seed = number(value)?,
            "ttl" | "retry_delay" | "drift" | "operation_timeout" | "auto_renew"
            | "renewal_off" | "renew_attempts" | "max_hold" | "hold_at_least" | "repair"
            | "fencing_by_clock" | "defaults" => {}
            _ => return Err(format!("unknown setting {setting:?}")),
        }
    }
    Ok(())
}

/// Reads `TIME INPUT; INPUT; ...`: all at the same time, drained together.
pub(crate) fn inputs(line: &str) -> Result<Vec<Input>, String> {
    let (time, line) = line.split_once(' ').ok_or("an input is missing")?;
    let now = instant(time)?;
    line.split("; ")
        .map(|input| {
            Ok(Input {
                now,
                kind: input_kind(input)?,
            })
        })
        .collect()
}

fn input_kind(input: &str) -> Result<InputKind, String> {
    let (verb, rest) = input.split_once(' ').unwrap_or((input, ""));
    Ok(match verb {
        "acquire" => InputKind::Acquire(match rest.split_once('=') {
            Some(("attempts", count)) => Patience::Attempts(number(count)?),
            Some(("until", end)) => Patience::Until(instant(end)?),
            _ => return Err(format!("{input:?}: attempts=N or until=TIME")),
        }),
        "clock" => InputKind::Clock(number(rest)?),
        "extend" => InputKind::Extend(span(rest)?),
        "prepare_hand_over" => InputKind::PrepareHandOver(span(rest)?),
        "hand_over" => InputKind::HandOver,
        "take_over" => InputKind::TakeOver,
        "release" => InputKind::Release,
        "abandon" => InputKind::Abandon,
        "timeout" => InputKind::Timeout,
        "state" => InputKind::State,
        "defer" => InputKind::Defer(CommandId::new(number(rest.trim_start_matches('#'))?)),
        "confirm_by" => InputKind::ConfirmBy(instant(rest)?),
        "hint" => InputKind::Hint(NodeId::new(number(rest)?)),
        "restart" => InputKind::Restart(NodeId::new(number(rest)?)),
        "missing_key" => InputKind::MissingKey(NodeId::new(number(rest)?)),
        "reply" => {
            let (id, text) = rest
                .split_once(' ')
                .ok_or_else(|| format!("{input:?}: expected an id and a reply"))?;
            let id = CommandId::new(number(id.strip_prefix('#').unwrap_or(id))?);
            InputKind::Reply(id, reply_kind(text)?)
        }
        _ => return Err(format!("unknown input {input:?}")),
    })
}

fn reply_kind(text: &str) -> Result<ReplyKind, String> {
    let unknown = |kind| ReplyKind::Fault(Fault::Unknown(Cause::new(kind)));
    Ok(match text.split_once('=').unwrap_or((text, "")) {
        ("yes", _) => ReplyKind::Yes,
        ("no", _) => ReplyKind::No,
        ("fence", value) => ReplyKind::Fence(number(value)?),
        ("refused", _) => {
            let cause = Cause::with_detail(CauseKind::Unreachable, "connection refused");
            ReplyKind::Fault(Fault::NotExecuted(cause))
        }
        ("timeout", _) => unknown(CauseKind::Timeout),
        ("broken", _) => unknown(CauseKind::Disconnected),
        ("error", code) => ReplyKind::Error(code.into()),
        ("starting", _) => ReplyKind::Fault(Fault::NotExecuted(Problem::Starting.cause())),
        ("replaced", _) => ReplyKind::Fault(Fault::Unknown(Problem::LostReplica.cause())),
        ("unconfirmed", _) => unknown(CauseKind::NotReplicated),
        ("stale", _) => unknown(CauseKind::Stale),
        ("first_taken", _) => ReplyKind::FirstTaken,
        ("odd", _) => ReplyKind::Odd,
        _ => return Err(format!("unknown reply {text:?}")),
    })
}

fn instant(text: &str) -> Result<Instant, String> {
    span(text).map(Instant::from_epoch)
}

fn span(text: &str) -> Result<Duration, String> {
    if text == "max" {
        return Ok(Duration::MAX);
    }
    let unit = text.trim_start_matches(|character: char| character.is_ascii_digit());
    let count = number(&text[..text.len() - unit.len()])?;
    match unit {
        "us" => Ok(Duration::from_micros(count)),
        "ms" => Ok(Duration::from_millis(count)),
        "s" => Ok(Duration::from_secs(count)),
        _ => Err(format!("{text:?} is not a time")),
    }
}

fn number<N: std::str::FromStr>(text: &str) -> Result<N, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not a number"))
}
