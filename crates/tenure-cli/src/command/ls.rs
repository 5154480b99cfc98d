//! `tenure ls`: the elections there are.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use clap::Args;
use serde_json::json;
use tenure_command::{
    ask::Asker,
    error::{Exit, Outcome},
    global::Global,
    help::{asking, epilogue},
    output::{
        Output,
        human::{self, Paint},
        json,
    },
    place::{self, Place},
    store,
};
use tenure_core::{ElectionName, Sighting, View};
use tenure_quorum::{clock, wire::ElectionLine};
use tenure_serve::work::{self as shared, WorkView};

use super::{forget::is_unused, held};
use crate::work::{self, Record, Summary};

/// So many unused elections are named.
const NAMED: usize = 8;
/// External stores have only the first four columns.
const HEAD: [&str; 6] = ["election", "leader", "token", "for", "candidates", ""];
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
    &asking(&[(Exit::Yes, "listed, even if there is none")]),
))]
pub(crate) struct LsArgs {
    /// Show only elections whose name starts with this
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Include idle elections in the table
    #[arg(short, long)]
    all: bool,
    /// Trust one node's answer, without asking a quorum
    #[arg(long)]
    local: bool,
}

/// Runs the command.
pub(crate) async fn run(args: &LsArgs, global: &Global, output: Output) -> Outcome {
    place::mind_url(&args.prefix, global);
    everywhere(&args.prefix, args.all, args.local, global, output).await
}

/// Lists the elections of every place that is meant: on this machine there may be two.
pub(super) async fn everywhere(
    prefix: &str,
    all: bool,
    local: bool,
    global: &Global,
    output: Output,
) -> Outcome {
    let mut machines = Vec::new();
    for place in place::all(global)? {
        if !output.json {
            place.say(global);
        }
        let lines: Vec<_> = match &place {
            Place::Store(url) => {
                let seen = store::list(url, prefix, global).await?;
                let jobs = work::list(url, prefix, global).await?;
                let lines =
                    seen.iter().map(|(name, seen)| held::machine(name, seen, jobs.get(name)));
                let lines = lines.collect();
                if !output.json {
                    show_held(seen, &jobs, all, output)?;
                }
                lines
            }
            Place::Cluster(cluster) => {
                let patience = global.patience();
                let asker = Asker::connect(cluster, patience).await?;
                if !local {
                    asker.confirm().await?;
                }
                let seen = asker.list(prefix).await?;
                let lines = seen.iter().map(machine).collect();
                if !output.json {
                    show(seen, all, output)?;
                }
                lines
            }
        };
        let tag = place.tag(global);
        machines.extend(lines.into_iter().map(|mut line| {
            json::put_place(&mut line, tag.as_deref());
            line
        }));
    }
    if output.json {
        output.data(&json::text(&machines))?;
    }
    Ok(Exit::Yes)
}

/// One row of the table.
struct Row {
    election: ElectionName,
    cells: Vec<String>,
    work: Option<Summary>,
    is_job: bool,
    /// Nobody leads or contends.
    is_idle: bool,
}

impl Row {
    fn is_problem(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.is_problem)
    }
}

/// Prints the elections of an external store, which does not know who waits.
fn show_held(
    seen: Vec<(ElectionName, Sighting)>,
    jobs: &BTreeMap<ElectionName, Record>,
    all: bool,
    output: Output,
) -> Outcome<()> {
    if seen.is_empty() {
        output.talk("no elections yet; tenure run NAME -- COMMAND starts one");
        return Ok(());
    }
    let now = clock::wall();
    let rows = seen.into_iter().map(|(election, sighting)| Row {
        cells: held::row(&election, &sighting, now),
        work: jobs
            .get(&election)
            .and_then(|record| Summary::of_record(record, &sighting.view, now)),
        is_job: jobs.contains_key(&election),
        is_idle: sighting.view == View::Vacant,
        election,
    });
    let mut vacant = print(&HEAD[..4], rows.collect(), all, output)?;
    if !vacant.is_empty() {
        vacant.sort_by_key(is_seat);
        output.talk(&format!("nobody leads {} (tenure ls --all)", some_of(vacant.iter())));
    }
    Ok(())
}

/// Prints the table, problems first. Returns the idle elections that it leaves out, except jobs.
fn print(
    head: &[&str],
    mut rows: Vec<Row>,
    all: bool,
    output: Output,
) -> Outcome<Vec<ElectionName>> {
    let is_optional = |row: &Row| !all && row.is_idle && !row.is_problem();
    let healthy_jobs = rows.iter().filter(|row| row.is_job && is_optional(row)).count();
    let hides_jobs = healthy_jobs > MAX_HEALTHY_JOBS;
    let hidden: Vec<_> =
        rows.extract_if(.., |row| is_optional(row) && (hides_jobs || !row.is_job)).collect();
    if !rows.is_empty() {
        output.data(&table(head, rows, output.paint()))?;
    }
    if hides_jobs {
        output.talk(&format!("{healthy_jobs} more jobs succeeded (tenure jobs)"));
    }
    Ok(hidden.into_iter().filter(|row| !row.is_job).map(|row| row.election).collect())
}

