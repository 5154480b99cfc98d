//! `tenure ls`: lists elections.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use clap::Args;
use serde_json::json;
use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json,
    },
    store,
    targets::{self, Target},
};
use tenure_core::{ElectionName, Sighting, View};
use tenure_quorum::{clock, wire::ElectionSummary};
use tenure_serve::work::{self as shared, WorkView};

use super::{external_store, forget::is_unused};
use crate::work::{self, Records, WorkSummary};

/// Maximum number of unused elections to list by name.
const MAX_LISTED_NAMES: usize = 8;
/// External stores have only the first four columns.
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
    /// Include idle elections in the table
    #[arg(short, long)]
    all: bool,
    /// Read from one node, without checking with a quorum
    #[arg(long)]
    local: bool,
}

/// Runs the command.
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
        let lines: Vec<_> = match &target {
            Target::Store(url) => {
                let elections = store::list(url, prefix, global).await?;
                let elector = work::connect(url, global).await?;
                let records = Records::list(&elector, prefix).await?;
                elector.close();
                let lines = elections.iter().map(|(name, observed)| {
                    external_store::to_json(name, observed, records.get(name))
                });
                let lines = lines.collect();
                if !output.json {
                    show_external(elections, &records, show_idle, output)?;
                }
                lines
            }
            Target::Cluster(cluster) => {
                let timeout = global.request_timeout();
                let client = ClusterClient::connect(cluster, timeout).await?;
                if !local {
                    client.confirm_with_quorum().await?;
                }
                let elections = client.list(prefix).await?;
                let lines = elections.iter().map(to_json).collect();
                if !output.json {
                    show(elections, show_idle, output)?;
                }
                lines
            }
        };
        let tag = target.json_label(global);
        objects.extend(lines.into_iter().map(|mut line| {
            json::insert_target(&mut line, tag.as_deref());
            line
        }));
    }
    if output.json {
        output.data(&json::text(&objects))?;
    }
    Ok(Exit::Success)
}

/// One row of the table.
struct Row {
    election: ElectionName,
    cells: Vec<String>,
    work: Option<WorkSummary>,
    is_job: bool,
    /// The election has no leader and no candidates.
    is_idle: bool,
}

impl Row {
    fn is_problem(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.is_problem)
    }
}

/// Prints the elections of an external store, which does not report waiting candidates.
fn show_external(
    elections: Vec<(ElectionName, Sighting)>,
    records: &BTreeMap<ElectionName, Records>,
    show_idle: bool,
    output: Output,
) -> CliResult<()> {
    if elections.is_empty() {
        output.info("no elections yet; start one with: tenure run NAME -- COMMAND");
        return Ok(());
    }
    let now = clock::wall_time();
    let rows = elections.into_iter().map(|(election, sighting)| Row {
        cells: external_store::row(&election, &sighting, now),
        work: records.get(&election).and_then(|record| record.summary(&sighting.view, now)),
        is_job: records.get(&election).is_some_and(|record| record.job.is_some()),
        is_idle: sighting.view == View::Vacant,
        election,
    });
    let mut vacant = print(&COLUMNS[..4], rows.collect(), show_idle, output)?;
    if !vacant.is_empty() {
        vacant.sort_by_key(is_seat);
        output.info(&format!("no leader: {} (tenure ls --all)", abbreviate_names(vacant.iter())));
    }
    Ok(())
}

/// Prints the table, problems first. Returns the idle elections that it leaves out, except jobs.
fn print(
    head: &[&str],
    mut rows: Vec<Row>,
    show_idle: bool,
    output: Output,
) -> CliResult<Vec<ElectionName>> {
    let is_optional = |row: &Row| !show_idle && row.is_idle && !row.is_problem();
    let healthy_jobs = rows.iter().filter(|row| row.is_job && is_optional(row)).count();
    let hides_jobs = healthy_jobs > MAX_HEALTHY_JOBS;
    let hidden: Vec<_> =
        rows.extract_if(.., |row| is_optional(row) && (hides_jobs || !row.is_job)).collect();
    if !rows.is_empty() {
        output.data(&table(head, rows, output.styler()))?;
    }
    if hides_jobs {
        output.info(&format!("{healthy_jobs} more jobs succeeded (tenure jobs)"));
    }
    Ok(hidden.into_iter().filter(|row| !row.is_job).map(|row| row.election).collect())
}

