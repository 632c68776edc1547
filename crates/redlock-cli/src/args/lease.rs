//! The subcommands that acquire and release leases.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, ValueEnum};
use redlock_tokio::ConfigBuilder;

use super::duration::{WaitLimit, duration, wait_limit};
use super::nodes::{DurabilityArgs, NodeArgs};

/// Run a command while holding a lease
///
/// A lease is a lock that expires unless it is renewed. redlock acquires the lease, runs the
/// command, renews the lease while the command runs, and releases it when the command has ended. If
/// the lease is lost, redlock stops the command.
///
/// The command gets the standard streams and the terminal, and runs in its own process group.
/// redlock forwards SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH, SIGTSTP and the
/// SIGCONT after it to the command, which decides about its own workers. If the command is a shell,
/// the commands that it runs get the signal too. If a signal ends the command, the processes that
/// it leaves get that signal, and redlock holds the lease until they have exited. A second Ctrl-C
/// kills them all. What a signal handler leaves running gets the signal --grace after the command
/// has exited. A signal for the whole process group of redlock goes to the whole group of the
/// command.
///
/// A helper process, lease-guardian, stops the command if redlock is killed, or if the lease
/// expires while redlock is frozen.
///
/// A SIGINT, SIGTERM or SIGQUIT that is repeated within 0.5 s is forwarded once. A job that is
/// stopped by Ctrl-Z does not renew its lease. On Linux, the command inherits the signals that
/// redlock was told to ignore, except SIGPIPE. To ignore SIGPIPE, begin the command with env
/// --ignore-signal=PIPE.
///
/// If one of several nodes loses the key, redlock recreates it there within three renewals.
///
/// The command gets these environment variables: REDLOCK_RESOURCE (the resources, one per line),
/// REDLOCK_TOKEN (the owner token, a random value that identifies the lease) and, with --fence,
/// REDLOCK_FENCING_TOKEN (the fencing token). If one redlock run starts another, REDLOCK_TOKENS has
/// the owner tokens of all leases that the command runs under.
#[derive(Args, Debug)]
#[command(after_help = RUN_EXIT_CODES)]
pub(crate) struct RunArgs {
    /// Name of the lock: a key in Redis. Commands with the same resource run one at a time. Give it
    /// several times to lock several resources at once
    #[arg(long = "resource", value_name = "NAME", required = true)]
    pub(crate) resources: Vec<String>,
    /// Lock only one of the resources, whichever is free. With three resources, three commands can
    /// run at a time. REDLOCK_RESOURCE tells the command which resource it got
    #[arg(long)]
    pub(crate) any: bool,
    /// How long the resource stays locked if this machine dies
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) lease: LeaseArgs,
    /// Keep the resource locked for this long from the start, even if the command exits sooner. For
    /// a scheduled job, make it longer than the gap between the machines' start times, and well
    /// below the interval of the job
    ///
    /// If it is as long as the interval, some runs are skipped. If a previous run with a --label is
    /// still working after this time, redlock reports that it overruns.
    ///
    /// The resource also stays locked after a failure and after --max-hold, unless you use release
    /// --force. It is free sooner if the command cannot be started, and may be if the lease is
    /// lost. If redlock is killed, it is free after --ttl. If too few nodes confirm the remaining
    /// time, redlock retries until the lease expires or it is told to stop. It then prints a
    /// warning, and still exits with the code of the command.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) at_least: Option<Duration>,
    /// End the lease this long after it was acquired, and treat the command as --on-lost says.
    /// Without it, a job that hangs blocks all later runs. It does not shorten --at-least
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) max_hold: Option<Duration>,
    /// Time between two renewals of the lease [default: a third of the TTL]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) renew: Option<Duration>,
    /// Give the command a fencing token: a number that is higher for each new lease, taken from the
    /// counter at this key
    #[arg(long, value_name = "KEY", group = "counter")]
    pub(crate) fence: Option<String>,
    /// Like --fence. Use it if you have several nodes, and several resources share the counter.
    /// Leases on different resources may get equal fencing tokens
    #[arg(long, value_name = "KEY", group = "counter")]
    pub(crate) shared_fence: Option<String>,
    /// Make fencing tokens at least the Unix time in microseconds, so that they keep increasing if
    /// Redis loses the counter. They stay that large afterwards. With several nodes, this is always
    /// on
    #[arg(long, requires = "counter")]
    pub(crate) fence_by_clock: bool,
    /// What to do with the command when the lease is lost
    #[arg(long, value_name = "ACTION", value_enum, default_value = "term")]
    pub(crate) on_lost: OnLost,
    /// After a lost lease, the time between SIGTERM and SIGKILL. No SIGKILL follows a signal that
    /// redlock forwards
    ///
    /// A command that outlives SIGHUP, SIGUSR1 or SIGUSR2 by this time, and by at least 1s, counts
    /// as reloaded and not as stopped. If a stop takes longer than this, redlock names the
    /// processes to which it has not sent the signal. What a signal handler leaves running, and the
    /// reader of a log, get the signal this long after the command has exited. The reader gets it
    /// sooner if the stop waits for nothing else, and no daemon of the command is running.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    pub(crate) grace: Duration,
    /// Forward signals to the command alone, even if it is a shell. What it leaves when it exits
    /// after a stop gets the signal then. For an entrypoint or a supervisor that stops its own
    /// processes
    #[arg(long, conflicts_with = "signal_all")]
    pub(crate) signal_main: bool,
    /// Forward SIGINT, SIGTERM, SIGHUP and SIGQUIT to all descendants of the command except
    /// detached daemons, and other signals to its whole process group. For a program that waits for
    /// its children, but does not signal them. It interrupts workers that would finish their tasks
    #[arg(long)]
    pub(crate) signal_all: bool,
    /// The exit code if another client has the resource. Use 0 under a scheduler that repeats
    /// failed jobs
    #[arg(long, value_name = "N", default_value = "75")]
    pub(crate) conflict_exit_code: u8,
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
    /// Print a warning and let the command continue
    Warn,
}

