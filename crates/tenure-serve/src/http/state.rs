//! What all requests share, and how the elections are reached.

use std::{sync::Arc, time::Duration};

use tenure::{Elector, Ticket};
use tenure_core::{
    ClusterId, ElectionName,
    backend::StoreUrl,
    timing::{Drift, Ttl},
};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    tls::{Credentials, Files},
    transport::LocalClient,
};
use tokio::sync::Semaphore;

use super::{
    at_leader::AtLeader,
    candidates::Candidates,
    events::Hub,
    leads::Leads,
    problem::Problem,
    seats::connections,
    source::{SharedSource, Source},
};
use crate::{metrics::Numbers, near};

/// Connections that stay open for events or for a candidate: others must get an answer, too.
const STREAMS: usize = 1536;
/// Candidates at once, at least and at most. Each has a thread that renews its lease, two connections
/// and a dozen open files.
const CANDIDATES: (usize, usize) = (256, 2048);
/// First and longest pause between two attempts to reach the elections.
const PAUSE: Duration = Duration::from_millis(200);
const SELDOM: Duration = Duration::from_secs(2);

/// How a server reaches the elections.
#[derive(Debug)]
pub enum Reach {
    /// Through a node in this process.
    Node {
        /// The way to the node.
        end: LocalClient,
        /// The node's socket file, or its address: candidates must outlive this process, so they
        /// come from outside.
        endpoint: Endpoint,
        /// Certificates for connections with the quorum.
        certificates: Option<Files>,
        /// The node's cluster.
        cluster: ClusterId,
        /// This process starts the node again when it stops, and has other work meanwhile.
        is_kept: bool,
    },
    /// Through whichever of these nodes answers.
    Nodes {
        /// Where they are.
        endpoints: Vec<Endpoint>,
        /// Certificates for connections with them.
        certificates: Option<Files>,
        /// The only cluster that will do.
        cluster: Option<ClusterId>,
        /// No other port shows what these nodes have to say about themselves.
        for_all: bool,
    },
    /// A store that holds leases, by its URL.
    Leases(StoreUrl),
}

/// What a server is to know.
#[derive(Debug)]
pub struct Setup {
    /// How it reaches the elections.
    pub reach: Reach,
    /// Bound on clock rates.
    pub drift: Drift,
    /// What candidates of this process lead.
    pub leads: Leads,
    /// Who contends in this process, with each election that it may lead: for `tenure run --slots`
    /// that is every slot by its own name. When `/leader` names none, any of them will do, and
    /// metrics say of each whether it is led here.
    pub contends: Vec<(ElectionName, String)>,
}

/// How candidates of this port reach the elections.
#[derive(Debug)]
enum Contest {
    Quorum { endpoints: Vec<Endpoint>, certificates: Option<Files>, cluster: Option<ClusterId> },
    Leases(StoreUrl),
}

/// What all requests share.
#[derive(Debug)]
pub(super) struct State {
    pub(super) way: SharedSource,
    pub(super) at_leader: AtLeader,
    pub(super) hub: Arc<Hub>,
    pub(super) leads: Leads,
    pub(super) candidates: Candidates,
    pub(super) drift: Drift,
    pub(super) contends: Vec<(ElectionName, String)>,
    pub(super) numbers: Arc<Numbers>,
    pub(super) streams: Arc<Semaphore>,
    pub(super) contests: Arc<Semaphore>,
    /// This process is there for its node: without that, nothing here works.
    pub(super) is_node: bool,
    /// This port shows the numbers of a node.
    pub(super) shows_node: bool,
    contest: Contest,
}

