//! `tenure check`: a Nagios-style plugin that prints one line and returns a status code.

mod all;
mod election;
mod quorum;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    io::Write,
    time::{Duration, Instant},
};

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    error::{CliResult, Failure},
    global::GlobalArgs,
    help::epilogue_with_codes,
    output::{json, plain::escape_invisible},
};
use tenure_core::ElectionName;
use tenure_serve::health::Severity;

use crate::reader::{self, Reader};
pub(crate) use quorum::fetch_voter_view;

/// How long to wait for a vacant partition to get a leader, since it may just be moving to another instance.
/// Nagios allows a plugin 10 s in all.
const MOVE_TIMEOUT: Duration = Duration::from_secs(5);
const MOVE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The standard plugin exit codes of Nagios, Icinga, Sensu and others.
const EXITS: [(&str, &str); 4] = [
    ("0", "ok"),
    ("1", "warning: it works, but may not survive another failure"),
    ("2", "critical: no leader, no quorum, a crash loop, or a failed or overdue job"),
    (
        "3",
        "unknown: no response, invalid command line, or on another store a name that has never run",
    ),
];

/// Check elections or the quorum, as a Nagios plugin
///
/// Prints one line, with performance data after a `|`, and exits with a Nagios code. Without an
/// election it checks only the quorum, and with --all every service and job, too. A job is OK after
/// a success and during a run, and a lock also while it is free. A paused job may be overdue. A
/// paused service is a warning while it has a leader or waiting instances. A partitioned service
/// gets the state of its worst partition, and a vacant one has 5 s to finish moving.
#[derive(Debug, Args)]
#[command(after_help = epilogue_with_codes(
    &[
        ("tenure check billing", "OK: billing is led by b, token 42, for 3m 12s"),
        ("tenure check billing mailer --standbys 1", "warn if there is no standby"),
        ("tenure check billing --changes 3 --within 15m", "warn when leaders change too often"),
        ("tenure check --all", "every service and job, and the quorum"),
        ("tenure check --prefix shop/", "those of one application"),
        ("tenure check", "only the quorum"),
    ],
    &EXITS,
))]
pub(crate) struct CheckArgs {
    /// Elections to check [default: check the quorum]
    elections: Vec<ElectionName>,
    /// Check every service and job that the store knows, and the quorum
    #[arg(long, conflicts_with = "elections")]
    all: bool,
    /// Like --all, for the names that start with this
    #[arg(long, value_name = "TEXT", conflicts_with = "elections")]
    prefix: Option<String>,
    /// Warn when fewer candidates than this wait to succeed the leader. With --all, this and
    /// --changes apply to each service without partitions
    #[arg(long, value_name = "N", requires = "elections")]
    standbys: Option<u32>,
    /// Warn when more tenures than this ended within --within. Must be below 32, and on
    /// PostgreSQL and Redis below 8: the history is no longer
    #[arg(long, value_name = "N", requires = "elections",
          value_parser = clap::value_parser!(u32).range(..32))]
    changes: Option<u32>,
    /// How far back --changes looks
    #[arg(long, value_name = "DUR", default_value = "15m", value_parser = args::positive_duration)]
    within: Duration,
    #[arg(skip = Instant::now())]
    started_at: Instant,
}

impl CheckArgs {
    /// Sleeps before a vacant partition is read again. Returns false once `MOVE_TIMEOUT` has passed.
    async fn wait_for_move(&self) -> bool {
        let has_time = self.started_at.elapsed() < MOVE_TIMEOUT;
        if has_time {
            tokio::time::sleep(MOVE_POLL_INTERVAL).await;
        }
        has_time
    }
}

/// The result of checking one election or the quorum.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Finding {
    state: Severity,
    text: String,
    /// Performance data, as name and value.
    perf_data: Vec<(String, u64)>,
}

impl Finding {
    fn unknown(text: String) -> Self {
        Self { state: Severity::Unknown, text, perf_data: Vec::new() }
    }
}

impl From<Failure> for Finding {
    fn from(failure: Failure) -> Self {
        let reason = failure.reason.trim_start_matches("no quorum: ");
        Self::unknown(format!("{}: {reason}", failure.message).replace('\n', "; "))
    }
}

