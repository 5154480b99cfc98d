//! Work starts only if it may, and is skipped or delayed only for a true reason.

use tenure_core::{
    Token,
    job::{Decision, Mode, SkipReason, Start, StartError, Wait},
    work::RunResult,
};

use super::{JobRules, Tenure};
use crate::{jobs::Purpose, world::MS};

impl JobRules {
    pub(crate) fn on_decision(&mut self, token: Token, decision: &Decision) {
        match decision {
            Decision::Start(start) => self.on_start(token, start),
            Decision::Wait(Wait::Backoff(_)) => self.check_wait(token),
            Decision::Failed(StartError::CannotStart) => {
                self.tenure(token).is_command_missing = true;
            }
            Decision::Skip(_) | Decision::Wait(_) | Decision::Failed(_) => {}
        }
    }

    /// The earlier tenures that may have used up an attempt at this slot, latest first.
    fn attempts_before(&self, token: Token, slot: u64) -> impl Iterator<Item = (&Token, &Tenure)> {
        let earlier = self.tenures.range(..token).rev();
        earlier.filter(move |(_, other)| other.may_hold_slot() && other.may_be_for(slot))
    }

    fn on_start(&mut self, token: Token, start: &Start) {
        self.tenure(token).attempt = Some(start.attempt);
        self.tenure(token).is_start_recorded = start.record_error.is_none();
        if self.purposes[&token] == Purpose::Interval {
            self.check_interval(token, start);
        }
        let Purpose::Slot(mode, requested) = self.purposes[&token] else { return };
        let is_named = |slot: &u64| self.config.slot_name(*slot) == start.slot;
        let slot = match mode {
            Mode::RerunFailed => {
                let earlier = self.tenures.iter().filter(|(other, _)| **other != token);
                let tried = earlier.filter(|(_, other)| other.has_claimed || other.end.is_some());
                tried.filter_map(|(_, other)| other.slot).find(is_named)
            }
            _ => Some(requested).filter(is_named),
        };
        let Some(slot) = slot else {
            let message = format!("token {token} runs {}, which nobody asked it to", start.slot);
            return self.fail("slots_independent", message);
        };
        let is_backfill = self.tenures.values().any(|other| {
            other.slot > Some(slot) && other.has_claimed && other.has_run() && !other.is_erased
        });
        let tenure = self.tenure(token);
        (tenure.slot, tenure.is_backfill) = (Some(slot), is_backfill);
        if is_backfill && tenure.has_claimed && !start.is_backfill {
            let message = format!("token {token} takes slot {slot}, although a later one has run");
            self.fail("slots_independent", message);
        }
        if matches!(mode, Mode::Scheduled | Mode::RerunFailed) {
            self.check_not_repeated(token, slot);
        }
        if mode == Mode::Scheduled {
            self.check_window(token, slot);
            self.check_attempts(token, slot);
            self.check_backoff(token, slot);
        }
    }

    /// A success is exempt if it reached the store only after the next attempt was elected: its
    /// lease was lost by then, or its retries were used up.
    fn check_not_repeated(&mut self, token: Token, slot: u64) {
        let mut next_elected_at = self.tenures[&token].elected_at;
        for (earlier, other) in self.tenures.range(..token).rev() {
            let mut stored_at = other.result_stored_at.into_iter().chain(other.slot_stored_at);
            if !other.has_claimed {
                continue;
            }
            if other.slot == Some(slot)
                && other.has_succeeded()
                && !other.is_erased
                && stored_at.any(|at| at < next_elected_at)
            {
                let message = format!("token {token} repeats slot {slot}, done by token {earlier}");
                return self.fail("success_is_final", message);
            }
            next_elected_at = other.elected_at;
        }
    }

