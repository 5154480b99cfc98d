//! A quorum of Tenure nodes as its clients know it: where to ask, and with which certificates.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tenure::{Elector, ElectorBuilder, Error};
use tenure_core::{ClusterId, NodeName, backend::StoreUrl};
use tenure_quorum::{
    client::{Address, Endpoint},
    tls::Files,
};

use crate::error::{Failure, Outcome};

/// Where a cluster is.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// Where to ask, the best first.
    pub endpoints: Vec<Endpoint>,
    /// What the directory of `tenure dev` says about the nodes, when the cluster is that one.
    pub nodes: Vec<LocalNode>,
    /// The certificates for it; a local cluster needs none.
    pub certificates: Option<Files>,
    /// The only cluster that is meant, when the URL says so.
    pub id: Option<ClusterId>,
}

impl Cluster {
    /// Whichever cluster answers at these endpoints.
    pub fn at(endpoints: Vec<Endpoint>, certificates: Option<Files>) -> Self {
        Self { endpoints, nodes: Vec::new(), certificates, id: None }
    }

    /// The cluster that a URL names. Certificates that the URL names outweigh the usual ones.
    pub fn parse(url: &StoreUrl, usual: Option<Files>) -> Outcome<Self> {
        let unclear = |error: &dyn core::fmt::Display| {
            Failure::usage(
                format!("{url:?} does not say where a cluster is"),
                error,
                "give --url tenure://HOST:PORT[,HOST:PORT...] with the addresses of some nodes",
            )
        };
        url.check().map_err(|error| unclear(&error))?;
        let Address { endpoints, certificates, cluster } =
            Address::parse(url.expose()).map_err(|error| unclear(&error))?;
        Ok(Self { id: cluster, ..Self::at(endpoints, certificates.or(usual)) })
    }

    /// Connects an elector with the cluster.
    pub async fn reach(self, how: ElectorBuilder) -> Result<Elector, Error> {
        let how = match self.certificates {
            Some(files) => how.certificates(files),
            None => how,
        };
        let how = match self.id {
            Some(id) => how.cluster(id),
            None => how,
        };
        how.reach(self.endpoints).await
    }
}

/// One node of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalNode {
    /// The node's name.
    pub node: NodeName,
    /// The node's process, while it runs.
    pub pid: Option<u32>,
    /// The node's address; kept over restarts.
    pub addr: String,
    /// The node's unix socket, while it runs.
    pub socket: Option<String>,
}

impl LocalNode {
    /// How to reach the node, the best way first.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        let socket = self.socket.iter().map(|path| Endpoint::Unix(PathBuf::from(path)));
        socket.chain([Endpoint::Tcp(self.addr.clone())]).collect()
    }
}
