//! A founder without data asks its peers whether their cluster exists already.
//! [`tenure_protocol::rejoin`] decides what follows from their reports.

use core::time::Duration;
use tenure_protocol::rejoin::{Decision, EmptyNode, PeerReport, WaitReason};
use tenure_replica::KEEP_ADDRESS_ADVICE;
use tokio::task::JoinSet;

use super::{NodeConfig, Start, founders::cluster_id};
use crate::{
    client::{ClientOptions, describe::describe},
    tls::Credentials,
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Whom a founder asks, and how.
#[derive(Debug, Clone)]
pub(super) struct Survey {
    node: EmptyNode,
    /// The addresses of the other founders.
    pub(super) contacts: Vec<String>,
    options: ClientOptions,
}

impl Survey {
    /// `None` unless the node is one of several founders.
    pub(super) fn new(config: &NodeConfig, credentials: Option<&Credentials>) -> Option<Self> {
        let Start::Found { peers, cluster } = &config.start else { return None };
        let (name, address) = peers.iter().find(|(name, _)| *name == config.name)?;
        let others = peers.iter().filter(|(other, _)| other != name);
        let node = EmptyNode {
            name: name.clone(),
            address: config.advertise.as_ref().unwrap_or(address).clone(),
            peers: others.clone().map(|(name, _)| name.clone()).collect(),
            cluster: cluster_id(peers, cluster.as_deref()),
            has_cluster_name: cluster.is_some(),
        };
        let contacts = others.map(|(name, address)| config.dial.get(name).unwrap_or(address));
        let options = ClientOptions {
            timeout: REQUEST_TIMEOUT,
            local_proof: false,
            credentials: credentials.cloned(),
            ..ClientOptions::default()
        };
        (peers.len() > 1).then(|| Self { node, contacts: contacts.cloned().collect(), options })
    }

    /// Asks each peer once.
    pub(super) async fn run(&self) -> Decision {
        let request = |address: &String| describe(address.clone(), self.options.clone(), false);
        let views = self.contacts.iter().map(request).collect::<JoinSet<_>>().join_all().await;
        self.node.decide(&views.into_iter().flatten().map(PeerReport::from).collect::<Vec<_>>())
    }

    /// Why the node waits, and what the operator can do.
    pub(super) fn explain(&self, reason: WaitReason) -> String {
        let EmptyNode { name, address, .. } = &self.node;
        let contacts = self.contacts.join(",");
        let detail = match reason {
            WaitReason::TwoClusters => {
                format!("{contacts} lead to different clusters. Check those addresses")
            }
            WaitReason::NoQuorum => format!(
                "no majority of --peers confirms a quorum. Start the other nodes. If `tenure \
                 cluster status` shows a quorum, start {name} with --join \
                 instead. {KEEP_ADDRESS_ADVICE}. If most nodes have lost their data, stop one that \
                 has not, and run `tenure cluster recover` there"
            ),
            WaitReason::NotListed => format!(
                "that cluster has no member {name} at {address}, or another --cluster name. To add \
                 {name}, replace --peers with --join {contacts}. {KEEP_ADDRESS_ADVICE}"
            ),
            WaitReason::StillRunning => format!("another {name} is still running there"),
        };
        format!("{name} has no data, and is waiting to join the existing cluster: {detail}")
    }
}
