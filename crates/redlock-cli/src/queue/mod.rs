//! `redlock queue`: lists and shows the queues of `redlock-claims`, and revives or removes their
//! items.

mod change;
mod handle;
mod list;
mod overview;
mod render;

use self::handle::{Queue, print};
use self::render::{List, Summary};
use crate::args::QueueArgs;
use crate::exit::{Code, Failure};
use crate::output::stderr::note;
use crate::runtime::block_on;

/// Acts on the queue of `--name`, or lists all queues.
pub(crate) fn run(args: &QueueArgs) -> Result<Code, Failure> {
    block_on(async {
        match &args.name {
            Some(name) => run_on_queue(name, args).await?,
            None => overview::print(args).await?,
        }
        Ok(Code::OK)
    })
}

/// Does what the options ask for. Without an action, prints the counts of the queue.
async fn run_on_queue(name: &str, args: &QueueArgs) -> Result<(), Failure> {
    let queue = Queue::new(name, args)?;
    // A misspelled name must not look like an empty queue.
    let summary = queue.summary().await?;

    // clap has refused all combinations of actions except `--clear --failed`.
    if args.clear {
        clear(&queue, &summary, args).await
    } else if args.failed {
        list::print(&queue, List::Failed).await
    } else if args.claimed {
        list::print(&queue, List::Claimed).await
    } else if let Some(id) = &args.revive {
        change::revive(&queue, id).await
    } else if let Some(id) = &args.remove {
        change::remove(&queue, id).await
    } else if args.revive_all {
        change::revive_all(&queue).await
    } else {
        print_summary(name, &summary, queue.json)
    }
}

/// Deletes all items, or only dead letters. Without `--yes`, fails and says what would be deleted.
async fn clear(queue: &Queue<'_>, summary: &Summary, args: &QueueArgs) -> Result<(), Failure> {
    if args.failed {
        let age = args.older_than.unwrap_or_default();
        if !args.yes {
            return Err(change::preview_clear_failed(queue, age).await);
        }
        return change::clear_failed(queue, age).await;
    }

    if !args.yes {
        return Err(change::preview_clear(queue, summary).await);
    }
    change::clear(queue).await
}

fn print_summary(name: &str, summary: &Summary, json: bool) -> Result<(), Failure> {
    let text = if json {
        summary.json(name)
    } else {
        summary.text()
    };
    print(&text)?;

    if let Some(warning) = summary.warning(name) {
        note(&warning);
    }
    Ok(())
}
