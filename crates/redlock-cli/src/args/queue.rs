//! The subcommand that looks into a queue.

use clap::{ArgGroup, Args};

use super::nodes::NodeArgs;

/// Show queues and their failed items, and revive or remove items
///
/// For the queues of the library redlock-claims, on one Redis, Sentinel or Cluster. Without --name, lists the queues. With
/// --name alone, shows how many items are in each state, and the age of the oldest. Both warn if the keys of a queue disagree.
///
/// Lists, --revive-all and --clear work in small steps beside running workers, so the server is not blocked. They can be
/// interrupted and repeated.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, group = ArgGroup::new("action").requires("name"))]
pub(crate) struct QueueArgs {
    /// Name of the queue, as its workers write it
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<String>,
    /// List the items that were set aside, the oldest first, each with the reason
    #[arg(long, group = "action")]
    pub(crate) failed: bool,
    /// List the items that workers have
    #[arg(long, group = "action")]
    pub(crate) claimed: bool,
    /// Put a failed item at the end of the queue, with all of its attempts
    #[arg(long, value_name = "ID", group = "action", allow_hyphen_values = true)]
    pub(crate) revive: Option<String>,
    /// Delete an item, in any state. A worker that has it goes on until its next renewal
    #[arg(long, value_name = "ID", group = "action", allow_hyphen_values = true)]
    pub(crate) remove: Option<String>,
    /// Revive all failed items, if there are any. One that fails again meanwhile stays failed
    #[arg(long, group = "action")]
    pub(crate) revive_all: bool,
    /// Empty the queue: delete all items except those that workers have. Needs --yes
    ///
    /// An item that a worker has comes back unless it is completed. One whose claim has run out is deleted, and so may be
    /// items that are added meanwhile. Fencing tokens go on growing. Without --yes, says how many items would be deleted.
    #[arg(long, group = "action")]
    pub(crate) clear: bool,
    /// Confirm --clear
    #[arg(long, requires = "clear", conflicts_with_all = ["failed", "claimed", "revive", "remove", "revive_all"])]
    pub(crate) yes: bool,
    /// Print one JSON object; for a list one per line, with the whole payload
    ///
    /// The counts have queue, ready, later, claimed, failed, completed, due, oldest_age_ms, first_failed_at_ms and keys_disagree,
    /// which is null without the right to HLEN. An item has id, attempt and payload, and either failed_at_ms and reason, or
    /// claimed_until_ms. It has is_reason_cut if the reason had more than 512 bytes. --revive and --remove print queue, id and
    /// state; --revive-all queue and revived; --clear queue, deleted and claimed.
    ///
    /// Times count from 1970 by the server's clock. What an older program has not stored is null. A payload that is not UTF-8
    /// is null too, and payload_hex has its bytes. An item whose id is not UTF-8 cannot be revived or removed.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

const AFTER_HELP: &str = "\
If an item has failed:
  redlock queue --name NAME --failed       shows its id and the reason
  redlock queue --name NAME --revive ID    lets the workers try it again
  redlock queue --name NAME --revive-all   does so for all failed items

Exit codes:
  0   done; a list is complete
  1   there is no such queue or item; nothing was changed
  64  an option or an environment variable is wrong, or --clear lacks --yes
  69  Redis did not reply, or has refused";
