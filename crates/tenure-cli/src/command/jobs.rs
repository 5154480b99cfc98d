//! `tenure jobs`: the last result of every job, or the runs of one.

use clap::Args;
use tenure_command::{
    cluster_client::no_quorum_failure,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json,
        plain::escape_invisible,
        time,
    },
    targets,
};
use tenure_core::{
    ElectionName, View, WallTime,
    ledger::Versions,
    work::{FailedRuns, Job, JobHealth, Run, RunResult},
};
use tenure_quorum::clock;
use tenure_serve::{
    health::{self, Assessment},
    work::{WorkView, summary_run},
};

use crate::{reader::Reader, work};

const NOT_UPGRADED: &str = "the cluster keeps no run records until all its nodes are upgraded and \
                            running; see tenure cluster status";

/// Show the last result of every job, or the runs of one
///
/// Failed and overdue jobs come first. A run counts as lost if its host failed or its lease ended
/// before it recorded a result. Instances that found the slot already taken do not count as runs.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure jobs", "one row per job"),
        ("tenure jobs nightly", "its runs, the latest first"),
        ("tenure jobs nightly --acknowledge", "end its alarm after a repair by hand"),
        ("tenure jobs --prefix eu/ --json", "one JSON array"),
    ],
    &client_exits(&[
        (Exit::Success, "listed, whatever the results; `tenure check NAME` evaluates them"),
        (Exit::NotFound, "no such job"),
        (Exit::Conflict, "the job cannot be acknowledged"),
    ]),
))]
pub(crate) struct JobsArgs {
    /// Name of the job [default: list all]
    name: Option<ElectionName>,
    /// List only jobs whose name starts with this
    #[arg(long, value_name = "PREFIX", conflicts_with = "name")]
    prefix: Option<String>,
    /// End the alarm for a failed or overdue job. The next failure or missed tick raises it again
    #[arg(long, requires = "name", conflicts_with = "prefix")]
    acknowledge: bool,
}

pub(crate) async fn run(args: &JobsArgs, global: &GlobalArgs, output: Output) -> CliResult {
    match &args.name {
        Some(name) => show_one(name, args.acknowledge, global, output).await?,
        None => show_all(args.prefix.as_deref().unwrap_or_default(), global, output).await?,
    }
    Ok(Exit::Success)
}

async fn show_all(prefix: &str, global: &GlobalArgs, output: Output) -> CliResult<()> {
    let mut objects = Vec::new();
    for target in targets::all(global)? {
        let reader = Reader::open(&target, false, global).await?;
        let mut jobs = reader.overview(prefix).await?.0;
        jobs.iter().try_for_each(ensure_current)?;
        let now = clock::wall_time();
        health::retain_jobs(&mut jobs, now);
        if let Some(client) = reader.client().filter(|_| jobs.is_empty())
            && client.cluster().await?.status.version < Versions::WORK_REPORTS
        {
            output.info(NOT_UPGRADED);
            continue;
        }
        if output.json {
            objects.extend(jobs.iter().map(|job| {
                let mut job = job.job_json(false, now);
                json::insert_target(&mut job, target.json_label(global).as_deref());
                job
            }));
            continue;
        }
        target.announce(global);
        if jobs.is_empty() {
            // Without the flag, the job would elect in files.
            let flag = reader.client().and_then(|_| targets::local_cluster_flag(global));
            let flag = flag.map_or_else(|| targets::dev::dir_hint(global), |it| format!(" {it}"));
            output.info(&format!(
                "no jobs yet; run one with: tenure run NAME --once-per 1d{flag} -- COMMAND"
            ));
        } else {
            output.data(&jobs_table(&jobs, now, output.styler()))?;
        }
        jobs.iter()
            .filter_map(|job| job.record_error.as_ref())
            .for_each(|error| output.info(error));
    }
    if output.json {
        output.data(&json::text(&objects))?;
    }
    Ok(())
}

/// A node without a quorum may have missed runs.
fn ensure_current(entry: &Assessment) -> CliResult<()> {
    let reason = entry.summary.observation.reason.as_deref().unwrap_or("no quorum");
    if *entry.view() == View::Unknown { Err(no_quorum_failure(reason)) } else { Ok(()) }
}

