//! Commands on stores that are no quorum of Tenure nodes: `redis://`, `file:///`, ...

use std::time::Duration;

use tenure::{Elector, ElectorBuilder, Error, Observer, Sighting};
use tenure_core::{
    ElectionName, View,
    backend::{ConnectError, StoreError, StoreUrl},
    timing::Ttl,
};

use crate::{
    args, ask, dirs,
    error::{Exit, Failure, Outcome},
    global::Global,
};

/// Whether a URL names a store other than a quorum of Tenure nodes.
pub(crate) fn is_store(url: &str) -> bool {
    url.split_once("://").is_some_and(|(scheme, _)| !matches!(scheme, "tenure" | "tenure+unix"))
}

/// What Redis takes for the longest lease of any candidate unless the URL says so.
const LONGEST_AT_REDIS: Duration = Duration::from_secs(10);

fn is_any(url: &StoreUrl, begins: &[&str]) -> bool {
    begins.iter().any(|begins| url.scheme().starts_with(begins))
}

fn is_zookeeper(url: &StoreUrl) -> bool {
    is_any(url, &["zk", "zookeeper"])
}

/// How long renewals need to come through after a silence, where that is longer than elsewhere. The
/// client of ZooKeeper pauses between its attempts to connect. With several servers a renewal takes
/// three quarters of a tick besides, also the one that was under way when the silence began.
pub fn recovers_in(url: &StoreUrl) -> Option<Duration> {
    let is_ensemble = url.expose().contains(',');
    is_zookeeper(url).then(|| Duration::from_millis(if is_ensemble { 3500 } else { 1000 }))
}

/// Whether the URL names Leases of Kubernetes.
pub fn is_kubernetes(url: &StoreUrl) -> bool {
    is_any(url, &["k8s", "kubernetes"])
}

fn is_redis(url: &StoreUrl) -> bool {
    is_any(url, &["redis", "valkey", "unix"])
}

/// The longest lease that can be had there, if there is one.
pub fn longest_lease(url: &StoreUrl) -> Option<Ttl> {
    if !is_redis(url) {
        return None;
    }
    let (_, told) = url.without("longest");
    let told = told.first().and_then(|told| args::duration(told).ok());
    Ttl::new(told.unwrap_or(LONGEST_AT_REDIS)).ok()
}

/// When such a store lets nobody lead for a while. Whether that is so just now it does not say.
pub fn rests(url: &StoreUrl) -> Option<&'static str> {
    if is_redis(url) {
        return Some(
            "Redis elects no leader for longest= (10s by default) after its start, a flush, a \
             promotion or its first use",
        );
    }
    if is_kubernetes(url) {
        return Some("a Lease that was abandoned or deleted is waited out for its whole ttl");
    }
    is_any(url, &["postgres"])
        .then_some("PostgreSQL elects no leader for the longest ttl after a failover")
}

/// How much later than others such a store ends the lease of a lost host, with its usual settings.
pub fn is_late(url: &StoreUrl) -> Option<&'static str> {
    if is_any(url, &["etcd", "http"]) {
        return Some("and 1.2 s that etcd needs, which counts whole seconds");
    }
    is_zookeeper(url).then_some("and up to 4 s that ZooKeeper needs, which counts ticks")
}

/// What one says that waits although nobody leads.
pub fn waits(rests: Option<&str>) -> String {
    let why = rests.map(|why| format!(": {why}")).unwrap_or_default();
    format!("waits until it may lead{why}")
}

/// An elector for whatever the command line names, with its certificates.
pub fn elector(global: &Global) -> ElectorBuilder {
    let elector = Elector::builder().timeout(global.patience());
    match global.certificates() {
        Some(files) => elector.certificates(files),
        None => elector,
    }
}

/// Follows one election.
pub async fn observe(
    url: &StoreUrl,
    election: &ElectionName,
    global: &Global,
) -> Outcome<(Elector, Observer)> {
    let elector = elector(global).only_looks(true);
    let elector = elector.connect(url.expose()).await.map_err(|error| failed(&error))?;
    let observer = elector.observe(election.as_str()).await.map_err(|error| failed(&error))?;
    Ok((elector, observer))
}

/// The elections whose name begins with this and how they stand, if the store can tell.
pub async fn list(
    url: &StoreUrl,
    prefix: &str,
    global: &Global,
) -> Outcome<Vec<(ElectionName, Sighting)>> {
    let elector = elector(global).only_looks(true).connect(url.expose()).await;
    let elector = elector.map_err(|error| failed(&error))?;
    let listed = tokio::time::timeout(global.patience(), elector.elections(prefix));
    let listed = listed.await.map_err(|_| {
        let why = "no answer in time";
        Failure::new(Exit::Unavailable, "the store does not list its elections", why, "try again")
    })?;
    elector.close();
    listed.map_err(|error| failed(&error))
}

