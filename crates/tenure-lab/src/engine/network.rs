//! What lies between the nodes: how long a message takes, and whether it arrives.

use std::collections::{BTreeMap, BTreeSet};

use tenure_world::{Chance, mixed};

use crate::MS;

/// A connection sends again after this long what the network has lost.
const SENT_AGAIN: u64 = 200 * MS;
/// To a node itself.
const INSIDE: u64 = MS / 50;

#[derive(Debug)]
pub(super) struct Network {
    seed: u64,
    /// Nodes with another number do not reach each other.
    sides: Vec<u8>,
    mute: BTreeSet<usize>,
    slow: Vec<u64>,
    lost: u32,
    /// When the last message of a link arrives: nothing on a link overtakes. Kept only once that is
    /// possible, because the links of a thousand nodes are a million.
    last: Option<BTreeMap<(usize, usize), u64>>,
}

impl Network {
    pub(super) fn new(seed: u64, nodes: usize) -> Self {
        Self {
            seed,
            sides: vec![0; nodes],
            mute: BTreeSet::new(),
            slow: vec![0; nodes],
            lost: 0,
            last: None,
        }
    }

    /// From one node to another when nothing is wrong: 1 to 5 ms, and always the same on one link.
    pub(super) fn usual(&self, from: usize, to: usize) -> u64 {
        if from == to {
            return INSIDE;
        }
        let pair = (from.min(to) as u64) << 32 | from.max(to) as u64;
        MS + mixed(self.seed.wrapping_mul(31) ^ mixed(pair)) % (4 * MS)
    }

    /// When a message arrives that leaves now; none when it never does.
    pub(super) fn arrival(
        &mut self,
        (from, to): (usize, usize),
        now: u64,
        connected: bool,
        chance: &mut Chance,
    ) -> Option<u64> {
        if from == to {
            return Some(now + INSIDE);
        }
        if self.sides[from] != self.sides[to] || self.mute.contains(&from) {
            return None;
        }
        let mut at = now + self.usual(from, to) + self.slow[from] + self.slow[to];
        while chance.permille(self.lost) {
            if !connected {
                return None;
            }
            at += SENT_AGAIN;
        }
        if let Some(last) = &mut self.last {
            let last = last.entry((from, to)).or_default();
            at = at.max(*last + 1);
            *last = at;
        }
        Some(at)
    }

    /// Cuts `away` off. Machines that serve all (`nodes` and above) stay with the larger side.
    pub(super) fn cut(&mut self, away: &[usize], nodes: usize) {
        let others = u8::from(away.len() * 2 > nodes);
        self.sides.fill(others);
        self.sides[..nodes].fill(0);
        for at in away {
            self.sides[*at] = 1;
        }
    }

    pub(super) fn mute(&mut self, at: usize) {
        self.mute.insert(at);
    }

    pub(super) fn slow(&mut self, at: usize, by: u64) {
        self.slow[at] = by;
        self.last.get_or_insert_default();
    }

    pub(super) fn lose(&mut self, permille: u32) {
        // All of them would be sent again for ever.
        self.lost = permille.min(900);
        self.last.get_or_insert_default();
    }

    pub(super) fn heal(&mut self) {
        self.sides.fill(0);
        self.mute.clear();
        self.slow.fill(0);
        self.lost = 0;
    }
}