impl State {
    /// Begins to look for the elections, and to record what happens to them. Needs a runtime.
    pub(super) fn begin(setup: Setup) -> Arc<Self> {
        let Setup { reach, drift, leads, contends } = setup;
        let (way, numbers) = (SharedSource::default(), Arc::new(Numbers::new()));
        let hub = Hub::new(way.clone(), Arc::clone(&numbers));
        let own = contends.iter().map(|(election, _)| election.clone()).collect();
        let is_node = matches!(reach, Reach::Node { is_kept: false, .. });
        let shows_node = matches!(reach, Reach::Node { .. } | Reach::Nodes { for_all: true, .. });
        let (contest, finding) = match reach {
            Reach::Node { end, endpoint, certificates, cluster, .. } => {
                let file = match &endpoint {
                    Endpoint::Unix(file) => Some(file.clone()),
                    Endpoint::Tcp(_) => None,
                };
                way.found(Source::Quorum(near::client(end, file, cluster)));
                let endpoints = vec![endpoint];
                (Contest::Quorum { endpoints, certificates, cluster: None }, None)
            }
            Reach::Nodes { endpoints, certificates, cluster, .. } => {
                let contest = Contest::Quorum {
                    endpoints: endpoints.clone(),
                    certificates: certificates.clone(),
                    cluster,
                };
                (contest, Some(Destination::Nodes(endpoints, certificates, cluster)))
            }
            Reach::Leases(url) => {
                (Contest::Leases(url.clone()), Some(Destination::Leases(url, own)))
            }
        };
        let certificates = match &contest {
            Contest::Quorum { certificates, .. } => certificates.clone(),
            Contest::Leases(_) => None,
        };
        let recorder = Arc::clone(&hub);
        let found = way.clone();
        tokio::spawn(async move {
            if let Some(sought) = finding {
                found.found(sought.find(&found).await);
            }
            recorder.begin().await;
        });
        Arc::new(Self {
            way,
            at_leader: AtLeader::new(certificates),
            hub,
            leads,
            candidates: Candidates::default(),
            drift,
            contends,
            numbers,
            streams: Arc::new(Semaphore::new(STREAMS.min(connections() * 3 / 4))),
            contests: Arc::new(Semaphore::new(
                (connections() / 3).clamp(CANDIDATES.0, CANDIDATES.1),
            )),
            is_node,
            shows_node,
            contest,
        })
    }

    /// An elector for one candidate, whose session has nothing to do with the life of this process.
    pub(super) async fn elector(
        &self,
        ttl: Ttl,
        ticket: Option<Ticket>,
    ) -> Result<Elector, tenure::Error> {
        let how = Elector::builder().ttl(ttl.get()).drift(self.drift).local_proof(false);
        let (endpoints, certificates, cluster) = match &self.contest {
            Contest::Quorum { endpoints, certificates, cluster } => {
                (endpoints.clone(), certificates.clone(), *cluster)
            }
            Contest::Leases(url) => return how.connect(url.expose()).await,
        };
        let how = certificates.map_or(how.clone(), |files| how.certificates(files));
        let how = cluster.map_or(how.clone(), |cluster| how.cluster(cluster));
        let how = ticket.map_or(how.clone(), |ticket| how.resume(ticket));
        how.reach(endpoints).await
    }

    pub(super) fn is_at_quorum(&self) -> bool {
        matches!(self.contest, Contest::Quorum { .. })
    }

    /// The kind of store, as its URLs begin.
    pub(super) fn store(&self) -> &str {
        match &self.contest {
            Contest::Quorum { .. } => "quorum",
            Contest::Leases(url) => url.scheme(),
        }
    }

    /// Whether candidates can come through this port. The kernel ends what is held in files when
    /// the process that holds them ends, whatever works for them elsewhere.
    pub(super) fn takes_candidates(&self) -> Result<(), Problem> {
        let Contest::Leases(url) = &self.contest else { return Ok(()) };
        match ["file:", "mem:"].iter().any(|scheme| url.expose().starts_with(scheme)) {
            false => Ok(()),
            true => Err(Problem::only_leases(
                "elections of one machine end with the process that holds them, and that would be this one",
            )),
        }
    }
}

/// What has to be reached first.
enum Destination {
    Nodes(Vec<Endpoint>, Option<Files>, Option<ClusterId>),
    Leases(StoreUrl, Vec<ElectionName>),
}

impl Destination {
    /// Goes on until somebody answers: a server outlives a cluster that is not there yet.
    async fn find(self, way: &SharedSource) -> Source {
        let mut pause = PAUSE;
        loop {
            let found = match &self {
                Self::Nodes(endpoints, certificates, cluster) => {
                    let client = connect(endpoints, certificates.clone(), *cluster).await;
                    client.map(Source::Quorum).map_err(|error| error.to_string())
                }
                Self::Leases(url, own) => {
                    let elector = Elector::builder().only_looks(true).connect(url.expose()).await;
                    let source = |elector| Source::Leases(elector, own.clone());
                    elector.map(source).map_err(|error| error.to_string())
                }
            };
            match found {
                Ok(source) => return source,
                Err(why) => way.missed(why),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(SELDOM);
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
