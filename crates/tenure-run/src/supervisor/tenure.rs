//! The current or last tenure of this instance, and the recent leaders.

use tenure_command::output::time;
use tenure_core::{
    CandidateId, ElectionName, Token, WallTime,
    job::{RetryPolicy, RunEnd, Start},
    work::{FailureReason, Run, RunReason, RunResult, ServiceFailure},
};
use tenure_quorum::clock;

use crate::{
    children::environment::HookContext,
    machine::{End, StateMachine, StopCause},
    report::Event,
};

/// The tenure's state, for hooks, the command and events.
pub(super) struct TenureState {
    id: CandidateId,
    /// The election. With `--slots`, the numbered election that this instance won.
    pub(super) election: ElectionName,
    /// Set from the grant until the release.
    pub(super) token: Option<Token>,
    /// Why the tenure was lost.
    pub(super) loss_reason: Option<&'static str>,
    /// The command has been executed in this tenure.
    pub(super) has_started: bool,
    /// The command exited, and left processes that had to be stopped.
    pub(super) had_leftovers: bool,
    /// The current or last run, if the command is a job.
    pub(super) run: Option<Start>,
    pub(super) retry_policy: RetryPolicy,
    /// When that run is to be retried, once it has ended.
    pub(super) retry_at: Option<WallTime>,
    /// The run of an earlier slot whose failure this tenure reports.
    pub(super) abandoned_run: Option<Run>,
    /// The command's result, once it has been sent to the store thread.
    pub(super) result: Option<RunResult>,
    /// The result that the store is slow to record.
    pub(super) delayed_result: Option<RunResult>,
    pub(super) is_release_delayed: bool,
    /// The kernel's refusal to deliver a signal has been reported.
    pub(super) kill_denial_reported: bool,
    /// The number of restarts that have been reported.
    reported_restarts: u32,
    /// The number of failures that have been reported.
    reported_failures: u32,
    /// The last observed leader, and the one before it.
    leader: Option<CandidateId>,
    previous_leader: Option<CandidateId>,
}

impl TenureState {
    /// The state before the first tenure.
    pub(super) fn new(id: CandidateId, election: ElectionName) -> Self {
        let token = None;
        let loss_reason = None;
        let leader = None;
        let previous_leader = None;
        Self {
            id,
            election,
            token,
            loss_reason,
            has_started: false,
            had_leftovers: false,
            run: None,
            retry_policy: RetryPolicy::default(),
            retry_at: None,
            abandoned_run: None,
            result: None,
            delayed_result: None,
            is_release_delayed: false,
            kill_denial_reported: false,
            reported_restarts: 0,
            reported_failures: 0,
            leader,
            previous_leader,
        }
    }

    pub(super) fn begin(&mut self, election: ElectionName, token: Token) {
        (self.election, self.token, self.loss_reason) = (election, Some(token), None);
        self.has_started = false;
        self.had_leftovers = false;
        self.result = None;
        self.kill_denial_reported = false;
        self.reported_restarts = 0;
    }

    /// Whether the store thread is retrying the result or the release, which may take minutes.
    pub(super) fn is_end_delayed(&self) -> bool {
        self.delayed_result.is_some() || self.is_release_delayed
    }

    /// How the run ended. Without a token it is `NOT_STARTED`: the store thread may have begun a run just as
    /// this instance gave up waiting.
    pub(super) fn run_end(&self, machine: &StateMachine) -> RunEnd {
        let end = machine.run_end();
        match self.token {
            None => RunEnd::NOT_STARTED,
            _ if !self.has_started => RunEnd { reason: Some(RunReason::StartFailed), ..end },
            _ if self.had_leftovers => RunEnd { reason: Some(RunReason::LeftoversKilled), ..end },
            _ => end,
        }
    }

    /// Records the current leader, if any.
    pub(super) fn observe_leader(&mut self, leader: Option<CandidateId>) {
        if leader != self.leader {
            self.previous_leader = self.leader.take().or(self.previous_leader.take());
            self.leader = leader;
        }
    }

    /// The event for a restart that was not reported yet.
    pub(super) fn restart_event(&mut self, machine: &StateMachine) -> Option<Event> {
        let (restarts, delay) = machine.restart_backoff();
        let is_new =
            std::mem::replace(&mut self.reported_restarts, restarts) != restarts && restarts > 0;
        let pause_ms = time::millis(delay);
        let code = machine.exit_status().map_or(0, End::code);
        let needs_check = machine.checks_before_restart();
        is_new.then_some(Event::Restarts {
            token: self.token,
            restarts,
            pause_ms,
            code,
            needs_check,
        })
    }

    /// The failure that was not reported yet.
    pub(super) fn take_failure(&mut self, machine: &StateMachine) -> Option<ServiceFailure> {
        let (count, reason) =
            machine.failures().last.filter(|(count, _)| *count > self.reported_failures)?;
        self.reported_failures = count;
        let mut failure =
            ServiceFailure::new(self.token?, count, self.id.as_str(), clock::wall_time(), reason);
        failure.exit = machine.failures().last_exit.filter(|_| reason == FailureReason::Crashed);
        Some(failure)
    }

    /// The context for a process that starts now.
    pub(super) fn hook_context(
        &self,
        event: &'static str,
        is_leader: bool,
        cause: Option<StopCause>,
    ) -> HookContext {
        let other_leader = self.leader.as_ref().filter(|id| is_leader && **id != self.id);
        // The watch can lag behind the grant.
        let is_holder = is_leader && self.loss_reason.is_none();
        HookContext {
            event,
            is_leader,
            election: self.election.clone(),
            token: self.token,
            leader: if is_holder { Some(self.id.clone()) } else { self.leader.clone() },
            previous_leader: other_leader.or(self.previous_leader.as_ref()).cloned(),
            reason: self.loss_reason.or(cause.map(StopCause::as_str)),
            attempt: self.run.as_ref().map(|run| (run.slot.clone(), run.attempt)),
            exit_code: None,
            result: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: &str) -> CandidateId {
        CandidateId::new(name).unwrap()
    }

    /// Regression: a command that started before the watch had seen the grant got no
    /// `TENURE_LEADER`, or its predecessor.
    #[test]
    fn holder_is_the_leader_whatever_the_watch_has_seen() {
        for observed in [&[Some("old")][..], &[Some("old"), None], &[Some("old"), Some("me")]] {
            let election = ElectionName::new("e").unwrap();
            let mut state = TenureState::new(id("me"), election.clone());
            observed.iter().for_each(|leader| state.observe_leader(leader.map(id)));
            state.begin(election, Token::new(2));
            let context = state.hook_context("start", true, None);
            let leaders = (context.leader, context.previous_leader);
            assert_eq!(leaders, (Some(id("me")), Some(id("old"))), "{observed:?}");

            state.loss_reason = Some("evicted");
            state.observe_leader(Some(id("new")));
            assert_eq!(state.hook_context("demote", true, None).leader, Some(id("new")));
        }
    }
}
