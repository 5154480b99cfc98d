//! Remembers which cluster was at a list of addresses.
//!
//! Nodes that have lost their disks may bootstrap a new cluster at their old addresses. A candidate
//! that connected to the new cluster would lead concurrently with the leaders of the old cluster. A
//! connected elector stays bound to its cluster; this module extends that binding to the next
//! elector and, given a directory, to the next process.
//!
//! Loopback addresses are not remembered: they are mostly used for short-lived test clusters, and a
//! lost disk would take the record with it.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tenure_core::ClusterId;
use tenure_quorum::{
    client::{ClientError, Endpoint, is_loopback},
    wire::ClusterView,
};

use super::{Elector, ElectorBuilder};
use crate::{Error, system};

/// Maximum number of address lists that a process remembers.
const MAX_LISTS: usize = 1024;
/// Maximum number of characters of an address list in the name of its file.
const MAX_NAME_LEN: usize = 200;
/// Timeout for fetching details that are only stored for later.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(1);

impl ElectorBuilder {
    /// Connects to the cluster that was at these endpoints before, or to one that has replaced it.
    ///
    /// This first connects to any cluster, and compares that with the remembered one. If it is the wrong one,
    /// a stray node may just have responded first. So this connects once more, and accepts only the
    /// remembered cluster.
    pub(super) async fn connect_known_cluster(
        self,
        endpoints: Vec<Endpoint>,
    ) -> Result<Elector, Error> {
        let cache = ClusterCache::for_endpoints(&endpoints, self.cluster_cache_dir.as_deref())
            .filter(|_| !self.read_only);
        let elector = self.clone().connect_any_cluster(endpoints.clone()).await?;
        let (Some(cache), Some(client)) = (cache, elector.client()) else { return Ok(elector) };
        let cluster = match client.connected() {
            Some(node) => node.cluster,
            None => client.cluster().await?.cluster,
        };
        let founding_id = client.founding();
        let record = match cache.load() {
            Some(cached) if cached.cluster == cluster => {
                // The cluster id is a hash of the initial members, so it stays the same if they
                // bootstrap again. Only the founding id identifies one particular bootstrap.
                let is_explicitly_selected = founding_id.is_some() && self.cluster == founding_id;
                if let Some(expected) = cached
                    .founding_id
                    .filter(|id| founding_id != Some(*id) && !is_explicitly_selected)
                {
                    elector.close();
                    let retry = self.cluster(expected).connect_any_cluster(endpoints).await;
                    return retry.map_err(|_| cache.refounded_error(expected, founding_id));
                }
                ClusterRecord { founding_id, ..cached }
            }
            // Another cluster has responded, and the caller has not asked for it by its id.
            Some(cached) if self.cluster.is_none() => {
                let view = client.cluster().await?;
                if !cached.is_replaced_by(&view) {
                    elector.close();
                    let expected = cached.founding_id.unwrap_or(cached.cluster);
                    let retry = self.cluster(expected).connect_any_cluster(endpoints).await;
                    let addresses = cache.addresses;
                    let error = Error::OtherCluster {
                        at: addresses,
                        known: cached.cluster,
                        found: cluster,
                    };
                    return retry.map_err(|_| error);
                }
                ClusterRecord::new(cluster, founding_id, Some(&view))
            }
            // This is the first connection, or the caller has named a new cluster. Remember it.
            _ if cache.file.is_some() => {
                let view = client.with_timeout(DETAILS_TIMEOUT).cluster().await;
                ClusterRecord::new(cluster, founding_id, view.ok().as_ref())
            }
            _ => ClusterRecord::new(cluster, founding_id, None),
        };
        cache.save(record);
        Ok(elector)
    }
}

/// The cached identity of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ClusterRecord {
    cluster: ClusterId,
    founding_id: Option<ClusterId>,
    /// If the cluster came from a recovery or a backup: the clusters that it replaced, and (in the
    /// next two fields) its revision and node addresses when it was first seen.
    replaces: Vec<ClusterId>,
    revision: u64,
    nodes: Vec<String>,
}

