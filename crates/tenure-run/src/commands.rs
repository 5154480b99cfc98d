//! The command lines of `tenure run`, `tenure lock` and `tenure address`, which all describe a job.

use clap::{ArgMatches, Args, Subcommand, parser::ValueSource};
use tenure_command::{args, global::GlobalArgs, help::epilogue_with_codes};
use tenure_core::ElectionName;

use crate::{
    address::Address,
    settings::options::{OnLost, Options},
};

/// Exit codes of `tenure run`. They are close to those of timeout(1), a range that few commands
/// use.
pub const EXITS: [(&str, &str); 13] = [
    ("any", "the command's own exit code"),
    ("0", "also with --once-per or --at-most-every: an earlier run did the job, so nothing ran"),
    ("118", "the command ran for longer than --time-limit, and tenure stopped it"),
    (
        "119",
        "nothing ran: this slot of --once-per failed earlier, or a later slot came first; see --rerun",
    ),
    ("120", "tenure lost leadership, and the command stopped in time"),
    ("121", "tenure lost leadership, and had to kill the command"),
    ("122", "alarm: tenure could not confirm the command's death before the lease expired"),
    ("123", "the store did not say who leads: nothing ran here, and perhaps nowhere"),
    ("124", "another candidate leads, and --wait is over or -n is set (-E changes this code)"),
    ("125", "tenure itself failed; the message says why"),
    ("126", "the command cannot be executed"),
    ("127", "there is no such command"),
    ("128+N", "the command was killed by signal N, or that signal interrupted a job"),
];

/// Run a command only while this instance leads
///
/// Contends for the election, starts your command when elected, and stops it before an unrenewed
/// lease runs out. The next leader starts only after the command and all its children are dead,
/// even if you kill the tenure process that you started. If several of tenure's three processes are
/// killed at once, the command's children can survive: see docs/reference/signals.md. The command
/// gets your signals, standard input and terminal, and you get its exit code.
#[derive(Debug, Clone, Args)]
#[command(after_help = epilogue_with_codes(
    &[
        ("tenure run web --forever -- ./serve", "a service: one copy runs, the others wait"),
        ("tenure run nightly --once-per 1d -- ./job", "a job: one run a day"),
        ("tenure run backup -- ./backup --all", "every copy runs, one after the other"),
        ("tenure run billing --url tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400 -- ./worker", ""),
        ("tenure run billing --peers a=10.0.0.1:7400,b=10.0.0.2:7400,c=10.0.0.3:7400 --certs /etc/tenure -- ./worker",
         ""),
        ("tenure run cron --no-wait -E 0 -- ./rotate", "fine if another host does it"),
        ("tenure run rotate --once-per 1h -u tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400 -- ./rotate",
         "from cron, on every host"),
        ("tenure run report --once-per 1d --time-limit 2h --attempts 3 --expect-every 26h -- ./report",
         "with retries and an alert"),
        ("tenure run nightly --once-per 1d --rerun -- ./job", "repeat the run that failed"),
        ("tenure run digest --at-most-every 1h -- ./digest", "not again so soon, on this machine"),
        ("tenure run api --forever --listen 127.0.0.1:4040 -- ./serve", "for a service manager"),
        ("tenure run pool --slots 3 -- ./worker", "three at once, each with its own number"),
        ("tenure run orders --partitions 16 -u tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400 -- ./worker",
         "each host leads its share"),
        ("tenure run billing --dry-run", "how much time each step gets"),
    ],
    &EXITS,
))]
pub struct RunArgs {
    /// Name of the election: your choice, the same on every machine
    election: ElectionName,
    #[command(flatten)]
    options: Options,
}

/// Run a command while holding a lock
///
/// Like `tenure run`: the command runs while this process, and no other, holds the name. With
/// --slots N, N processes hold it at once. A lock has a longer lease, so that a short outage does
/// not stop a job halfway.
#[derive(Debug, Clone, Args)]
#[command(after_help = epilogue_with_codes(
    &[
        ("tenure lock backup -- rsync -a src dst", "one at a time, of this user, on this machine"),
        ("tenure lock backup -n -E 0 -- ./backup", "or not at all"),
        ("tenure lock backup -w 10 -- ./backup", "after ten seconds at most"),
        ("tenure lock gpu --slots 2 -- ./train", "two at a time"),
    ],
    &EXITS,
))]
#[command(mut_arg("wait", |wait| {
    wait.value_parser(args::duration_or_seconds)
        .help("Give up if not elected within this time; a bare number means seconds")
}))]
pub struct LockArgs {
    /// Name of the lock: your choice, the same on every machine
    name: ElectionName,
    #[command(flatten)]
    options: Options,
}

