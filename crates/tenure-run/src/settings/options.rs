//! The flags of `tenure run` and `tenure lock`.

use std::{ffi::OsString, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use tenure_command::{
    args,
    check::{self, Check},
    command_line::{self, CommandLine},
    service::ServiceArgs,
    web::HttpArgs,
};
use tenure_core::{CandidateId, Value, work::Deadline};

use crate::{
    address::Address,
    budget::TimingArgs,
    machine::recipients::SignalScope,
    process::notify::Notify,
    settings::{
        node_flags::MemberArgs,
        parse::{self, CompatEnv, ListenAddress, SignalList},
        scheduled_tick::ScheduledTick,
        slots::{self, OncePer},
    },
};

/// The flags that both commands share.
#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// The program was started as `tenure lock`.
    #[arg(skip)]
    pub(crate) is_lock: bool,
    /// The job is an entry of a crontab.
    #[arg(skip)]
    pub(crate) is_cron: bool,
    /// Where in the crontab, as `FILE:LINE`.
    #[arg(skip)]
    pub(crate) entry: Option<String>,
    /// The command line that runs the entry now.
    #[arg(skip)]
    pub(crate) run_now: Option<String>,
    /// With `tenure cron --run`: the entry's schedule.
    #[arg(skip)]
    pub(crate) extra_run_of: Option<tenure_core::job::Schedule>,
    /// The tick for which `tenure cron` has started this process.
    #[arg(skip)]
    pub(crate) tick: Option<ScheduledTick>,
    /// The file that the shell of a crontab's entry will execute, if that is known.
    #[arg(skip)]
    pub(crate) script: Option<PathBuf>,
    /// One warning for each flag that has no effect.
    #[arg(skip)]
    pub(crate) flag_warnings: Vec<String>,
    #[command(flatten)]
    pub(crate) candidate: CandidateArgs,
    #[command(flatten)]
    pub(crate) job: JobArgs,
    #[command(flatten)]
    pub(crate) member: MemberArgs,
    #[command(flatten)]
    pub(crate) timing: TimingArgs,
    #[command(flatten)]
    pub(crate) restart: RestartArgs,
    #[command(flatten)]
    pub(crate) child: ChildArgs,
    #[command(flatten)]
    pub(crate) health: HealthArgs,
    #[command(flatten)]
    pub(crate) hooks: HookArgs,
    /// Give this host the address while it leads, and remove it before another host can lead.
    /// Repeatable; needs no command
    #[arg(long, value_name = "IP/LEN@DEV", conflicts_with_all = ["slots", "partitions"])]
    #[arg(help_heading = "Candidate")]
    pub(crate) address: Vec<Address>,
    #[command(flatten)]
    pub(crate) monitoring: MonitoringArgs,
    /// Print how much time each step gets, and exit
    #[arg(long, help_heading = "Time")]
    pub(crate) dry_run: bool,
    /// If no peers and no URL other than file:// are set, run the command at once, without an election
    #[arg(long, help_heading = "The command")]
    pub(crate) if_configured: bool,
    /// The command and its arguments
    #[arg(last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

/// Flags that describe the candidate.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Candidate")]
pub(crate) struct CandidateArgs {
    /// Name of this candidate, unique in the election [default: POD_NAME, or HOST-PID-RANDOM]
    #[arg(long, env = "TENURE_ID", value_name = "ID")]
    pub(crate) id: Option<CandidateId>,
    /// Text that observers see beside the leader's id, such as its address [default: the id]
    #[arg(long, env = "TENURE_VALUE", value_name = "TEXT")]
    pub(crate) value: Option<Value>,
    /// The waiting candidate with the highest priority leads next (only in a quorum of Tenure nodes)
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) priority: u8,
    /// Ask a leader of lower priority to hand over, unless an operator has moved the lead from here
    /// to there (only in a quorum of Tenure nodes)
    #[arg(long)]
    pub(crate) preempt: bool,
    /// Allow N leaders at once: contend for ELECTION/0 to ELECTION/N-1, and keep the first one won
    #[arg(short = 'k', long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) slots: u16,
    /// Share the partitions ELECTION/0 to ELECTION/N-1 among all running instances. Runs the
    /// command once per partition of this instance ($TENURE_PARTITION), and moves partitions as
    /// instances come and go
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=4096),
          conflicts_with_all = ["slots", "preempt", "once_per", "at_most_every", "wait", "no_wait",
                                "foreground"])]
    pub(crate) partitions: Option<u32>,
    /// Weight of this instance's share; 0 takes no partitions
    #[arg(long, value_name = "N", default_value_t = 1, requires = "partitions")]
    pub(crate) weight: u16,
    /// Lead at most this many partitions
    #[arg(long, value_name = "N", requires = "partitions")]
    pub(crate) max_partitions: Option<u32>,
    /// Move a running partition only after the plan has been stable for this long
    #[arg(long, value_name = "DUR", default_value = "1s", value_parser = args::duration,
          requires = "partitions")]
    pub(crate) settle: Duration,
    /// Run at most once per SLOT, across all hosts. SLOT is a period (1h, 1d, 1d@Europe/Berlin; the
    /// start time and TZ decide which), a schedule ('0 3 * * mon-fri'; its latest tick), or an
    /// increasing name (v1.10.0)
    #[arg(long, value_name = "SLOT", value_parser = slots::once_per)]
    pub(crate) once_per: Option<OncePer>,
    /// Run only if no host has started the command within this time
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration, conflicts_with = "once_per")]
    pub(crate) at_most_every: Option<Duration>,
    /// Run the current slot although it is taken or blocked. After a failure, use --rerun
    #[arg(long)]
    pub(crate) again: bool,
    #[command(flatten)]
    pub(crate) service: ServiceArgs,
}

