//! The founding nodes of `--peers`: what the list means for a new directory, and for a used one.

use std::collections::BTreeMap;

use tenure_core::{
    ClusterId, NodeName,
    ledger::{Ledger, Members},
};
use tenure_replica::{Remains, Restored};

use super::{NodeConfig, NodeError, Start, error::random};
use crate::storage::{DataDir, Peers, StorageError, founders, look, replaced};

/// Founding nodes are numbered in the order of their names, whatever order the list has.
pub(super) fn founding_members(peers: &[(NodeName, String)]) -> Members {
    let mut sorted = peers.to_vec();
    sorted.sort();
    Members::founding(sorted)
}

/// The cluster that a peer list founds: lists that differ found different clusters, which
/// refuse each other instead of mixing.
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

/// The id of the cluster for a node that founds now. A founder that is alone has nobody to agree
/// with, and draws a random id: if it was the first of a cluster that has grown since, and lost its
/// disk, it must not pass for that cluster.
pub(super) fn new_cluster(
    peers: &[(NodeName, String)],
    cluster: Option<&str>,
) -> Result<ClusterId, NodeError> {
    match peers {
        [_] => Ok(ClusterId::new(random()?)),
        _ => Ok(cluster_id(peers, cluster)),
    }
}

/// The ledger of the cluster that the node of this directory began to found at an earlier start. It
/// counts for as long as the log is empty.
pub(super) fn begun(directory: &DataDir) -> Option<Ledger> {
    let identity = directory.identity()?;
    let Peers { peers, cluster } = Peers::remembered(directory.path())?;
    let peers: Vec<_> = peers.into_iter().collect();
    let members = founding_members(&peers);
    // The list may be older than the identity: a start was interrupted, and the node joined after it. Who
    // joins is never the first.
    let founds = members.find(&identity.name).is_some_and(|(id, _)| id == identity.node)
        && (peers.len() == 1 || cluster_id(&peers, cluster.as_deref()) == identity.cluster);
    founds.then(|| Ledger::new(members))
}

/// Whether the node of this directory was to found a cluster and never has: it has promised nothing.
pub(super) fn waits(directory: &DataDir) -> bool {
    let path = directory.path();
    let has_found_others = directory.identity().is_none_or(|own| founders(path, own).is_some());
    let is_empty = || look(path).is_ok_and(|(_, restored)| restored == Restored::default());
    !has_found_others && begun(directory).is_some() && is_empty()
}

/// A directory that knows its cluster goes on there, whatever has become of the list: that counts for new
/// nodes. A founder that waits for others has no cluster yet, and takes the list that it is given now.
///
/// # Errors
/// When another cluster is meant.
pub(super) fn heed_directory(
    config: &mut NodeConfig,
    directory: &mut DataDir,
) -> Result<(), NodeError> {
    let (Some(identity), Start::Found { peers, cluster }) = (directory.identity(), &config.start)
    else {
        return Ok(());
    };
    let (found, path) = (identity.cluster, directory.path().to_owned());
    let expected = cluster_id(peers, cluster.as_deref());
    let before = begun(directory).and_then(|_| Peers::remembered(&path));
    let list: BTreeMap<_, _> = peers.iter().cloned().collect();
    let is_same = |it: &Peers| it.peers == list && it.cluster == *cluster;
    if expected == found
        || before.as_ref().is_some_and(is_same)
        // The list of the cluster that this one took the place of.
        || replaced(&path).contains(&expected)
    {
        return Ok(());
    }
    if waits(directory) {
        return Ok(directory.forget_founding()?);
    }
    let is_named_otherwise = before.is_some_and(|it| it.cluster != *cluster);
    let others: Vec<_> = peers.iter().filter(|(name, _)| *name != config.name).cloned().collect();
    let strangers = match is_named_otherwise {
        true => None,
        false => strangers(directory, &others)?,
    };
    let Some(strangers) = strangers else {
        return Err(StorageError::OtherCluster { path, found, expected }.into());
    };
    if strangers.is_empty() {
        tracing::warn!(
            "--peers differs from the list that founded cluster {found}: {} stays in that cluster, as \
             its data directory says",
            config.name
        );
    } else {
        tracing::warn!(
            "{} goes on in cluster {found}, as its data directory says. That cluster does not know {}, though \
             --peers does: a node that is new there is started with --join",
            config.name,
            strangers.join(", ")
        );
    }
    let own = peers.iter().find(|(name, _)| *name == config.name).map(|(_, at)| at.clone());
    config.advertise = config.advertise.take().or(own);
    config.start = Start::Join { contacts: others.into_iter().map(|(_, at)| at).collect() };
    Ok(())
}

