//! A failover of the store that loses its last seconds, and what each scheduler knows of them.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{ElectionName, WallTime, job::scheduler::JobView};

use super::{FAULTS_END, Simulation, TTL};

/// A job and one of its ticks.
pub(super) type Tick = (ElectionName, WallTime);

/// The ticks whose last permitted attempt one scheduler has seen. It must not run them again.
#[derive(Default)]
pub(super) struct Knowledge {
    pub(super) exhausted: BTreeSet<Tick>,
    /// The same for responses that have not arrived, by the id of their read.
    pub(super) in_flight: BTreeMap<u64, Tick>,
}

impl Simulation<'_> {
    /// Now and then, stops the replication to a standby, and promotes it some seconds later.
    pub(super) fn lose_writes(&mut self) {
        if !self.loses_writes || self.now >= FAULTS_END || !self.rng.permille(10) {
            return;
        }
        let Some(standby) = self.standby.take() else {
            self.standby = Some(self.store.values().map(|it| it.view.clone()).collect());
            self.rules.on_replication_stopped();
            return;
        };
        self.trace.line(self.now, || "crontab: the store loses writes".into());
        for (election, view) in self.store.values_mut().zip(standby) {
            (election.view, election.expires_at) = (view, self.now + TTL);
        }
        self.rules.on_lost_writes();
    }

    /// Whether this view includes the tick's last permitted attempt.
    pub(super) fn shows_final_attempt(&mut self, view: &JobView, (name, tick): &Tick) -> bool {
        let last_run = view.job.as_ref().and_then(|job| job.last_run());
        last_run.is_some_and(|run| self.rules.tick(name, *tick).final_attempt == Some(run.token))
    }
}