/// Limits and expectations of a job.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Jobs")]
pub(crate) struct JobArgs {
    /// Stop the command if it runs for longer than this, and exit with 118
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration)]
    pub(crate) time_limit: Option<Duration>,
    /// After the command exits, wait for all its background processes. Without this, a job or a lock
    /// stops the daemons among them, and a service stops them all
    #[arg(long)]
    pub(crate) wait_children: bool,
    /// After the command exits, stop its background processes instead of waiting for them
    #[arg(long, conflicts_with = "wait_children")]
    pub(crate) stop_children: bool,
    /// Report the job as overdue after this long without a success; `never` removes that deadline
    #[arg(long, value_name = "DUR", value_parser = slots::deadline)]
    pub(crate) expect_every: Option<Deadline>,
    /// If a run fails, times out or is lost, run its slot again, up to N times in all on all hosts
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) attempts: u16,
    /// Repeat the job's newest slot if it failed, or run this one: a name, a date or a time
    #[arg(long, value_name = "SLOT")]
    pub(crate) rerun: Option<Option<String>>,
}

/// Flags for what happens after a loss, or after the command exits.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "After a loss, after the command")]
pub(crate) struct RestartArgs {
    /// What to do after losing or handing over leadership [default: exit; standby with --peers,
    /// where each exit costs the quorum a vote]
    #[arg(long, value_enum, value_name = "WHAT")]
    pub(crate) on_lost: Option<OnLost>,
    /// What to do when the command ends by itself
    #[arg(long, value_enum, value_name = "WHAT", default_value_t = OnExit::Resign)]
    pub(crate) on_exit: OnExit,
    /// Minimum and maximum delay before a restart or another attempt; it doubles in between. Without
    /// this flag, the first restart is immediate if the command has run for a second
    #[arg(long, value_name = "DUR..DUR", default_value = "1s..30s", value_parser = args::duration_range)]
    pub(crate) backoff: (Duration, Duration),
    /// `--backoff` was given.
    #[arg(skip)]
    pub(crate) has_explicit_backoff: bool,
    /// Resign and exit after this many restarts in one tenure [default: never exit; let a standby
    /// try after three failures in a row]
    #[arg(long, value_name = "N")]
    pub(crate) max_restarts: Option<u32>,
    /// For services: restart the command when it ends, and contend again after a loss (--on-lost
    /// standby --on-exit restart)
    #[arg(long)]
    pub(crate) forever: bool,
    /// Exit code after a loss, in place of 120 and 121
    #[arg(long, value_name = "N")]
    pub(crate) lost_code: Option<u8>,
}

/// What to do when leadership is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnLost {
    /// Exit with code 120 or 121.
    Exit,
    /// Contend again, and start the command again when elected.
    Standby,
}

/// What to do when the command has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnExit {
    /// Resign, and exit with the command's exit code.
    Resign,
    /// Start it again.
    Restart,
    /// Stay the leader without it.
    Hold,
}