fn label(state: Severity) -> String {
    state.as_str().to_uppercase()
}

/// The plugin exit code.
fn code(state: Severity) -> u8 {
    match state {
        Severity::Ok => 0,
        Severity::Warning => 1,
        Severity::Critical => 2,
        Severity::Unknown => 3,
    }
}

/// Runs the command. Always returns a Nagios exit code.
pub(crate) async fn run(args: CheckArgs, global: &GlobalArgs) -> CliResult<u8> {
    let mut findings = Vec::new();
    if let Some(prefix) = args.prefix.as_deref().or(args.all.then_some("")) {
        findings = all::check(prefix, &args, global).await;
    } else if args.elections.is_empty() {
        let finding = fetch_voter_view(global).await.and_then(quorum::check);
        findings.push(finding.map_or_else(Finding::from, |finding| Finding {
            text: format!("{}; services and jobs were not checked (see --all)", finding.text),
            ..finding
        }));
    }
    // One reader per target: without --url, elections may be in local files or in `tenure dev`.
    let mut readers = BTreeMap::new();
    for name in &args.elections {
        let finding = async {
            let target = reader::resolve(name, global).await?;
            let reader = match readers.entry(target.json_label(global)) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(Reader::open(&target, false, global).await?),
            };
            election::check(reader, name, &args).await
        };
        findings.push(finding.await.unwrap_or_else(|failure| {
            Finding::unknown(format!("{name}: {}", Finding::from(failure).text))
        }));
    }
    let worst = findings.iter().map(|finding| finding.state).max().unwrap_or(Severity::Unknown);
    let output = global.output();
    let line = if output.json { to_json(worst, &findings) } else { format_line(worst, &findings) };
    // Ignore a closed stdout: the exit code still carries the result.
    let _ = output.data(&line);
    Ok(code(worst))
}

/// Reports a usage error as UNKNOWN and returns the exit code.
pub(crate) fn report_usage_error(reason: &str) -> u8 {
    // Ignore a closed stdout.
    let _ = writeln!(std::io::stdout().lock(), "{}: {reason}", label(Severity::Unknown));
    code(Severity::Unknown)
}

fn format_line(worst: Severity, findings: &[Finding]) -> String {
    // Most severe first: many monitoring tools truncate the line.
    let mut sorted: Vec<_> = findings.iter().collect();
    sorted.sort_by_key(|finding| std::cmp::Reverse(finding.state));
    let texts: Vec<_> = sorted.iter().map(|finding| finding.text.replace('|', "/")).collect();
    let perf_data = findings.iter().flat_map(|finding| &finding.perf_data);
    let perf_data: Vec<_> = perf_data.map(|(name, value)| format!("'{name}'={value}")).collect();
    let bar = if perf_data.is_empty() { "" } else { " | " };
    let text = escape_invisible(&texts.join("; "));
    format!("{}: {text}{bar}{}", label(worst), perf_data.join(" "))
}

fn to_json(worst: Severity, findings: &[Finding]) -> String {
    let objects: Vec<_> = findings
        .iter()
        .map(|finding| {
            let perf_data: serde_json::Map<_, _> = finding
                .perf_data
                .iter()
                .map(|(name, value)| (name.clone(), (*value).into()))
                .collect();
            json!({ "state": label(finding.state), "text": finding.text, "figures": perf_data })
        })
        .collect();
    json::text(&json!({ "state": label(worst), "code": code(worst), "findings": objects }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_follows_the_nagios_plugin_format() {
        let finding = |state, text: &str, leaders| Finding {
            state,
            text: text.to_owned(),
            perf_data: vec![(format!("{} leaders", &text[..1]), leaders)],
        };
        let findings = [
            finding(Severity::Ok, "a is led by x|y", 1),
            finding(Severity::Critical, "b has no leader", 0),
        ];
        assert_eq!(
            format_line(Severity::Critical, &findings),
            "CRITICAL: b has no leader; a is led by x/y | 'a leaders'=1 'b leaders'=0"
        );
    }
}