/// The options that `run` and `acquire` share.
#[derive(Args, Debug)]
pub(crate) struct LeaseArgs {
    /// How long to wait for the lease: a duration, 0 to try once, or forever [default: try once,
    /// but retry for up to 10s if a node is slow or a connection breaks, unless --timeout is given]
    #[arg(long, value_name = "DURATION", value_parser = wait_limit)]
    pub(crate) wait: Option<WaitLimit>,
    /// With --wait: the pause after a failed attempt. The pause ends early if the resource is
    /// released [default: 200ms]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    retry_delay: Option<Duration>,
    /// Store this text, the host, the process id and the time with the lease. list and status show
    /// them [default: the text in REDLOCK_LABEL, if set]
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// Print each step to standard error
    #[arg(long, short)]
    pub(crate) verbose: bool,
}

impl LeaseArgs {
    /// Adds these options to the settings of the library.
    pub(crate) fn configure(&self, builder: ConfigBuilder) -> ConfigBuilder {
        match self.retry_delay {
            Some(delay) => builder.retry_delay(delay),
            None => builder,
        }
    }
}

/// Acquire a lease for several steps of a pipeline, and print its ticket
///
/// The ticket is a string with which later steps can check and release the lease. The resource
/// stays locked until you pass the ticket to release, or until the TTL is over. Nothing renews the
/// lease, and no step is stopped when it expires, so check it with status --ticket. Use run
/// wherever one command can do the work.
///
/// A Rust program can take over the lease with Lock::take_over.
#[derive(Args, Debug)]
#[command(after_help = ACQUIRE_EXIT_CODES)]
pub(crate) struct AcquireArgs {
    /// Name of the lock: a key in Redis
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: String,
    /// How long the resource stays locked unless it is released. Make it longer than all steps
    /// together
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
/// --force is for a resource that stays locked although its holder is gone or hangs. A running
/// holder notices only at its next renewal. If it does not renew, it continues until its lease
/// would have expired. Until then two clients may work on the resource at the same time. On a
/// terminal, redlock shows the holder and asks first. The lease of a later holder is left alone.
#[derive(Args, Debug)]
#[command(after_help = RELEASE_EXIT_CODES)]
pub(crate) struct ReleaseArgs {
    /// Name of the lock: a key in Redis
    #[arg(long, value_name = "NAME")]
    pub(crate) resource: String,
    /// The ticket that acquire has printed [default: the ticket in REDLOCK_TICKET, which keeps it
    /// out of the process list]
    #[arg(long, visible_alias = "token", value_name = "TICKET", conflicts_with_all = ["force", "foreign"])]
    pub(crate) ticket: Option<String>,
    /// How long to keep trying while too few nodes reply: a duration, 0 to try once, or forever
    #[arg(long, value_name = "DURATION", value_parser = wait_limit, default_value = "0")]
    pub(crate) wait: WaitLimit,
    /// With --wait: the pause after a failed attempt
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "200ms")]
    pub(crate) retry_delay: Duration,
    /// Take the lease away from any holder. This can break what the lock protects
    #[arg(long)]
    pub(crate) force: bool,
    /// With --force: delete the lock of another library. This deletes any string key, so make sure
    /// that the key is not data
    #[arg(long, requires = "force")]
    pub(crate) foreign: bool,
    #[command(flatten)]
    pub(crate) nodes: NodeArgs,
}

const RUN_EXIT_CODES: &str = "\
Example, for the crontab of each machine:
  0 3 * * *  redlock run --resource lock:report --label cron --at-least 5m --max-hold 2h -- report
  redlock --help says how to find out why such a job did not run.

Exit codes:
  0-255  the exit code of the command; 128 + N if signal N killed it
  64     an option or an environment variable is wrong; the command was not run
  69     Redis did not reply, or too few of several nodes did; the command was not run
  70     a system call failed
  75     another client has the resource; the command was not run. See --conflict-exit-code
  76     the lease was lost, or --max-hold was over, before the command had ended
  126    the command cannot be executed
  127    the command was not found
  128+N  signal N arrived while waiting for the lease; the command was not run";

const ACQUIRE_EXIT_CODES: &str = "\
Example:
  ticket=$(redlock acquire --resource lock:deploy --ttl 30m --wait 10m) || exit
  ...
  redlock status --resource lock:deploy --ticket \"$ticket\" || exit
  ...
  redlock release --resource lock:deploy --ticket \"$ticket\" --wait 1m

Exit codes:
  0      the lease is acquired, and its ticket is printed
  64     an option or an environment variable is wrong
  69     Redis did not reply, or too few of several nodes did
  70     a system call failed
  75     another client has the resource
  128+N  signal N arrived while waiting for the lease";

const RELEASE_EXIT_CODES: &str = "\
Exit codes:
  0   the lease is released; with --force, it may also have been free already
  1   with --force: not released. You did not confirm, the holder has changed, no client has a
      majority, or the key is not a lock of redlock
  64  an option or an environment variable is wrong
  69  too few nodes replied, until --wait was over
  76  with a ticket: its lease had already ended";