/// Give this host an address while it leads
///
/// Use this for a proxy or a database that runs on every host, when clients must reach the
/// leader's. It equals `tenure run --address` without a command. If the leader's host dies, hangs
/// or is cut off, its kernel removes the address before another host can take it.
#[derive(Debug, Clone, Args)]
#[command(after_help = epilogue_with_codes(
    &[
        ("tenure address web 10.0.0.5/24@eth0 -u tenure://10.0.0.1:7400,10.0.0.2:7400,10.0.0.3:7400", ""),
        ("tenure address web 10.0.0.5/24@eth0 fd00::5/64@eth0 -u etcd://10.0.0.1:2379", "two at once"),
        ("tenure address db 10.0.0.6@eth0 -u etcd://10.0.0.1:2379 --check '/usr/bin/pg_isready'",
         "give it up when the check fails"),
    ],
    &EXITS,
))]
pub struct AddressArgs {
    /// Name of the election
    election: ElectionName,
    /// The addresses, each with its network device
    #[arg(required = true, value_name = "IP/LEN@DEV")]
    addresses: Vec<Address>,
    #[command(flatten)]
    options: Options,
}

/// The commands that run a job.
// clap would show a variant's doc comment instead of its argument struct's.
#[allow(missing_docs)]
#[derive(Debug, Clone, Subcommand)]
pub enum Job {
    Run(Box<RunArgs>),
    Lock(Box<LockArgs>),
    Address(Box<AddressArgs>),
}

impl Job {
    /// The definition of `run`, `lock` or `cron` alone.
    pub fn definition(name: &str) -> Option<clap::Command> {
        match name {
            "run" => Some(RunArgs::augment_args(clap::Command::new("run"))),
            "lock" => Some(LockArgs::augment_args(clap::Command::new("lock"))),
            "cron" => Some(crate::CronArgs::augment_args(clap::Command::new("cron"))),
            _ => None,
        }
    }

    /// Decides whether `--url` or `--peers` selects the store, and rejects flags that would then
    /// have no effect. Also notes which other flags were given. `matches` belongs to this subcommand.
    pub fn resolve_store_flags(
        &mut self,
        global: &mut GlobalArgs,
        matches: &ArgMatches,
    ) -> Result<(), clap::Error> {
        let options = match self {
            Self::Run(args) => &mut args.options,
            Self::Lock(args) => &mut args.options,
            Self::Address(args) => &mut args.options,
        };
        options.restart.has_explicit_backoff =
            matches.value_source("backoff") == Some(ValueSource::CommandLine);
        options.member.resolve_store_flags(global, matches)?;
        let has_external_store = tenure_command::targets::store_url(global).is_some();
        options.flag_warnings =
            crate::settings::unused_flags::warnings(options, has_external_store, matches);
        Ok(())
    }

    /// The election name and the options.
    pub(crate) fn into_parts(self) -> (ElectionName, Options) {
        match self {
            Self::Run(args) => (args.election, args.options),
            Self::Lock(args) => (args.name, Options { is_lock: true, ..args.options }),
            Self::Address(args) => {
                let AddressArgs { election, addresses, mut options } = *args;
                options.address.extend(addresses);
                // Keep competing for the address as long as the host is up.
                options.restart.on_lost.get_or_insert(OnLost::Standby);
                (election, options)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(subcommand)]
        job: Job,
    }

    /// `tenure run` has never accepted a duration without a unit.
    #[test]
    fn lock_wait_accepts_bare_seconds_like_flock() {
        let wait =
            |line: &str| Cli::try_parse_from(line.split(' ')).ok()?.job.into_parts().1.timing.wait;
        let seconds = |number| Some(std::time::Duration::from_secs(number));
        assert_eq!(wait("tenure lock a -w 10 -- b"), seconds(10));
        assert_eq!(wait("tenure lock a --wait 2m -- b"), seconds(120));
        assert_eq!(wait("tenure run a -w 10s -- b"), seconds(10));
        assert_eq!(wait("tenure run a -w 10 -- b"), None);
    }
}
