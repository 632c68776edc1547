//! The subcommands that look at the nodes.

use std::time::Duration;

use clap::Args;

use super::duration::duration;
use super::nodes::{DurabilityArgs, NodeArgs};

/// Check whether the nodes are fit for leases
///
/// Acquires, extends and releases a test lease at each node, and asks each server for its settings. Prints one
/// finding per line. Findings are: a node where no lease can be held, a replica, the same server given twice, a
/// shard of a cluster, an eviction policy or a restart that loses locks, and clocks that differ.
#[derive(Args, Debug)]
#[command(after_help = CHECK_EXIT_CODES)]
pub(crate) struct CheckArgs {
    /// The ttl of the leases that you will use
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    /// Prefix for the key of the test lease. Needed if the Redis user may only use some keys: lock: for ~lock:*
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(crate) key_prefix: String,
    /// Test a fencing token too, as used by run --fence
    #[arg(long)]
    pub(crate) fencing: bool,
    /// Print one JSON object
    ///
    /// Its fields are verdict (sound, warnings or errors), nodes, and findings. Each finding has severity, kind, nodes, what
    /// and remedy. Match on kind, because the texts may change.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) durability: DurabilityArgs,
}

/// Show who holds a resource, at which nodes and for how long
///
/// Host, process and age are known for leases with a label (run --label). The age compares the holder's clock with that of
/// this machine. The time left is what remains without another renewal. A key that is no lease of redlock counts as held,
/// because it may be the lock of another library.
#[derive(Args, Debug)]
#[command(after_help = STATUS_EXIT_CODES)]
pub(crate) struct StatusArgs {
    /// Name of the lock: a key in Redis. May be given several times
    #[arg(long = "resource", value_name = "NAME", required = true)]
    pub(crate) resources: Vec<String>,
    /// Ask whether the lease of this ticket still holds. Without a value: the ticket in REDLOCK_TICKET, which is not in
    /// the process list
    #[arg(long, value_name = "TICKET", conflicts_with = "watch")]
    #[allow(clippy::option_option, reason = "clap's type for an option whose value may be left out")]
    pub(crate) ticket: Option<Option<String>>,
    /// Show full tokens. Be careful: any client that knows the token of a lease can release it
    #[arg(long)]
    pub(crate) full: bool,
    /// Print one JSON object; with --watch or several resources, one per line
    ///
    /// It always has resource, verdict (held, free, split or unknown) and nodes. Each of the nodes has node, and error or the
    /// fields of its holder.
    ///
    /// If the resource is held, it has holder (the start of the token), held_at (the number of nodes) and left_ms (null if the
    /// key never expires, or the right to PTTL is missing). A lease with a label adds host, pid, label, since_ms (from 1970,
    /// by the holder's clock), age_ms and ended. A lease of acquire has ticket: true, and its pid is null.
    ///
    /// With --ticket, ticket_holds is true, false, or null if that is not known.
    #[arg(long)]
    pub(crate) json: bool,
    /// Repeat until interrupted
    #[arg(long, short)]
    pub(crate) watch: bool,
    /// With --watch: time between two queries. Less than 50ms counts as 50ms
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1s", requires = "watch")]
    pub(crate) interval: Duration,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

/// List all locks, with host, process and age of their holders
///
/// Host, process and age are known for leases with a label (run --label). The state "ended" means that the holder has
/// ended, and --at-least keeps the resource locked. The state "ticket" is a lease of acquire. Neither has a process. A
/// ticket from an older redlock, or from the library, is shown with the process that has acquired it.
///
/// A lock of redlock is a key that expires and has a token of 40 hexadecimal digits. Other keys are left out, but a SHA-1
/// digest in a cache looks like a lock.
///
/// The keys are read in small steps, so the servers are not blocked. That needs SCAN, which many proxies refuse. A lock that
/// is acquired or moves to another shard meanwhile may be missing. More than 2,000 locks are printed in parts, each sorted
/// by itself.
#[derive(Args, Debug)]
#[command(after_help = LIST_EXIT_CODES)]
pub(crate) struct ListArgs {
    /// Only resources that begin with this text. Much faster on a server with many other keys
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Print one JSON object per line, as that of status
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

/// Show the fencing counters of the nodes, and raise those that are behind
///
/// Each node has a counter for the fencing tokens of run --fence. A new node has none, so it needs the largest number of
/// the others before it takes part. To replace a node, take the old one away, wait for a full ttl, then run this with
/// --raise, and only then name the new node for run.
#[derive(Args, Debug)]
#[command(after_help = FENCE_EXIT_CODES)]
pub(crate) struct FenceArgs {
    /// The key of the counter, as given to run --fence
    #[arg(long, value_name = "KEY")]
    pub(crate) key: String,
    /// Raise all counters to the largest. A majority of the nodes must have one
    #[arg(long)]
    pub(crate) raise: bool,
    /// With --raise: raise them to this number instead, such as the counter of a Redis that these nodes replace
    ///
    /// It can be 2^52 at most. To move to other nodes, stop acquiring, wait until no lease is held, read the old counter,
    /// and give it to the new nodes.
    #[arg(long, value_name = "NUMBER", requires = "raise")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=MAX_COUNTER))]
    pub(crate) to: Option<u64>,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

/// Measure how long acquire and release take, compared with the bare Redis commands
///
/// Each cycle acquires and releases a lease, and also sends the bare commands that no lease can do without: SET NX
/// PX to all nodes at once until a quorum has replied, then a compare-and-delete in the same way. Both run in turns,
/// so that other load on the machines affects them equally. Its keys begin with redlock-bench, and are deleted at the end.
#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    /// Number of cycles
    #[arg(long, value_name = "NUMBER", default_value = "1000")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) cycles: u32,
    /// The ttl of the leases
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) durability: DurabilityArgs,
}

/// The largest number that `fence --raise` spreads. Counters end at twice this, and are never lowered.
pub(crate) const MAX_COUNTER: u64 = 1 << 52;

const CHECK_EXIT_CODES: &str = "\
Exit codes:
  0   no problem was found; a recent start of a server is only noted
  1   there are warnings
  2   there are errors
  64  an option or an environment variable is wrong";

const STATUS_EXIT_CODES: &str = "\
Exit codes:
  0   the result is known: held, free or split; with --ticket: its lease holds
  64  an option or an environment variable is wrong
  69  Redis did not reply, or too few of several nodes did
  76  with --ticket: its lease has ended";

const LIST_EXIT_CODES: &str = "\
Exit codes:
  0   the list is complete
  64  an option or an environment variable is wrong
  69  locks may be missing: a shard did not reply, or too few nodes did";

const FENCE_EXIT_CODES: &str = "\
Exit codes:
  0   the counters of a majority are shown; with --raise: all nodes have at least that number
  1   with --raise: a counter is too large to be copied; nothing was changed
  64  an option or an environment variable is wrong
  69  too few nodes replied; with --raise: a node did not reply, or too few have the counter";
