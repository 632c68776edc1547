//! The subcommand that looks into a queue.

use std::time::Duration;

use clap::{ArgGroup, Args};

use super::duration::duration;
use super::nodes::NodeArgs;

/// Show queues and their failed items (dead letters), and retry or remove items
///
/// For the queues of the library redlock-claims, on one Redis, Sentinel or Cluster. Without --name,
/// lists the queues. With --name alone, shows how many items are in each state, and the age of the
/// oldest. Both warn if one of a queue's keys was deleted or evicted.
///
/// Lists, --revive-all and --clear work in small batches while workers keep running, so the server
/// is not blocked. They can be interrupted and repeated.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, group = ArgGroup::new("action").requires("name"))]
pub(crate) struct QueueArgs {
    /// Name of the queue, as passed to Claims::new
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// List the dead letters (items that were set aside), the oldest first, each with the reason
    ///
    /// With --clear, delete them and no other items.
    #[arg(long, requires = "name", conflicts_with_all = OTHER_ACTIONS)]
    pub(crate) failed: bool,
    /// List the items that workers are processing
    #[arg(long, group = "action")]
    pub(crate) claimed: bool,
    /// Put a failed item at the end of the queue, and reset its attempts
    #[arg(long, value_name = "ID", group = "action", allow_hyphen_values = true)]
    pub(crate) revive: Option<String>,
    /// Delete an item, in any state. A worker that has claimed it continues until its next renewal
    #[arg(long, value_name = "ID", group = "action", allow_hyphen_values = true)]
    pub(crate) remove: Option<String>,
    /// Revive all failed items, if there are any. One that fails again meanwhile stays failed
    #[arg(long, group = "action")]
    pub(crate) revive_all: bool,
    /// Empty the queue: delete all items that are not claimed, or with --failed only the dead
    /// letters. Needs --yes
    ///
    /// A claimed item returns to the queue unless its worker completes it. Items with an expired
    /// claim are deleted, and items that are added meanwhile may be deleted too. Fencing tokens
    /// keep increasing. Without --yes, says how many items would be deleted.
    #[arg(long, group = "action")]
    pub(crate) clear: bool,
    /// With --clear --failed: delete only dead letters that were set aside at least this long ago,
    /// such as 30d
    #[arg(long, value_name = "DURATION", value_parser = duration, requires_all = ["clear", "failed"], conflicts_with_all = OTHER_ACTIONS)]
    pub(crate) older_than: Option<Duration>,
    /// Confirm --clear
    #[arg(long, requires = "clear", conflicts_with_all = OTHER_ACTIONS)]
    pub(crate) yes: bool,
    /// Print one JSON object; for a list one per line, with the whole payload
    ///
    /// The counts have queue, ready, later, claimed, failed, completed, due, suspects,
    /// oldest_age_ms, first_failed_at_ms and keys_disagree, which is null without the ACL
    /// permission for HLEN. An item has id, attempt and payload, and either failed_at_ms and
    /// reason, or claimed_until_ms. It has is_reason_cut if the reason had more than 512 bytes.
    /// --revive and --remove print queue, id and state; --revive-all queue and revived; --clear
    /// queue, deleted and claimed; --clear --failed queue, deleted and failed.
    ///
    /// Times are Unix times by the server's clock. A field is null if an older version of redlock
    /// did not store it. A payload that is not UTF-8 is null too, and payload_hex has its bytes. An
    /// item whose id is not UTF-8 cannot be revived or removed.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

/// The actions besides `--clear` and `--failed`.
const OTHER_ACTIONS: [&str; 4] = ["claimed", "revive", "remove", "revive_all"];

const AFTER_HELP: &str = "\
If an item has failed:
  redlock queue --name NAME --failed       shows its id and the reason
  redlock queue --name NAME --revive ID    lets the workers try it again
  redlock queue --name NAME --revive-all   does so for all failed items

To keep dead letters for 30 days, run this every day:
  redlock queue --name NAME --clear --failed --older-than 30d --yes

Exit codes:
  0   done; a list is complete
  1   there is no such queue or item; nothing was changed
  64  an option or an environment variable is wrong, or --clear lacks --yes
  69  Redis did not reply, or refused the request";
