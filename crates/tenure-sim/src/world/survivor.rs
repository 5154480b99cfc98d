//! All nodes but one are gone for good, and a new quorum begins with what that one remembers: what
//! `tenure cluster recover` does, step for step.

use tenure_core::ledger::{Member, Role as Vote};
use tenure_replica::Remains;

use super::{MS, World, heal::Ending};
use crate::invariants::Violation;

impl World {
    /// Faults for a while; then one node of any knowledge is left, and everybody must be served
    /// again.
    pub(crate) fn outlive(&mut self) -> Result<Ending, Violation> {
        let end = self.now + self.setup.storm;
        self.run_until(end)?;
        let survivors: Vec<usize> =
            (0..self.nodes.len()).filter(|at| self.remains(*at).is_some()).collect();
        let survivor = survivors[self.chance.index(survivors.len())];
        for at in 0..self.nodes.len() {
            let power = self.chance.percent(50);
            self.node_dies(at, power);
            self.nodes[at].retired = true;
        }
        // Nor is anything done with what they answered: a node that was to join them is not set up.
        if let Some(operator) = self.operator() {
            self.process_dies(operator, false);
        }
        self.trace.line(self.now, || format!("n{} is all that is left", survivor + 1));
        // Nobody may believe in a lease any more.
        self.run_until(self.now + self.setup.ttl_ns() * 5 / 4)?;
        self.begin_anew(survivor);
        // A running client stays with the cluster that it knows, so all are restarted.
        (0..self.processes.len()).for_each(|at| self.process_dies(at, false));
        self.calm_down();
        let ending = self.recover()?;
        self.stay_so()?;
        self.last_look();
        self.law.broken().map_or(Ok(ending), Err)
    }

    /// What a node remembers, if it can be the first of a new cluster.
    fn remains(&self, at: usize) -> Option<Remains> {
        let node = &self.nodes[at];
        let remains = Remains::read(node.disk.durable.clone()).ok()?;
        let is_member = remains.ledger().members().get(node.id).is_some();
        (is_member && !node.retired).then_some(remains)
    }

    fn begin_anew(&mut self, at: usize) {
        self.nodes[at].retired = false;
        let Some(remains) = self.remains(at) else { return };
        let (id, wall) = (self.nodes[at].id, self.node_wall(at));
        let Some(member) = remains.ledger().members().get(id).cloned() else { return };
        let above = remains.beyond_all(wall);
        self.trace.line(self.now, || format!("n{} begins anew, above {above}", at + 1));
        let member = Member { role: Vote::Voter, retiring: false, ..member };
        let state = remains.begin_anew(id, member, above, wall);
        let node = &mut self.nodes[at];
        node.disk.durable.apply(state);
        node.members = None;
        self.law.begin_anew(above);
        self.now += MS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{faults::Faults, world::Setup};
    use tenure_world::Chance;

    /// Regression: the new cluster refused a node that was set up for the lost one, as if removed.
    #[test]
    fn no_node_is_set_up_for_a_cluster_that_is_lost() {
        let (chance, setup) = (Chance::new(1), Setup::plain(3, 3));
        let mut world = World::build(chance, setup, Faults::none(), None, false);
        world.recover().expect("everybody is served");
        let operator = world.operator().expect("there is one");
        // The operator reads the answer when the other nodes are gone.
        world.processes[operator].paused_until = u64::MAX;
        world.add_member();
        world.run_until(world.now + 500 * MS).expect("nothing is wrong");
        assert!(!world.processes[operator].inbox.is_empty());
        world.outlive().expect("the survivor serves everybody");
        assert_eq!(world.nodes.len(), 3);
    }
}