async fn show_one(
    name: &ElectionName,
    acknowledges: bool,
    global: &GlobalArgs,
    output: Output,
) -> CliResult<()> {
    let target = targets::resolve(name, global).await?;
    let reader = Reader::open(&target, false, global).await?;
    let (mut entry, _) = reader.read_own(name).await?;
    ensure_current(&entry)?;
    if acknowledges && let Some(job) = entry.job() {
        acknowledge(&reader, name, job, output).await?;
        entry = reader.read_own(name).await?.0;
    }
    let record = entry.job().ok_or_else(|| {
        let reason = "no run was recorded under this name";
        Failure::new(Exit::NotFound, format!("job {name} not found"), reason, "tenure jobs")
    })?;
    let now = clock::wall_time();
    if output.json {
        let mut job = entry.job_json(true, now);
        json::insert_target(&mut job, target.json_label(global).as_deref());
        return output.data(&json::text(&job));
    }
    match record {
        Ok(job) => output.data(&runs_table(&entry, job, now, output.styler())),
        Err(error) => output.data(&escape_invisible(error)),
    }
}

async fn acknowledge(
    reader: &Reader,
    name: &ElectionName,
    job: Result<&Job, &str>,
    output: Output,
) -> CliResult<()> {
    let now = clock::wall_time();
    let refuse = |reason: &str, advice: &str| {
        Err(Failure::new(Exit::Conflict, format!("cannot acknowledge {name}"), reason, advice))
    };
    match job {
        Err(error) => refuse(error, &format!("tenure forget {name}")),
        Ok(job) if job.future_run(now).is_some() => {
            refuse("a run in the future blocks the job", "tenure explain slot")
        }
        Ok(job) if job.health(now).is_problem() => {
            reader.update_job(name, job.acknowledgement(now)).await
        }
        Ok(_) => {
            output.info("nothing to acknowledge: the job raises no alarm");
            Ok(())
        }
    }
}

fn jobs_table(jobs: &[Assessment], now: WallTime, styler: Styler) -> String {
    let row = |entry: &Assessment| {
        let name = entry.name();
        let last = entry.job().and_then(Result::ok).and_then(|job| Some((job, summary_run(job)?)));
        let Some((job, run)) = last else {
            let state = match entry.job() {
                Some(Ok(_)) => {
                    work::styled(entry, now, styler).unwrap_or_default()
                        + &paused_note(entry, styler)
                }
                _ => styler.bad("unreadable"),
            };
            return [name.as_str(), "-", "-", "-", "-", &state].map(String::from).to_vec();
        };
        let result = match job.health(now) {
            JobHealth::Overdue if job.future_run(now).is_some() => {
                styler.bad("overdue, ran in the future")
            }
            JobHealth::Failed if run.result == RunResult::Running => {
                styler.bad("failed, running again")
            }
            JobHealth::Overdue if run.result == RunResult::Running => {
                styler.bad("overdue, running")
            }
            JobHealth::Overdue => styler.bad("overdue"),
            JobHealth::Failed => format_result(run, styler),
            JobHealth::Running | JobHealth::Succeeded => format_result(run, Styler::default()),
        };
        vec![
            name.to_string(),
            escape_invisible(run.host.as_str()),
            time::format_utc(run.started, now),
            duration(run, now),
            last_success(job, now),
            work::with_state(job, result, now)
                + &failed_note(job, now)
                + &work::missed_note(job, now)
                + &paused_note(entry, styler),
        ]
    };
    let rows: Vec<_> = jobs.iter().map(row).collect();
    human::table(&["job", "host", "started", "took", "last success", "result"], &rows, styler)
}

