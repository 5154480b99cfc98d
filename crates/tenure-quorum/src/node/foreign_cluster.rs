//! Detects nodes of another cluster that consider this node a member.
//!
//! A node that lost its disk looks new. If it then founds its own cluster, there are two clusters
//! and two leaders per election. But the original cluster keeps dialling it. So until another node
//! confirms its cluster, a founder probes every foreign node that dials it.

use core::time::Duration;
use tenure_core::{NodeName, ledger::Role};

use crate::{
    client::{Client, ClientOptions, Endpoint},
    tls::Credentials,
    wire::ClusterView,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a lone founder listens before bootstrapping. Nodes redial an unreachable peer every
/// second.
pub(super) const BOOTSTRAP_DELAY: Duration = Duration::from_secs(3);

/// The result of probing a node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ClusterCheck {
    /// The founder belongs to the other cluster, and must stop for this reason.
    Stop(String),
    /// A configured peer is already in another cluster.
    Warn(String),
    /// The other cluster is unrelated.
    Continue,
}

/// The identity by which another cluster may know a founder.
#[derive(Debug, Clone)]
pub(super) struct Founder {
    pub(super) name: NodeName,
    pub(super) address: String,
    pub(super) credentials: Option<Credentials>,
}

impl Founder {
    /// Probes the node at this address. `is_peer` means that it is in this founder's peer list.
    pub(super) async fn probe(self, remote_address: String, is_peer: bool) -> ClusterCheck {
        let options = ClientOptions {
            timeout: PROBE_TIMEOUT,
            local_proof: false,
            credentials: self.credentials.clone(),
            ..ClientOptions::default()
        };
        let view = match Client::connect(vec![Endpoint::Tcp(remote_address.clone())], options).await
        {
            Ok(client) => client.cluster().await,
            Err(error) => Err(error),
        };
        match view {
            Ok(view) => self.evaluate(&view, is_peer),
            Err(error) if is_peer => {
                ClusterCheck::Warn(format!("{remote_address} is in another cluster ({error})"))
            }
            Err(_) => ClusterCheck::Continue,
        }
    }

    fn evaluate(&self, view: &ClusterView, is_peer: bool) -> ClusterCheck {
        let Self { name, address, .. } = self;
        let node = &view.node;
        let cluster = view.cluster;
        if view.revision.get() == 0 {
            return if is_peer {
                ClusterCheck::Warn(format!(
                    "{node} expects different founders than {name} does: give both the same --peers and --cluster"
                ))
            } else {
                ClusterCheck::Continue
            };
        }
        let contacts =
            view.members.iter().filter(|member| member.role != Role::Relay && member.name != *name);
        let contacts: Vec<_> = contacts.map(|member| member.address.as_str()).collect();
        let join_command =
            format!("tenure node --id {name} --listen {address} --join {}", contacts.join(","));
        let matching_member =
            view.members.iter().find(|member| member.name == *name || member.address == *address);
        match matching_member {
            Some(member) => ClusterCheck::Stop(format!(
                "{node} knows {0} as a node of cluster {cluster}, which keeps running without it, \
                 but its data directory was empty: a second cluster here would elect duplicate \
                 leaders. To bring it back, move the directory aside and run `{join_command}`",
                member.name
            )),
            None if is_peer => ClusterCheck::Warn(format!(
                "{node} is in cluster {cluster} already, which was founded without {name}. To let it join, start it \
                 with --join: `{join_command}`"
            )),
            None => ClusterCheck::Continue,
        }
    }
}
