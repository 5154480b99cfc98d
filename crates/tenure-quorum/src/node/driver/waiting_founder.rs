//! One of several founders, until the cluster is founded. It may turn out to be a member that has
//! lost its data, so it keeps asking its peers. It has no Raft state, and can still change its id.

use core::time::Duration;
use tenure_core::Moment;
use tenure_protocol::rejoin::{Decision, WaitReason};
use tenure_replica::StopReason;
use tokio::{task::JoinSet, time::sleep};

use super::Driver;
use crate::{clock, node::survey::Survey};

const SURVEY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a sign of an existing cluster suspends bootstrap. The signs recur while it runs.
const SUSPENSION: Duration = Duration::from_secs(5);

pub(super) struct WaitingFounder {
    survey: Survey,
    running_survey: JoinSet<Decision>,
    suspended_until: Moment,
    logged_reason: Option<WaitReason>,
}

impl WaitingFounder {
    pub(super) fn new(survey: Survey) -> Self {
        let suspended_until = Moment::default();
        Self { survey, running_survey: JoinSet::new(), suspended_until, logged_reason: None }
    }

    /// Waits for the result of the next survey. Cancel safe.
    pub(super) async fn next_decision(founder: Option<&mut Self>) -> Option<Decision> {
        let Self { survey, running_survey, .. } = founder?;
        if running_survey.is_empty() {
            let survey = survey.clone();
            running_survey.spawn(async move {
                sleep(SURVEY_INTERVAL).await;
                survey.run().await
            });
        }
        running_survey.join_next().await?.ok()
    }
}

impl Driver {
    /// Keeps a waiting founder from exchanging frames, so that it cannot found a second cluster with
    /// other founders that have lost their data.
    pub(super) fn suspend_bootstrap(&mut self) {
        if let Some(founder) = &mut self.waiting_founder {
            founder.suspended_until = clock::moment() + SUSPENSION;
        }
    }

    pub(super) fn is_bootstrap_suspended(&self) -> bool {
        self.waiting_founder.as_ref().is_some_and(|state| clock::moment() < state.suspended_until)
    }

    /// Called when the cluster rejects this node's id. A waiting founder can still rejoin under a new id, so
    /// it only suspends bootstrap. Any other node stops.
    pub(super) fn on_excluded(&mut self, reason: StopReason) {
        match self.waiting_founder {
            Some(_) => self.suspend_bootstrap(),
            None => self.stop_with_error(reason, true),
        }
    }

    pub(super) fn on_decision(&mut self, decision: Decision) {
        let name = &self.identity.name;
        let reason = match decision {
            // Joining gives the node a new id, but its connections and its handle carry the old
            // one. So it has to restart.
            Decision::Join(_) => {
                self.notifier.set_needs_restart();
                let reason = format!("{name} found its cluster, and will join it after a restart");
                return self.stop_with_error(reason.into(), false);
            }
            Decision::Replaced(successor) => {
                return self
                    .stop_with_error(StopReason::Replaced { name: name.clone(), successor }, true);
            }
            Decision::Wait(reason) => {
                self.suspend_bootstrap();
                reason
            }
            // The survey found no cluster, but there was a recent sign of one, such as a rejection.
            // The survey misses a node that is not in `--peers` or has no founding id, so report
            // that this node is still waiting.
            Decision::Bootstrap if self.is_bootstrap_suspended() => WaitReason::NoQuorum,
            Decision::Bootstrap => return,
        };
        if let Some(founder) = &mut self.waiting_founder
            && founder.logged_reason.replace(reason) != Some(reason)
        {
            tracing::warn!("{}", founder.survey.explain(reason));
        }
    }
}
