//! How `--peers` is interpreted for a new and for an existing data directory.

use std::collections::BTreeMap;

use tenure_core::{
    ClusterId, NodeName,
    ledger::{Ledger, Members},
};
use tenure_replica::{RecoveredState, Restored};

use super::{NodeConfig, NodeError, Start, error::random_id};
use crate::storage::{
    DataDir, FoundingPeers, StorageError, inspect, load_founders, replaced_clusters,
};

/// Founders are numbered in name order, regardless of the order of the list.
pub(super) fn founding_members(peers: &[(NodeName, String)]) -> Members {
    let mut sorted = peers.to_vec();
    sorted.sort();
    Members::founding(sorted)
}

/// Derives the cluster id from the peer list. Different lists give different clusters, which reject
/// each other instead of mixing.
pub(super) fn cluster_id(peers: &[(NodeName, String)], cluster: Option<&str>) -> ClusterId {
    let mut sorted = peers.to_vec();
    sorted.sort();
    let list = sorted.iter().flat_map(|(name, address)| [name.as_str(), "=", address, ","]);
    let text = [cluster.unwrap_or_default(), "|"].into_iter().chain(list);
    // FNV-1a, 64 bits: short, and the same in every version of the standard library.
    let hash = text.flat_map(str::bytes).fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    ClusterId::new(hash)
}

/// The id for a cluster that is founded now. A lone founder needs no agreement and picks a random
/// id: if it founded a cluster that has since grown, and then lost its disk, it must not pass for
/// that cluster.
pub(super) fn new_cluster_id(
    peers: &[(NodeName, String)],
    cluster: Option<&str>,
) -> Result<ClusterId, NodeError> {
    match peers {
        [_] => Ok(ClusterId::new(random_id()?)),
        _ => Ok(cluster_id(peers, cluster)),
    }
}

/// The initial ledger of the cluster that this node began founding in an earlier run. It applies
/// while the log is empty.
pub(super) fn founding_ledger(directory: &DataDir) -> Option<Ledger> {
    let identity = directory.identity()?;
    let FoundingPeers { peers, cluster } = FoundingPeers::load(directory.path())?;
    let peers: Vec<_> = peers.into_iter().collect();
    let members = founding_members(&peers);
    // The stored list may be left over from an interrupted start, after which the node joined a cluster
    // instead. So check that the list matches the identity. A lone founder's cluster id is random and
    // cannot be compared, but its node id is enough: a node that joins never gets the first id.
    let is_founder = members.find(&identity.name).is_some_and(|(id, _)| id == identity.node)
        && (peers.len() == 1 || cluster_id(&peers, cluster.as_deref()) == identity.cluster);
    is_founder.then(|| Ledger::new(members))
}

/// Whether this node is a founder that never completed founding, and so has not voted or
/// acknowledged anything.
pub(super) fn is_waiting_founder(directory: &DataDir) -> bool {
    let path = directory.path();
    let has_found_others =
        directory.identity().is_none_or(|identity| load_founders(path, identity).is_some());
    let is_empty = || inspect(path).is_ok_and(|(_, restored)| restored == Restored::default());
    !has_found_others && founding_ledger(directory).is_some() && is_empty()
}

/// Reconciles `--peers` with the data directory. A directory that has a cluster stays in it, since
/// the list is only for new nodes. A founder that is still waiting has no cluster yet, and adopts
/// the new list.
///
/// If the list has changed but still fits the directory's cluster (see `unknown_peers`), this warns and
/// rewrites `config` to `Start::Join`, so that the listed nodes only serve as contacts.
///
/// # Errors
/// If the list belongs to a different cluster.
pub(super) fn reconcile_with_directory(
    config: &mut NodeConfig,
    directory: &mut DataDir,
) -> Result<(), NodeError> {
    let (Some(identity), Start::Found { peers, cluster }) = (directory.identity(), &config.start)
    else {
        return Ok(());
    };
    let actual_cluster = identity.cluster;
    let path = directory.path().to_owned();
    let expected_cluster = cluster_id(peers, cluster.as_deref());
    let stored_list = founding_ledger(directory).and_then(|_| FoundingPeers::load(&path));
    let list: BTreeMap<_, _> = peers.iter().cloned().collect();
    let is_same = |stored_peers: &FoundingPeers| {
        stored_peers.peers == list && stored_peers.cluster == *cluster
    };
    if expected_cluster == actual_cluster
        || stored_list.as_ref().is_some_and(is_same)
        // The list belongs to a cluster that the directory's cluster replaced.
        || replaced_clusters(&path).contains(&expected_cluster)
    {
        return Ok(());
    }
    if is_waiting_founder(directory) {
        return Ok(directory.forget_founding()?);
    }
    let has_other_cluster_name =
        stored_list.is_some_and(|stored_peers| stored_peers.cluster != *cluster);
    let other_peers: Vec<_> =
        peers.iter().filter(|(name, _)| *name != config.name).cloned().collect();
    let unknown_names =
        if has_other_cluster_name { None } else { unknown_peers(directory, &other_peers)? };
    let Some(unknown_names) = unknown_names else {
        return Err(StorageError::OtherCluster {
            path,
            found: actual_cluster,
            expected: expected_cluster,
        }
        .into());
    };
    if unknown_names.is_empty() {
        tracing::warn!(
            "--peers differs from the list that founded cluster {actual_cluster}: {} stays in that cluster, as \
             its data directory says. If half of the nodes or more have new addresses, stop them, and \
             run `tenure cluster recover --moved` on each",
            config.name
        );
    } else {
        tracing::warn!(
            "{} stays in cluster {actual_cluster}, as its data directory says. That cluster does not know \
             {}, though --peers does: start new nodes with --join",
            config.name,
            unknown_names.join(", ")
        );
    }
    let own_address =
        peers.iter().find(|(name, _)| *name == config.name).map(|(_, address)| address.clone());
    config.advertise = config.advertise.take().or(own_address);
    config.start =
        Start::Join { contacts: other_peers.into_iter().map(|(_, address)| address).collect() };
    Ok(())
}

