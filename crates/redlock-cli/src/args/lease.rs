//! The subcommands that acquire and release leases.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, ValueEnum};
use redlock_tokio::ConfigBuilder;

use super::duration::{WaitLimit, duration, wait_limit};
use super::nodes::{DurabilityArgs, NodeArgs};

/// Run a command while holding a lease
///
/// A lease is a lock that expires unless it is renewed. redlock acquires the lease, runs the command, renews the
/// lease while the command runs, and releases it when the command has ended. If the lease is lost, redlock stops
/// the command.
///
/// The command has standard input, output and error and the terminal to itself. It runs in its own process group. Its
/// work is that group and, on Linux, all processes that descend from it, except daemons that have detached themselves.
/// redlock forwards SIGINT, SIGTERM, SIGHUP and SIGQUIT to the work, and SIGUSR1, SIGUSR2 and SIGWINCH to the group. If the
/// command ends after one of these signals, other than SIGWINCH, redlock holds the lease until all of the work has ended. A
/// second Ctrl-C kills the work.
///
/// A second process, lease-guardian, stops the work if redlock is killed, or is frozen until the lease ends.
///
/// A signal that is repeated within 0.5 s is forwarded once. A job that is stopped by Ctrl-Z does not renew its lease. On
/// Linux, signals that redlock was started to ignore are ignored by the command too, except SIGPIPE: for that, begin the
/// command with env --ignore-signal=PIPE.
///
/// On several nodes, renewals store the key again at a node that has lost it, which takes up to three of them.
///
/// The command gets these environment variables: REDLOCK_RESOURCE (the resource; several are on lines of their own),
/// REDLOCK_TOKEN (the token of the lease) and, with --fence, REDLOCK_FENCING_TOKEN (the fencing token). If one redlock run
/// starts another, REDLOCK_TOKENS has the tokens of all leases that the command runs under.
#[derive(Args, Debug)]
#[command(after_help = RUN_EXIT_CODES)]
pub(crate) struct RunArgs {
    /// Name of the lock: a key in Redis. Commands with the same resource run one at a time. Give it several times to lock
    /// several resources at once
    #[arg(long = "resource", value_name = "NAME", required = true)]
    pub(crate) resources: Vec<String>,
    /// Lock only one of the resources, whichever is free: with three, three commands run at a time. REDLOCK_RESOURCE
    /// tells the command which it has
    #[arg(long)]
    pub(crate) any: bool,
    /// How long the resource stays locked if this machine dies
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) lease: LeaseArgs,
    /// Keep the resource locked for this long from the start, also if the command ends before. For jobs that run on one
    /// of several machines: make it longer than their clocks differ, and well below the interval of the job. If it is as
    /// long as the interval, some rounds run nowhere. A holder with a --label that is older than this and still works is
    /// reported. If redlock is killed, the resource is free after --ttl
    ///
    /// The time also holds after a failure and after --max-hold, and release --force ends it. A command that cannot be
    /// started leaves the resource free, and so may a lost lease. If too few nodes confirm the time, that is printed, and
    /// the exit code is still that of the command.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) at_least: Option<Duration>,
    /// End the lease this long after it was acquired, and treat the command as --on-lost says. For a job that may hang:
    /// without it, such a job keeps all later runs from starting. It does not shorten --at-least
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_hold: Option<Duration>,
    /// Time between two renewals of the lease [default: a third of the ttl]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) renew: Option<Duration>,
    /// Give the command a fencing token: a number that is higher for each new lease, taken from the counter at this
    /// key
    #[arg(long, value_name = "KEY", group = "counter")]
    pub(crate) fence: Option<String>,
    /// The same as --fence, for a counter on several nodes that other resources use too. Leases on different resources
    /// may get equal tokens
    #[arg(long, value_name = "KEY", group = "counter")]
    pub(crate) shared_fence: Option<String>,
    /// Make fencing tokens at least as large as the clock in microseconds, so that they go on growing after Redis has lost
    /// the counter. They then stay that large. On several nodes, tokens always follow the clock
    #[arg(long, requires = "counter")]
    pub(crate) fence_by_clock: bool,
    /// What to do with the command when the lease is lost
    #[arg(long, value_name = "ACTION", value_enum, default_value = "term")]
    pub(crate) on_lost: OnLost,
    /// How long the command may take to end after the SIGTERM for a lost lease, before it is killed. It does not limit the
    /// time after a signal that redlock forwards
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    pub(crate) grace: Duration,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) durability: DurabilityArgs,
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

