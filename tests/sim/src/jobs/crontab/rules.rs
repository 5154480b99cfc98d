//! What a crontab's replicas must achieve, judged from what their processes did.

use core::{iter, time::Duration};
use std::collections::BTreeMap;

use tenure_core::{
    ElectionName, Token, WallTime,
    job::scheduler::{CronJob, MAX_FRESH, MAX_IN_FLIGHT, START_TIMEOUT},
};

use super::{CALM_FROM, END, MAX_SKEW, Replica, SECOND, Simulation};
use crate::{
    Violation,
    jobs::{nanos, wall_time},
};

/// Under overload, each job gets a turn this often. A round of all jobs takes about ten seconds.
const MAX_TURN_INTERVAL: Duration = Duration::from_secs(50);

/// Under overload, the last reads of expired ticks wait for each other.
const MAX_REPORT_DELAY: u64 = 10 * SECOND;

/// The writes that keep a tick from running again.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Writes {
    pub(super) has_attempt: bool,
    pub(super) has_success: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct TickHistory {
    pub(super) processes: usize,
    pub(super) attempts: u16,
    pub(super) has_succeeded: bool,
    pub(super) is_repeated: bool,
    /// The tenure of its last permitted attempt.
    pub(super) final_attempt: Option<Token>,
    /// It ran again under a scheduler that had seen that attempt.
    pub(super) is_knowingly_repeated: bool,
    /// What has happened since the standby last received a write.
    pub(super) unreplicated: Writes,
    /// What a failover has lost. A scheduler that did not see it may repeat the tick.
    lost: Writes,
    /// A process has logged why it did not run the tick.
    pub(super) is_skipped: bool,
    pub(super) given_up_by: Vec<usize>,
}

#[derive(Default)]
pub(super) struct Rules {
    ticks: BTreeMap<(ElectionName, WallTime), TickHistory>,
    /// For each replica, when it was down, reloaded, or had its clock set.
    interruptions: BTreeMap<usize, Vec<WallTime>>,
}

impl Rules {
    pub(super) fn tick(&mut self, name: &ElectionName, at: WallTime) -> &mut TickHistory {
        self.ticks.entry((name.clone(), at)).or_default()
    }

    /// The standby has every write so far, and gets no more.
    pub(super) fn on_replication_stopped(&mut self) {
        self.ticks.values_mut().for_each(|history| history.unreplicated = Writes::default());
    }

    pub(super) fn on_lost_writes(&mut self) {
        for TickHistory { lost, unreplicated, .. } in self.ticks.values_mut() {
            lost.has_attempt |= unreplicated.has_attempt;
            lost.has_success |= unreplicated.has_success;
        }
    }

    pub(super) fn on_interruption(&mut self, replica: usize, at: WallTime) {
        self.interruptions.entry(replica).or_default().push(at);
    }

    /// Whether a replica that saw all of this tick said nothing of it.
    fn has_silent_witness(&self, history: &TickHistory, at: WallTime, next: WallTime) -> bool {
        let margin = Duration::from_nanos(MAX_SKEW);
        let window = at.before(margin)..=next.after(margin);
        self.interruptions.iter().any(|(replica, times)| {
            !history.given_up_by.contains(replica)
                && !times.iter().any(|time| window.contains(time))
        })
    }
}

impl Simulation<'_> {
    pub(super) fn check_cost(&self, replica: &Replica, timeout: Duration) -> Result<(), Violation> {
        let is_recent = |ready_at| self.now + 10 * SECOND < ready_at + nanos(START_TIMEOUT);
        let processes = replica.processes.iter();
        let undecided = processes.filter(|it| !it.is_decided && is_recent(it.busy_until)).count();
        let is_fast = self.now >= CALM_FROM && self.latency == 0;
        if undecided > if is_fast { MAX_FRESH } else { MAX_IN_FLIGHT } || timeout.is_zero() {
            let message =
                format!("{undecided} starts are undecided, and the timeout is {timeout:?}");
            return Err(Violation { invariant: "nothing_piles_up", at_ns: self.now, message });
        }
        Ok(())
    }

    pub(super) fn check_ticks(&self) -> Result<(), Violation> {
        self.jobs.values().try_for_each(|job| self.check_job(job))
    }

    fn check_job(&self, job: &CronJob) -> Result<(), Violation> {
        let ticks = iter::successors(Some(wall_time(0)), |at| Some(job.schedule.next(*at)));
        let mut last_run = wall_time(CALM_FROM);
        for at in ticks.take_while(|at| job.schedule.next(*at) < wall_time(END - MAX_REPORT_DELAY))
        {
            let history =
                self.rules.ticks.get(&(job.name.clone(), at)).cloned().unwrap_or_default();
            let has_run = history.attempts > 0;
            let is_calm = at >= wall_time(CALM_FROM);
            let is_complete = history.has_succeeded || history.attempts == job.max_attempts;
            // For each replica: two races for each attempt, and a start after the restart.
            let max_processes =
                self.rules.interruptions.len() * (2 * usize::from(history.attempts) + 2);
            if has_run {
                last_run = last_run.max(at);
            }
            let is_silent = || self.rules.has_silent_witness(&history, at, job.schedule.next(at));
            let rules = [
                ("success_is_final", history.is_repeated && !history.lost.has_success),
                (
                    "attempts_bounded",
                    history.attempts > job.max_attempts && !history.lost.has_attempt,
                ),
                ("attempts_bounded", history.is_knowingly_repeated),
                ("missed_reported", !has_run && !history.is_skipped && is_silent()),
                ("true_record", is_calm && has_run && !history.given_up_by.is_empty()),
                ("due_slot_runs", is_calm && !self.is_overloaded && !is_complete),
                (
                    "jobs_take_turns",
                    is_calm
                        && !has_run
                        && job.schedule.next(at).since(last_run) > MAX_TURN_INTERVAL,
                ),
                ("nothing_piles_up", is_calm && history.processes > max_processes),
            ];
            if let Some((invariant, _)) = rules.into_iter().find(|(_, is_broken)| *is_broken) {
                let message = format!("{} at {}: {history:?}", job.name, job.schedule.format(at));
                return Err(Violation { invariant, at_ns: self.now, message });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a failover excused the repetition of every earlier tick.
    #[test]
    fn failover_excuses_only_what_the_standby_has_missed() {
        let (mut rules, name) = (Rules::default(), ElectionName::new("job").expect("a name"));
        let [replicated, running, new] = [1, 2, 3].map(WallTime::from_micros);
        let complete = Writes { has_attempt: true, has_success: true };
        rules.tick(&name, replicated).unreplicated = complete;
        rules.tick(&name, running).unreplicated.has_attempt = true;
        rules.on_replication_stopped();
        rules.tick(&name, running).unreplicated.has_success = true;
        rules.tick(&name, new).unreplicated = complete;
        rules.on_lost_writes();
        let lost = [replicated, running, new].map(|at| rules.tick(&name, at).lost);
        let lost = lost.map(|it| (it.has_attempt, it.has_success));
        assert_eq!(lost, [(false, false), (false, true), (true, true)]);
    }
}
