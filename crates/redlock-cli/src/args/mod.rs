//! Defines the command line. The doc comments are the text of `--help`.

mod duration;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, ValueEnum};
use clap_complete::Shell;

pub(crate) use duration::WaitLimit;
use duration::{duration, wait_limit};

/// Runs a command on one machine at a time, under a lease on Redis.
#[derive(Debug, Parser)]
#[command(name = "redlock", version, max_term_width = 100, after_help = AFTER_HELP)]
#[command(disable_help_subcommand = true, subcommand_required = true, arg_required_else_help = false)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) subcommand: Subcommand,
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Subcommand {
    Run(Box<RunArgs>),
    Check(CheckArgs),
    Status(StatusArgs),
    Release(ReleaseArgs),
    Fence(FenceArgs),
    Bench(BenchArgs),
    /// Print the completions for a shell
    #[command(hide = true)]
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Print a manual page
    #[command(hide = true)]
    Man {
        /// The subcommand; if omitted, the page of the program
        subcommand: Option<String>,
    },
}

/// Run a command while holding a lease
///
/// A lease is a lock that expires unless it is renewed. redlock acquires the lease, runs the command, renews the
/// lease while the command runs, and releases it when the command has ended. If the lease is lost, redlock stops
/// the command.
///
/// The command has standard input, output and error and the terminal to itself. It runs in its own process group.
/// redlock forwards these signals to the group: SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH. A
/// second Ctrl-C kills the group.
///
/// The command gets these environment variables: REDLOCK_RESOURCE (the resource; several are on lines of their own),
/// REDLOCK_TOKEN (the token of the lease) and, with --fence, REDLOCK_FENCING_TOKEN (the fencing token).
#[derive(Args, Debug)]
#[command(after_help = RUN_EXIT_CODES)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    /// Name of the lock: a key in Redis. Commands with the same resource run one at a time. Give it several times to lock
    /// several resources at once
    #[arg(long = "resource", value_name = "NAME", required = true)]
    pub(crate) resources: Vec<String>,
    /// How long the resource stays locked if this machine dies
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    /// How long to wait for the lease: a duration, 0 to try once, or forever
    #[arg(long, value_name = "DURATION", value_parser = wait_limit, default_value = "0")]
    pub(crate) wait: WaitLimit,
    /// Keep the resource locked for this long from the start, also if the command ends before. For jobs that run on one
    /// of several machines whose clocks differ. If redlock is killed, the resource is free after --ttl
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) at_least: Option<Duration>,
    /// Time between two renewals of the lease [default: a third of the ttl]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) renew: Option<Duration>,
    /// Give the command a fencing token: a number that is higher for each new lease, taken from the counter at this
    /// key
    #[arg(long, value_name = "KEY")]
    pub(crate) fence: Option<String>,
    /// What to do with the command when the lease is lost
    #[arg(long, value_name = "ACTION", value_enum, default_value = "term")]
    pub(crate) on_lost: OnLost,
    /// How long the command may take to end after the SIGTERM for a lost lease, before it is killed
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    pub(crate) grace: Duration,
    /// Print each step to standard error
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// What to do with the command when the lease is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnLost {
    /// Send SIGTERM, and SIGKILL after the grace time
    Term,
    /// Send SIGKILL at once
    Kill,
    /// Print a warning and let the command run on
    Warn,
}

/// Check whether the Redis nodes are fit for leases
///
/// Acquires, extends and releases a test lease at each node, and asks each server for its settings. Prints one
/// finding per line. Findings are: a node where no lease can be held, a replica, the same server given twice, a
/// shard of a cluster, an eviction policy or a restart that loses locks, and clocks that differ.
#[derive(Args, Debug)]
#[command(after_help = CHECK_EXIT_CODES)]
pub(crate) struct CheckArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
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
    #[arg(long)]
    pub(crate) json: bool,
}

/// Show who holds a resource, at which nodes and for how long
#[derive(Args, Debug)]
#[command(after_help = STATUS_EXIT_CODES)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    /// Name of the lock: a key in Redis
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: String,
    /// Show full tokens. Be careful: any client that knows the token of a lease can release it
    #[arg(long)]
    pub(crate) full: bool,
    /// Print one JSON object; with --watch, one per line
    #[arg(long)]
    pub(crate) json: bool,
    /// Repeat until interrupted
    #[arg(long, short)]
    pub(crate) watch: bool,
    /// With --watch: time between two queries
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "1s", requires = "watch")]
    pub(crate) interval: Duration,
}

/// Take a lease away from its holder
///
/// This is for a resource that stays locked although its holder is gone. A holder that still runs learns of it only at
/// its next renewal, and without renewal never. Until then two clients may work on the resource at the same time. On a
/// terminal, redlock shows the holder and asks first.
#[derive(Args, Debug)]
#[command(after_help = RELEASE_EXIT_CODES)]
pub(crate) struct ReleaseArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    /// Name of the lock: a key in Redis
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: String,
    /// Required, because this can break what the lock protects
    #[arg(long, required = true)]
    pub(crate) force: bool,
}