/// Joins the first few names and counts the rest.
fn abbreviate_names<'a>(names: impl ExactSizeIterator<Item = &'a ElectionName>) -> String {
    let more = match names.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let names: Vec<_> = names.take(MAX_LISTED_NAMES).map(ElectionName::as_str).collect();
    names.join(", ") + &more
}

/// Prints one line per election. Unused elections (an old job, or a service whose instances are all
/// dead) are only counted, and the most recent of them are named.
fn show(mut summaries: Vec<ElectionSummary>, show_idle: bool, output: Output) -> CliResult<()> {
    if summaries.is_empty() {
        output.info("no elections yet; start one with: tenure campaign NAME");
        return Ok(());
    }
    let unused = print(&COLUMNS, summaries.iter().map(row).collect(), show_idle, output)?;
    let unused: BTreeSet<_> = unused.into_iter().collect();
    summaries.retain(|summary| unused.contains(&summary.election));
    if !summaries.is_empty() {
        output.info(&unused_note(summaries));
    }
    Ok(())
}

/// Lists the unused elections. Does not suggest `tenure forget`: any of them may be a job of an
/// older version, which would then run its slot again.
fn unused_note(mut unused: Vec<ElectionSummary>) -> String {
    // The helper elections of `tenure run --partitions` sort last.
    unused.sort_by_key(|summary| (is_seat(&summary.election), Reverse(summary.sighting.revision)));
    let names = abbreviate_names(unused.iter().map(|summary| &summary.election));
    format!("idle elections are hidden: {names} (use --all to show them)")
}

/// Whether this is a helper election (a seat or the counter) through which instances of `tenure run
/// --partitions` discover each other.
fn is_seat(election: &ElectionName) -> bool {
    election.as_str().contains("/seat/") || election.as_str().ends_with("/count")
}

/// One election as JSON.
pub(super) fn to_json(summary: &ElectionSummary) -> serde_json::Value {
    let extra = json!({ "candidates": summary.candidates, "paused": summary.paused });
    let now = clock::wall_time();
    let extra = json::with(extra, shared::field(WorkView::of(summary, now), now));
    json::with(json::election(&summary.election, &summary.sighting), extra)
}

fn row(summary: &ElectionSummary) -> Row {
    let now = clock::wall_time();
    let work = WorkView::of(summary, now);
    let mut cells = external_store::row(&summary.election, &summary.sighting, now);
    cells.extend([
        summary.candidates.to_string(),
        if summary.paused { "paused" } else { "" }.into(),
    ]);
    Row {
        election: summary.election.clone(),
        cells,
        work: work.map(|work| WorkSummary::new(work, now)),
        is_job: shared::job_of(summary).is_some(),
        is_idle: is_unused(summary),
    }
}

/// The last column shows the work, if any election reports it.
fn table(head: &[&str], mut rows: Vec<Row>, styler: Styler) -> String {
    rows.sort_by_key(|row| !row.is_problem());
    let mut head = head.to_vec();
    if rows.iter().any(|row| row.work.is_some()) {
        head.push("work");
    }
    let cells = rows.into_iter().map(|mut row| {
        row.cells.extend(row.work.map(|work| work.styled(styler)));
        row.cells
    });
    human::table(&head, &cells.collect::<Vec<_>>(), styler)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::Revision;

    fn vacant(name: &str, revision: u64, candidates: u32) -> ElectionSummary {
        let view = View::Vacant;
        let revision = Revision::new(revision);
        ElectionSummary {
            election: ElectionName::new(name).unwrap(),
            sighting: Sighting { view, revision, age: Duration::ZERO, reason: None },
            candidates,
            paused: false,
            left: None,
            work: None,
        }
    }

    #[test]
    fn vacant_election_is_shown_in_parentheses() {
        let line = ElectionSummary { paused: true, ..vacant("billing", 3, 2) };
        insta::assert_snapshot!(table(&COLUMNS, vec![row(&line)], Styler::default()), @r"
        election  leader    token  for  candidates
        billing   (vacant)  -      -    2           paused
        ");
    }

    #[test]
    fn unused_elections_are_listed_most_recent_first() {
        let mut unused: Vec<_> =
            (0..9).map(|number| vacant(&format!("o/seat/{number}"), 50 + number, 0)).collect();
        unused.extend([vacant("old", 3, 0), vacant("billing", 40, 0)]);
        let note = unused_note(unused);
        assert!(note.starts_with("idle elections are hidden: billing, old, o/seat/8, "), "{note}");
        assert!(note.contains("o/seat/3 and 3 more (use --all"), "{note}");
    }
}
