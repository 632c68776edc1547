//! `redlock queue`: lists and shows the queues of `redlock-claims`, and revives or removes their items.

mod change;
mod handle;
mod list;
mod overview;
mod render;

use self::handle::{Queue, print};
use self::render::List;
use crate::args::QueueArgs;
use crate::exit::{Code, Failure};
use crate::output::stderr::note;
use crate::runtime::block_on;

pub(crate) fn run(args: &QueueArgs) -> Result<Code, Failure> {
    block_on(async {
        let Some(name) = &args.name else {
            return overview::print(&args.nodes, args.json)
                .await
                .map(|()| Code::OK);
        };
        let queue = Queue::new(name, &args.nodes)?;
        // A misspelled name must not look like an empty queue.
        let summary = queue.summary().await?;
        let age = args.older_than.unwrap_or_default();
        match args {
            QueueArgs {
                clear: true,
                failed: true,
                yes: true,
                ..
            } => {
                change::clear_failed(&queue, age, args.json).await?;
            }
            QueueArgs {
                clear: true,
                failed: true,
                ..
            } => {
                return Err(change::preview_clear_failed(&queue, age).await);
            }
            QueueArgs { failed: true, .. } => list::print(&queue, List::Failed, args.json).await?,
            QueueArgs { claimed: true, .. } => {
                list::print(&queue, List::Claimed, args.json).await?;
            }
            QueueArgs {
                revive: Some(id), ..
            } => change::revive(&queue, id, args.json).await?,
            QueueArgs {
                remove: Some(id), ..
            } => change::remove(&queue, id, args.json).await?,
            QueueArgs {
                revive_all: true, ..
            } => change::revive_all(&queue, args.json).await?,
            QueueArgs {
                clear: true,
                yes: true,
                ..
            } => change::clear(&queue, args.json).await?,
            QueueArgs { clear: true, .. } => {
                return Err(change::preview_clear(&queue, &summary).await);
            }
            _ => {
                print(&if args.json {
                    summary.json(name)
                } else {
                    summary.text()
                })?;
                summary.warning(name).inspect(|warning| note(warning));
            }
        }
        Ok(Code::OK)
    })
}
