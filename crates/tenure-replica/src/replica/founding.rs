//! A cluster is founded only by nodes that are all new.
//!
//! A node that lost its disk looks like a new one. If most founders did, they would found the
//! cluster once more under the same id, and give the same tokens again. So a founder decides
//! nothing before all the others have said that they are new as well, or one of them says that the
//! cluster was founded, and that this node was there. It writes down first which founders were
//! there: when it starts again, it need not ask.
//!
//! A founder without others has nobody to ask. If it was a node of a cluster and lost its disk, the other
//! nodes call it all the time; so it listens for a while first.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_core::{Moment, NodeId};

use super::{Now, Output, Replica};

/// What a founder says of the beginning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Founder {
    /// The founder is new.
    New {
        /// The founder's data directory.
        directory: u64,
    },
    /// To a node that says it is new: the cluster was founded.
    Founded {
        /// The founders' data directories at that time.
        directories: BTreeMap<NodeId, u64>,
    },
}

/// What a founder knows of the others.
#[derive(Debug, Default)]
pub(super) struct Founders {
    /// Set until the cluster is founded: the others, and the directories of those that are new.
    awaited: Option<BTreeMap<NodeId, Option<u64>>>,
    /// When one that has no others may begin.
    alone_at: Option<Moment>,
    /// The founders that were there.
    directories: BTreeMap<NodeId, u64>,
    /// Nodes that say they are new though the cluster was founded.
    late: BTreeMap<NodeId, u64>,
}

impl Founders {
    /// For founders that have found each other before, or are not to be asked.
    pub(super) fn known(directories: BTreeMap<NodeId, u64>) -> Self {
        Self { directories, ..Self::default() }
    }

    /// Without others, nothing is decided before `alone_at`, if that is given.
    pub(super) fn to_be_asked(
        others: impl Iterator<Item = NodeId>,
        alone_at: Option<Moment>,
    ) -> Self {
        let awaited: BTreeMap<_, _> = others.map(|id| (id, None)).collect();
        let alone_at = alone_at.filter(|_| awaited.is_empty());
        let awaited = Some(awaited).filter(|it| !it.is_empty() || alone_at.is_some());
        Self { awaited, alone_at, ..Self::default() }
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.alone_at
    }

    /// Whether nothing may be decided yet.
    pub(super) fn are_awaited(&self) -> bool {
        self.awaited.is_some()
    }

    /// The founders that have not said yet that they are new.
    pub(super) fn silent(&self) -> impl Iterator<Item = NodeId> {
        let awaited = self.awaited.iter().flatten();
        awaited.filter(|(_, directory)| directory.is_none()).map(|(id, _)| *id)
    }
}

impl Replica {
    /// What goes with a frame to this node.
    pub(super) fn word_of_founder(&self, to: NodeId) -> Option<Founder> {
        let directory = self.config.directory;
        if self.founders.are_awaited() {
            return Some(Founder::New { directory });
        }
        let offered = *self.founders.late.get(&to)?;
        let mut directories = self.founders.directories.clone();
        if directories.is_empty() {
            // An earlier program founded the cluster. The log knows which nodes were heard since.
            let members = self.ledger.members().iter();
            directories = members.filter_map(|(id, it)| Some((id, it.directory?))).collect();
        }
        directories.entry(to).or_insert(offered);
        Some(Founder::Founded { directories })
    }

    pub(super) fn on_founder(&mut self, from: NodeId, word: Option<Founder>, now: Now) {
        let own = (self.config.id, self.config.directory);
        let Some(awaited) = &mut self.founders.awaited else {
            if let Some(Founder::New { directory }) = word {
                self.founders.late.insert(from, directory);
                self.ledger.members().keep_known(&mut self.founders.late);
            } else {
                self.founders.late.remove(&from);
            }
            return;
        };
        let directories = match word {
            Some(Founder::New { directory }) => {
                if let Some(known) = awaited.get_mut(&from) {
                    *known = Some(directory);
                }
                let others = awaited.iter().map(|(id, directory)| Some((*id, (*directory)?)));
                others.chain([Some(own)]).collect()
            }
            Some(Founder::Founded { directories }) => {
                if directories.get(&own.0) != Some(&own.1) {
                    return self.stop_forgetful();
                }
                Some(directories)
            }
            None => None,
        };
        if let Some(directories) = directories {
            self.begin_founded(directories, now);
        }
    }

    fn begin_founded(&mut self, directories: BTreeMap<NodeId, u64>, now: Now) {
        self.founders = Founders::known(directories.clone());
        self.outputs.push_back(Output::Founded(directories));
        // The replica's ticks begin now.
        self.next_tick = now.moment + self.tick();
    }

    /// Begins a cluster of one, when nobody has called for long enough.
    pub(super) fn begin_alone(&mut self, now: Now) {
        if self.founders.alone_at.is_some_and(|at| at <= now.moment) {
            self.begin_founded(BTreeMap::from([(self.config.id, self.config.directory)]), now);
            self.consensus.campaign();
        }
    }

    fn stop_forgetful(&mut self) {
        let id = self.config.id;
        let member = self.ledger.members().get(id);
        let name = member.map_or_else(|| id.to_string(), |it| it.name.to_string());
        let why = format!(
            "{name} was there with another data directory when this cluster was founded. What it has \
             promised is lost, so it must not vote under its old id: start it with an empty data \
             directory and `tenure node --join`. If most nodes have lost theirs, begin with `tenure cluster recover` on one that has not"
        );
        self.outputs.push_back(Output::Stop { why, outside: true });
    }
}
