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
    /// It was interrupted by a stop of the command, and runs again.
    is_repeat: bool,
}

/// The leader in the latest observation.
#[derive(Debug, Clone)]
pub(crate) struct ObservedLeader {
    pub(crate) id: CandidateId,
    pub(crate) token: Token,
    /// It has this instance's id, and is not known to be another process, such as a killed predecessor.
    pub(crate) may_be_self: bool,
}

/// The background hooks that wait or run. A queued `--on-change` holds the token of the leader that it
/// announces; when it starts, it gets this instance's own token and role instead.
#[derive(Debug, Default)]
pub(crate) struct HookQueue {
    queue: VecDeque<QueuedHook>,
    /// The hook that runs, and when it times out.
    running: Option<(HookContext, Moment)>,
    /// The last call of `--on-change` that has started.
    last_change: Option<HookContext>,
}

impl HookQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn push(&mut self, context: HookContext) {
        self.queue.push_back(QueuedHook { context, is_repeat: false });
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
    /// `observed` is `None` for a vacancy and during an outage.
    pub(crate) fn start_next(
        &mut self,
        machine: &StateMachine,
        token: Option<Token>,
        observed: Option<ObservedLeader>,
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
        // This instance learns of a grant or a loss twice, in either order: from its campaign, and from
        // watching the election. `--on-change` waits until the two agree.
        let is_role_observed = match &observed {
            Some(leader) if is_leader => Some(leader.token) == token,
            Some(leader) => !leader.may_be_self,
            None => !is_leader,
        };
        // Drop the hooks that no longer describe this instance's role.
        self.queue.retain(|QueuedHook { context, is_repeat }| match context.event {
            FAILURE_EVENT => true,
            // Do not repeat a hook during an exit, which it would delay.
            _ if *is_repeat && is_exiting => false,
            STANDBY_EVENT => !is_leader,
            CHANGE_EVENT if is_leader && is_role_observed => context.token == token,
            _ => true,
        });
        if is_role_observed && !is_exiting {
            self.queue_missed_change(is_leader, observed);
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
            self.last_change = Some(context.clone());
        }
        self.running = Some((context.clone(), deadline));
        Some(context)
    }

    /// Records the end of the running hook. Stopping the command also stops the hook, so one that fails
    /// during a stop is queued again.
    pub(crate) fn on_ended(&mut self, succeeded: bool, phase: Phase) {
        let Some((context, _)) = self.running.take() else { return };
        if !succeeded && matches!(phase, Phase::Stopping { .. }) {
            self.queue.push_front(QueuedHook { context, is_repeat: true });
        }
    }

    /// Queues `--on-change` if the role differs from that in its last call. No observation has queued it if,
    /// for example, a leader lost its lease during an outage.
    fn queue_missed_change(&mut self, is_leader: bool, observed: Option<ObservedLeader>) {
        if !self.contains(CHANGE_EVENT)
            && let Some(last) = self.last_change.take_if(|last| last.is_leader != is_leader)
        {
            let (leader, token) = observed.map(|it| (it.id, it.token)).unzip();
            let previous_leader =
                last.leader.clone().filter(|_| last.leader != leader).or(last.previous_leader);
            self.push(HookContext { leader, token, previous_leader, ..last });
        }
    }

    fn contains(&self, event: &str) -> bool {
        self.queue.iter().any(|hook| hook.context.event == event)
    }
}