/// The first of many names, and how many more there are.
fn some_of<'a>(names: impl ExactSizeIterator<Item = &'a ElectionName>) -> String {
    let more = match names.len().saturating_sub(NAMED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let names: Vec<_> = names.take(NAMED).map(ElectionName::as_str).collect();
    names.join(", ") + &more
}

/// Prints elections, one line each. Those that nobody leads or contends for are counted, and the
/// latest of them named: an old job, or one whose instances are all dead.
fn show(mut lines: Vec<ElectionLine>, all: bool, output: Output) -> Outcome<()> {
    if lines.is_empty() {
        output.talk("no elections yet; tenure campaign NAME starts one");
        return Ok(());
    }
    let unused = print(&HEAD, lines.iter().map(row).collect(), all, output)?;
    let unused: BTreeSet<_> = unused.into_iter().collect();
    lines.retain(|line| unused.contains(&line.election));
    if !lines.is_empty() {
        output.talk(&about(lines));
    }
    Ok(())
}

/// Does not advise `tenure forget`: any of these may be a job of an older version, which would then
/// run its slot again.
fn about(mut unused: Vec<ElectionLine>) -> String {
    // Seats and the like go with their family.
    unused.sort_by_key(|line| (is_seat(&line.election), Reverse(line.sighting.revision)));
    let names = some_of(unused.iter().map(|line| &line.election));
    format!("no candidate contends for {names} (tenure ls --all)")
}

/// Whether the election is a seat, by which instances of `tenure run --partitions` see each other.
fn is_seat(election: &ElectionName) -> bool {
    election.as_str().contains("/seat/") || election.as_str().ends_with("/count")
}

/// One election for machines.
pub(super) fn machine(line: &ElectionLine) -> serde_json::Value {
    let more = json!({ "candidates": line.candidates, "paused": line.paused });
    let now = clock::wall();
    let more = json::with(more, shared::field(WorkView::of(line, now), now));
    json::with(json::election(&line.election, &line.sighting), more)
}

fn row(line: &ElectionLine) -> Row {
    let now = clock::wall();
    let work = WorkView::of(line, now);
    let mut cells = held::row(&line.election, &line.sighting, now);
    cells.extend([line.candidates.to_string(), if line.paused { "paused" } else { "" }.into()]);
    Row {
        election: line.election.clone(),
        cells,
        work: work.map(|work| Summary::new(work, now)),
        is_job: work.and_then(WorkView::job).is_some(),
        is_idle: is_unused(line),
    }
}

/// The last column shows the work, if any election reports it.
fn table(head: &[&str], mut rows: Vec<Row>, paint: Paint) -> String {
    rows.sort_by_key(|row| !row.is_problem());
    let mut head = head.to_vec();
    if rows.iter().any(|row| row.work.is_some()) {
        head.push("work");
    }
    let cells = rows.into_iter().map(|mut row| {
        row.cells.extend(row.work.map(|work| work.paint(paint)));
        row.cells
    });
    human::table(&head, &cells.collect::<Vec<_>>(), paint)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::Revision;

    fn vacant(name: &str, revision: u64, candidates: u32) -> ElectionLine {
        let (view, revision) = (View::Vacant, Revision::new(revision));
        ElectionLine {
            election: ElectionName::new(name).unwrap(),
            sighting: Sighting { view, revision, age: Duration::ZERO, reason: None },
            candidates,
            paused: false,
            left: None,
            work: None,
        }
    }

    #[test]
    fn what_nobody_leads_is_said_in_brackets() {
        let line = ElectionLine { paused: true, ..vacant("billing", 3, 2) };
        insta::assert_snapshot!(table(&HEAD, vec![row(&line)], Paint::default()), @r"
        election  leader    token  for  candidates
        billing   (vacant)  -      -    2           paused
        ");
    }

    #[test]
    fn the_latest_that_lost_everybody_comes_first() {
        let mut unused: Vec<_> =
            (0..9).map(|number| vacant(&format!("o/seat/{number}"), 50 + number, 0)).collect();
        unused.extend([vacant("old", 3, 0), vacant("billing", 40, 0)]);
        let said = about(unused);
        assert!(said.starts_with("no candidate contends for billing, old, o/seat/8, "), "{said}");
        assert!(said.contains("o/seat/3 and 3 more (tenure ls --all"), "{said}");
    }
}