/// Show the fencing counters of the nodes, and raise those that are behind
///
/// Each node has a counter for the fencing tokens of run --fence. A new node has none, so it needs the largest number of
/// the others before it takes part. To replace a node, take the old one away, wait for a full ttl, then run this with
/// --raise, and only then name the new node for run.
#[derive(Args, Debug)]
#[command(after_help = FENCE_EXIT_CODES)]
pub(crate) struct FenceArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    /// The key of the counter, as given to run --fence
    #[arg(long, value_name = "KEY")]
    pub(crate) key: String,
    /// Raise all counters to the largest. A majority of the nodes must have one
    #[arg(long)]
    pub(crate) raise: bool,
    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Measure how long acquire and release take, compared with the bare Redis commands
///
/// Each cycle acquires and releases a lease, and also sends the bare commands that no lease can do without: SET NX
/// PX to all nodes at once until a quorum has replied, then a compare-and-delete in the same way. Both run in turns,
/// so that other load on the machines affects them equally.
#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    /// Number of cycles
    #[arg(long, value_name = "NUMBER", default_value = "1000")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) cycles: u32,
    /// The ttl of the leases
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
}

/// The options for the Redis nodes, common to all subcommands.
#[derive(Args, Debug)]
pub(crate) struct NodeArgs {
    /// A Redis node: redis://HOST:PORT, rediss://HOST:PORT for TLS, or redis+unix:///PATH. A user name goes before
    /// the host (USER@), a database after the port (/DATABASE). Use one node, or an odd number (3 or more) of
    /// independent primaries, each with its own --node [default: the nodes in REDLOCK_NODES, separated by commas]
    #[arg(long = "node", value_name = "URL")]
    pub(crate) urls: Vec<String>,
    /// A file with the password for the nodes, read again for each connection [default: the password in
    /// REDLOCK_PASSWORD, if set]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// How long to wait for a node's reply [default: 500ms, or a fifth of the ttl if that is shorter; 1s for check and
    /// status]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
}

const AFTER_HELP: &str = "\
Environment:
  REDLOCK_NODES     the nodes, separated by commas, instead of --node; may contain passwords
  REDLOCK_PASSWORD  the password for the nodes, instead of --password-file";

const RUN_EXIT_CODES: &str = "\
Exit codes:
  0-255  the exit code of the command; 128 + N if signal N killed it
  64     an option or an environment variable is wrong; the command was not run
  69     Redis did not reply, or too few of several nodes did; the command was not run
  70     the operating system refused something
  75     another client has the resource; the command was not run
  76     the lease was lost before the command had ended
  126    the command cannot be executed
  127    the command was not found
  128+N  signal N arrived while waiting for the lease; the command was not run";

const CHECK_EXIT_CODES: &str = "\
Exit codes:
  0   no problem was found
  1   there are warnings
  2   there are errors
  64  an option or an environment variable is wrong";

const STATUS_EXIT_CODES: &str = "\
Exit codes:
  0   the result is known: held, free or split
  64  an option or an environment variable is wrong
  69  Redis did not reply, or too few of several nodes did";

const RELEASE_EXIT_CODES: &str = "\
Exit codes:
  0   the resource is free
  1   nothing was changed: the answer was no, or the key is no lock of redlock
  64  an option or an environment variable is wrong
  69  too few nodes replied";

const FENCE_EXIT_CODES: &str = "\
Exit codes:
  0   the counters of a majority are shown; with --raise: all nodes have at least the largest number
  64  an option or an environment variable is wrong
  69  too few nodes replied; with --raise: a node did not reply, or too few have the counter";

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parse(line: &str) -> Result<Subcommand, String> {
        let words = ["redlock"].into_iter().chain(line.split_whitespace());
        Cli::try_parse_from(words).map(|cli| cli.subcommand).map_err(|error| error.to_string())
    }

    #[test]
    fn clap_accepts_the_definition() {
        Cli::command().debug_assert();
    }

    #[test]
    fn run_has_the_documented_defaults() {
        let subcommand = parse("run --node redis://a --resource nightly -- make -j 4 --").unwrap();
        let Subcommand::Run(run) = subcommand else { panic!("{subcommand:?}") };
        assert_eq!(run.command, ["make", "-j", "4", "--"]);
        assert_eq!((run.ttl, run.wait, run.renew), (Duration::from_secs(30), WaitLimit::Once, None));
        assert_eq!((run.grace, run.on_lost), (Duration::from_secs(5), OnLost::Term));
        assert_eq!(run.nodes.urls, ["redis://a"]);
        assert!(!run.verbose);
    }

    #[test]
    fn errors_say_what_to_write() {
        for (line, advice) in [
            ("run --resource r --ttl 30 -- true", "write 30s"),
            ("run --resource r --on-lost stop -- true", "term, kill, warn"),
            ("run --resource r make", "-- <COMMAND>..."),
            ("run --resource r", "<COMMAND>"),
            ("run -- true", "--resource <NAME>"),
            ("status", "--resource <NAME>"),
            ("bench --cycles 0", "1..=1000000"),
        ] {
            let message = parse(line).unwrap_err();
            assert!(message.contains(advice), "{line}: {message}");
        }
    }
}
