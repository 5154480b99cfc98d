//! Helpers for stores other than a quorum of Tenure nodes: `redis://`, `file:///`, ...

use std::time::Duration;

use tenure::{Elector, ElectorBuilder, Error, Observation, Observer, internal::ElectorBuilderExt};
use tenure_core::{
    ElectionName, View,
    backend::{ConnectError, StoreError, StoreProfile, StoreUrl},
    timing::Ttl,
};
use tenure_replica::KEEP_ADDRESS_ADVICE;

use crate::{
    cluster_client, dirs,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
};

/// Whether a URL names a store other than a quorum of Tenure nodes.
pub(crate) fn is_external_store(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| !matches!(scheme, "tenure" | "tenure+unix"))
}

/// Whether the URL names Leases of Kubernetes.
pub fn is_kubernetes(url: &StoreUrl) -> bool {
    StoreProfile::of(url) == StoreProfile::KUBERNETES
}

/// How long the store may refuse to elect anyone while it waits for forgotten leases to expire. That is its
/// maximum ttl. If it has none, the longest lease is assumed to be `ttl` or a job's default, whichever is longer.
pub fn grace_period(url: &StoreUrl, ttl: Ttl) -> Duration {
    let profile = StoreProfile::of(url);
    let longest_lease = profile.max_ttl.unwrap_or(ttl.max(Ttl::OF_JOBS).get());
    profile.grace_period_note.map_or(Duration::ZERO, |_| longest_lease)
}

/// Why a candidate waits right after a handover.
pub const HANDOVER_NOTE: &str = "yielding to other candidates after a handover";

/// An elector builder with the timeout and certificates from the command line.
pub fn elector_builder(global: &GlobalArgs) -> ElectorBuilder {
    let elector = Elector::builder().timeout(global.request_timeout());
    match global.certificates() {
        Some(files) => elector.certificates(files),
        None => elector,
    }
}

/// Connects to the store and starts observing one election.
pub async fn observe(
    url: &StoreUrl,
    election: &ElectionName,
    global: &GlobalArgs,
) -> CliResult<(Elector, Observer)> {
    let elector = connect(elector_builder(global).only_looks(true), url).await?;
    let observer = elector.observe(election.as_str()).await.map_err(|error| to_failure(&error))?;
    Ok((elector, observer))
}

async fn connect(builder: ElectorBuilder, url: &StoreUrl) -> CliResult<Elector> {
    builder.connect(url.expose()).await.map_err(|error| to_failure(&error))
}

/// Lists elections by prefix, with their state, if the store supports that.
pub async fn list(
    url: &StoreUrl,
    prefix: &str,
    global: &GlobalArgs,
) -> CliResult<Vec<(ElectionName, Observation)>> {
    let elector = connect(elector_builder(global).one_shot(), url).await?;
    let listing = tokio::time::timeout(global.request_timeout(), elector.elections(prefix));
    let listing = listing.await.map_err(|_| {
        let reason = "the request timed out";
        Failure::new(Exit::Unavailable, "cannot list elections", reason, "try again")
    })?;
    elector.close();
    listing.map_err(|error| to_failure(&error))
}

/// Reads an election's state. `wait` is `None` to read it once, `Some(None)` to wait for a leader without a
/// limit, and `Some(Some(timeout))` to wait for that long.
pub async fn read_election(
    url: &StoreUrl,
    election: &ElectionName,
    wait: Option<Option<Duration>>,
    global: &GlobalArgs,
) -> CliResult<Observation> {
    let builder = elector_builder(global);
    let builder = if wait.is_some() { builder.only_looks(true) } else { builder.one_shot() };
    let limit = wait.unwrap_or(Some(global.request_timeout()));
    read_leader(&connect(builder, url).await?, election, wait.is_some(), limit).await
}

/// Like [`read_election`], over a connection that is already open. With `waits`, it waits for a leader, and
/// returns the vacancy if `limit` passes first. An unknown leader is an error.
pub async fn read_leader(
    elector: &Elector,
    election: &ElectionName,
    waits: bool,
    limit: Option<Duration>,
) -> CliResult<Observation> {
    let mut observer =
        elector.observe(election.as_str()).await.map_err(|error| to_failure(&error))?;
    let mut refusals = elector.refusals();
    let mut last_seen = None;
    let observed = async {
        while let Some(observation) = observer.changed().await {
            if !waits || observation.view.leader().is_some() {
                return Some(observation);
            }
            last_seen = Some(observation);
        }
        None
    };
    // A waiting command ignores refusals, which may be temporary.
    let observed = async {
        tokio::select! {
            observed = observed => observed,
            Some(_) = refusals.next(), if !waits => None,
        }
    };
    let observed = match limit {
        Some(limit) => tokio::time::timeout(limit, observed).await.unwrap_or_default(),
        None => observed.await,
    };
    match observed.or(last_seen) {
        Some(observation) if observation.view != View::Unknown => Ok(observation),
        unknown => {
            // If the store has refused this client, report that as the cause. Do not wait for a refusal.
            let refusal = tokio::time::timeout(Duration::ZERO, elector.refusals().next()).await;
            if let Ok(Some(reason)) = refusal {
                let message = "cannot read the leader from the store";
                return Err(Failure::new(
                    Exit::Unavailable,
                    message,
                    reason,
                    "fix that, and try again",
                ));
            }
            Err(leader_unknown(unknown.and_then(|observation| observation.reason)))
        }
    }
}

