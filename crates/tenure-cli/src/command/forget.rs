//! `tenure forget`: removes unused elections and retired jobs and services.

mod unused;

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal},
    time::Duration,
};

use clap::Args;
use serde_json::json;
use tenure::{Elector, Error, internal::ElectorBuilderExt, work::ForgetOutcome};
use tenure_command::{
    args,
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{Output, human::count, json},
    store,
    targets::{self, Target},
};
use tenure_core::{
    ElectionName, View, backend::StoreError, ledger::Command, partitions::count_name,
};
use tenure_quorum::{clock, wire::ElectionSummary};
use tenure_serve::health::{self, Assessment};

use super::evict::prompt_confirm;
use crate::reader;

/// Remove idle elections and their history
///
/// The cluster drops idle elections by itself only when it holds 200 000. Forgetting also drops the
/// runs of a job and its last slot, so the job will run again for that slot; on a terminal, forget
/// asks first. The next candidate recreates the election, and its tokens keep increasing.
///
/// On files and other stores, forget retires a job or a stopped service: it removes the runs, the
/// deadline of --expect-every and the service's state. The name, its token and its last slot stay.
///
/// PostgreSQL and Redis keep the name of every lock until --unused-for removes it. That touches no job,
/// service or pause, so it does not ask, and can be a line of a crontab.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure forget old-job", "one, or a stopped service with all its partitions"),
        ("tenure forget --prefix orders/", "all that begin with orders/ and are unused; asks first"),
        ("tenure forget --prefix '' --yes", "everything that is unused"),
        ("tenure forget --unused-for 7d", "old lock names, on PostgreSQL or Redis"),
    ],
    &client_exits(&[
        (Exit::Success, "forgotten; with --prefix or --unused-for, even if nothing matched"),
        (Exit::Negative, "not confirmed"),
        (Exit::Conflict, "the election has a leader or candidates, or is paused"),
        (Exit::NotFound, "no such election; on other stores, no such job or service"),
    ]),
))]
pub(crate) struct ForgetArgs {
    /// The elections
    #[arg(required_unless_present_any = ["prefix", "unused_for"])]
    elections: Vec<ElectionName>,
    /// Every idle election whose name starts with this
    #[arg(long, value_name = "PREFIX", conflicts_with = "elections")]
    prefix: Option<String>,
    /// Only the names of locks that nobody has taken for this long; at least 1h
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration, conflicts_with = "elections")]
    unused_for: Option<Duration>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Whether an election is vacant, has no candidates and is not paused.
fn is_unused(summary: &ElectionSummary) -> bool {
    summary.observation.view == View::Vacant && summary.candidates == 0 && !summary.paused
}

enum Connection {
    Cluster(ClusterClient),
    Store(Elector),
}

impl Connection {
    /// Without a URL, a local cluster comes first. This user's files are used if there is none, or
    /// if the first named election is there.
    async fn open(args: &ForgetArgs, global: &GlobalArgs) -> CliResult<Self> {
        let target = match args.elections.first() {
            Some(election) => Some(targets::resolve(election, global).await?),
            None => targets::all(global)?.pop(),
        };
        let Some(target @ Target::Store(_)) = target else {
            return targets::connect(global).await.map(Self::Cluster);
        };
        target.announce(global);
        // This takes no lease, and must not create a directory or tables for a mistyped URL.
        target.connect(store::elector_builder(global).one_shot()).await.map(Self::Store)
    }

    async fn list(&self, prefix: &str) -> CliResult<Vec<Assessment>> {
        match self {
            Self::Cluster(client) => {
                client.confirm_with_quorum().await?;
                Ok(health::assess(client.list(prefix).await?, true, clock::wall_time()))
            }
            Self::Store(elector) => {
                let list = health::store::overview(elector, prefix).await.map(|it| it.list);
                Ok(health::group(list.map_err(|error| reader::to_failure(&error))?, true))
            }
        }
    }

    /// The names of those entries that have something to forget.
    fn forgettable(&self, mut list: Vec<Assessment>) -> Vec<ElectionName> {
        list.retain(|entry| match self {
            Self::Cluster(_) => entry.is_listed && is_unused(&entry.summary),
            Self::Store(_) => {
                !entry.summary.paused && (entry.summary.work.is_some() || entry.job().is_some())
            }
        });
        list.into_iter().map(|entry| entry.summary.election).collect()
    }

    /// The name itself or, if it is a stopped service with partitions, all its elections.
    async fn expand(&self, name: &ElectionName) -> Vec<ElectionName> {
        // Listing needs a round trip to the quorum. Skip it if there is no `NAME/count` election, which
        // every service with partitions has.
        if let (Self::Cluster(client), Ok(count)) = (self, count_name(name.as_str()))
            && client.summary(&count).await.is_err()
        {
            return vec![name.clone()];
        }
        let mut list = self.list(name.as_str()).await.unwrap_or_default();
        let coverage = list.iter().find(|it| it.name() == name).and_then(|it| it.kind.coverage());
        let is_stopped = coverage.is_some_and(|it| it.published.is_none() && it.led == 0);
        list.retain(|it| is_stopped && (it.name() == name || it.service.as_ref() == Some(name)));
        Some(self.forgettable(list)).filter(|all| !all.is_empty()).unwrap_or(vec![name.clone()])
    }

