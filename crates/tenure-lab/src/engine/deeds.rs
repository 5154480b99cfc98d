//! What is done to the nodes.

use super::{Event, Life, TO_RESOURCE, World};
use crate::{Deed, MS, Timed, Whom, port::Machine};

/// A node that says farewell ends after this long.
const FAREWELL: u64 = 100 * MS;

impl Deed {
    /// The node that it is done to, when that is one.
    pub(super) const fn whom(&self) -> Option<Whom> {
        match self {
            Self::Kill(whom)
            | Self::Start(whom)
            | Self::Leave(whom)
            | Self::Pause(whom)
            | Self::Wake(whom)
            | Self::Mute(whom)
            | Self::Slow(whom, _)
            | Self::Skew(whom, _) => Some(*whom),
            Self::Cut(_) | Self::Heal | Self::Lose(_) => None,
        }
    }
}

impl<M: Machine> World<M> {
    /// Which node is meant; none when that is not there.
    fn resolve(&mut self, whom: Whom) -> Option<usize> {
        let at = match whom {
            Whom::Node(at) => at,
            Whom::Leader => self.last_leader.unwrap_or(0),
            Whom::Same => self.same,
        };
        (at < self.setup.nodes).then(|| {
            self.same = at;
            at
        })
    }

    pub(super) fn carry_out(&mut self, index: usize) {
        let Timed { deed, .. } = self.setup.deeds[index].clone();
        let mut said = self.setup.deeds[index].to_string();
        let at = deed.whom().and_then(|whom| self.resolve(whom));
        match (&deed, at) {
            (Deed::Kill(_), Some(at)) => self.end(at),
            (Deed::Start(_), Some(at)) => self.start(at),
            (Deed::Leave(_), Some(at)) => self.leave(at),
            (Deed::Pause(_), Some(at)) => self.pause(at),
            (Deed::Wake(_), Some(at)) => self.wake(at),
            (Deed::Mute(_), Some(at)) => self.network.mute(at),
            (Deed::Slow(_, ms), Some(at)) => self.network.slow(at, u64::from(*ms) * MS),
            (Deed::Skew(_, percent), Some(at)) => self.skew(at, *percent),
            (Deed::Cut(whom), _) => {
                let away: Vec<usize> = whom.iter().filter_map(|it| self.resolve(*it)).collect();
                self.network.cut(&away, self.setup.nodes);
                let names: Vec<_> = away.iter().map(|at| (at + 1).to_string()).collect();
                said = format!("cut.{}", names.join("-"));
            }
            (Deed::Heal, _) => self.network.heal(),
            (Deed::Lose(percent), _) => self.network.lose(percent.saturating_mul(10)),
            // A node that is not there.
            (_, None) => return,
        }
        if let Some(at) = at {
            let name = (at + 1).to_string();
            said = said.replace("leader", &name).replace("same", &name);
        }
        let said = said.split('@').next().unwrap_or_default().to_owned();
        self.story.deeds.push((self.now / 1000, said));
    }

    fn leave(&mut self, at: usize) {
        if self.nodes[at].life != Life::Runs {
            return;
        }
        self.with(at, M::leave);
        let life = self.nodes[at].lives;
        self.after(FAREWELL, Event::Ends { at, life });
    }

    fn pause(&mut self, at: usize) {
        if self.nodes[at].life != Life::Runs {
            return;
        }
        // The node has just looked at its clock, and is about to write.
        self.nodes[at].in_hand = self.next_write(at);
        self.nodes[at].life = Life::Paused;
        self.show(at);
    }

    fn wake(&mut self, at: usize) {
        if self.nodes[at].life != Life::Paused {
            return;
        }
        self.nodes[at].life = Life::Runs;
        if let Some(mut written) = self.nodes[at].in_hand.take() {
            written.left = self.now;
            self.after(TO_RESOURCE, Event::Written(written));
        }
        // Then it sees how late it is, and after that what has come meanwhile.
        self.nodes[at].wakes_at = u64::MAX;
        self.with(at, M::wake);
        while let Some((from, message)) = self.nodes[at].inbox.pop_front() {
            self.with(at, |machine, hands| machine.receive(from, message, hands));
        }
        self.show(at);
    }

    fn skew(&mut self, at: usize, percent: u32) {
        let ppm = (i64::from(percent.clamp(10, 1000)) - 100) * 10_000;
        self.nodes[at].clock.set_rate(self.now, ppm);
        // What the node planned for a time by its own clock is now due at another true time.
        self.nodes[at].wakes_at = u64::MAX;
        if self.nodes[at].life == Life::Runs {
            self.with(at, M::wake);
        }
    }
}
