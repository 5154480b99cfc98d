//! `tenure ls`: lists elections.

use std::cmp::Reverse;

use clap::Args;
use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    targets,
};
use tenure_core::View;
use tenure_quorum::clock;
use tenure_serve::health::{Assessment, Kind};

use crate::{reader::Reader, work};

/// Maximum number of unused elections to list by name.
const MAX_LISTED_NAMES: usize = 8;
/// Stores without operator commands show only the first four columns.
const COLUMNS: [&str; 6] = ["election", "leader", "token", "for", "candidates", ""];
/// With more idle jobs than this, those that succeeded are only counted.
const MAX_HEALTHY_JOBS: usize = 20;

/// List elections, who leads them, and whether their work runs
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure ls", "all elections"),
        ("tenure ls eu/", "those whose name begins with eu/"),
        ("tenure ls --all", "idle ones too"),
        ("tenure ls --json", "all of them, as one JSON array"),
    ],
    &client_exits(&[(Exit::Success, "listed, even if there are none")]),
))]
pub(crate) struct LsArgs {
    /// Show only elections whose name starts with this
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Include idle elections in the table, and the seats of partitions
    #[arg(short, long)]
    all: bool,
    /// Read from one node, without checking with a quorum
    #[arg(long)]
    local: bool,
}

pub(crate) async fn run(args: &LsArgs, global: &GlobalArgs, output: Output) -> CliResult {
    targets::warn_if_url(&args.prefix, global);
    list_all_targets(&args.prefix, args.all, args.local, global, output).await
}

/// Lists the elections of every selected target. This host may have two: files and `tenure dev`.
pub(super) async fn list_all_targets(
    prefix: &str,
    show_idle: bool,
    local: bool,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    let mut objects = Vec::new();
    for target in targets::all(global)? {
        if !output.json {
            target.announce(global);
        }
        let reader = Reader::open(&target, local, global).await?;
        let (list, omitted) = if output.json || show_idle {
            (reader.list(prefix).await?, 0)
        } else {
            reader.overview(prefix).await?
        };
        if !output.json {
            show(list, omitted, &reader, show_idle, output)?;
            continue;
        }
        objects.extend(list.iter().filter(|entry| entry.is_listed).map(|entry| {
            let mut line = to_json(entry);
            json::insert_target(&mut line, target.json_label(global).as_deref());
            line
        }));
    }
    if output.json {
        output.data(&json::text(&objects))?;
    }
    Ok(Exit::Success)
}

/// Prints the table, problems first, and then names or counts the idle elections that it leaves out.
/// It does not suggest `tenure forget`: any of them may be a job of an older version, which would
/// then run its slot again.
fn show(
    mut list: Vec<Assessment>,
    omitted: usize,
    reader: &Reader,
    show_idle: bool,
    output: Output,
) -> CliResult<()> {
    if list.is_empty() && omitted == 0 {
        let command =
            if reader.client().is_some() { "campaign NAME" } else { "run NAME -- COMMAND" };
        output.info(&format!("no elections yet; start one with: tenure {command}"));
        return Ok(());
    }
    list.retain(|entry| show_idle || entry.kind != Kind::Internal);
    // Without --all, idle elections are hidden. Idle jobs stay in the table, unless there are too many.
    let is_optional = |entry: &Assessment| !show_idle && is_idle(entry);
    let healthy_jobs = list.iter().filter(|it| it.job().is_some() && is_optional(it)).count();
    let hides_jobs = healthy_jobs > MAX_HEALTHY_JOBS;
    let mut hidden: Vec<_> =
        list.extract_if(.., |it| is_optional(it) && (hides_jobs || it.job().is_none())).collect();
    if !list.is_empty() {
        output.data(&table(list, reader.has_controls(), output.styler()))?;
    }
    if hides_jobs {
        output.info(&format!("{healthy_jobs} more jobs succeeded (tenure jobs)"));
    }
    hidden.retain(|entry| entry.job().is_none() && entry.service.is_none());
    if omitted > 0 {
        output.info(&format!(
            "{} idle elections are hidden (use --all to show them)",
            hidden.len() + omitted
        ));
    } else if !hidden.is_empty() {
        output.info(&idle_note(hidden));
    }
    Ok(())
}

