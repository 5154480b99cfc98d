//! `tenure ls`: the elections there are.

use std::cmp::Reverse;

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

use super::{forget::is_unused, held};

/// So many unused elections are named.
const NAMED: usize = 8;

/// List elections and who leads them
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
                let lines = seen.iter().map(|(name, seen)| held::machine(name, seen)).collect();
                if !output.json {
                    show_held(seen, all, output)?;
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

/// Prints what a store tells that knows the leaders and no more.
fn show_held(mut seen: Vec<(ElectionName, Sighting)>, all: bool, output: Output) -> Outcome<()> {
    if seen.is_empty() {
        output.talk("no elections yet; tenure run NAME -- COMMAND starts one");
        return Ok(());
    }
    let is_vacant = |(_, seen): &mut (_, Sighting)| seen.view == View::Vacant;
    let mut vacant = if all { Vec::new() } else { seen.extract_if(.., is_vacant).collect() };
    if !seen.is_empty() {
        output.data(&held::table(&seen, clock::wall(), output.paint()))?;
    }
    if !vacant.is_empty() {
        vacant.sort_by_key(|(name, _)| is_seat(name));
        let names = some_of(vacant.iter().map(|(name, _)| name));
        output.talk(&format!("nobody leads {names} (tenure ls --all)"));
    }
    Ok(())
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
    let unused =
        if all { Vec::new() } else { lines.extract_if(.., |line| is_unused(line)).collect() };
    if !lines.is_empty() {
        output.data(&table(&lines, output.paint()))?;
    }
    if !unused.is_empty() {
        output.talk(&about(unused));
    }
    Ok(())
}

fn about(mut unused: Vec<ElectionLine>) -> String {
    // Seats and the like go with their family.
    unused.sort_by_key(|line| (is_seat(&line.election), Reverse(line.sighting.revision)));
    let names = some_of(unused.iter().map(|line| &line.election));
    format!("no candidate contends for {names} (tenure ls --all; tenure forget removes them)")
}

/// Whether the election is a seat, by which instances of `tenure run --partitions` see each other.
fn is_seat(election: &ElectionName) -> bool {
    election.as_str().contains("/seat/") || election.as_str().ends_with("/count")
}

/// One election for machines.
pub(super) fn machine(line: &ElectionLine) -> serde_json::Value {
    let more = json!({ "candidates": line.candidates, "paused": line.paused });
    json::with(json::election(&line.election, &line.sighting), more)
}

fn table(lines: &[ElectionLine], paint: Paint) -> String {
    let now = clock::wall();
    let row = |line: &ElectionLine| {
        let mut row = held::row(&line.election, &line.sighting, now);
        row.extend([line.candidates.to_string(), if line.paused { "paused" } else { "" }.into()]);
        row
    };
    let rows: Vec<_> = lines.iter().map(row).collect();
    human::table(&["election", "leader", "token", "for", "candidates", ""], &rows, paint)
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
        insta::assert_snapshot!(table(&[line], Paint::default()), @r"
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
