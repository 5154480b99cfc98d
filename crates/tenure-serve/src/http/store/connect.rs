//! Connects to the quorum or store: once for all reads, and with the electors that candidates need.

use std::time::Duration;

use tenure::{
    Elector, ElectorBuilder,
    internal::{ElectorBuilderExt, Ticket},
};
use tenure_core::{
    Backoff, ClusterId, ElectionName,
    backend::{StoreKind, StoreProfile, StoreUrl},
    timing::{Drift, Ttl},
};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    tls::{Credentials, Files},
    transport::LocalClient,
};

use super::{
    elector_pool::{ELECTORS_ON_POSTGRES, ElectorClaim, ElectorPool},
    leads::Leads,
    quorum_leader::QuorumLeaderReader,
    reader::{StoreClient, StoreReader},
};
use crate::{http::wire::Problem, local_node};

/// Initial and maximum delay between attempts to connect. The maximum is short, because the port is
/// useless until it has connected.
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
        /// Whether this process restarts the node when the node stops. If so, `/livez` ignores
        /// the node.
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
    /// An external store, such as PostgreSQL or Redis, identified by its URL.
    Leases(StoreUrl),
}

/// What is needed to open another connection to the quorum or store.
#[derive(Debug, Clone)]
enum Address {
    Quorum { endpoints: Vec<Endpoint>, certificates: Option<Files>, cluster: Option<ClusterId> },
    External(StoreUrl),
}

impl Address {
    async fn connect_client(
        &self,
        own_elections: &[ElectionName],
    ) -> Result<StoreClient, Box<dyn std::error::Error>> {
        Ok(match self.clone() {
            Self::Quorum { endpoints, certificates, cluster } => {
                let credentials =
                    certificates.map(Credentials::load).transpose().map_err(ClientError::from)?;
                let options = ClientOptions { credentials, cluster, ..ClientOptions::default() };
                StoreClient::Quorum(Client::connect(endpoints, options).await?)
            }
            Self::External(url) => {
                // This elector is read-only, so it creates nothing in the store.
                let elector = Elector::builder().only_looks(true).connect(url.expose()).await?;
                StoreClient::External(elector, own_elections.to_vec())
            }
        })
    }

    async fn connect_elector(self, builder: ElectorBuilder) -> Result<Elector, tenure::Error> {
        match self {
            Self::Quorum { endpoints, certificates, cluster } => {
                let builder =
                    certificates.map_or(builder.clone(), |files| builder.certificates(files));
                let builder = cluster.map_or(builder.clone(), |cluster| builder.cluster(cluster));
                builder.reach(endpoints).await
            }
            Self::External(url) => builder.share_connections().connect(url.expose()).await,
        }
    }

    /// Candidates can share an elector only if the lease of one can end without the others. That is so
    /// on PostgreSQL and Redis. Elsewhere all leases of a session expire, or move to another port, together.
    fn elector_pool(&self) -> Option<ElectorPool> {
        let Self::External(url) = self else { return None };
        match StoreProfile::of(url).kind? {
            StoreKind::Postgres => Some(ElectorPool::new(ELECTORS_ON_POSTGRES)),
            StoreKind::Redis => Some(ElectorPool::new(1)),
            _ => None,
        }
    }
}

/// The quorum or store of this port.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) reader: StoreReader,
    pub(crate) quorum_leader: QuorumLeaderReader,
    pub(crate) drift: Drift,
    address: Address,
    elector_pool: Option<ElectorPool>,
    /// Collects the renewal latencies of all electors, for the metrics.
    leads: Leads,
}

impl Store {
    /// A node in this process can be read at once. Any other store needs [`Self::connect_reader`].
    pub(crate) fn new(access: StoreAccess, drift: Drift, leads: Leads) -> Self {
        let reader = StoreReader::default();
        let address = match access {
            StoreAccess::Node { end, endpoint, certificates, cluster, .. } => {
                let file = match &endpoint {
                    Endpoint::Unix(file) => Some(file.clone()),
                    Endpoint::Tcp(_) => None,
                };
                reader.set_client(StoreClient::Quorum(local_node::client(end, file, cluster)));
                // The endpoint is this process's own node, so there is no other cluster to guard against.
                Address::Quorum { endpoints: vec![endpoint], certificates, cluster: None }
            }
            StoreAccess::Nodes { endpoints, certificates, cluster, .. } => {
                Address::Quorum { endpoints, certificates, cluster }
            }
            StoreAccess::Leases(url) => Address::External(url),
        };
        let quorum_leader = QuorumLeaderReader::new(match &address {
            Address::Quorum { certificates, .. } => certificates.clone(),
            Address::External(_) => None,
        });
        Self { reader, quorum_leader, drift, elector_pool: address.elector_pool(), address, leads }
    }

    /// Retries until the reader is connected, because the server may start before its store does.
    pub(crate) async fn connect_reader(&self, own_elections: &[ElectionName]) {
        let mut backoff = CONNECT_BACKOFF;
        while self.reader.client().is_err() {
            match self.address.connect_client(own_elections).await {
                Ok(client) => return self.reader.set_client(client),
                Err(error) => self.reader.set_error(error.to_string()),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// An elector for one candidate, and the claim on it if it is shared. With a `ticket`, it takes over
    /// the session that the candidate had at another port.
    pub(crate) async fn elector(
        &self,
        election: &ElectionName,
        ttl: Ttl,
        ticket: Option<Ticket>,
    ) -> Result<(Elector, Option<ElectorClaim>), Problem> {
        let connect = || {
            // With `local_proof`, this process's death would end the session, although the client may go on working.
            let builder = Elector::builder().ttl(ttl.get()).drift(self.drift).local_proof(false);
            let builder = ticket.map_or(builder.clone(), |ticket| builder.resume(ticket));
            let (address, leads) = (self.address.clone(), self.leads.clone());
            async move {
                let elector = address.connect_elector(builder).await?;
                leads.count_renewals(&elector);
                Ok(elector)
            }
        };
        let Some(pool) = &self.elector_pool else { return Ok((connect().await?, None)) };
        pool.get(election, ttl, connect).await.map(|(elector, claim)| (elector, Some(claim)))
    }

    pub(crate) fn shares_electors(&self) -> bool {
        self.elector_pool.is_some()
    }

    pub(crate) fn is_quorum(&self) -> bool {
        matches!(self.address, Address::Quorum { .. })
    }

    /// The kind of store: `quorum`, or its URL scheme.
    pub(crate) fn kind(&self) -> &str {
        match &self.address {
            Address::Quorum { .. } => "quorum",
            Address::External(url) => url.scheme(),
        }
    }

    /// File and memory stores release a tenure when this process exits, even if the client is still
    /// working. So a port accepts no candidates on them.
    pub(crate) fn ensure_candidates_supported(&self) -> Result<(), Problem> {
        let Address::External(url) = &self.address else { return Ok(()) };
        if ["file:", "mem:"].iter().any(|scheme| url.expose().starts_with(scheme)) {
            return Err(Problem::unsupported_by_store(
                "a tenure in a single-machine store ends with the process that holds it, which \
                 would be this server",
            ));
        }
        Ok(())
    }
}
