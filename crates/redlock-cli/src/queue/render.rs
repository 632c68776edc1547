//! Turns a queue and its items into text and JSON. All text from the server is escaped.

use std::borrow::Cow;
use std::time::{Duration, SystemTime};

use redlock_tokio::claims::{Item, Status};
use redlock_tokio::printable;
use serde_json::{Value, json};

use crate::output::holder::duration;
use crate::output::stdout::escape_json;
use crate::output::table::table;

/// Which items are listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum List {
    Claimed,
    Failed,
}

impl List {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Claimed => "claimed",
            Self::Failed => "failed",
        }
    }

    pub(super) fn header(self) -> [String; 5] {
        match self {
            Self::Claimed => ["id", "attempt", "left", "payload", ""],
            Self::Failed => ["id", "attempts", "failed", "reason", "payload"],
        }
        .map(str::to_owned)
    }

    pub(super) fn row(self, item: &Item) -> [String; 5] {
        let (id, attempt) = (printable(&item.id).into_owned(), item.attempt.to_string());
        let payload = payload_start(&item.payload);
        match self {
            Self::Claimed => {
                let left = item.claimed_until.and_then(|end| end.duration_since(now()).ok());
                [id, attempt, left.map_or_else(|| "ran out".to_owned(), duration), payload, String::new()]
            }
            Self::Failed => {
                let failed = item.failed_at.map_or_else(|| "-".to_owned(), |at| duration(age(at)) + " ago");
                let reason = printable(item.reason.as_deref().unwrap_or("-")).into_owned();
                [id, attempt, failed, reason, payload]
            }
        }
    }

    pub(super) fn json(self, item: &Item) -> Value {
        let text = str::from_utf8(&item.payload).ok();
        let mut object = json!({ "id": item.id, "attempt": item.attempt, "payload": text });
        if text.is_none() {
            object["payload_hex"] =
                item.payload.iter().map(|byte| format!("{byte:02x}")).collect::<String>().into();
        }
        match self {
            Self::Claimed => object["claimed_until_ms"] = item.claimed_until.map(since_1970).into(),
            Self::Failed => {
                object["failed_at_ms"] = item.failed_at.map(since_1970).into();
                object["reason"] = item.reason.as_deref().into();
            }
        }
        object
    }
}

/// Describes a queue. `failed` is the first item that was set aside.
pub(super) fn status(name: &str, status: &Status, failed: Option<&Item>, json: bool) -> String {
    let (counts, failed_at) = (status.counts, failed.and_then(|item| item.failed_at));
    if json {
        return json_line(&json!({
            "queue": name,
            "ready": counts.ready,
            "later": counts.later,
            "claimed": counts.claimed,
            "failed": counts.failed,
            "completed": counts.completed,
            "oldest_age_ms": status.oldest_age.map(millis),
            "first_failed_at_ms": failed_at.map(since_1970),
        }));
    }
    let rows = [
        ("ready", counts.ready, "wait for a worker"),
        ("later", counts.later, "have a delay"),
        ("claimed", counts.claimed, "are with a worker (--claimed)"),
        ("failed", counts.failed, "are set aside (--failed)"),
        ("completed", counts.completed, ""),
    ];
    let mut text =
        table(&rows.map(|(state, count, meaning)| [state.to_owned(), count.to_string(), meaning.to_owned()]));
    text += &match status.oldest_age {
        Some(age) => format!("the oldest item has waited for a worker for {}\n", duration(age)),
        None if counts.ready > 0 => {
            "the age of the oldest item is not known: an older version has added it\n".to_owned()
        }
        None => "no item waits for a worker\n".to_owned(),
    };
    if let Some(at) = failed_at {
        text += &format!("the oldest failed item was set aside {} ago\n", duration(age(at)));
    }
    text
}

pub(super) fn json_line(value: &Value) -> String {
    let text = value.to_string();
    // `escape_json` is slow for a million lines, and few need it.
    let is_plain = matches!(printable(&text), Cow::Borrowed(_));
    (if is_plain { text } else { escape_json(&text) }) + "\n"
}

/// Returns the first characters of a payload as text.
fn payload_start(payload: &[u8]) -> String {
    let (start, is_cut) = match str::from_utf8(payload) {
        Ok("") => ("-".to_owned(), false),
        Ok(text) => {
            let end = text.char_indices().nth(SHOWN).map_or(text.len(), |(end, _)| end);
            (printable(&text[..end]).into_owned(), end < text.len())
        }
        Err(_) => (payload[..payload.len().min(SHOWN)].escape_ascii().to_string(), payload.len() > SHOWN),
    };
    if is_cut { start + "…" } else { start }
}

/// Returns zero if the clock of the server is ahead of ours.
fn age(time: SystemTime) -> Duration {
    now().duration_since(time).unwrap_or_default()
}

#[allow(
    clippy::disallowed_methods,
    reason = "the server has stored its wall clock, and the result is only shown"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

fn since_1970(time: SystemTime) -> u64 {
    millis(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// How many characters or bytes of a payload a table shows.
const SHOWN: usize = 40;
