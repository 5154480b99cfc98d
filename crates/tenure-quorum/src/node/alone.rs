//! A founder that begins without the others, which are gone for good.

use core::time::Duration;
use tenure_core::{
    ClusterId, NodeId, NodeName, Revision,
    ledger::{Ledger, Member, Members},
};
use tenure_replica::{Membership, Remains, Restored, Snapshot, encode};
use tokio::{task::JoinSet, time::timeout};

use super::{NodeConfig, NodeError, error::random};
use crate::{
    client::{Client, ClientError, ClientOptions, Endpoint},
    clock,
    storage::{DataDir, Identity, look},
    tls::Credentials,
    transport::handshake::resolve,
    wire::Rejected,
};

/// Time for a founder to answer that is not missing.
const SIGN: Duration = Duration::from_secs(2);
/// Index and term with which the log of every cluster begins. What lies behind them is the work of a quorum.
const FOUNDING: u64 = 1;

/// Whether this founder has decided nothing yet. One that has waited for the others has an identity, and an
/// empty log.
pub(super) fn is_new(directory: &DataDir, node: NodeId) -> Result<bool, NodeError> {
    let Some(identity) = directory.identity() else { return Ok(true) };
    // The node may have joined since, under another id or as a relay.
    if identity.node != node || directory.voters()?.is_some() {
        return Ok(false);
    }
    let (_, restored) = look(directory.path())?;
    Ok(restored == Restored::default())
}

/// Refuses to found another cluster in the place of one that lives, or that has a successor. Its nodes would
/// be told that it was replaced, and each would end when it is started the next time.
pub(super) async fn check_lost(
    config: &NodeConfig,
    peers: &[(NodeName, String)],
    cluster: ClusterId,
    credentials: Option<&Credentials>,
) -> Result<(), NodeError> {
    let options = ClientOptions {
        cluster: Some(cluster),
        timeout: SIGN,
        local_proof: false,
        credentials: credentials.cloned(),
        ..ClientOptions::default()
    };
    let mut asked = JoinSet::new();
    for (name, address) in peers.iter().filter(|(name, _)| *name != config.name) {
        let address = config.dial.get(name).unwrap_or(address).clone();
        asked.spawn(objection(config.name.clone(), address, options.clone()));
    }
    match asked.join_all().await.into_iter().flatten().next() {
        Some(why) => Err(NodeError::Refused { name: config.name.clone(), why }),
        None => Ok(()),
    }
}

/// Why the founder at this address is not missing, or why nobody may begin alone any more.
async fn objection(name: NodeName, address: String, options: ClientOptions) -> Option<String> {
    // A client that is given a host's name compares what is behind it, and is not told that a cluster
    // was replaced.
    let Ok(Ok(found)) = timeout(SIGN, resolve(&address)).await else { return None };
    for at in found {
        let endpoint = Endpoint::Tcp(at.to_string());
        let answer = match Client::connect(vec![endpoint], options.clone()).await {
            Ok(client) => client.cluster().await,
            Err(error) => Err(error),
        };
        match answer {
            Ok(view) if view.has_quorum() => {
                return Some(format!(
                    "{} has a quorum, so the founders are not missing. Start {name} without \
                     --founders-missing; if it has lost its data, let it join with an empty directory \
                     (`tenure node --join`)",
                    view.node
                ));
            }
            // The others may be back in a moment, and leases that they granted are still believed in.
            Ok(view) if view.status.last_index > FOUNDING => {
                return Some(format!(
                    "{0} lives, and remembers the cluster. Start the others again, or `tenure cluster \
                     recover` on the machine of {0} if they are gone for good",
                    view.node
                ));
            }
            Err(ClientError::Rejected {
                why: Rejected::Cluster { ours, replaced: true, .. },
                ..
            }) => {
                return Some(format!(
                    "{address} has founded cluster {ours} in its place already. Let {name} join that \
                     (`tenure node --join {address}`)"
                ));
            }
            // A founder that waits for the others, too; nobody; or a node of another cluster.
            Ok(_)
            | Err(
                ClientError::Unreachable { .. }
                | ClientError::Rejected { why: Rejected::Cluster { .. }, .. },
            ) => {}
            Err(error) => {
                return Some(format!(
                    "{address} lives, and does not say whether it has a quorum ({error}). Mend that, or stop \
                     it if it is of no use"
                ));
            }
        }
    }
    None
}

/// Founds a cluster of one node in the place of one that most founders have forgotten: a node that
/// remembers the old one is refused, and told so.
pub(super) fn begin(
    directory: &mut DataDir,
    before: ClusterId,
    node: NodeId,
    members: &Members,
) -> Result<(), NodeError> {
    let Some(own) = members.get(node).cloned() else { return Err(NodeError::Died) };
    // The directory has an identity if the node has waited for the others.
    let known = directory.identity().map(|it| it.directory);
    let number = known.map_or_else(random, Ok)?;
    let (cluster, at) = (ClusterId::new(random()?), clock::wall());
    let own = Member { directory: Some(number), ..own };
    let membership = Membership { voters: vec![node], learners: Vec::new() };
    let data = encode(&Ledger::new(members.clone())).into();
    let remains =
        Remains::of_snapshot(Snapshot { index: FOUNDING, term: FOUNDING, membership, data })
            .map_err(|error| NodeError::Config(error.to_string()))?;
    let identity = Identity { cluster, node, name: own.name.clone(), directory: number };
    // No cluster makes a million changes in each second of its life.
    let state = remains.begin_anew(node, own, Revision::new(at.as_micros()), at);
    if known.is_some() {
        directory.begin_anew(cluster, &state)?;
    } else {
        directory.restore(identity, &[before], &state)?;
    }
    Ok(())
}