impl ClusterRecord {
    fn new(cluster: ClusterId, founding_id: Option<ClusterId>, view: Option<&ClusterView>) -> Self {
        let view = view.filter(|view| !view.replaces.is_empty());
        let members = view.iter().flat_map(|view| &view.members);
        Self {
            cluster,
            founding_id,
            replaces: view.map(|view| view.replaces.clone()).unwrap_or_default(),
            revision: view.map_or(0, |view| view.revision.get()),
            nodes: members.map(|member| member.address.clone()).collect(),
        }
    }

    /// Whether an operator has replaced the cached cluster with the cluster in `view`: by
    /// recovering or restoring the cached cluster, or by restoring the same backup again. In the
    /// second case the new cluster must issue higher tokens and must have taken over one of the
    /// machines. Otherwise both clusters may be alive, as when two operators recover at the same
    /// time.
    fn is_replaced_by(&self, view: &ClusterView) -> bool {
        view.replaces.contains(&self.cluster)
            || (view.replaces.iter().any(|id| self.replaces.contains(id))
                && view.revision.get() > self.revision
                && view.members.iter().any(|member| self.nodes.contains(&member.address)))
    }

    /// Serializes the record with one line for each field: its name, then its values.
    fn to_details_text(&self) -> String {
        let ids = |ids: &[ClusterId]| ids.iter().map(ToString::to_string).collect::<Vec<_>>();
        format!(
            "cluster {}\nfounding {}\nreplaces {}\nrevision {}\nnodes {}\n",
            self.cluster,
            ids(self.founding_id.as_slice()).join(" "),
            ids(&self.replaces).join(" "),
            self.revision,
            self.nodes.join(" "),
        )
    }

    fn parse(details: &str) -> Option<Self> {
        let values = |name: &'static str| {
            let line = details.lines().find_map(|line| line.strip_prefix(name));
            line.unwrap_or_default().split_whitespace()
        };
        Some(Self {
            cluster: values("cluster").find_map(parse_id)?,
            founding_id: values("founding").find_map(parse_id),
            replaces: values("replaces").filter_map(parse_id).collect(),
            revision: values("revision").next()?.parse().ok()?,
            nodes: values("nodes").map(str::to_owned).collect(),
        })
    }
}

fn parse_id(text: &str) -> Option<ClusterId> {
    u64::from_str_radix(text.trim(), 16).ok().map(ClusterId::new)
}

/// Where the record for one list of addresses is kept.
struct ClusterCache {
    /// The addresses, sorted and joined with commas.
    addresses: String,
    /// A file that contains only the cluster id, because older versions of Tenure read it too.
    file: Option<PathBuf>,
}

impl ClusterCache {
    fn for_endpoints(endpoints: &[Endpoint], directory: Option<&Path>) -> Option<Self> {
        let mut addresses = Vec::new();
        for endpoint in endpoints {
            match endpoint {
                Endpoint::Tcp(address) if !is_loopback(address) => {
                    addresses.push(address.to_lowercase());
                }
                _ => {}
            }
        }
        addresses.sort();
        addresses.dedup();
        let addresses = Some(addresses.join(",")).filter(|joined| !joined.is_empty())?;
        let is_plain = |c: &char| c.is_ascii_graphic() && *c != '/';
        let mut name: String = addresses.chars().filter(is_plain).take(MAX_NAME_LEN).collect();
        if cfg!(windows) {
            // Windows reserves these characters in file names.
            name = name.replace([':', '\\', '<', '>', '"', '|', '?', '*'], "_");
        }
        Some(Self { addresses, file: directory.map(|directory| directory.join(name)) })
    }

    /// The files take precedence: another process may have accepted a new cluster.
    fn load(&self) -> Option<ClusterRecord> {
        self.read().or_else(|| process_cache().get(&self.addresses).cloned())
    }

    fn read(&self) -> Option<ClusterRecord> {
        let file = self.file.as_ref()?;
        let cluster = parse_id(&fs::read_to_string(file).ok()?)?;
        let details = fs::read_to_string(details_file(file)).unwrap_or_default();
        // An older version of Tenure may have accepted another cluster since the details were
        // written.
        let record = ClusterRecord::parse(&details).filter(|record| record.cluster == cluster);
        Some(record.unwrap_or_else(|| ClusterRecord::new(cluster, None, None)))
    }

