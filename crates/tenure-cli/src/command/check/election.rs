//! The finding on one election, or on a service with all its partitions.

use std::cmp::Reverse;

use tenure_command::{
    error::CliResult,
    output::{human, time},
};
use tenure_core::{ElectionName, View, WallTime, work::ServiceState};
use tenure_quorum::{clock, wire::ElectionDetail};
use tenure_serve::{
    health::{Assessment, Condition, Coverage, Kind, Severity},
    history::endings,
    work::{WorkView, summary_run},
};

use super::{CheckArgs, Finding};
use crate::{
    reader::{Named, Reader},
    work,
};

/// Maximum number of unhealthy partitions, or of elections in a grace period, to describe.
const MAX_DESCRIBED: usize = 3;

/// Checks a name that the user gave.
pub(super) async fn check(
    reader: &Reader,
    name: &ElectionName,
    args: &CheckArgs,
) -> CliResult<Finding> {
    let mut named = reader.read(name).await?;
    while named.entry.may_be_moving() && args.wait_for_move().await {
        named = reader.read(name).await?;
    }
    let Named { entry, detail, numbered, .. } = named;
    let has_limits = args.standbys.or(args.changes).is_some();
    let mut finding = if let Kind::Partitioned(coverage) = entry.kind {
        let mut partitions = Vec::new();
        for partition in numbered.iter().filter(|partition| partition.kind != Kind::Internal) {
            let mut detail = None;
            if has_limits && partition.is_listed && reader.has_controls() {
                detail = reader.read_own(partition.name()).await?.1;
            }
            if let Some(detail) = &mut detail {
                // On an external store, an instance waits only for the partitions that it is about to get.
                // So mark the list of standbys as incomplete, which turns off the --standbys warning.
                detail.more |= reader.client().is_none();
            }
            partitions.push(describe(partition, detail.as_ref(), args));
        }
        combine(&entry, coverage, partitions, args)
    } else {
        describe(&entry, detail.as_ref(), args)
    };
    // A user who names an election expects a leader, so an idle one is critical. So is a name that the
    // quorum does not know: existing monitoring relies on that.
    let is_missing = entry.condition == Condition::NeverRun && reader.client().is_some();
    if entry.condition == Condition::Idle || is_missing {
        finding.state = Severity::Critical;
    }
    if entry.kind == Kind::Election && !entry.is_listed && !numbered.is_empty() {
        finding.text += &format!("; slots are checked by number, as in {name}/0");
    }
    if has_limits && !reader.has_controls() {
        finding.text += " (--standbys and --changes have no effect on this store)";
    } else if let (Kind::Partitioned(_), Some(_), None) =
        (entry.kind, args.standbys, reader.client())
    {
        finding.text += " (--standbys has no effect on partitions on this store)";
    }
    let entries = if numbered.is_empty() { std::slice::from_ref(&entry) } else { &numbered };
    if let Some(note) = grace_note(reader, entries.iter()).await {
        finding.text += &format!("; {note}");
    }
    Ok(finding)
}

/// Names the elections that wait for the end of the store's grace period, the longest waits first.
pub(super) async fn grace_note(
    reader: &Reader,
    entries: impl Iterator<Item = &Assessment>,
) -> Option<String> {
    let vacant = entries.filter(|it| *it.view() == View::Vacant && it.kind != Kind::Internal);
    let mut waits = reader.grace_periods(vacant.map(|it| it.name().clone()).collect()).await;
    waits.sort_by_key(|(_, left)| Reverse(*left));
    let (named, others) = waits.split_at(waits.len().min(MAX_DESCRIBED));
    let mut texts = Vec::from_iter(
        named.iter().map(|(name, left)| format!("{} for {name}", time::span(*left))),
    );
    texts.extend(
        others
            .first()
            .map(|(_, left)| format!("up to {} for {} more", time::span(*left), others.len())),
    );
    (!texts.is_empty())
        .then(|| format!("the store's grace period lasts another {}", texts.join(", ")))
}

/// The finding on a service, given those on its partitions.
pub(super) fn combine(
    service: &Assessment,
    Coverage { published, total, led, .. }: Coverage,
    mut partitions: Vec<Finding>,
    args: &CheckArgs,
) -> Finding {
    let name = service.name();
    let own = describe(service, None, args);
    if published.is_none() && led == 0 {
        return own;
    }
    partitions.retain(|partition| partition.state != Severity::Ok);
    partitions.sort_by_key(|partition| Reverse(partition.state));
    let state = partitions.first().map_or(own.state, |worst| worst.state.max(own.state));
    let healthy = total - partitions.len();
    let mut texts = vec![format!("{healthy} of {total} partitions of {name} are healthy")];
    if service.view().leader().is_some() {
        texts.insert(0, format!("{name} runs both with and without partitions: {}", own.text));
    } else if service.job().is_some() {
        texts.extend(describe_job(service, clock::wall_time()));
    }
    texts.extend(partitions.into_iter().take(MAX_DESCRIBED).map(|partition| partition.text));
    let perf_data = [("partitions", total), ("healthy", healthy)];
    let perf_data = perf_data.map(|(label, count)| (format!("{name} {label}"), count as u64));
    Finding { state, text: texts.join("; "), perf_data: perf_data.into() }
}