/// Whether it has no leader, no candidates and no problem.
fn is_idle(entry: &Assessment) -> bool {
    *entry.view() == View::Vacant
        && entry.kind.coverage().is_none_or(|coverage| coverage.led == 0)
        && entry.candidates().unwrap_or(0) == 0
        && !entry.summary.paused
        && !entry.is_problem()
}

/// Names the most recent ones, and counts the rest.
fn idle_note(mut idle: Vec<Assessment>) -> String {
    idle.sort_by_key(|entry| Reverse(entry.summary.observation.revision));
    let more = match idle.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let names: Vec<_> = idle.iter().take(MAX_LISTED_NAMES).map(|it| it.name().as_str()).collect();
    format!("idle elections are hidden: {}{more} (use --all to show them)", names.join(", "))
}

/// One election as JSON. What a store does not report is null.
pub(super) fn to_json(entry: &Assessment) -> serde_json::Value {
    let extra = json!({ "candidates": entry.candidates(), "paused": entry.summary.paused });
    let extra = json::with(extra, entry.fields(clock::wall_time()));
    json::with(json::election(entry.name(), &entry.summary.observation), extra)
}

/// The last column shows the work, if any election reports it.
fn table(mut list: Vec<Assessment>, has_controls: bool, styler: Styler) -> String {
    let now = clock::wall_time();
    list.sort_by_key(|entry| !entry.is_problem());
    let mut head = COLUMNS[..if has_controls { COLUMNS.len() } else { 4 }].to_vec();
    let dash = || String::from("-");
    let row = |entry: &Assessment| {
        let leader = entry.view().leader();
        let no_leader = || match entry.kind {
            Kind::Partitioned(_) => String::from("(partitions)"),
            _ => format!("({})", json::view(entry.view())),
        };
        let cells = [
            entry.name().to_string(),
            leader.map_or_else(no_leader, human::short_leader_name),
            leader.map_or_else(dash, |leader| leader.token.to_string()),
            leader.map_or_else(dash, |leader| time::span(now.since(leader.since))),
            entry.candidates().map_or_else(dash, |count| count.to_string()),
            String::from(if entry.summary.paused { "paused" } else { "" }),
        ];
        cells.into_iter().take(head.len()).chain(work::styled(entry, now, styler)).collect()
    };
    let rows: Vec<Vec<_>> = list.iter().map(row).collect();
    if rows.iter().any(|row| row.len() > head.len()) {
        head.push("work");
    }
    human::table(&head, &rows, styler)
}

#[cfg(test)]
mod tests {
    use tenure_core::Revision;

    use super::*;

    fn vacant(name: &str, revision: u64) -> Assessment {
        let mut entry = Assessment::vacant(name.parse().unwrap());
        entry.summary.observation.revision = Revision::new(revision);
        entry
    }

    #[test]
    fn vacant_election_is_shown_in_parentheses() {
        let mut entry = vacant("billing", 3);
        (entry.summary.paused, entry.summary.candidates) = (true, 2);
        insta::assert_snapshot!(table(vec![entry], true, Styler::default()), @r"
        election  leader    token  for  candidates
        billing   (vacant)  -      -    2           paused
        ");
    }

    #[test]
    fn idle_elections_are_listed_most_recent_first() {
        let note = idle_note((0..11).map(|number| vacant(&format!("e{number}"), number)).collect());
        assert!(note.starts_with("idle elections are hidden: e10, e9, e8, "), "{note}");
        assert!(note.contains("e3 and 3 more (use --all"), "{note}");
    }
}
