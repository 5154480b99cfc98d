//! State shared by all requests, and the connection to the store.

use std::{sync::Arc, time::Duration};

use tenure::{Elector, ElectorBuilder, Ticket};
use tenure_core::{
    Backoff, CandidateId, ClusterId, ElectionName,
    backend::{StoreKind, StoreProfile, StoreUrl},
    timing::{Drift, Ttl},
};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    tls::{Credentials, Files},
    transport::LocalClient,
};
use tokio::sync::Semaphore;

use crate::http::{
    candidate::admission::keyed_queue::Turns,
    candidate::admission::start_limit::Admission,
    candidate::admission::vacancies::Vacancies,
    candidate::registry::Candidates,
    events::hub::EventHub,
    listener::connection_limit::{max_candidates, max_connections, max_streams},
    store::elector_pool::{Claim, SharedElectors},
    store::leads::Leads,
    store::quorum_leader::LeaderReader,
    store::reader::{ElectionSource, SharedSource},
    wire::problem::{Problem, to_problem},
};
use crate::{local_node, metrics::Metrics};

/// So many single attempts hold or await one election at PostgreSQL or Redis. Others wait at this port.
const MAX_ATTEMPTS_AT_STORE: usize = 4;
/// Initial and maximum delay between attempts to connect to the store.
const CONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(2));

/// How a server reaches the elections.
#[derive(Debug)]
pub enum StoreAccess {
    /// Through a node in this process.
    Node {
        /// The in-process channel to the node.
        end: LocalClient,
        /// The node's socket file or address. Candidates connect through it like external clients,
        /// because their sessions must outlive this process.
        endpoint: Endpoint,
        /// Certificates for connections with the quorum.
        certificates: Option<Files>,
        /// The node's cluster.
        cluster: ClusterId,
        /// Whether this process restarts the node when the node stops. Such a process has other
        /// work meanwhile.
        is_kept: bool,
    },
    /// Through any of these nodes.
    Nodes {
        /// The nodes' endpoints.
        endpoints: Vec<Endpoint>,
        /// Certificates for connections with them.
        certificates: Option<Files>,
        /// If set, connect only to this cluster.
        cluster: Option<ClusterId>,
        /// Whether to also export these nodes' own metrics, because no other port exports them.
        for_all: bool,
    },
    /// An external store (not a Tenure quorum) that holds only leases, identified by its URL.
    Leases(StoreUrl),
}

/// What a server needs to serve elections.
#[derive(Debug)]
pub struct ServerSetup {
    /// How the server reaches the elections.
    pub reach: StoreAccess,
    /// The bound on clock drift.
    pub drift: Drift,
    /// The tenures of this process's candidates.
    pub leads: Leads,
    /// This process's candidates, each with an election that it may lead; `tenure run --slots`
    /// lists every slot by name. `/leader` without an election accepts any of them, and the metrics
    /// report for each whether this process leads it.
    pub contends: Vec<(ElectionName, String)>,
}

/// How candidates of this port reach the elections.
#[derive(Debug, Clone)]
enum CandidateStore {
    Quorum { endpoints: Vec<Endpoint>, certificates: Option<Files>, cluster: Option<ClusterId> },
    Leases(StoreUrl),
}

impl CandidateStore {
    async fn connect(self, builder: ElectorBuilder) -> Result<Elector, tenure::Error> {
        match self {
            Self::Quorum { endpoints, certificates, cluster } => {
                let builder =
                    certificates.map_or(builder.clone(), |files| builder.certificates(files));
                let builder = cluster.map_or(builder.clone(), |cluster| builder.cluster(cluster));
                builder.reach(endpoints).await
            }
            Self::Leases(url) => builder.share_connections().connect(url.expose()).await,
        }
    }

    /// On other stores, leases end with their session, and at a quorum a ticket moves the whole session.
    fn shared_electors(&self) -> Option<SharedElectors> {
        let Self::Leases(url) = self else { return None };
        match StoreProfile::of(url).kind? {
            // One for each connection of the pool, since a connection commits one statement at a time.
            StoreKind::Postgres => Some(SharedElectors::new(4)),
            StoreKind::Redis => Some(SharedElectors::new(1)),
            _ => None,
        }
    }
}