    async fn forget(&self, election: ElectionName) -> CliResult<()> {
        let elector = match self {
            Self::Cluster(client) => {
                return client.command(Command::Forget { election }).await.map(drop);
            }
            Self::Store(elector) => elector,
        };
        let fail = |exit, reason: &str, advice: &str| {
            Err(Failure::new(exit, format!("cannot forget {election}"), reason, advice))
        };
        match elector.forget_job(election.as_str()).await {
            Ok(ForgetOutcome::Forgotten) => Ok(()),
            Ok(ForgetOutcome::NotFound) => fail(
                Exit::NotFound,
                "no run or service is recorded under this name",
                &format!(
                    "list the elections with tenure ls; for numbered ones, give --prefix {election}/"
                ),
            ),
            Ok(ForgetOutcome::InUse) => {
                let advice =
                    "wait until the run has ended, or stop it; lift a pause with tenure resume";
                fail(Exit::Conflict, "it has a leader, or is paused", advice)
            }
            Err(error @ Error::Work(StoreError::Refused { .. })) => fail(
                Exit::Denied,
                &error.to_string(),
                "check that this user may write to the store",
            ),
            Err(error) => {
                fail(Exit::Unavailable, &error.to_string(), "check that the store is running")
            }
        }
    }
}

pub(crate) async fn run(args: ForgetArgs, global: &GlobalArgs, output: Output) -> CliResult {
    if let Some(age) = args.unused_for {
        return unused::remove(&args.prefix.unwrap_or_default(), age, global, output).await;
    }
    let connection = Connection::open(&args, global).await?;
    let mut elections = match &args.prefix {
        Some(prefix) => connection.forgettable(connection.list(prefix).await?),
        None => Vec::new(),
    };
    for name in &args.elections {
        elections.extend(connection.expand(name).await);
    }
    // On a quorum, forgetting a job also drops its last slot, so it runs again. Find those jobs, to warn.
    let mut jobs = BTreeSet::new();
    for election in &elections {
        // If this read fails, the command below fails too, and says why.
        if let Connection::Cluster(client) = &connection
            && client.summary(election).await.is_ok_and(|detail| detail.slot.is_some())
        {
            jobs.insert(election.clone());
        }
    }
    let is_interactive = !output.json && io::stdin().is_terminal() && io::stderr().is_terminal();
    let needs_confirmation = args.prefix.is_some() || (is_interactive && !jobs.is_empty());
    if needs_confirmation && !elections.is_empty() && !args.yes {
        let warning = rerun_warning(jobs.iter()).map(|warning| format!("{warning}. "));
        let elections = count(elections.len(), "election");
        let prompt =
            format!("{}Forget {elections}, including the history?", warning.unwrap_or_default());
        if !prompt_confirm(&prompt, output).await? {
            return Ok(Exit::Negative);
        }
    }
    let mut forgotten = Vec::new();
    let mut first_failure = None;
    for election in elections {
        match connection.forget(election.clone()).await {
            Ok(()) => forgotten.push(election),
            // The election was used again, or already forgotten, since it was listed.
            Err(Failure { exit: Exit::Conflict | Exit::NotFound, .. }) if args.prefix.is_some() => {
            }
            Err(failure) => {
                first_failure = Some(failure);
                break;
            }
        }
    }
    // Report the elections that were forgotten, even if a later one failed.
    if let Some(failure) = first_failure.take_if(|_| forgotten.is_empty()) {
        return Err(failure);
    }
    let jobs: Vec<_> = forgotten.iter().filter(|name| jobs.contains(*name)).collect();
    if output.json {
        output.data(&json::text(&json!({ "forgotten": forgotten, "will_run_again": jobs })))?;
    } else if let [election] = forgotten.as_slice() {
        output.info(&format!("forgot {election}"));
    } else {
        output.info(&format!("{} forgotten", count(forgotten.len(), "election")));
    }
    if let Some(warning) = rerun_warning(jobs.into_iter()).filter(|_| !output.json) {
        output.info(&warning);
    }
    first_failure.map_or(Ok(Exit::Success), Err)
}

fn rerun_warning<'a>(mut jobs: impl Iterator<Item = &'a ElectionName>) -> Option<String> {
    let first = jobs.next()?;
    let subject = match jobs.count() {
        0 => format!("job {first}"),
        other_count => format!("{first} and {}", count(other_count, "other job")),
    };
    Some(format!("{subject} will run again at the next start, even if the slot is already done"))
}