fn runs_table(entry: &Assessment, job: &Job, now: WallTime, styler: Styler) -> String {
    let state = work::describe_work(WorkView::Job(job), now);
    let state = if entry.is_problem() { styler.bad(state) } else { state };
    let state = state + &failed_note(job, now) + &paused_note(entry, styler);
    let expected = job.overdue_at().zip(job.expect_every()).map(|(at, every)| {
        match job.last_success().and_then(|run| run.ended) {
            Some(ended) if ended.after(every) != at => {
                format!("   expected by {}", time::rfc3339(at))
            }
            None if job.runs().is_empty() => format!("   expected by {}", time::rfc3339(at)),
            _ => format!("   expected every {}", time::span(every)),
        }
    });
    let row = |run: &Run| {
        let slot = Some(run.slot.as_str()).filter(|slot| !slot.is_empty());
        vec![
            escape_invisible(slot.unwrap_or("-")),
            run.attempt.to_string(),
            escape_invisible(run.host.as_str()),
            run.token.to_string(),
            time::format_utc(run.started, now),
            duration(run, now),
            format_result(run, styler),
        ]
    };
    let rows: Vec<_> = job.runs().iter().rev().map(row).collect();
    let head = ["slot", "attempt", "host", "token", "started", "took", "result"];
    let gaps = job.gaps().iter().rev().map(|gap| match (gap.count, time::rfc3339(gap.first)) {
        (1, tick) => format!("\nmissed 1 tick: {tick}"),
        (count, first) => format!("\nmissed {count} ticks: {first} to {}", time::rfc3339(gap.last)),
    });
    let gaps: String = gaps.collect();
    format!(
        "{}   {state}   last success {}{}{gaps}\n{}",
        styler.strong(entry.name()),
        last_success(job, now),
        expected.unwrap_or_default(),
        human::table(&head, &rows, styler)
    )
}

/// A suffix for earlier failures, which the last result would hide.
fn failed_note(job: &Job, now: WallTime) -> String {
    let FailedRuns { count, last, .. } = job.failed_runs();
    let is_shown = |token| count == 1 && summary_run(job).is_some_and(|run| run.token == token);
    let last = last.filter(|(token, _)| !is_shown(*token));
    last.map(|(_, at)| format!(", {count} failed (last {} ago)", time::span(now.since(at))))
        .unwrap_or_default()
}

fn paused_note(entry: &Assessment, styler: Styler) -> String {
    if entry.summary.paused { format!(", {}", styler.warning("paused")) } else { String::new() }
}

fn format_result(run: &Run, styler: Styler) -> String {
    let text = format!("{}{}", run.result, work::run_notes(run));
    match run.result {
        RunResult::Running | RunResult::Succeeded => text,
        RunResult::Failed(_) | RunResult::TimedOut | RunResult::Lost => styler.bad(text),
    }
}

fn duration(run: &Run, now: WallTime) -> String {
    run.duration(now).map_or_else(|| String::from("-"), time::span)
}

fn last_success(job: &Job, now: WallTime) -> String {
    match job.last_success() {
        None => String::from("never"),
        run if run == job.future_run(now) => String::from("in the future"),
        Some(run) => work::format_age(run, now),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_core::{
        Token,
        work::{ExitStatus, Work, WorkReport},
    };

    use super::*;

    fn minute(count: u64) -> WallTime {
        WallTime::from_micros(count * 60_000_000)
    }

    /// A job that runs every ten minutes, for one minute.
    fn job(results: &[RunResult], expect_every: Option<Duration>) -> Work {
        let mut work = Work::default();
        for (index, result) in (1..).zip(results) {
            let run =
                Run::start(&format!("v{index}"), 1, "db1", Token::new(index), minute(10 * index));
            let run = run.finish(*result, minute(10 * index + 1));
            work.apply(WorkReport::Run { run, expect_every }, Job::MAX_RUNS);
        }
        work
    }

    #[test]
    fn problems_come_first() {
        let failed = [RunResult::Succeeded, RunResult::Failed(Some(ExitStatus::Code(3)))];
        let mut jobs: Vec<_> = [
            ("a-good", Ok(job(&[failed[1], RunResult::Succeeded], None))),
            ("b-late", Ok(job(&[RunResult::Succeeded], Some(Duration::from_secs(60))))),
            ("c-failed", Ok(job(&failed, None))),
            ("d-foreign", Err(String::from("not JSON"))),
        ]
        .map(|(name, record)| {
            let mut summary = Assessment::vacant(name.parse().unwrap()).summary;
            (summary.paused, summary.work) = (name == "b-late", record.clone().ok().map(Box::new));
            Assessment::new(summary, record.err(), minute(30))
        })
        .into();
        health::retain_jobs(&mut jobs, minute(30));
        insta::assert_snapshot!(jobs_table(&jobs, minute(30), Styler::default()), @r"
        job        host  started    took   last success  result
        d-foreign  -     -          -      -             unreadable
        c-failed   db1   00:20:00Z  1m 0s  19m 0s ago    failed with code 3
        b-late     db1   00:10:00Z  1m 0s  19m 0s ago    overdue, paused
        a-good     db1   00:20:00Z  1m 0s  9m 0s ago     succeeded, 1 failed (last 19m 0s ago)
        ");
    }
}
