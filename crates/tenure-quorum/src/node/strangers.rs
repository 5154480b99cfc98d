//! Nodes of another cluster that take this one for one of theirs.
//!
//! A node that lost its disk looks like a new one. Where it is started so that it founds a cluster of its own,
//! there are two of them, and two leaders of each election. But the nodes of the first cluster go on calling
//! it. So as long as a founder has nothing but its own word for its place, it asks whoever calls.

use core::time::Duration;
use tenure_core::{NodeName, ledger::Role};

use crate::{
    client::{Client, ClientOptions, Endpoint},
    tls::Credentials,
    wire::ClusterView,
};

/// Time for the answer.
const ANSWER: Duration = Duration::from_secs(2);
/// A founder without others listens for so long before it begins: nodes that cannot reach a third one try again
/// every second.
pub(super) const LISTENS: Duration = Duration::from_secs(3);

/// What came of asking a node of another cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The founder's place is in the other cluster. It must end, for this reason.
    Ends(String),
    /// The cluster that the founder wants to found is there already.
    Late(String),
    /// The founder is no business of the other cluster, and goes on.
    Goes,
}

/// A founder, as others may know it.
#[derive(Debug, Clone)]
pub(super) struct Founder {
    pub(super) name: NodeName,
    pub(super) address: String,
    pub(super) credentials: Option<Credentials>,
}

impl Founder {
    /// Asks the node at this address what it knows. `is_peer` says that this founder waits for it.
    pub(super) async fn ask(self, at: String, is_peer: bool) -> Verdict {
        let options = ClientOptions {
            timeout: ANSWER,
            local_proof: false,
            credentials: self.credentials.clone(),
            ..ClientOptions::default()
        };
        let view = match Client::connect(vec![Endpoint::Tcp(at.clone())], options).await {
            Ok(client) => client.cluster().await,
            Err(error) => Err(error),
        };
        match view {
            Ok(view) => self.judge(&view, is_peer),
            Err(error) if is_peer => Verdict::Late(format!("{at} is in another cluster ({error})")),
            Err(_) => Verdict::Goes,
        }
    }

    fn judge(&self, view: &ClusterView, is_peer: bool) -> Verdict {
        let Self { name, address, .. } = self;
        let (node, cluster) = (&view.node, view.cluster);
        if view.revision.get() == 0 {
            return match is_peer {
                true => Verdict::Late(format!(
                    "{node} waits for other founders than {name} does: give both the same --peers and --cluster"
                )),
                false => Verdict::Goes,
            };
        }
        let contacts = view.members.iter().filter(|it| it.role != Role::Relay && it.name != *name);
        let contacts: Vec<_> = contacts.map(|it| it.address.as_str()).collect();
        let join =
            format!("tenure node --id {name} --listen {address} --join {}", contacts.join(","));
        let known = view.members.iter().find(|it| it.name == *name || it.address == *address);
        match known {
            Some(member) => Verdict::Ends(format!(
                "{node} knows {0} as a node of cluster {cluster}, which goes on without it, and its data \
                 directory was empty: a second cluster here would elect leaders beside those of the first. To \
                 bring it back: `{join}` with an empty data directory",
                member.name
            )),
            None if is_peer => Verdict::Late(format!(
                "{node} is in cluster {cluster} already, which was founded without {name}. To let it join, start it \
                 with --join: `{join}`"
            )),
            None => Verdict::Goes,
        }
    }
}
