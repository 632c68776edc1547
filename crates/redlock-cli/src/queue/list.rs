//! Prints the claimed or the failed items of a queue, page by page.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};

use redlock_tokio::claims::{Error, Item};

use super::handle::{self, Queue};
use super::render::List;
use crate::exit::Failure;
use crate::output::stderr::note;
use crate::output::stdout::json_line;
use crate::output::table::table;

/// Prints all items of a list.
///
/// Reads the next page only when the last one is written, so a list of any length needs the memory
/// of one page.
pub(super) async fn print(queue: &Queue<'_>, list: List) -> Result<(), Failure> {
    let from_start = None;
    let mut page = read(queue, list, from_start)
        .await
        .map_err(|error| queue.read_failure(error))?;
    if page.is_empty() && !queue.json {
        note(&format!(
            "the queue {:?} has no {} item",
            queue.name,
            list.name()
        ));
    }

    let mut header = Some(list.header());
    // Hashes of the printed ids, which take less memory than these.
    let mut listed = BTreeSet::new();
    let hasher = RandomState::new();

    while let Some(last) = page.last().cloned() {
        let is_full = page.len() >= PAGE as usize;
        if list == List::Claimed {
            // A claim that is renewed moves to the end of the list, and would be printed again.
            page.retain(|item| listed.insert(hasher.hash_one(&item.id)));
        }

        for items in page.chunks(items_at_once(&page)) {
            let text = if queue.json {
                items
                    .iter()
                    .map(|item| json_line(&list.json(item)))
                    .collect()
            } else {
                let mut rows = Vec::from_iter(header.take());
                rows.extend(items.iter().map(|item| list.row(item)));
                table(&rows)
            };

            let has_reader = handle::print(&text)?;
            if !has_reader {
                return Ok(());
            }
        }

        if !is_full {
            break;
        }
        // Free these items before the next page arrives.
        page.clear();
        let next = read(queue, list, Some(&last)).await;
        page = next.map_err(|error| queue.failure("the list is not complete", error))?;
    }
    Ok(())
}

async fn read(queue: &Queue<'_>, list: List, last: Option<&Item>) -> Result<Vec<Item>, Error> {
    match (list, last) {
        (List::Claimed, None) => queue.claims.claimed(PAGE).await,
        (List::Claimed, Some(last)) => queue.claims.claimed_after(last, PAGE).await,
        (List::Failed, None) => queue.claims.failed(PAGE).await,
        (List::Failed, Some(last)) => queue.claims.failed_after(last, PAGE).await,
    }
}

/// Returns how many items are turned into text together. Escapes make a large item up to six times
/// as large.
fn items_at_once(page: &[Item]) -> usize {
    let size: usize = page
        .iter()
        .map(|item| item.id.len() + item.payload.len())
        .sum();
    if size > 1 << 20 { 1 } else { PAGE as usize }
}

/// How many items are read at a time. One can take 192 KiB: its payload, and its id twice.
const PAGE: u32 = 100;
