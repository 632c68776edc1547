//! Revives and deletes one item or all.

use std::cmp::Ordering;
use std::time::Duration;

use redlock_tokio::Fault;
use redlock_tokio::claims::{Counts, Error};
use serde_json::{Value, json};

use super::handle::{Queue, is_forbidden, print};
use super::render::{Summary, items};
use crate::exit::{Code, Failure};
use crate::output::stdout::json_line;

pub(super) async fn revive(queue: &Queue<'_>, id: &str) -> Result<(), Failure> {
    let changed = queue.claims.revive(id).await;
    report(queue, changed, "failed item", id, "revived")
}

pub(super) async fn remove(queue: &Queue<'_>, id: &str) -> Result<(), Failure> {
    let changed = queue.claims.remove(id).await;
    report(queue, changed, "item", id, "removed")
}

pub(super) async fn revive_all(queue: &Queue<'_>) -> Result<(), Failure> {
    let mut revived = 0;
    let result = queue.claims.revive_all(&mut revived).await;
    result.map_err(|error| unfinished(queue, "revived", revived, error))?;

    let object = json!({ "queue": queue.name, "revived": revived });
    print_result(queue, &object, &format!("revived {}", items(revived)))
}

/// Deletes all items that no worker has, and prints how many it has deleted and left.
pub(super) async fn clear(queue: &Queue<'_>) -> Result<(), Failure> {
    let mut deleted = 0;
    let result = queue.claims.clear(&mut deleted).await;
    let failure = |error| unfinished(queue, "deleted", deleted, error);
    result.map_err(failure)?;
    let claimed = queue.claims.counts().await.map_err(failure)?.claimed;

    let mut text = format!("deleted {}", items(deleted));
    if claimed > 0 {
        text += &format!(", and left {} that workers have. {CLAIMED}", items(claimed));
    }
    let object = json!({ "queue": queue.name, "deleted": deleted, "claimed": claimed });
    print_result(queue, &object, &text)
}

/// Deletes the dead letters of at least this age, and prints how many it has deleted and left.
pub(super) async fn clear_failed(queue: &Queue<'_>, age: Duration) -> Result<(), Failure> {
    let mut deleted = 0;
    let result = queue.claims.clear_failed_counting(age, &mut deleted).await;
    let failure = |error| unfinished(queue, "deleted", deleted, error);
    result.map_err(failure)?;
    let failed = queue.claims.counts().await.map_err(failure)?.failed;

    let mut text = format!("deleted {}", items(deleted));
    if failed > 0 {
        text += &format!(", and left {} that failed more recently", items(failed));
    }
    let object = json!({ "queue": queue.name, "deleted": deleted, "failed": failed });
    print_result(queue, &object, &text)
}

/// Returns the error for `--clear` without `--yes`, which says what would be deleted.
pub(super) async fn preview_clear(queue: &Queue<'_>, summary: &Summary) -> Failure {
    let name = queue.name;
    let Counts {
        ready,
        later,
        claimed,
        failed,
        ..
    } = summary.counts;
    let mut what = format!("{ready} ready, {later} later and {failed} failed");

    // The counts are the lengths of the queue's lists. `keys` is `Equal` if these agree with the
    // stored items. Otherwise a key may have been deleted or evicted, so count the items too.
    if summary.keys != Some(Ordering::Equal) {
        match queue.claims.count_stored().await {
            Ok(stored) if stored == ready + later + claimed + failed => {}
            Ok(stored) => {
                what = format!(
                    "it stores {}, although its lists have {what}",
                    items(stored)
                );
            }
            Err(error) if is_forbidden(&error) => what += ", and any that are in no list",
            Err(error) => return queue.read_failure(error),
        }
    }

    Failure::usage(format!(
        "--clear deletes the items of the queue {name:?} for good: {what}. Of the {claimed} \
         claimed, it deletes only those whose claim has run out. {CLAIMED}. {UNCONFIRMED}"
    ))
}

/// Does the same for `--clear --failed`.
pub(super) async fn preview_clear_failed(queue: &Queue<'_>, age: Duration) -> Failure {
    match queue.claims.count_failed(age).await {
        Ok(count) => Failure::usage(format!(
            "--clear --failed deletes dead letters of the queue {:?} for good: {}. {UNCONFIRMED}",
            queue.name,
            items(count)
        )),
        Err(error) => queue.read_failure(error),
    }
}

const UNCONFIRMED: &str = "Nothing was changed: confirm with --yes";

const CLAIMED: &str = "An item that a worker has comes back unless it is completed";

fn unfinished(queue: &Queue<'_>, done: &str, count: u64, error: Error) -> Failure {
    queue.failure(
        &format!(
            "stopped after it had {done} {} or more; repeat the command for the rest",
            items(count)
        ),
        error,
    )
}

/// Prints that an item is revived or removed, or returns why it is not.
///
/// `changed` is `Ok(false)` if the queue has no such item. `wanted` ("failed item") and `state`
/// ("revived") are the words for the messages.
fn report(
    queue: &Queue<'_>,
    changed: Result<bool, Error>,
    wanted: &str,
    id: &str,
    state: &str,
) -> Result<(), Failure> {
    let is_changed = changed.map_err(|error| {
        let outcome = match error {
            Error::Server(Fault::NotExecuted(_)) => format!("{id:?} is not {state}"),
            // The server may have executed the call although it has failed here.
            _ => format!("it is not known whether {id:?} is {state}"),
        };
        queue.failure(&outcome, error)
    })?;

    if !is_changed {
        let message = format!(
            "the queue {:?} has no {wanted} {id:?}: nothing was changed",
            queue.name
        );
        return Err(Failure::new(Code::UNCHANGED, message));
    }

    let object = json!({ "queue": queue.name, "id": id, "state": state });
    print_result(queue, &object, &format!("{id:?} is {state}"))
}

/// Prints one line: `object` with `--json`, and otherwise `text`.
fn print_result(queue: &Queue<'_>, object: &Value, text: &str) -> Result<(), Failure> {
    let line = if queue.json {
        json_line(object)
    } else {
        format!("{text}\n")
    };
    print(&line).map(drop)
}
