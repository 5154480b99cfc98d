//! In some runs, leases change their TTL while they are held.
//!
//! The changes use their own RNG stream, so that other runs are unaffected. No TTL exceeds the
//! run's initial one, because the recovery bounds depend on it.

use core::time::Duration;
use tenure_core::{
    RequestId, SessionId,
    ledger::{Command, Outcome},
    timing::{Ttl, adaptive::TtlRange},
};
use tenure_replica::WriteRequest;
use tenure_world::Rng;

use super::World;
use crate::{
    event::{AppAction, Event},
    faults::Kind,
    mutant::Mutant,
};

/// Separates this RNG stream from the others of the same seed.
const RNG_STREAM: u64 = 0x7e71_3e00_0000_0000;
/// Percentage of runs in which TTLs change.
const RUN_PERCENT: u32 = 40;
/// First request number for requests that a mutant injects.
const MUTANT_REQUEST_BASE: u64 = 1 << 40;

/// Counts the TTL changes that a mutant sent early, so that later ones can be renumbered.
#[derive(Debug, Default)]
pub(crate) struct EarlyTtlChanges {
    injected_count: u32,
    last_number: u32,
}

impl EarlyTtlChanges {
    /// Renumbers the contender's own TTL changes to follow the injected ones.
    pub(crate) fn renumber(&mut self, command: Command) -> Command {
        match command {
            Command::Retime { session, ttl, number } => {
                self.last_number = number + self.injected_count;
                Command::Retime { session, ttl, number: self.last_number }
            }
            Command::OpenSession { .. } => {
                *self = Self::default();
                command
            }
            _ => command,
        }
    }
}

impl World {
    pub(crate) fn init_ttl_changes(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        if rng.percent(RUN_PERCENT) {
            self.ttl_rng = Some(rng);
            self.schedule(self.setup.ttl_ns(), Event::ChangeTtl);
        }
    }

    /// Resets every process to the run's initial TTL.
    pub(crate) fn stop_ttl_changes(&mut self) {
        if self.ttl_rng.take().is_some() {
            for index in 0..self.processes.len() {
                self.schedule_action(index, 0, AppAction::SetTtl(self.setup.ttl.into()));
            }
        }
    }

    pub(crate) fn change_random_ttl(&mut self) {
        let Some(rng) = &mut self.ttl_rng else { return };
        let max_ms = u64::from(self.setup.ttl);
        let fraction = |divisor: u64| Ttl::try_from((max_ms / divisor).max(30)).expect("in range");
        let longer_ttl = fraction(rng.pick(&[1, 1, 2]));
        let shorter_ttl = fraction(rng.pick(&[1, 2, 3, 4]));
        let range = if rng.percent(30) {
            TtlRange::new(shorter_ttl.min(longer_ttl), longer_ttl).expect("in order")
        } else {
            TtlRange::from(shorter_ttl)
        };
        let index = rng.index(self.setup.candidates);
        let delay = rng.below(self.setup.ttl_ns() * 3 / 2);
        self.schedule_action(index, 0, AppAction::SetTtl(range));
        self.schedule(delay, Event::ChangeTtl);
    }

    pub(crate) fn set_ttl(&mut self, index: usize, range: TtlRange) {
        self.fault_counts.add(Kind::TtlChanged);
        self.processes[index].contender.set_ttl(range);
        let contender = &self.processes[index].contender;
        if let Some((session, _)) = contender.validity()
            && range.max_ttl() < contender.ttl()
            && self.has_mutant(Mutant::ShortenedAtQuorumFirst)
        {
            self.shorten_early(index, session, range.max_ttl());
        }
    }

    /// Mutant: shortens the lease at the quorum while the longer one is still valid locally.
    fn shorten_early(&mut self, index: usize, session: SessionId, ttl: Ttl) {
        let process = &mut self.processes[index];
        process.early_ttl_changes.injected_count += 1;
        process.early_ttl_changes.last_number += 1;
        process.requests += 1;
        let number = process.early_ttl_changes.last_number;
        let request =
            RequestId { process: session.process, number: MUTANT_REQUEST_BASE + process.requests };
        let command = Command::Retime { session, ttl, number };
        self.submit_write(index, request, WriteRequest::Command(command), Duration::ZERO);
    }

    /// Mutant: relies on a longer lease immediately. Returns how long to delay the request to the
    /// quorum.
    pub(crate) fn lengthen_early(
        &mut self,
        index: usize,
        request: RequestId,
        command: &Command,
    ) -> Duration {
        let Command::Retime { ttl, .. } = command else { return Duration::ZERO };
        let is_longer = *ttl > self.processes[index].contender.ttl();
        if !is_longer || !self.has_mutant(Mutant::LengthenedAtHolderFirst) {
            return Duration::ZERO;
        }
        let now = self.moment(index);
        self.processes[index].contender.on_response(request, &Outcome::Done, now);
        2 * self.setup.ttl.get()
    }
}