/// How an election stands; with `wait`, once somebody leads, or after that long.
pub async fn sighting(
    url: &StoreUrl,
    election: &ElectionName,
    wait: Option<Option<Duration>>,
    global: &Global,
) -> Outcome<Sighting> {
    let (elector, mut observer) = observe(url, election, global).await?;
    let mut refusals = elector.refusals();
    let mut last = None;
    let seen = async {
        while let Some(sighting) = observer.changed().await {
            let enough = match wait {
                Some(_) => sighting.view.leader().is_some(),
                None => true,
            };
            if enough {
                return Some(sighting);
            }
            last = Some(sighting);
        }
        None
    };
    // A command that waits gives the store time to change its mind.
    let seen = async {
        tokio::select! {
            seen = seen => seen,
            Some(_) = refusals.next(), if wait.is_none() => None,
        }
    };
    let limit = match wait {
        Some(limit) => limit,
        None => Some(global.patience()),
    };
    let seen = match limit {
        Some(limit) => tokio::time::timeout(limit, seen).await.unwrap_or_default(),
        None => seen.await,
    };
    match seen.or(last) {
        Some(sighting) if sighting.view != View::Unknown => Ok(sighting),
        unknown => {
            let refused = tokio::time::timeout(Duration::ZERO, elector.refusals().next()).await;
            if let Ok(Some(why)) = refused {
                let what = "the store does not say who leads";
                return Err(Failure::new(Exit::Unavailable, what, why, "fix that, and ask again"));
            }
            Err(unknown_to_it(unknown.and_then(|sighting| sighting.reason)))
        }
    }
}

/// What a store says that cannot tell who leads.
pub fn unknown_to_it(reason: Option<String>) -> Failure {
    let why = reason.unwrap_or_else(|| String::from("no answer in time"));
    let next = "check that the store runs, and try again";
    Failure::new(Exit::Unavailable, "who leads is not known", why, next)
}

/// Why a store refuses, for a sentence that says already that it does.
pub fn reason(error: &Error) -> String {
    match error {
        Error::Refused(refusal) => refusal.to_string(),
        other => other.to_string(),
    }
}

/// The settings with which a candidate begins: it refuses another cluster where an earlier one has contended.
pub fn contender() -> ElectorBuilder {
    dirs::clusters_dir().into_iter().fold(Elector::builder(), ElectorBuilder::remember_clusters_in)
}

/// What to say when an elector or a campaign fails.
pub fn failed(error: &Error) -> Failure {
    match error {
        Error::Refused(refusal) => ask::refused(refusal),
        Error::Client(error) => ask::unanswered(error),
        Error::OtherCluster { at, known, found } => Failure::new(
            Exit::Denied,
            format!("another cluster answers at {at}"),
            format!(
                "it was cluster {known} before, and is {found} now. If the first one goes on elsewhere, both \
                 elect leaders"
            ),
            format!(
                "if a node has lost its data and founded it by mistake: start that one with an empty directory \
                 and --join\n\
                 if the new cluster is meant: add ?cluster={found} to the URL; once is enough"
            ),
        ),
        Error::Name(_)
        | Error::Ttl(_)
        | Error::TtlRange(_)
        | Error::FixedTtl { .. }
        | Error::TtlTooShort { .. } => {
            let next = match error {
                Error::TtlTooShort { shortest, .. } => format!("--ttl {shortest:?}, or longer"),
                Error::Name(_) => String::from("give another name"),
                _ => String::from("give another --ttl"),
            };
            Failure::usage("cannot contend", error, next)
        }
        Error::Store(store) => unconnected(store),
        Error::List(StoreError::Refused { why }) => Failure::usage(
            "this store does not say which elections it has",
            why,
            "name them: tenure leader ELECTION, tenure status ELECTION, tenure watch ELECTION...",
        ),
        Error::List(why) => {
            Failure::new(Exit::Unavailable, "the elections are not known", why, "try again")
        }
        _ => Failure::new(Exit::Tool, "cannot contend", error, "start the process again"),
    }
}

fn unconnected(error: &ConnectError) -> Failure {
    match error {
        ConnectError::Url { .. } => {
            Failure::usage("the URL does not name a store", error, "give another --url")
        }
        ConnectError::Unavailable { .. } => Failure::new(
            Exit::Unavailable,
            "the store cannot be reached",
            error,
            "check that it runs at the address of --url, and try again",
        ),
        ConnectError::Unusable { .. } => {
            Failure::new(Exit::Denied, "the store cannot be used", error, "mend that first")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, ledger::Refusal};

    /// "refused for now: refused: candidate b is banned".
    #[test]
    fn a_refusal_is_called_one_once() {
        let election = ElectionName::new("billing").unwrap();
        let refusal = Refusal::Banned { election, candidate: CandidateId::new("b").unwrap() };
        assert!(reason(&Error::Refused(refusal)).starts_with("candidate b is banned"));
        assert_eq!(reason(&Error::Closed), Error::Closed.to_string());
    }

    #[test]
    fn only_other_schemes_are_stores() {
        assert!(is_store("redis://h:1") && is_store("file:///d"));
        for quorum in ["tenure://h:1", "tenure+unix:///s", "h:1"] {
            assert!(!is_store(quorum), "{quorum}");
        }
    }
}
