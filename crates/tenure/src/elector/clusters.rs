//! Which cluster was found at some addresses before.
//!
//! A node that has lost its disk may be made a cluster of its own, at the address that it had. Whoever began to
//! contend there would lead beside the leaders of the old cluster. A connected elector stays with its cluster;
//! this module does the same for the next elector, and with a directory for the next process.
//!
//! Addresses that only this machine reaches are not remembered: clusters to try things with come and go there,
//! and a lost disk takes the memory along.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use tenure_core::ClusterId;
use tenure_quorum::client::{Endpoint, is_loopback};

use super::{Elector, ElectorBuilder};
use crate::{Error, system};

/// Lists of addresses that a process remembers.
const MOST: usize = 1024;
/// Letters of such a list that name its file.
const NAME: usize = 200;

impl ElectorBuilder {
    /// Connects with the cluster that was at these endpoints before, or with one that is meant to take its place.
    pub(super) async fn reach_the_same(self, endpoints: Vec<Endpoint>) -> Result<Elector, Error> {
        let memory = Memory::of(&endpoints, self.clusters.as_deref()).filter(|_| !self.only_looks);
        let elector = self.clone().reach_any(endpoints.clone()).await?;
        let (Some(memory), Some(client)) = (memory, elector.client()) else { return Ok(elector) };
        let found = match client.connected() {
            Some(node) => node.cluster,
            None => client.cluster().await?.cluster,
        };
        let before = memory.recall();
        let other = before.filter(|before| *before != found && self.cluster.is_none());
        if let Some(known) = other
            // After `tenure cluster recover` or `restore`.
            && !client.cluster().await?.replaces.contains(&known)
        {
            elector.close();
            // A stray node may only have answered first.
            let again = self.cluster(known).reach_any(endpoints).await;
            return again.map_err(|_| Error::OtherCluster { at: memory.addresses, known, found });
        }
        memory.keep(found);
        Ok(elector)
    }
}

/// What is known about one list of addresses.
struct Memory {
    /// The addresses as one text, which does not depend on the order in which they were given.
    addresses: String,
    file: Option<PathBuf>,
}

impl Memory {
    fn of(endpoints: &[Endpoint], directory: Option<&Path>) -> Option<Self> {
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
        let addresses = Some(addresses.join(",")).filter(|all| !all.is_empty())?;
        let is_plain = |it: &char| it.is_ascii_graphic() && *it != '/';
        let name: String = addresses.chars().filter(is_plain).take(NAME).collect();
        Some(Self { addresses, file: directory.map(|directory| directory.join(name)) })
    }

    /// The file counts first: another process may have been told of a new cluster.
    fn recall(&self) -> Option<ClusterId> {
        self.written().or_else(|| of_this_process().get(&self.addresses).copied())
    }

    fn written(&self) -> Option<ClusterId> {
        let text = fs::read_to_string(self.file.as_ref()?).ok()?;
        u64::from_str_radix(text.trim(), 16).ok().map(ClusterId::new)
    }

    fn keep(self, cluster: ClusterId) {
        // No healthy job stops because its user has no place to write to.
        if let Some(file) = self.file.as_ref().filter(|_| self.written() != Some(cluster))
            && let Err(error) = replace(file, &format!("{cluster}\n"))
        {
            tracing::info!(file = %file.display(), %error, "the next process will not know this cluster");
        }
        let mut all = of_this_process();
        if all.insert(self.addresses, cluster).is_none() && all.len() > MOST {
            all.pop_first();
        }
    }
}

fn of_this_process() -> MutexGuard<'static, BTreeMap<String, ClusterId>> {
    static FOUND: Mutex<BTreeMap<String, ClusterId>> = Mutex::new(BTreeMap::new());
    FOUND.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Other processes read the old text or the new one, and never a part.
fn replace(file: &Path, text: &str) -> io::Result<()> {
    let draft = file.with_file_name(format!(".{:x}", system::draw_incarnation()?.get()));
    file.parent().map_or(Ok(()), fs::create_dir_all)?;
    let replaced = fs::write(&draft, text).and_then(|()| fs::rename(&draft, file));
    replaced.inspect_err(|_| _ = fs::remove_file(&draft))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(addresses: &[&str], directory: &Path) -> Option<Memory> {
        let endpoints: Vec<_> =
            addresses.iter().map(|it| Endpoint::Tcp((*it).to_owned())).collect();
        Memory::of(&endpoints, Some(directory))
    }

    #[test]
    fn addresses_are_known_in_any_order_and_a_file_that_cannot_be_used_stops_nobody() {
        let (dir, cluster) = (tempfile::tempdir().unwrap(), ClusterId::new(7));
        let of = |addresses: &[&str]| memory(addresses, dir.path()).unwrap();
        assert!(memory(&["localhost:1", "127.0.0.2:1", "[::1]:1"], dir.path()).is_none());
        of(&["b:1", "A:1"]).keep(cluster);
        assert_eq!(of(&["a:1", "b:1", "a:1"]).written(), Some(cluster));
        assert_eq!(of(&["a:1"]).recall(), None);

        let long = format!("{}:1", "n".repeat(300));
        of(&[&long]).keep(cluster);
        assert_eq!(of(&[&long]).written(), Some(cluster));

        fs::write(dir.path().join("c:1"), b"\xff").unwrap();
        assert_eq!(of(&["c:1"]).recall(), None);
        let nowhere = || memory(&["d:1"], &dir.path().join("c:1")).unwrap();
        nowhere().keep(cluster);
        assert_eq!((nowhere().written(), nowhere().recall()), (None, Some(cluster)));
    }
}
