//! The elections that can be run, by name.

pub(crate) mod bully;
pub(crate) mod ephemeral;
pub(crate) mod lease;
pub(crate) mod raft;
pub(crate) mod ring;
mod service;
mod voter;

use std::{fmt, str::FromStr, sync::Arc};

use tenure_world::Chance;

use crate::{Setup, Story, engine::World};

/// Which election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    /// The highest number that answers.
    Bully,
    /// The highest number around a ring.
    Ring,
    /// The lowest ephemeral node.
    Ephemeral,
    /// The votes of a majority.
    Raft,
    /// The votes of a majority, with heartbeats that follow what is measured.
    Adaptive,
    /// A lease from a quorum.
    Lease,
    /// A lease from a quorum, and a resource that checks the token.
    Fence,
}

impl Way {
    /// All of them.
    pub const ALL: [Self; 7] = [
        Self::Bully,
        Self::Ring,
        Self::Ephemeral,
        Self::Raft,
        Self::Adaptive,
        Self::Lease,
        Self::Fence,
    ];

    /// The way's name in a command and in a link.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Bully => "bully",
            Self::Ring => "ring",
            Self::Ephemeral => "ephemeral",
            Self::Raft => "raft",
            Self::Adaptive => "adaptive",
            Self::Lease => "lease",
            Self::Fence => "fence",
        }
    }

    /// The way's title, for people.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Bully => "Bully",
            Self::Ring => "Ring",
            Self::Ephemeral => "Lowest ephemeral node",
            Self::Raft => "Raft's election",
            Self::Adaptive => "Raft, adaptive",
            Self::Lease => "Lease",
            Self::Fence => "Lease and fence",
        }
    }

    /// How it finds a leader, in a sentence.
    #[must_use]
    pub const fn idea(self) -> &'static str {
        match self {
            Self::Bully => "Of all nodes that answer, the one with the highest number leads.",
            Self::Ring => {
                "Numbers go round from neighbour to neighbour. The highest comes back to its owner, \
                 which leads."
            }
            Self::Ephemeral => {
                "A service that never fails here gives each node a number. The lowest leads, for as \
                 long as its node is heard."
            }
            Self::Raft => "A node leads when more than half of all vote for it.",
            Self::Adaptive => {
                "Raft's election. How often the leader is heard, and for how long the others put up with \
                 its silence, follows what they measure."
            }
            Self::Lease => {
                "A majority of up to five nodes grants a lease: until it ends, nobody else leads."
            }
            Self::Fence => {
                "A majority of up to five nodes grants a lease, with a token that only goes up. The \
                 file refuses lower ones."
            }
        }
    }

    /// The way's authors, and where they described it.
    #[must_use]
    pub const fn source(self) -> &'static str {
        match self {
            Self::Bully => "H. Garcia-Molina, IEEE Transactions on Computers, 1982",
            Self::Ring => "E. Chang, R. Roberts, Communications of the ACM, 1979",
            Self::Ephemeral => "ZooKeeper Recipes and Solutions: Leader Election",
            Self::Raft => "D. Ongaro, J. Ousterhout, USENIX ATC, 2014; the replica of Tenure",
            Self::Adaptive => "Dynatune, arXiv 2507.15154, 2025; the replica of Tenure",
            Self::Lease => "C. Gray, D. Cheriton, SOSP, 1989; the candidate of Tenure",
            Self::Fence => "M. Burrows (Chubby), OSDI, 2006; the candidate of Tenure",
        }
    }

    /// Nodes that it can be run with here. Every voter of Raft speaks with every other one twenty
    /// times a second: where there are more nodes, the others do not vote but hold leases.
    #[must_use]
    pub const fn most_nodes(self) -> usize {
        match self {
            Self::Raft | Self::Adaptive => 50,
            _ => 1000,
        }
    }
}

impl fmt::Display for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Way {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|way| way.name() == name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("{name:?} is none of {names}")
        })
    }
}

/// A ring of more nodes than this is shuffled: in the order of their numbers an election would cost
/// as little as it ever can.
const SHOWN_IN_ORDER: usize = 12;

/// Runs an election. The same setup gives the same story.
#[must_use]
pub fn run(way: Way, setup: Setup) -> Story {
    let (nodes, seed) = (setup.nodes, setup.seed);
    match way {
        Way::Bully => {
            let machines = (0..nodes).map(|at| bully::Bully::new(at, nodes));
            World::new(setup, false, machines.collect()).run()
        }
        Way::Ring => {
            let order = Arc::new(ring_order(nodes, seed));
            let machines = (0..nodes).map(|at| ring::Ring::new(at, Arc::clone(&order)));
            World::new(setup, false, machines.collect()).run()
        }
        Way::Ephemeral => {
            let machines = (0..=nodes).map(|at| ephemeral::Ephemeral::new(at, nodes));
            World::new(setup, false, machines.collect()).run()
        }
        Way::Raft => {
            let machines = (0..nodes).map(|at| raft::Raft::new(at, nodes, seed));
            World::new(setup, false, machines.collect()).run()
        }
        Way::Adaptive => {
            let machines = (0..nodes).map(|at| raft::Raft::adaptive(at, nodes, seed));
            World::new(setup, false, machines.collect()).run()
        }
        Way::Lease | Way::Fence => {
            let machines = (0..nodes).map(|at| lease::Lease::new(at, nodes, seed));
            World::new(setup, way == Way::Fence, machines.collect()).run()
        }
    }
}

/// The nodes in the order of the ring, and where each of them is.
fn ring_order(nodes: usize, seed: u64) -> (Vec<usize>, Vec<usize>) {
    let mut order: Vec<usize> = (0..nodes).collect();
    if nodes > SHOWN_IN_ORDER {
        let mut chance = Chance::new(seed ^ 0x7269_6e67);
        for last in (1..nodes).rev() {
            order.swap(last, usize::try_from(chance.below(last as u64 + 1)).unwrap_or(0));
        }
    }
    let mut places = vec![0; nodes];
    for (place, node) in order.iter().enumerate() {
        places[*node] = place;
    }
    (order, places)
}