    /// `forget` and `--again` start the count anew.
    fn check_attempts(&mut self, token: Token, slot: u64) {
        let earlier = self.attempts_before(token, slot).map(|(_, other)| other);
        let count = earlier
            .take_while(|other| other.mode != Some(Mode::Again))
            .filter(|other| other.mode == Some(Mode::Scheduled) && other.has_run())
            .filter(|other| !other.is_erased)
            .filter(|other| !other.is_forgotten || self.config.max_attempts == 1)
            .count();
        if count >= usize::from(self.config.max_attempts) {
            let message = format!("token {token} runs slot {slot} after {count} attempts");
            self.fail("attempts_bounded", message);
        }
    }

    /// A failure that is missing from the run record looks like a lost run, and is exempt.
    fn check_backoff(&mut self, token: Token, slot: u64) {
        let Some((earlier, last)) = self.attempts_before(token, slot).next() else { return };
        let (Some(end), Some(attempt)) = (last.end, last.attempt) else { return };
        let is_known = last.result_stored_at.is_some_and(|at| at < self.tenures[&token].elected_at);
        if !is_known || !last.has_run() || last.is_forgotten || last.is_erased {
            return;
        }
        let backoff = self.backoff_after(attempt);
        let waited = self.now - end.at;
        // A clock may be a tenth too fast.
        if waited + self.config.max_skew < backoff * 9 / 10 {
            let (waited, backoff) = (waited / MS, backoff / MS);
            let message =
                format!("token {token} runs {waited} ms after {earlier} failed, not {backoff} ms");
            self.fail("attempts_spaced", message);
        }
    }

    pub(super) fn backoff_after(&self, attempt: u16) -> u64 {
        let (min, max) = self.config.backoff;
        (1..attempt).fold(min, |delay, _| max.min(2 * delay))
    }

    fn check_wait(&mut self, token: Token) {
        let Tenure { slot: Some(slot), elected_at, is_erased: false, .. } = self.tenures[&token]
        else {
            return;
        };
        let is_undue = self.attempts_before(token, slot).next().is_none_or(|(_, last)| {
            last.has_run()
                && last.result().is_none_or(|result| result == RunResult::Lost)
                && last.start_stored_at.is_some_and(|at| at < elected_at)
                && !(last.is_forgotten || last.is_erased)
        });
        if is_undue {
            let message = format!("token {token} backs off, but the last attempt has not failed");
            self.fail("attempts_spaced", message);
        }
    }

    pub(crate) fn check_skip(&mut self, purpose: Purpose, reason: SkipReason) {
        let mut all = self.tenures.values();
        let is_true = match (purpose, reason) {
            (Purpose::Slot(Mode::Scheduled, slot), SkipReason::Done) => {
                all.any(|other| other.slot == Some(slot) && other.has_succeeded())
            }
            (Purpose::Slot(Mode::Scheduled, slot), SkipReason::Unfinished) => {
                let attempts = all.filter(|other| other.may_hold_slot() && other.may_be_for(slot));
                let is_final = |it: &Tenure| {
                    it.is_scheduled() && it.has_run() && self.promised_retry(it).is_none()
                };
                attempts.clone().any(is_final)
                    || attempts.count() >= usize::from(self.config.max_attempts)
            }
            // Starts failed after a store had lost the slot, whose success then arrived late.
            (Purpose::Slot(Mode::RerunFailed, _), SkipReason::Done) => {
                let newest = all.clone().filter_map(|other| other.slot).max();
                all.any(|other| other.slot == newest && other.has_succeeded())
            }
            (Purpose::Interval, SkipReason::Done | SkipReason::Unfinished) => {
                all.any(Tenure::may_hold_slot)
            }
            (Purpose::Slot(_, slot), SkipReason::Superseded) if self.may_have_expired(slot) => true,
            (_, SkipReason::Blocked) if self.config.max_skew < self.config.period => false,
            (
                Purpose::Slot(Mode::Scheduled, slot),
                SkipReason::Superseded | SkipReason::Blocked,
            ) => all.any(|other| other.may_hold_slot() && other.slot.is_none_or(|own| own > slot)),
            _ => false,
        };
        if !is_true {
            let name =
                if reason == SkipReason::Done { "no_false_success" } else { "due_slot_runs" };
            self.fail(name, format!("{purpose:?} is skipped as {reason:?}, which is not true"));
        }
    }
}
