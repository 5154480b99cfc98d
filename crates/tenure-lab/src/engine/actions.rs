//! Applies actions to the simulated world.

use super::{Event, NodeStatus, WRITE_LATENCY, World};
use crate::{Action, MS, NodeSelector, TimedAction, port::Machine};

/// Time from the start of a graceful shutdown until the node stops.
const SHUTDOWN_DELAY: u64 = 100 * MS;

impl Action {
    /// The action's target, if it is a single node.
    pub(super) const fn target(&self) -> Option<NodeSelector> {
        match self {
            Self::Kill(target)
            | Self::Start(target)
            | Self::Leave(target)
            | Self::Pause(target)
            | Self::Wake(target)
            | Self::Mute(target)
            | Self::Slow(target, _)
            | Self::Skew(target, _) => Some(*target),
            Self::Cut(_) | Self::Heal | Self::Lose(_) => None,
        }
    }
}

impl<M: Machine> World<M> {
    /// Resolves a selector to a node index. Returns `None` if it is out of range.
    fn resolve(&mut self, target: NodeSelector) -> Option<usize> {
        let node = match target {
            NodeSelector::Node(node) => node,
            NodeSelector::Leader => self.last_leader.unwrap_or(0),
            NodeSelector::Same => self.last_target,
        };
        (node < self.config.nodes).then(|| {
            self.last_target = node;
            node
        })
    }

    pub(super) fn apply_action(&mut self, index: usize) {
        let TimedAction { action, .. } = self.config.actions[index].clone();
        let mut label = self.config.actions[index].to_string();
        let node = action.target().and_then(|target| self.resolve(target));
        match (&action, node) {
            (Action::Kill(_), Some(node)) => self.stop(node),
            (Action::Start(_), Some(node)) => self.start(node),
            (Action::Leave(_), Some(node)) => self.leave(node),
            (Action::Pause(_), Some(node)) => self.pause(node),
            (Action::Wake(_), Some(node)) => self.wake(node),
            (Action::Mute(_), Some(node)) => self.network.mute(node),
            (Action::Slow(_, ms), Some(node)) => {
                self.network.add_latency(node, u64::from(*ms) * MS);
            }
            (Action::Skew(_, percent), Some(node)) => self.skew(node, *percent),
            (Action::Cut(target), _) => {
                let isolated: Vec<usize> =
                    target.iter().filter_map(|selector| self.resolve(*selector)).collect();
                self.network.partition(&isolated, self.config.nodes);
                let names: Vec<_> = isolated.iter().map(|node| (node + 1).to_string()).collect();
                label = format!("cut.{}", names.join("-"));
            }
            (Action::Heal, _) => self.network.heal(),
            (Action::Lose(percent), _) => self.network.set_loss(percent.saturating_mul(10)),
            // The target does not exist.
            (_, None) => return,
        }
        if let Some(node) = node {
            let name = (node + 1).to_string();
            label = label.replace("leader", &name).replace("same", &name);
        }
        let label = label.split('@').next().unwrap_or_default().to_owned();
        self.trace.actions.push((self.now / 1000, label));
    }

    fn leave(&mut self, node: usize) {
        if self.nodes[node].status != NodeStatus::Running {
            return;
        }
        self.step(node, M::leave);
        let incarnation = self.nodes[node].incarnation;
        self.schedule_after(SHUTDOWN_DELAY, Event::Stop { index: node, incarnation });
    }

    fn pause(&mut self, node: usize) {
        if self.nodes[node].status != NodeStatus::Running {
            return;
        }
        // The worst case: the node has just checked its lease, and is about to write.
        self.nodes[node].pending_write = self.next_write(node);
        self.nodes[node].status = NodeStatus::Paused;
        self.record_state(node);
    }

    fn wake(&mut self, node: usize) {
        if self.nodes[node].status != NodeStatus::Paused {
            return;
        }
        self.nodes[node].status = NodeStatus::Running;
        if let Some(mut write) = self.nodes[node].pending_write.take() {
            write.sent_at = self.now;
            self.schedule_after(WRITE_LATENCY, Event::WriteArrived(write));
        }
        // Only after that write does the node notice the time, and then process its inbox.
        self.nodes[node].timer_at = u64::MAX;
        self.step(node, M::wake);
        while let Some((from, message)) = self.nodes[node].inbox.pop_front() {
            self.step(node, |machine, ctx| machine.receive(from, message, ctx));
        }
        self.record_state(node);
    }

    fn skew(&mut self, node: usize, percent: u32) {
        let ppm = (i64::from(percent.clamp(10, 1000)) - 100) * 10_000;
        self.nodes[node].clock.set_rate(self.now, ppm);
        // The node's timers are in local time, so they are now due at a different true time.
        self.nodes[node].timer_at = u64::MAX;
        if self.nodes[node].status == NodeStatus::Running {
            self.step(node, M::wake);
        }
    }
}
