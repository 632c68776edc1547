//! The subcommand that looks into a queue.

use clap::{ArgGroup, Args};

use super::nodes::NodeArgs;

/// Show a queue and its failed items, and revive or remove an item
///
/// For the queues of the library redlock-claims, on one Redis, Sentinel or Cluster. With --name alone, shows how many items
/// are in each state, and the age of the oldest. Lists are read in small pages, so the server is not blocked.
#[derive(Args, Debug)]
#[command(after_help = AFTER_HELP, group = ArgGroup::new("action"))]
pub(crate) struct QueueArgs {
    /// Name of the queue, as its workers write it
    #[arg(long, value_name = "NAME")]
    pub(crate) name: String,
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
    /// Print one JSON object; for a list one per line, with the whole payload
    ///
    /// The counts have queue, ready, later, claimed, failed, completed, oldest_age_ms and first_failed_at_ms. An item has id,
    /// attempt and payload, and either failed_at_ms and reason, or claimed_until_ms. --revive and --remove print queue, id and
    /// state.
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

To revive all failed items:
  redlock queue --name NAME --failed --json >failed.json
  jq -j '.id + \"\\u0000\"' failed.json | xargs -0 -n 1 redlock queue --name NAME --revive

Exit codes:
  0   done; a list is complete
  1   there is no such queue or item; nothing was changed
  64  an option or an environment variable is wrong
  69  Redis did not reply, or has refused";