/// State shared by all requests.
#[derive(Debug)]
pub(crate) struct ServerState {
    pub(crate) source: SharedSource,
    pub(crate) leader_reader: LeaderReader,
    pub(crate) event_hub: Arc<EventHub>,
    pub(crate) leads: Leads,
    pub(crate) candidates: Candidates,
    pub(crate) drift: Drift,
    pub(crate) own_candidates: Vec<(ElectionName, String)>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) stream_permits: Arc<Semaphore>,
    pub(crate) candidate_permits: Arc<Semaphore>,
    /// Keeps the requests that wait for their id from taking all candidate permits.
    pub(crate) waiter_permits: Semaphore,
    pub(crate) id_turns: Turns<(ElectionName, CandidateId)>,
    pub(crate) election_turns: Turns<ElectionName>,
    pub(crate) vacancies: Vacancies,
    /// The elections of requests that have timed out, until the store has confirmed their withdrawal.
    pub(crate) abandoned: Turns<ElectionName>,
    pub(crate) admission: Admission,
    shared_electors: Option<SharedElectors>,
    /// The node is this process's main purpose, so liveness depends on it.
    pub(crate) is_node: bool,
    /// This port exports a node's metrics.
    pub(crate) exports_node_metrics: bool,
    candidate_store: CandidateStore,
}

impl ServerState {
    /// Connects to the store in the background, and starts recording events. Needs a tokio runtime.
    pub(crate) fn start(setup: ServerSetup) -> Arc<Self> {
        let ServerSetup { reach: store_access, drift, leads, contends: own_candidates } = setup;
        let source = SharedSource::default();
        let metrics = Arc::new(Metrics::default());
        let hub = EventHub::new(source.clone(), Arc::clone(&metrics));
        let own_elections = own_candidates.iter().map(|(election, _)| election.clone()).collect();
        let is_node = matches!(store_access, StoreAccess::Node { is_kept: false, .. });
        let exports_node_metrics = matches!(
            store_access,
            StoreAccess::Node { .. } | StoreAccess::Nodes { for_all: true, .. }
        );
        let (candidate_store, pending) = match store_access {
            StoreAccess::Node { end, endpoint, certificates, cluster, .. } => {
                let file = match &endpoint {
                    Endpoint::Unix(file) => Some(file.clone()),
                    Endpoint::Tcp(_) => None,
                };
                source.set(ElectionSource::Quorum(local_node::client(end, file, cluster)));
                let endpoints = vec![endpoint];
                (CandidateStore::Quorum { endpoints, certificates, cluster: None }, None)
            }
            StoreAccess::Nodes { endpoints, certificates, cluster, .. } => {
                let candidate_store = CandidateStore::Quorum {
                    endpoints: endpoints.clone(),
                    certificates: certificates.clone(),
                    cluster,
                };
                (candidate_store, Some(PendingConnection::Nodes(endpoints, certificates, cluster)))
            }
            StoreAccess::Leases(url) => (
                CandidateStore::Leases(url.clone()),
                Some(PendingConnection::Leases(url, own_elections)),
            ),
        };
        let certificates = match &candidate_store {
            CandidateStore::Quorum { certificates, .. } => certificates.clone(),
            CandidateStore::Leases(_) => None,
        };
        let event_hub = Arc::clone(&hub);
        let shared_source = source.clone();
        tokio::spawn(async move {
            if let Some(destination) = pending {
                shared_source.set(destination.connect_with_retry(&shared_source).await);
            }
            event_hub.start().await;
        });
        let shared_electors = candidate_store.shared_electors();
        let max_candidates = max_candidates(max_connections(), shared_electors.is_some());
        Arc::new(Self {
            source,
            leader_reader: LeaderReader::new(certificates),
            event_hub: hub,
            leads,
            candidates: Candidates::default(),
            drift,
            own_candidates,
            metrics,
            stream_permits: Arc::new(Semaphore::new(max_streams(max_connections()))),
            candidate_permits: Arc::new(Semaphore::new(max_candidates)),
            waiter_permits: Semaphore::new(max_candidates / 2),
            id_turns: Turns::new(1),
            election_turns: Turns::new(MAX_ATTEMPTS_AT_STORE),
            vacancies: Vacancies::default(),
            abandoned: Turns::new(Semaphore::MAX_PERMITS),
            admission: Admission::new(drift),
            shared_electors,
            is_node,
            exports_node_metrics,
            candidate_store,
        })
    }