/// Flags for running the command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "The command")]
pub(crate) struct ChildArgs {
    /// Run this line with sh -c; words after -- become its arguments
    #[arg(short = 'c', value_name = "STRING")]
    pub(crate) shell: Option<OsString>,
    /// The command's standard input
    #[arg(long, value_enum, value_name = "WHAT", default_value_t = StdinFrom::Inherit)]
    pub(crate) stdin: StdinFrom,
    /// Turn each line of the command's output into a log line, with its election and stream
    #[arg(long)]
    pub(crate) label_output: bool,
    /// Keep the command in tenure's process group
    #[arg(long)]
    pub(crate) foreground: bool,
    /// Start the command in this directory
    #[arg(long, value_name = "DIR")]
    pub(crate) cwd: Option<PathBuf>,
    /// Set an environment variable for the command; repeatable
    #[arg(long, value_name = "K=V", value_parser = parse::assignment)]
    pub(crate) env: Vec<(String, String)>,
    /// Pass on only the variables that --env and tenure set
    #[arg(long)]
    pub(crate) clear_env: bool,
    /// The signal that asks the command to stop, also when tenure gets SIGTERM
    #[arg(long, value_name = "SIGNAL", default_value = "TERM", value_parser = parse::signal)]
    pub(crate) stop_signal: i32,
    /// Which processes get the stop signal first, and forwarded signals [default: main]
    #[arg(long, value_enum, value_name = "WHO")]
    pub(crate) signal_scope: Option<SignalScope>,
    /// Signals to forward, or none. If this lists TERM, it is sent in place of --stop-signal
    #[arg(long, value_name = "LIST", default_value = "HUP,INT,QUIT,USR1,USR2,WINCH,TSTP,CONT",
          value_parser = parse::signals)]
    pub(crate) forward: SignalList,
    /// Run the command in its own control group, which tenure kills as a whole (needs delegated
    /// cgroups v2)
    #[arg(long)]
    pub(crate) cgroup: bool,
    /// Also set the variables that `consul lock` or `etcdctl lock` set: consul, etcd
    #[arg(long, value_enum, value_name = "LIST", value_delimiter = ',')]
    pub(crate) compat_env: Vec<CompatEnv>,
}

/// Where standard input comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StdinFrom {
    /// The standard input of `tenure run`.
    Inherit,
    /// Empty input.
    Null,
}

/// Health check flags.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Health")]
pub(crate) struct HealthArgs {
    /// Resign if this check fails while leading: a command, http://HOST:PORT/PATH or
    /// tcp://HOST:PORT
    #[arg(long, value_name = "CMD|URL", value_parser = check::parse)]
    pub(crate) check: Option<Check>,
    /// Time between two checks, and the time limit of each
    #[arg(long, value_name = "DUR", default_value = "2s", value_parser = args::positive_duration)]
    pub(crate) check_interval: Duration,
    /// Resign after this many failures in a row
    #[arg(long, value_name = "N", default_value_t = 3,
          value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) check_fail: u32,
    /// Ignore failures of --check for this long after the command starts, until it first succeeds
    #[arg(long, value_name = "DUR", default_value = "0s", value_parser = args::duration,
          requires = "check")]
    pub(crate) check_start_period: Duration,
    /// Do not contend until this check succeeds
    #[arg(long, value_name = "CMD|URL", value_parser = check::parse)]
    pub(crate) ready_check: Option<Check>,
    /// Contend only while this check succeeds, and ask it once more when elected. It never stops a
    /// leader, and must succeed while the leader is dead. Each partition has its own result
    #[arg(long, value_name = "CMD|URL", value_parser = check::parse)]
    pub(crate) eligible_check: Option<Check>,
}

/// Hooks: programs with arguments, separated by spaces, quoted as for a shell; no shell.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Hooks (called with EVENT ROLE ELECTION TOKEN; no shell)")]
pub(crate) struct HookArgs {
    /// Run after winning, before the command starts; if it fails, tenure resigns
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    pub(crate) on_promote: Option<CommandLine>,
    /// Run after the command is dead, before tenure gives up leadership
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    pub(crate) on_demote: Option<CommandLine>,
    /// Run when this instance starts to wait
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    pub(crate) on_standby: Option<CommandLine>,
    /// Run when this instance sees another leader
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    pub(crate) on_change: Option<CommandLine>,
    /// Run after a loss of leadership, once the command is dead
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    pub(crate) on_loss: Option<CommandLine>,
    /// Run when a job's last attempt has failed, timed out or been lost, or could not be started
    #[arg(long, value_name = "CMD", value_parser = command_line::parse)]
    pub(crate) on_failure: Option<CommandLine>,
    /// Time limit for one hook
    #[arg(long, value_name = "DUR", default_value = "10s", value_parser = args::positive_duration)]
    pub(crate) hook_timeout: Duration,
}

/// Monitoring flags.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Monitoring")]
pub(crate) struct MonitoringArgs {
    /// Write events to this open file descriptor, one JSON object per line
    #[arg(long, value_name = "N", conflicts_with = "events_file")]
    pub(crate) events_fd: Option<u32>,
    /// Append events to this file or named pipe
    #[arg(long, value_name = "PATH")]
    pub(crate) events_file: Option<PathBuf>,
    /// Serve HTTP here: /leader /standby /livez /readyz /v1/self; HOST:PORT or unix:PATH
    #[arg(long, value_name = "WHERE", value_parser = parse::listen)]
    pub(crate) listen: Option<ListenAddress>,
    #[command(flatten)]
    pub(crate) web: HttpArgs,
    /// Who notifies systemd
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = Notify::Auto)]
    pub(crate) notify: Notify,
}
