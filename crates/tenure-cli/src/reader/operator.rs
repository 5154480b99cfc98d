//! What an operator's commands need of a connection: one election's detail, its changes, and writes.

use std::time::{Duration, Instant};

use tenure::internal::ElectorExt;
use tenure_command::{
    cluster_client::{self, no_election_failure, refusal_failure},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    store,
    targets::{self, Target},
};
use tenure_core::{
    ElectionName, View,
    backend::StoreProfile,
    ledger::{Command, Outcome, Refusal},
    partitions::partition_name,
};
use tenure_quorum::{client::Watch, wire::ElectionDetail};

use super::Reader;

/// What to do instead of `resign`, `transfer` or `evict` on a store that has no such commands.
pub(crate) const HAND_OVER_ADVICE: &str = "send SIGTERM to the leader's process, or restart its \
    service: it hands over at once. tenure leader ELECTION names it";
/// An external store is polled, because its notifications may not get through. The interval is a twentieth
/// of the time waited so far, within these bounds.
const POLL_INTERVAL_BOUNDS: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(250));

/// The views of one election, as they change.
#[derive(Debug)]
pub(crate) enum Views<'a> {
    Pushed(Watch),
    /// The `Instant` is when polling began.
    Polled(&'a Reader, ElectionName, Instant),
}

impl Views<'_> {
    /// Waits for the next view, which may equal the last one.
    pub(crate) async fn next(&mut self) -> CliResult<View> {
        match self {
            Self::Pushed(watch) => Ok(cluster_client::next_push(watch).await?.observation.view),
            Self::Polled(reader, election, started_at) => {
                let (min, max) = POLL_INTERVAL_BOUNDS;
                tokio::time::sleep((started_at.elapsed() / 20).clamp(min, max)).await;
                Ok(reader.view(election).await.unwrap_or(View::Unknown))
            }
        }
    }
}

impl Reader {
    /// Connects for an operator's command. `advice` is for a store that has no such commands.
    pub(crate) async fn open_to_operate(advice: &str, global: &GlobalArgs) -> CliResult<Self> {
        let target = match targets::store_url(global) {
            Some(url) if StoreProfile::of(url).has_controls => Target::Store(url.clone()),
            Some(_) => {
                let message = "this command needs PostgreSQL, Redis or a quorum of Tenure nodes";
                return Err(Failure::usage(message, "this store does not support it", advice));
            }
            None => Target::Cluster(targets::cluster(global)?),
        };
        Self::open(&target, false, global).await
    }

    /// Whether it has an operator's commands, standbys and a history.
    pub(crate) fn has_controls(&self) -> bool {
        !matches!(self, Self::Store { profile, .. } if !profile.has_controls)
    }

    /// Who leads now.
    pub(crate) async fn view(&self, election: &ElectionName) -> CliResult<View> {
        let observation = match self {
            Self::Nodes(client) => client.confirmed_view(election).await?,
            Self::Store { elector, timeout, .. } => {
                store::read_leader(elector, election, false, Some(*timeout)).await?
            }
        };
        Ok(observation.view)
    }

    /// The current view, and those that follow.
    pub(crate) async fn watch(&self, election: &ElectionName) -> CliResult<(View, Views<'_>)> {
        let Self::Nodes(client) = self else {
            let views = Views::Polled(self, election.clone(), Instant::now());
            return Ok((self.view(election).await?, views));
        };
        let mut views = Views::Pushed(client.watch(vec![election.clone()], None).await?);
        Ok((views.next().await?, views))
    }

    /// An election's detail, with the first of its waiting candidates.
    pub(crate) async fn summary(&self, election: &ElectionName) -> CliResult<ElectionDetail> {
        match self {
            Self::Nodes(client) => client.summary(election).await,
            Self::Store { .. } => {
                self.read_own(election).await?.1.ok_or_else(|| no_election_failure(election))
            }
        }
    }

    /// Like [`Reader::summary`], for a name that the user gave. It explains a name that exists only
    /// as partitions.
    pub(crate) async fn find(&self, name: &ElectionName) -> CliResult<ElectionDetail> {
        let mut detail = self.summary(name).await;
        if let Err(failure) = &mut detail
            && failure.exit == Exit::NotFound
            && let Ok(first) = partition_name(name.as_str(), 0)
            && self.summary(&first).await.is_ok()
        {
            *failure = Failure::new(
                Exit::NotFound,
                &failure.message,
                "each of its partitions or slots is a separate election",
                format!(
                    "name one, as in tenure history {first}; list them with: tenure ls {name}/"
                ),
            );
        }
        detail
    }

    /// Sends a command. A refusal is a failure.
    pub(crate) async fn command(&self, command: Command) -> CliResult<Outcome> {
        let outcome = match self {
            Self::Nodes(client) => return client.command(command).await,
            Self::Store { elector, .. } => elector.operate(command).await,
        };
        match outcome.map_err(|error| store::to_failure(&error))? {
            Some(Outcome::Refused(refusal)) => Err(refusal_failure(&refusal)),
            Some(outcome) => Ok(outcome),
            // The store does not support the command. PostgreSQL and Redis cannot evict with a ban.
            None => Err(refusal_failure(&Refusal::Unsupported { what: String::from("bans") })),
        }
    }
}
