//! Finds flags that have no effect beside the others. Released command lines keep running, so these
//! are warnings.

use clap::{ArgMatches, parser::ValueSource};

use crate::settings::options::{OnExit, OnLost, Options};

/// One warning for each flag on the command line that would be ignored.
pub(crate) fn warnings(
    options: &Options,
    has_external_store: bool,
    matches: &ArgMatches,
) -> Vec<String> {
    let Options { candidate, job, timing, restart, health, hooks, .. } = options;
    let has_check = [&health.check, &health.ready_check, &health.eligible_check]
        .into_iter()
        .any(Option::is_some);
    let has_hook = [
        &hooks.on_promote,
        &hooks.on_demote,
        &hooks.on_standby,
        &hooks.on_change,
        &hooks.on_loss,
        &hooks.on_failure,
    ]
    .into_iter()
    .any(Option::is_some);
    let backs_off = restart.restarts() || job.attempts > 1 || health.check.is_some();
    let never_exits = restart.forever || restart.on_lost == Some(OnLost::Standby);
    let has_partitions = candidate.partitions.is_some();
    let rules = [
        ("certs", has_external_store, "on this store, which takes its TLS settings from the URL"),
        ("priority", has_partitions, "with --partitions, whose shares follow --weight"),
        ("check-interval", !has_check, "without a check"),
        ("check-fail", health.check.is_none(), "without --check"),
        ("hook-timeout", !has_hook, "without a hook"),
        ("max-restarts", !restart.restarts(), "without --forever or --on-exit restart"),
        ("backoff", !backs_off, "without --forever, --on-exit restart or --attempts"),
        ("on-exit", restart.forever && restart.on_exit != OnExit::Restart, "with --forever"),
        ("on-lost", restart.forever && restart.on_lost == Some(OnLost::Exit), "with --forever"),
        ("lost-code", never_exits, "with --forever or --on-lost standby"),
        (
            "conflict-exit-code",
            timing.wait.is_none() && !timing.no_wait,
            "without --wait or --no-wait",
        ),
    ];
    let is_given = |flag: &str| {
        matches.value_source(&flag.replace('-', "_")) == Some(ValueSource::CommandLine)
    };
    let unused = rules.into_iter().filter(|(flag, is_unused, _)| *is_unused && is_given(flag));
    unused.map(|(flag, _, reason)| format!("--{flag} has no effect {reason}")).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn warnings_for(line: &str) -> Vec<String> {
        let command = Options::augment_args(clap::Command::new("run").no_binary_name(true));
        let command = command.arg(clap::Arg::new("certs").long("certs"));
        let matches = command.get_matches_from(line.split(' '));
        warnings(&Options::from_arg_matches(&matches).unwrap(), true, &matches)
    }

    #[test]
    fn flag_is_reported_only_where_it_has_no_effect() {
        let cases = [
            ("--certs dir", "--forever"),
            ("--priority 1 --partitions 2", "--priority 1"),
            ("--check-interval 1s", "--check-interval 1s --eligible-check true"),
            ("--check-fail 1 --ready-check true", "--check-fail 1 --check true"),
            ("--hook-timeout 1s", "--hook-timeout 1s --on-loss true"),
            ("--max-restarts 1", "--max-restarts 1 --on-exit restart"),
            ("--backoff 1s..2s", "--backoff 1s..2s --attempts 2"),
            ("--on-exit hold --forever", "--on-exit restart --forever"),
            ("--on-lost exit --forever", "--on-lost standby --forever"),
            ("--lost-code 1 --forever", "--lost-code 1"),
            ("--conflict-exit-code 0", "--conflict-exit-code 0 -n"),
        ];
        for (unused, used) in cases {
            let [warning] = &warnings_for(unused)[..] else { panic!("{unused}") };
            assert_eq!(warning.split(' ').next(), unused.split(' ').next());
            assert_eq!(warnings_for(used), [""; 0], "{used}");
        }
    }
}