/// The finding on one election. With its `detail`, `--standbys` and `--changes` may add a warning.
pub(super) fn describe(
    entry: &Assessment,
    detail: Option<&ElectionDetail>,
    args: &CheckArgs,
) -> Finding {
    let (name, now) = (entry.name(), clock::wall_time());
    let leader = entry.view().leader();
    let standbys = detail.map(|it| it.waiting.iter().filter(|it| it.eligible).count() as u64);
    let changes = detail.map(|detail| {
        let ends = endings(detail).into_iter().map(|ending| ending.ended_by().unwrap_or(now));
        ends.filter(|ended| now.since(*ended) < args.within).count() as u64
    });
    let mut warnings = Vec::new();
    if leader.is_some() {
        let too_few = standbys.filter(|count| Some(*count) < args.standbys.map(u64::from));
        // A truncated list gives only a lower bound on the number of standbys.
        let too_few = too_few.filter(|_| !detail.is_some_and(|detail| detail.more));
        warnings.extend(too_few.map(|count| match count {
            0 => String::from("no standby"),
            _ => format!("too few standbys: {count}"),
        }));
        let too_many = changes.filter(|count| args.changes.is_some_and(|max| *count > max.into()));
        let within = time::span(args.within);
        warnings.extend(too_many.map(|count| format!("{count} leader changes within {within}")));
    }
    let mut state = entry.condition.severity();
    if !warnings.is_empty() {
        state = state.max(Severity::Warning);
    }
    // A job has a leader only while it runs, so mention the leader only if something is unusual: a pause, a
    // warning, or candidates that wait without a leader.
    let omits_leader = entry.kind == Kind::Job
        && !entry.summary.paused
        && warnings.is_empty()
        && (leader.is_some() || entry.candidates().unwrap_or(0) == 0);
    let mut phrases = [vec![describe_leader(entry, now)], warnings].concat();
    let mut restarts = None;
    if let Some(service @ WorkView::Service(status, _)) = entry.work(now) {
        restarts = Some(status.restarts.into());
        if status.state != ServiceState::Running || service.is_problem(now) {
            phrases.push(work::describe_work(service, now));
        }
    }
    let text =
        (!omits_leader).then(|| phrases.join(", ")).into_iter().chain(describe_job(entry, now));
    let last_success = entry.job().and_then(Result::ok).and_then(|job| job.last_success()?.ended);
    let perf_data = [
        ("leaders", Some(leader.is_some().into())),
        ("token", leader.map(|leader| leader.token.get())),
        ("standbys", standbys),
        ("changes", changes),
        ("restarts", restarts),
        ("seconds since success", last_success.map(|ended| now.since(ended).as_secs())),
    ];
    let perf_data =
        perf_data.into_iter().filter_map(|(label, it)| Some((format!("{name} {label}"), it?)));
    Finding { state, text: text.collect::<Vec<_>>().join("; "), perf_data: perf_data.collect() }
}

fn describe_leader(entry: &Assessment, now: WallTime) -> String {
    let name = entry.name();
    match (entry.view(), entry.condition) {
        (View::Unknown, _) => {
            let reason = entry.summary.observation.reason.as_deref();
            format!(
                "leader of {name} is unknown: {}",
                reason.unwrap_or("no response from a quorum")
            )
        }
        (View::Led(leader), Condition::CrontabWaiting) => format!(
            "{name}: a new version of the crontab has waited for over ten minutes, on {}; stop the other version's schedulers, or resume the prefix",
            human::leader_name(leader)
        ),
        (View::Led(leader), _) => format!(
            "{name} is led by {}, token {}, for {}{}",
            human::leader_name(leader),
            leader.token,
            time::span(now.since(leader.since)),
            if entry.summary.paused { ", it is paused" } else { "" }
        ),
        (View::Vacant, Condition::Free) => format!("lock {name} is free"),
        (View::Vacant, Condition::NeverRun) => {
            format!("{name}: it has never run, or was forgotten")
        }
        (View::Vacant, Condition::PausedWithoutLeader) => {
            format!("{name} is paused and has lost its leader: run tenure resume {name}")
        }
        (View::Vacant, _) if entry.summary.paused => format!("{name} has no leader, and is paused"),
        (View::Vacant, _) => format!("{name} has no leader"),
    }
}

fn describe_job(entry: &Assessment, now: WallTime) -> Option<String> {
    Some(match entry.job()? {
        Ok(job) => {
            let host = summary_run(job).map(|run| format!(", on {}", run.host)).unwrap_or_default();
            format!("job {}: {}{host}", entry.name(), work::describe_work(WorkView::Job(job), now))
        }
        Err(error) => error.replace('\n', "; "),
    })
}