/// The listed names that the directory's cluster does not know. `None` if it knows none of the
/// other nodes, which means that the list is for another cluster. Addresses are ignored, because
/// they have many spellings and nodes move.
fn unknown_peers(
    directory: &DataDir,
    other_peers: &[(NodeName, String)],
) -> Result<Option<Vec<String>>, StorageError> {
    // A relay knows no names. It only connects to nodes with its cluster id anyway.
    if other_peers.is_empty() || directory.voters()?.is_some() {
        return Ok(Some(Vec::new()));
    }
    let restored = inspect(directory.path())?.1;
    // Without a log there is nothing to compare.
    let Ok(recovered) = RecoveredState::read(restored) else { return Ok(Some(Vec::new())) };
    let members = recovered.ledger().members();
    // A single-node cluster knows no other nodes. It may have been founded by mistake, with the
    // list naming the real cluster.
    let is_known = other_peers.iter().any(|(name, _)| members.find(name).is_some());
    let unknown_names = other_peers.iter().filter(|(name, _)| members.find(name).is_none());
    Ok(is_known.then(|| unknown_names.map(|(name, _)| name.to_string()).collect()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tenure_core::NodeId;

    use super::*;
    use crate::storage::Identity;

    fn named<const N: usize>(list: [(&str, &str); N]) -> Vec<(NodeName, String)> {
        list.map(|(name, address)| (NodeName::new(name).unwrap(), String::from(address))).into()
    }

    /// The directory of a node that founds a cluster with this list.
    fn founder(path: &Path, name: &str, peers: &[(NodeName, String)]) -> DataDir {
        let name = NodeName::new(name).unwrap();
        let node = founding_members(peers).find(&name).unwrap().0;
        let identity = Identity { cluster: cluster_id(peers, None), node, name, directory: 7 };
        let mut directory = DataDir::open(path, None).unwrap();
        let stored_list = FoundingPeers { peers: peers.iter().cloned().collect(), cluster: None };
        directory.found(identity, &stored_list).unwrap();
        directory
    }

    #[test]
    fn stored_peer_list_applies_only_to_its_founder_and_cluster() {
        let peers = named([("one", "a:1"), ("two", "b:1")]);
        let founded_cluster = cluster_id(&peers, Some("x"));
        for (cluster, node, applies) in
            [(founded_cluster, 1, true), (founded_cluster, 3, false), (ClusterId::new(5), 1, false)]
        {
            let root = tempfile::tempdir().unwrap();
            let mut directory = DataDir::open(root.path(), None).unwrap();
            let node = NodeId::new(node).unwrap();
            let name = peers[0].0.clone();
            let identity = Identity { cluster, node, name, directory: 7 };
            let list = peers.iter().cloned().collect();
            let stored_list = FoundingPeers { peers: list, cluster: Some(String::from("x")) };
            directory.found(identity, &stored_list).unwrap();
            assert_eq!(founding_ledger(&directory).is_some(), applies, "{cluster} {node}");
        }
    }

    /// Regression: a typo in the first list was permanent, since the corrected list meant another
    /// cluster.
    #[test]
    fn waiting_founder_accepts_new_peer_list() {
        let root = tempfile::tempdir().unwrap();
        let wrong = named([("one", "a:1"), ("two", "c:1")]);
        let right = named([("one", "a:1"), ("two", "b:1")]);
        let mut directory = founder(root.path(), "one", &wrong);
        let start = Start::Found { peers: right.clone(), cluster: None };
        let name = right[0].0.clone();
        let mut config = NodeConfig::new(name, root.path().to_owned(), String::from("a:1"), start);
        reconcile_with_directory(&mut config, &mut directory).unwrap();
        assert!(directory.identity().is_none() && matches!(config.start, Start::Found { .. }));
        drop(directory);
        // No leftover state blocks a new founder.
        assert!(founding_ledger(&founder(root.path(), "one", &right)).is_some());
    }
}
