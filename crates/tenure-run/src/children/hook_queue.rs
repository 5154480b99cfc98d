//! The order of the background hooks. It has no clock and does no I/O.
//!
//! **Invariant:** the hooks for an instance's role run one at a time, and the last one to end describes its
//! present role. `--on-failure` reports a run instead, so `--on-promote` does not wait for it.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use tenure_core::{CandidateId, Moment, Token};

use super::environment::{CHANGE_EVENT, FAILURE_EVENT, HookContext, LOSS_EVENT, STANDBY_EVENT};
use crate::machine::{Phase, StateMachine};

#[derive(Debug)]
struct QueuedHook {
    context: HookContext,
    is_repeat: bool,
}

#[derive(Debug)]
pub(crate) struct HookQueue {
    id: CandidateId,
    queue: VecDeque<QueuedHook>,
    /// The hook that runs, and when it times out.
    running: Option<(HookContext, Moment)>,
    /// The leader in the latest observation. `None` also during an outage.
    observed_leader: Option<CandidateId>,
    /// The last call of `--on-change`, if its role was that of the leader.
    last_change_as_leader: Option<HookContext>,
}

impl HookQueue {
    pub(crate) fn new(id: CandidateId) -> Self {
        let queue = VecDeque::new();
        Self { id, queue, running: None, observed_leader: None, last_change_as_leader: None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn push(&mut self, context: HookContext) {
        self.queue.push_back(QueuedHook { context, is_repeat: false });
    }

    pub(crate) fn on_observation(&mut self, leader: Option<CandidateId>) {
        self.observed_leader = leader;
    }

    /// Whether `--on-promote` must wait. A hook that has timed out does not count, because it may
    /// belong to another user and survive the kill.
    pub(crate) fn delays_promotion(&self, now: Moment) -> bool {
        let has_loss = self.contains(LOSS_EVENT);
        match &self.running {
            Some((hook, deadline)) => now < *deadline && (has_loss || hook.event != FAILURE_EVENT),
            None => has_loss,
        }
    }

    /// Returns the hook to start now, which times out at `deadline`. `token` is that of the last grant.
    pub(crate) fn start_next(
        &mut self,
        machine: &StateMachine,
        token: Option<Token>,
        deadline: Moment,
    ) -> Option<HookContext> {
        use Phase::{Demoting, Elected, Promoting, Stopping};
        let phase = machine.phase();
        if self.running.is_some()
            || matches!(phase, Stopping { .. } | Demoting { .. } | Promoting { .. })
        {
            return None;
        }
        let (is_leader, is_exiting) = (machine.has_tenure(), machine.is_exiting());
        // A grant or a loss may come before or after its observation. `--on-change` waits for both.
        let is_role_observed = is_leader == (self.observed_leader.as_ref() == Some(&self.id));
        self.queue.retain(|QueuedHook { context, is_repeat }| match context.event {
            FAILURE_EVENT => true,
            // A repetition must not make a stop longer.
            _ if *is_repeat && is_exiting => false,
            STANDBY_EVENT => !is_leader,
            CHANGE_EVENT if is_leader && is_role_observed => context.leader == self.observed_leader,
            _ => true,
        });
        if !is_leader && is_role_observed && !is_exiting {
            self.queue_missed_change();
        }
        let may_start = |hook: &QueuedHook| match hook.context.event {
            _ if phase == Elected => false,
            CHANGE_EVENT => is_role_observed || is_exiting,
            _ => true,
        };
        // A loss is never dropped, so it goes first: `--on-promote` then waits for no other queued hook.
        let loss = self.queue.iter().position(|hook| hook.context.event == LOSS_EVENT);
        let index = loss.or_else(|| self.queue.iter().position(may_start))?;
        let mut context = self.queue.remove(index)?.context;
        if context.event == CHANGE_EVENT {
            (context.is_leader, context.token) = (is_leader, token.filter(|_| is_leader));
            self.last_change_as_leader = is_leader.then(|| context.clone());
        }
        self.running = Some((context.clone(), deadline));
        Some(context)
    }

    /// Records the end of the running hook. The end of the command stops every hook, so one that fails
    /// then is repeated.
    pub(crate) fn on_ended(&mut self, succeeded: bool, phase: Phase) {
        let Some((context, _)) = self.running.take() else { return };
        if !succeeded && matches!(phase, Phase::Stopping { .. }) {
            self.queue.push_front(QueuedHook { context, is_repeat: true });
        }
    }

    /// A leader that loses its lease in an outage observes no successor, but its role has changed.
    fn queue_missed_change(&mut self) {
        if !self.contains(CHANGE_EVENT)
            && let Some(last) = self.last_change_as_leader.take()
        {
            let (leader, previous_leader) = (self.observed_leader.clone(), Some(self.id.clone()));
            self.push(HookContext { leader, previous_leader, ..last });
        }
    }

    fn contains(&self, event: &str) -> bool {
        self.queue.iter().any(|hook| hook.context.event == event)
    }
}
