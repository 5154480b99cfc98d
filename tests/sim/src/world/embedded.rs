//! Candidates that use a node in their own process, as under `tenure run --peers`.

use std::collections::BTreeSet;

use super::World;
use crate::{event::Actor, faults::Kind, mutant::Mutant};

/// The node in a candidate's process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EmbeddedNode {
    index: usize,
    /// False for a client that has no other node, like those of the etcd port.
    can_leave: bool,
    is_lagging: bool,
}

impl World {
    /// Connects some candidates to the node on their host as if it were in their process.
    pub(super) fn embed_candidates(&mut self, core: &BTreeSet<Actor>) {
        for process in self.candidates().collect::<Vec<_>>() {
            let actor = Actor::Process(process);
            let runs = |actor| self.is_up(actor) && !self.is_paused(actor);
            let is_local = |node: &usize| self.nodes[*node].host == self.host(actor);
            let node = self.live_members().into_iter().find(is_local);
            let node = node.filter(|node| runs(actor) && runs(Actor::Node(*node)));
            let Some(index) = node.filter(|_| self.rng.percent(70)) else { continue };
            self.fault_counts.add(Kind::Embedded);
            let can_leave = (core.contains(&actor) || self.rng.percent(50))
                && !self.has_mutant(Mutant::StaysAtEmbeddedNode);
            self.connect_in_process(process, index);
            self.processes[process].link.embedded =
                Some(EmbeddedNode { index, can_leave, is_lagging: false });
            self.drive_process(process);
        }
    }

    /// A node wakes its in-process client when it starts or stops lagging.
    pub(super) fn wake_embedded_candidates(&mut self) {
        for process in self.candidates().collect::<Vec<_>>() {
            if let Some(node) = self.processes[process].link.embedded
                && let Some(replica) = &self.nodes[node.index].replica
                && node.can_leave
                && node.is_lagging != replica.sends_clients_away()
            {
                self.drive_process(process);
            }
        }
    }

    /// Tells a candidate's finder when its embedded node lags, and returns when that is over.
    pub(super) fn follow_embedded_node(&mut self, process: usize) {
        let link = &mut self.processes[process].link;
        let Some(node) = link.embedded.as_mut().filter(|node| node.can_leave) else { return };
        let Some(replica) = &self.nodes[node.index].replica else { return };
        let index = node.index;
        match (
            std::mem::replace(&mut node.is_lagging, replica.sends_clients_away()),
            node.is_lagging,
        ) {
            (false, true) => link.finder.leave_in_process_node(),
            (true, false) => self.connect_in_process(process, index),
            _ => {}
        }
    }
}