    fn save(self, record: ClusterRecord) {
        // A healthy job must not fail because its user cannot write to the cache directory.
        if let Some(file) = self.file.as_ref().filter(|_| self.read().as_ref() != Some(&record))
            && let Err(error) = write_atomically(&details_file(file), &record.to_details_text())
                .and_then(|()| write_atomically(file, &format!("{}\n", record.cluster)))
        {
            tracing::info!(file = %file.display(), %error, "cannot save the cluster id for later processes");
        }
        let mut records = process_cache();
        if records.insert(self.addresses, record).is_none() && records.len() > MAX_LISTS {
            records.pop_first();
        }
    }

    /// The error for a cluster with the remembered id, but without the remembered founding id.
    fn refounded_error(self, expected_id: ClusterId, actual_id: Option<ClusterId>) -> Error {
        let addresses = self.addresses;
        if let Some(actual_id) = actual_id {
            return Error::OtherCluster { at: addresses, known: expected_id, found: actual_id };
        }
        let hint =
            self.file.map(|file| format!("; to use a new cluster, remove {}", file.display()));
        let reason = format!(
            "no node at {addresses} reports the founding id {expected_id}: they are still catching up, or belong to \
             a new cluster with the same peers{}",
            hint.unwrap_or_default()
        );
        ClientError::Unavailable { why: reason }.into()
    }
}

fn details_file(file: &Path) -> PathBuf {
    let mut path = file.as_os_str().to_owned();
    path.push(".details");
    path.into()
}

fn process_cache() -> MutexGuard<'static, BTreeMap<String, ClusterRecord>> {
    static RECORDS: Mutex<BTreeMap<String, ClusterRecord>> = Mutex::new(BTreeMap::new());
    RECORDS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn write_atomically(file: &Path, text: &str) -> io::Result<()> {
    let temp_path = file.with_file_name(format!(".{:x}", system::random_incarnation()?.get()));
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    let result = fs::write(&temp_path, text).and_then(|()| fs::rename(&temp_path, file));
    result.inspect_err(|_| _ = fs::remove_file(&temp_path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache(addresses: &[&str], directory: &Path) -> Option<ClusterCache> {
        let endpoints: Vec<_> =
            addresses.iter().map(|address| Endpoint::Tcp((*address).to_owned())).collect();
        ClusterCache::for_endpoints(&endpoints, Some(directory))
    }

    fn record() -> ClusterRecord {
        ClusterRecord {
            cluster: ClusterId::new(7),
            founding_id: Some(ClusterId::new(8)),
            replaces: [5, 6].map(ClusterId::new).into(),
            revision: 9,
            nodes: ["a:1", "[::2]:1"].map(String::from).into(),
        }
    }

    #[test]
    fn cache_ignores_address_order_and_tolerates_unusable_files() {
        let dir = tempfile::tempdir().unwrap();
        let cache_for = |addresses: &[&str]| cache(addresses, dir.path()).unwrap();
        assert!(cache(&["localhost:1", "127.0.0.2:1", "[::1]:1"], dir.path()).is_none());
        cache_for(&["b:1", "A:1"]).save(record());
        assert_eq!(cache_for(&["a:1", "b:1", "a:1"]).read(), Some(record()));
        assert_eq!(cache_for(&["a:1"]).load(), None);

        let long = format!("{}:1", "n".repeat(300));
        cache_for(&[&long]).save(record());
        assert_eq!(cache_for(&[&long]).read(), Some(record()));

        fs::write(dir.path().join("c:1"), b"\xff").unwrap();
        assert_eq!(cache_for(&["c:1"]).load(), None);
        let unwritable = || cache(&["d:1"], &dir.path().join("c:1")).unwrap();
        unwritable().save(record());
        assert_eq!((unwritable().read(), unwritable().load()), (None, Some(record())));
    }

    #[test]
    fn cluster_id_file_stays_compatible_with_older_versions() {
        let dir = tempfile::tempdir().unwrap();
        let cache_for = || cache(&["e:1"], dir.path()).unwrap();
        cache_for().save(record());
        let file = dir.path().join("e:1");
        assert_eq!(fs::read_to_string(&file).unwrap(), "0000000000000007\n");
        fs::write(&file, "000000000000000a\n").unwrap();
        assert_eq!(cache_for().read(), Some(ClusterRecord::new(ClusterId::new(10), None, None)));
    }
}