/// The options that `run` and `acquire` share.
#[derive(Args, Debug)]
pub(crate) struct LeaseArgs {
    /// How long to wait for the lease: a duration, 0 to try once, or forever [default: try once, and without --timeout
    /// again for up to 10s while the nodes are only slow]
    #[arg(long, value_name = "DURATION", value_parser = wait_limit)]
    pub(crate) wait: Option<WaitLimit>,
    /// With --wait: the pause after a failed attempt. A release that the nodes report ends it early [default: 200ms]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    retry_delay: Option<Duration>,
    /// Store this text with the lease, and with it host, process and time, for list and status [default: the text in
    /// REDLOCK_LABEL, if set]
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// Print each step to standard error
    #[arg(long, short)]
    pub(crate) verbose: bool,
}

impl LeaseArgs {
    /// Adds these options to the settings of the library.
    pub(crate) fn configure(&self, builder: ConfigBuilder) -> ConfigBuilder {
        self.retry_delay.into_iter().fold(builder, ConfigBuilder::retry_delay)
    }
}

/// Acquire a lease for several steps of a pipeline, and print its ticket
///
/// The resource stays locked until release gets the ticket, or for the ttl. Nothing renews the lease, and no step is
/// stopped when it ends: a step can ask with status --ticket. Use run wherever one command can do the work.
///
/// A Rust program can go on with the lease, by Lock::take_over.
#[derive(Args, Debug)]
#[command(after_help = ACQUIRE_EXIT_CODES)]
pub(crate) struct AcquireArgs {
    /// Name of the lock: a key in Redis
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: String,
    /// How long the resource stays locked unless it is released: longer than all steps take
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) lease: LeaseArgs,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) durability: DurabilityArgs,
}

/// End the lease of a ticket, or with --force take a lease away from its holder
///
/// --force is for a resource that stays locked although its holder is gone or hangs. A holder that still runs learns of
/// it only at its next renewal, and without renewal never. Until then two clients may work on the resource at the same
/// time. On a terminal, redlock shows the holder and asks first. The lease of a later holder is left alone.
#[derive(Args, Debug)]
#[command(after_help = RELEASE_EXIT_CODES)]
pub(crate) struct ReleaseArgs {
    /// Name of the lock: a key in Redis
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: String,
    /// The ticket that acquire has printed [default: the ticket in REDLOCK_TICKET, which is not in the process list]
    #[arg(long, visible_alias = "token", value_name = "TICKET", conflicts_with_all = ["force", "foreign"])]
    pub(crate) ticket: Option<String>,
    /// How long to go on trying while too few nodes reply: a duration, 0 to try once, or forever
    #[arg(long, value_name = "DURATION", value_parser = wait_limit, default_value = "0")]
    pub(crate) wait: WaitLimit,
    /// With --wait: the pause after a failed attempt
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "200ms")]
    pub(crate) retry_delay: Duration,
    /// Take the lease away from any holder. This can break what the lock protects
    #[arg(long)]
    pub(crate) force: bool,
    /// With --force: the key is a lock of another library, and no data. Delete it whatever string it has
    #[arg(long, requires = "force")]
    pub(crate) foreign: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

const RUN_EXIT_CODES: &str = "\
Example, for the crontab of each machine:
  0 3 * * *  redlock run --resource report --label cron --at-least 30s --max-hold 2h -- report
  redlock --help says how to find out why such a job did not run.

Exit codes:
  0-255  the exit code of the command; 128 + N if signal N killed it
  64     an option or an environment variable is wrong; the command was not run
  69     Redis did not reply, or too few of several nodes did; the command was not run
  70     the operating system refused something
  75     another client has the resource; the command was not run
  76     the lease was lost, or --max-hold was over, before the command had ended
  126    the command cannot be executed
  127    the command was not found
  128+N  signal N arrived while waiting for the lease; the command was not run";

const ACQUIRE_EXIT_CODES: &str = "\
Example:
  ticket=$(redlock acquire --resource deploy --ttl 30m --wait 10m) || exit
  ...
  redlock status --resource deploy --ticket \"$ticket\" || exit
  ...
  redlock release --resource deploy --ticket \"$ticket\" --wait 1m

Exit codes:
  0      the lease is acquired, and its ticket is printed
  64     an option or an environment variable is wrong
  69     Redis did not reply, or too few of several nodes did
  70     the operating system refused something
  75     another client has the resource
  128+N  signal N arrived while waiting for the lease";

const RELEASE_EXIT_CODES: &str = "\
Exit codes:
  0   the lease is released; with --force also: the resource was free
  1   with --force: not released. The answer was no, the holder has changed, no client has a
      majority, or the key is no lock of redlock
  64  an option or an environment variable is wrong
  69  too few nodes replied, until --wait was over
  76  with a ticket: its lease had ended before";
