//! Turns a queue and its items into text and JSON. All text from the server is escaped.

use std::cmp::Ordering;
use std::time::{Duration, SystemTime};

use redlock_tokio::claims::{Counts, Item};
use redlock_tokio::printable;
use serde_json::{Value, json};

use crate::output::stdout::json_line;
use crate::output::table::table;
use crate::output::time::{age, duration, millis, now, since_1970};

/// What is shown of a queue as a whole.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) counts: Counts,
    pub(super) oldest_age: Option<Duration>,
    /// When the first of the failed items was set aside.
    pub(super) failed_at: Option<SystemTime>,
    /// How the number of stored items compares with the entries in the queue's lists: `Greater` if
    /// items are in no list, `Less` if entries have no item. `None` without the permission to ask.
    pub(super) keys: Option<Ordering>,
}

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

    /// Returns the cells of an item, in the order of [`header`](Self::header).
    pub(super) fn row(self, item: &Item) -> [String; 5] {
        let id = cell(&item.id);
        let attempt = item.attempt.to_string();
        let payload = payload_start(&item.payload);

        match self {
            Self::Claimed => {
                let left = item
                    .claimed_until
                    .and_then(|end| end.duration_since(now()).ok());
                let left = left.map_or_else(|| "ran out".to_owned(), duration);
                [id, attempt, left, payload, String::new()]
            }
            Self::Failed => {
                let failed = item
                    .failed_at
                    .map_or_else(|| "-".to_owned(), |at| duration(age(at)) + " ago");
                let mut reason = cell(item.reason.as_deref().unwrap_or("-"));
                if item.is_reason_cut {
                    reason.push('…');
                }
                [id, attempt, failed, reason, payload]
            }
        }
    }

    /// Formats an item as one object. A payload that is not UTF-8 is given in hexadecimal.
    pub(super) fn json(self, item: &Item) -> Value {
        let text = str::from_utf8(&item.payload).ok();
        let mut object = json!({ "id": item.id, "attempt": item.attempt, "payload": text });
        if text.is_none() {
            let digits = item.payload.iter().map(|byte| format!("{byte:02x}"));
            object["payload_hex"] = digits.collect::<String>().into();
        }

        match self {
            Self::Claimed => object["claimed_until_ms"] = item.claimed_until.map(since_1970).into(),
            Self::Failed => {
                object["failed_at_ms"] = item.failed_at.map(since_1970).into();
                object["reason"] = item.reason.as_deref().into();
                if item.is_reason_cut {
                    object["is_reason_cut"] = true.into();
                }
            }
        }
        object
    }
}

impl Summary {
    pub(super) const HEADER: [&str; 8] = [
        "queue",
        "due",
        "ready",
        "later",
        "claimed",
        "failed",
        "completed",
        "oldest",
    ];

    /// Returns the cells of a queue, in the order of [`HEADER`](Self::HEADER).
    pub(super) fn row(&self, name: &str) -> [String; 8] {
        let oldest = self.oldest_age.map_or_else(|| "-".to_owned(), duration);
        [
            cell(name),
            self.counts.due.to_string(),
            self.counts.ready.to_string(),
            self.counts.later.to_string(),
            self.counts.claimed.to_string(),
            self.counts.failed.to_string(),
            self.counts.completed.to_string(),
            oldest,
        ]
    }

    pub(super) fn json(&self, name: &str) -> String {
        json_line(&json!({
            "queue": name,
            "ready": self.counts.ready,
            "later": self.counts.later,
            "claimed": self.counts.claimed,
            "failed": self.counts.failed,
            "completed": self.counts.completed,
            "due": self.counts.due,
            "suspects": self.counts.suspects,
            "oldest_age_ms": self.oldest_age.map(millis),
            "first_failed_at_ms": self.failed_at.map(since_1970),
            "keys_disagree": self.keys.map(Ordering::is_ne),
        }))
    }

    /// Returns the warning for keys that disagree.
    pub(super) fn warning(&self, name: &str) -> Option<String> {
        let finding = match self.keys? {
            Ordering::Equal => return None,
            Ordering::Greater => {
                "it has items that are in no list, and that no worker gets. Add them again, or \
                 delete all items with --clear"
            }
            Ordering::Less => {
                "its lists name items whose payload is gone. Workers skip these, so add them again"
            }
        };
        Some(format!(
            "the keys of the queue {name:?} disagree, as after a key was deleted or evicted: \
             {finding}"
        ))
    }

    /// Returns the line about waiting suspects, if there are any.
    pub(super) fn suspects(&self) -> Option<String> {
        let count = self.counts.suspects;
        (count > 0)
            .then(|| format!("suspects of a crash, which wait to run one at a time: {count}"))
    }

    /// Formats the counts as a table, and the ages of the oldest items as sentences.
    pub(super) fn text(&self) -> String {
        let counts = self.counts;
        let rows = [
            ("ready", counts.ready, "wait for a worker"),
            (
                "later",
                counts.later,
                "have a delay, or wait for their turn after a crash",
            ),
            ("claimed", counts.claimed, "are with a worker (--claimed)"),
            ("failed", counts.failed, "are set aside (--failed)"),
            ("completed", counts.completed, ""),
        ];
        let mut text = table(&rows.map(|(state, count, meaning)| {
            [state.to_owned(), count.to_string(), meaning.to_owned()]
        }));

        if counts.due > 0 {
            text += &format!("{} can be claimed now; ", items(counts.due));
        }
        text += &match self.oldest_age {
            Some(age) => format!(
                "the oldest item has waited for a worker for {}\n",
                duration(age)
            ),
            None if counts.due > 0 => {
                "the age of the oldest item is not known: an older version has added it\n"
                    .to_owned()
            }
            None => "no item waits for a worker\n".to_owned(),
        };

        if let Some(suspects) = self.suspects() {
            text += &format!("{suspects}\n");
        }
        if let Some(at) = self.failed_at {
            text += &format!(
                "the oldest failed item was set aside {} ago\n",
                duration(age(at))
            );
        }
        text
    }
}

/// Returns a number of items in words.
pub(super) fn items(count: u64) -> String {
    if count == 1 {
        "1 item".to_owned()
    } else {
        format!("{count} items")
    }
}

/// Escapes a text for a table, so that two texts never look the same: also its backslashes, and a
/// space at either end.
pub(super) fn cell(text: &str) -> String {
    let last = text.char_indices().last().map(|(at, _)| at);
    let mut escaped = String::with_capacity(text.len());

    for (at, character) in text.char_indices() {
        // Control characters, such as a tab, are left to `printable`.
        let is_space = character.is_whitespace() && !character.is_control();
        let is_at_either_end = at == 0 || Some(at) == last;
        if character == '\\' {
            escaped.push_str(r"\\");
        } else if is_space && is_at_either_end {
            escaped.extend(character.escape_unicode());
        } else {
            escaped.push(character);
        }
    }

    printable(&escaped).into_owned()
}

/// Returns the first characters of a payload as text.
fn payload_start(payload: &[u8]) -> String {
    match str::from_utf8(payload) {
        Ok("") => "-".to_owned(),
        Ok(text) => match text.char_indices().nth(SHOWN) {
            Some((end, _)) => cell(&text[..end]) + "…",
            None => cell(text),
        },
        Err(_) if payload.len() > SHOWN => payload[..SHOWN].escape_ascii().to_string() + "…",
        Err(_) => payload.escape_ascii().to_string(),
    }
}

/// How many characters or bytes of a payload a table shows.
const SHOWN: usize = 40;
