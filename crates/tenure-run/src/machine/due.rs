//! What the time asks for.

use std::time::Duration;

use tenure_core::Moment;

use super::{Cause, Effect, Machine, Phase};

/// A hard kill is repeated this soon: a fork may have slipped through the last one. What still
/// lives then belongs to another user, or waits for a disk: it is tried again more and more slowly.
const KILL_AGAIN: Duration = Duration::from_millis(10);
/// And at least this often.
const KILL_SLOWLY: Duration = Duration::from_secs(1);

impl Machine {
    /// When [`Input::Tick`] must come at the latest.
    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let risk = self.deadline.filter(|_| self.leads() && self.phase != Phase::Renewing);
        let risk = risk.map(|at| self.rules.budget.soft_at(at));
        let own = match self.phase {
            Phase::Promoting { until }
            | Phase::Delaying { until }
            | Phase::Resting { until }
            | Phase::BackingOff { until } => Some(until),
            Phase::Running => self.time_limit(),
            Phase::Preparing | Phase::Contending => self.rules.wait.map(|wait| self.began + wait),
            Phase::Stopping { .. } | Phase::Demoting { .. } => Some(self.kill_due()),
            _ => None,
        };
        let stops = matches!(self.phase, Phase::Stopping { .. } | Phase::Demoting { .. });
        let alarm = self.at_stake().filter(|_| stops && self.tree && !self.alarmed);
        risk.into_iter().chain(own).chain(alarm).min()
    }

    /// Until when something may act in the name of this leader, while something does.
    pub(crate) fn armed(&self) -> Option<Moment> {
        self.at_stake().filter(|_| self.tree || self.rules.holds_address)
    }

    /// The end of the lease, once something was begun under it. A hook of the time before may go on
    /// after a lease that ran out unused.
    fn at_stake(&self) -> Option<Moment> {
        self.deadline.filter(|_| self.begun)
    }

    fn time_limit(&self) -> Option<Moment> {
        self.rules.time_limit.map(|limit| self.started + limit)
    }

    pub(super) fn kill_due(&self) -> Moment {
        let again = KILL_AGAIN * 2u32.pow(self.strikes.saturating_sub(1).min(7));
        self.struck.map_or_else(|| self.kill_at(), |at| at + again.min(KILL_SLOWLY))
    }

    pub(super) fn kill_at(&self) -> Moment {
        let asked = match self.phase {
            Phase::Stopping { until } | Phase::Demoting { until } => Some(until),
            _ => None,
        };
        let lease = self.at_stake().map(|at| self.rules.budget.kill_at(at));
        asked.into_iter().chain(lease).min().unwrap_or_default()
    }

    /// Whether what runs now must be asked to stop, or it could not be stopped inside the lease.
    pub(super) fn is_at_risk(&self, now: Moment) -> bool {
        self.deadline.is_some_and(|at| now >= self.rules.budget.soft_at(at))
    }

    /// What the time asks for.
    ///
    /// The alarm waits for a tick: news of the death may have come together with other news.
    pub(super) fn advance(&mut self, now: Moment, is_tick: bool) {
        let at_risk = self.is_at_risk(now);
        if self.phase != Phase::Renewing && self.leads() && at_risk {
            return self.stop(Cause::AtRisk, now);
        }
        match self.phase {
            Phase::Renewing if !at_risk => self.begin(now),
            Phase::Preparing | Phase::Contending
                if self.rules.wait.is_some_and(|wait| now >= self.began + wait) =>
            {
                self.give_up(now);
            }
            Phase::Promoting { until } if now >= until => self.stop(Cause::PromoteFailed, now),
            Phase::Delaying { until } | Phase::Resting { until } if now >= until => self.start(now),
            Phase::Running if self.time_limit().is_some_and(|limit| now >= limit) => {
                self.stop(Cause::TimeLimit, now);
            }
            Phase::BackingOff { until } if now >= until => {
                self.began = now;
                self.prepare();
            }
            Phase::Stopping { .. } | Phase::Demoting { .. } if self.tree => {
                if now >= self.kill_due() {
                    self.kill(now);
                }
                if is_tick && !self.alarmed && self.at_stake().is_some_and(|at| now >= at) {
                    self.alarmed = true;
                    self.act(Effect::Alarm);
                }
            }
            _ => {}
        }
    }
}
