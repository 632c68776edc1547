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
            return overview::print(&args.nodes, args.json).await.map(|()| Code::OK);
        };
        let queue = Queue::new(name, &args.nodes)?;
        // A misspelled name must not look like an empty queue.
        let summary = queue.summary().await?;
        match args {
            QueueArgs { failed: true, .. } => list::print(&queue, List::Failed, args.json).await?,
            QueueArgs { claimed: true, .. } => list::print(&queue, List::Claimed, args.json).await?,
            QueueArgs { revive: Some(id), .. } => change::revive(&queue, id, args.json).await?,
            QueueArgs { remove: Some(id), .. } => change::remove(&queue, id, args.json).await?,
            QueueArgs { revive_all: true, .. } => change::revive_all(&queue, args.json).await?,
            QueueArgs { clear: true, yes: true, .. } => change::clear(&queue, args.json).await?,
            QueueArgs { clear: true, .. } => return Err(change::unconfirmed(name, &summary)),
            _ => {
                print(&if args.json { summary.json(name) } else { summary.text() })?;
                summary.warning(name).inspect(|warning| note(warning));
            }
        }
        Ok(Code::OK)
    })
}