/// The failure for a store that cannot tell who leads.
pub fn leader_unknown(reason: Option<String>) -> Failure {
    let cause = reason.unwrap_or_else(|| String::from("the request timed out"));
    let advice = "check that the store is running, and try again";
    Failure::new(Exit::Unavailable, "the leader is unknown", cause, advice)
}

/// The reason for a refusal, without the "refused" prefix.
pub fn refusal_reason(error: &Error) -> String {
    match error {
        Error::Refused(refusal) => refusal.to_string(),
        other => other.to_string(),
    }
}

/// An elector builder that remembers cluster ids, and so rejects a different cluster at a known
/// URL.
pub fn candidate_builder() -> ElectorBuilder {
    dirs::clusters_dir().into_iter().fold(Elector::builder(), ElectorBuilder::remember_clusters_in)
}

/// Converts an elector or campaign error into a failure.
pub fn to_failure(error: &Error) -> Failure {
    match error {
        Error::Refused(refusal) => cluster_client::refusal_failure(refusal),
        Error::Client(error) => cluster_client::client_failure(error),
        Error::OtherCluster { at, known, found } => Failure::new(
            Exit::Denied,
            format!("cluster id mismatch at {at}"),
            format!(
                "it was cluster {known} before, and is {found} now. If the first one is still \
                 running elsewhere, both elect leaders"
            ),
            format!(
                "if a node has lost its data and created this cluster by mistake: move that \
                 node's data directory aside, and start it with --join in place of --peers. \
                 {KEEP_ADDRESS_ADVICE}\nif you intend to use the new cluster: add ?cluster={found} \
                 to the URL; once is enough"
            ),
        ),
        Error::Name(_)
        | Error::Ttl(_)
        | Error::TtlRange(_)
        | Error::FixedTtl { .. }
        | Error::TtlTooShort { .. } => {
            let advice = match error {
                Error::TtlTooShort { shortest, .. } => format!("--ttl {shortest:?}, or longer"),
                Error::Name(_) => String::from("use another name"),
                _ => String::from("use another --ttl"),
            };
            Failure::usage("cannot campaign", error, advice)
        }
        Error::Store(store) => connect_failure(store),
        Error::List(StoreError::Refused { why: reason }) => Failure::usage(
            "this store cannot list elections",
            reason,
            "name them: tenure leader ELECTION, tenure status ELECTION, tenure watch ELECTION...",
        ),
        Error::List(reason) => {
            Failure::new(Exit::Unavailable, "cannot list elections", reason, "try again")
        }
        _ => Failure::new(Exit::Internal, "cannot campaign", error, "start the process again"),
    }
}

/// How the stores report wrong or missing credentials.
const LOGIN_ERRORS: [&str; 4] =
    ["password authentication failed", "invalid user ID or password", "-WRONGPASS", "-NOAUTH"];

fn connect_failure(error: &ConnectError) -> Failure {
    match error {
        ConnectError::Url { .. } => Failure::usage("invalid store URL", error, "use another --url"),
        ConnectError::Unavailable { why, .. } => {
            let advice = if why.contains("the exec plugin") {
                "restore the plugin's login, and try again"
            } else {
                "check that it is running at the address of --url, and try again"
            };
            Failure::new(Exit::Unavailable, "cannot connect to the store", error, advice)
        }
        ConnectError::Unusable { why, .. } => {
            let advice = if LOGIN_ERRORS.iter().any(|text| why.contains(text)) {
                "give the right user and password, and try again"
            } else {
                "correct the URL or the store's setup, and try again"
            };
            Failure::new(Exit::Denied, "the store cannot be used", error, advice)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, ledger::Refusal};

    /// Regression: "refused for now: refused: candidate b is temporarily".
    #[test]
    fn refusal_reason_has_no_refused_prefix() {
        let election = ElectionName::new("billing").unwrap();
        let refusal = Refusal::Banned { election, candidate: CandidateId::new("b").unwrap() };
        assert!(refusal_reason(&Error::Refused(refusal)).starts_with("candidate b is temporarily"));
        assert_eq!(refusal_reason(&Error::Closed), Error::Closed.to_string());
    }

    #[test]
    fn only_other_schemes_are_stores() {
        assert!(is_external_store("redis://h:1") && is_external_store("file:///d"));
        for quorum in ["tenure://h:1", "tenure+unix:///s", "h:1"] {
            assert!(!is_external_store(quorum), "{quorum}");
        }
    }
}