/// The names in this list that the directory's cluster does not know. None if it knows none of the
/// other nodes: then the list is that of another cluster. Addresses do not count, because they can be
/// written in many ways, and nodes move.
fn strangers(
    directory: &DataDir,
    others: &[(NodeName, String)],
) -> Result<Option<Vec<String>>, StorageError> {
    // A relay knows no names. It only connects to nodes with its cluster id anyway.
    if others.is_empty() || directory.voters()?.is_some() {
        return Ok(Some(Vec::new()));
    }
    let restored = look(directory.path())?.1;
    // Without a log, the others say what there is.
    let Ok(remains) = Remains::read(restored) else { return Ok(Some(Vec::new())) };
    let members = remains.ledger().members();
    // A cluster of one knows nobody. It may have been founded by mistake, where the list means the real one.
    let is_known = others.iter().any(|(name, _)| members.find(name).is_some());
    let unknown = others.iter().filter(|(name, _)| members.find(name).is_none());
    Ok(is_known.then(|| unknown.map(|(name, _)| name.to_string()).collect()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tenure_core::NodeId;

    use super::*;
    use crate::storage::Identity;

    fn named<const N: usize>(list: [(&str, &str); N]) -> Vec<(NodeName, String)> {
        list.map(|(name, at)| (NodeName::new(name).unwrap(), String::from(at))).into()
    }

    /// The directory of a node that founds a cluster with this list.
    fn founder(path: &Path, name: &str, peers: &[(NodeName, String)]) -> DataDir {
        let name = NodeName::new(name).unwrap();
        let node = founding_members(peers).find(&name).unwrap().0;
        let identity = Identity { cluster: cluster_id(peers, None), node, name, directory: 7 };
        let mut directory = DataDir::open(path, None).unwrap();
        let told = Peers { peers: peers.iter().cloned().collect(), cluster: None };
        directory.found(identity, &told).unwrap();
        directory
    }

    #[test]
    fn a_list_counts_for_the_founder_that_was_given_it_and_in_no_other_cluster() {
        let peers = named([("one", "a:1"), ("two", "b:1")]);
        let founded = cluster_id(&peers, Some("x"));
        for (cluster, node, counts) in
            [(founded, 1, true), (founded, 3, false), (ClusterId::new(5), 1, false)]
        {
            let root = tempfile::tempdir().unwrap();
            let mut directory = DataDir::open(root.path(), None).unwrap();
            let (node, name) = (NodeId::new(node).unwrap(), peers[0].0.clone());
            let identity = Identity { cluster, node, name, directory: 7 };
            let list = peers.iter().cloned().collect();
            let told = Peers { peers: list, cluster: Some(String::from("x")) };
            directory.found(identity, &told).unwrap();
            assert_eq!(begun(&directory).is_some(), counts, "{cluster} {node}");
        }
    }

    /// A mistake in the first list was kept for ever: the corrected one was that of another cluster.
    #[test]
    fn a_founder_that_has_found_nobody_takes_another_list() {
        let root = tempfile::tempdir().unwrap();
        let (wrong, right) =
            (named([("one", "a:1"), ("two", "c:1")]), named([("one", "a:1"), ("two", "b:1")]));
        let mut directory = founder(root.path(), "one", &wrong);
        let start = Start::Found { peers: right.clone(), cluster: None };
        let name = right[0].0.clone();
        let mut config = NodeConfig::new(name, root.path().to_owned(), String::from("a:1"), start);
        heed_directory(&mut config, &mut directory).unwrap();
        assert!(directory.identity().is_none() && matches!(config.start, Start::Found { .. }));
        drop(directory);
        // Nothing is left that a new founder would stumble over.
        assert!(begun(&founder(root.path(), "one", &right)).is_some());
    }
}