    /// An elector for one candidate, whose session does not end when this process dies.
    pub(crate) async fn elector(
        &self,
        election: &ElectionName,
        ttl: Ttl,
        ticket: Option<Ticket>,
    ) -> Result<(Elector, Option<Claim>), Problem> {
        let connect = || {
            let builder = Elector::builder().ttl(ttl.get()).drift(self.drift).local_proof(false);
            let builder = ticket.map_or(builder.clone(), |ticket| builder.resume(ticket));
            let (store, leads) = (self.candidate_store.clone(), self.leads.clone());
            async move {
                let elector = store.connect(builder).await.map_err(|error| to_problem(&error))?;
                leads.count_renewals(&elector);
                Ok(elector)
            }
        };
        let Some(shared) = &self.shared_electors else { return Ok((connect().await?, None)) };
        shared.get(election, ttl, connect).await.map(|(elector, claim)| (elector, Some(claim)))
    }

    pub(crate) fn shares_electors(&self) -> bool {
        self.shared_electors.is_some()
    }

    pub(crate) fn uses_quorum(&self) -> bool {
        matches!(self.candidate_store, CandidateStore::Quorum { .. })
    }

    /// The kind of store: `quorum`, or its URL scheme.
    pub(crate) fn store_kind(&self) -> &str {
        match &self.candidate_store {
            CandidateStore::Quorum { .. } => "quorum",
            CandidateStore::Leases(url) => url.scheme(),
        }
    }

    /// Whether this port accepts candidates. File and memory stores release a tenure when this
    /// process exits, even if the client is still working.
    pub(crate) fn ensure_candidates_supported(&self) -> Result<(), Problem> {
        let CandidateStore::Leases(url) = &self.candidate_store else { return Ok(()) };
        if ["file:", "mem:"].iter().any(|scheme| url.expose().starts_with(scheme)) {
            Err(Problem::unsupported_by_store(
                "a tenure in a single-machine store ends with the process that holds it, which \
                 would be this server",
            ))
        } else {
            Ok(())
        }
    }
}

/// A store that is not connected yet.
enum PendingConnection {
    Nodes(Vec<Endpoint>, Option<Files>, Option<ClusterId>),
    Leases(StoreUrl, Vec<ElectionName>),
}

impl PendingConnection {
    /// Retries until it connects: the server may start before the cluster does.
    async fn connect_with_retry(self, shared_source: &SharedSource) -> ElectionSource {
        let mut backoff = CONNECT_BACKOFF;
        loop {
            let result = match &self {
                Self::Nodes(endpoints, certificates, cluster) => {
                    let client = connect(endpoints, certificates.clone(), *cluster).await;
                    client.map(ElectionSource::Quorum).map_err(|error| error.to_string())
                }
                Self::Leases(url, own_elections) => {
                    let elector = Elector::builder().only_looks(true).connect(url.expose()).await;
                    let source = |elector| ElectionSource::External(elector, own_elections.clone());
                    elector.map(source).map_err(|error| error.to_string())
                }
            };
            match result {
                Ok(source) => return source,
                Err(error) => shared_source.set_error(error),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

async fn connect(
    endpoints: &[Endpoint],
    certificates: Option<Files>,
    cluster: Option<ClusterId>,
) -> Result<Client, ClientError> {
    let credentials = certificates.map(Credentials::load).transpose()?;
    let options = ClientOptions { credentials, cluster, ..ClientOptions::default() };
    Client::connect(endpoints.to_vec(), options).await
}
