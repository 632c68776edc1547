//! The subcommands that look at the nodes.

use std::time::Duration;

use clap::Args;

use super::duration::duration;
use super::nodes::{DurabilityArgs, NodeArgs, timeout_with_default};

/// Check that the servers are reachable and safely configured
///
/// Acquires, extends and releases a test lease at each node, and asks each server for its settings.
/// Prints one finding per line. It detects a node that refuses leases, a replica, a server that is
/// listed twice, a single shard of a Cluster, eviction, missing persistence, and clock differences.
#[derive(Args, Debug)]
#[command(after_help = CHECK_EXIT_CODES)]
#[command(mut_arg("timeout", |arg| timeout_with_default(arg, "10s")))]
pub(crate) struct CheckArgs {
    /// The TTL of the leases that you will use
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    /// Prefix for the key of the test lease. If the ACL of the Redis user allows only ~lock:*, give
    /// "lock:"
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) key_prefix: String,
    /// Test a fencing token too, as used by run --fence
    #[arg(long)]
    pub(crate) fencing: bool,
    /// Print one JSON object
    ///
    /// Its fields are verdict (sound, warnings or errors), nodes, and findings. Each finding has
    /// severity, kind, nodes, what and remedy. Match on kind, because the texts may change. Notes
    /// have the severity warning here, and leave the verdict sound.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) durability: DurabilityArgs,
}

/// Show who holds a resource, at which nodes and for how long
///
/// Host, process and age are known for leases with a label (run --label). The age is accurate only
/// if the holder's clock agrees with this machine's. The time left is the time until the lease
/// expires unless it is renewed. A key that is not a lease of redlock counts as held, because it
/// may be the lock of another library.
#[derive(Args, Debug)]
#[command(after_help = STATUS_EXIT_CODES)]
pub(crate) struct StatusArgs {
    /// Name of the lock: a key in Redis. May be given several times
    #[arg(long = "resource", value_name = "NAME", required = true)]
    pub(crate) resources: Vec<String>,
    /// Check whether the lease of this ticket is still held. Without a value, the ticket is read
    /// from REDLOCK_TICKET, which keeps it out of the process list
    #[arg(long, value_name = "TICKET", conflicts_with = "watch")]
    #[allow(
        clippy::option_option,
        reason = "clap's type for an option whose value may be left out"
    )]
    pub(crate) ticket: Option<Option<String>>,
    /// Show the full owner token, the random value that identifies a lease. Any client that knows
    /// it can release the lease
    #[arg(long)]
    pub(crate) full: bool,
    /// Print one JSON object; with --watch or several resources, one per line
    ///
    /// It always has resource, verdict (held, free, split or unknown) and nodes. Each of the nodes
    /// has node, and error or the fields of its holder.
    ///
    /// If the resource is held, it has holder (the start of the owner token), held_at (the number
    /// of nodes) and left_ms (null if the key never expires, or the ACL permission for PTTL is
    /// missing). A lease with a label adds host, pid, label, since_ms (Unix time, by the holder's
    /// clock), age_ms and ended. A lease of acquire has ticket: true, and its pid is null.
    ///
    /// If the resource is free, each node that is evicting keys has evicting: true. So has the object,
    /// if too few other nodes are left to grant a lease.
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
/// Host, process and age are known for leases with a label (run --label). The state "ended" means
/// that the command has exited, but --at-least keeps the resource locked. The state "ticket" marks
/// a lease from redlock acquire. Neither has a running process. A ticket from the library, or from
/// an older redlock, is shown with the process that acquired it.
///
/// A key is listed if it has an expiry, and its value begins with 40 hexadecimal digits. So a
/// cached SHA-1 digest may be mistaken for a lock.
///
/// The keys are read in small steps, so the servers are not blocked. That needs SCAN, which many
/// proxies refuse. A lock that is acquired or moves to another shard meanwhile may be missing. More
/// than 2,000 locks are printed in parts, each sorted by itself.
#[derive(Args, Debug)]
#[command(after_help = LIST_EXIT_CODES)]
pub(crate) struct ListArgs {
    /// List only resources that begin with this text. Much faster on a server with many other keys
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true
    )]
    pub(crate) prefix: String,
    /// Print one JSON object per line, with the same fields as status --json
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

/// Show the fencing counters of the nodes, and raise those that are behind
///
/// Each node has a counter for the fencing tokens of run --fence. A new node has none, so it needs
/// a copy of the largest counter before clients use it. To replace a node, stop all clients, wait
/// for a full TTL, run fence --raise with the new list of nodes, and then start the clients with
/// that list.
#[derive(Args, Debug)]
#[command(after_help = FENCE_EXIT_CODES)]
pub(crate) struct FenceArgs {
    /// The key of the counter, as given to run --fence
    #[arg(long, value_name = "KEY")]
    pub(crate) key: String,
    /// Raise all counters to the largest. A majority of the nodes must have one
    #[arg(long)]
    pub(crate) raise: bool,
    /// With --raise: raise them to this number instead, such as the counter of a Redis that these
    /// nodes replace
    ///
    /// It can be 2^52 at most. To move to other nodes, stop acquiring, wait until no lease is held,
    /// read the old counter, and give it to the new nodes.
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
/// Each cycle acquires and releases a lease, and also sends the minimal commands for a lock: SET NX
/// PX to all nodes at once until a quorum has replied, then a compare-and-delete in the same way.
/// The two alternate, so that other load on the machines affects them equally. Its keys begin with
/// redlock-bench, and are deleted at the end.
#[derive(Args, Debug)]
#[command(after_help = BENCH_EXIT_CODES)]
#[command(mut_arg("timeout", |arg| timeout_with_default(arg, "500ms, at most a fifth of --ttl")))]
pub(crate) struct BenchArgs {
    /// Number of cycles
    #[arg(long, value_name = "NUMBER", default_value = "1000")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) cycles: u32,
    /// The TTL of the leases
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) durability: DurabilityArgs,
}

/// The largest number that `fence --raise` spreads. Counters end at twice this, and are never
/// lowered.
pub(crate) const MAX_COUNTER: u64 = 1 << 52;

const BENCH_EXIT_CODES: &str = "\
Exit codes:
  0   all cycles have run
  64  an option or an environment variable is wrong
  69  Redis did not reply, or too few of several nodes did
  76  a lease expired before its release";

const CHECK_EXIT_CODES: &str = "\
Exit codes:
  0   no problem was found; notes may name risks that remain
  1   there are warnings: leases work, but with a weaker guarantee
  2   there are errors: leases fail, or are not safe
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
  1   with --raise: a counter is too large to be copied, or KEY is a queue; nothing was changed
  64  an option or an environment variable is wrong
  69  too few nodes replied; with --raise: a node did not reply, or too few have the counter";
