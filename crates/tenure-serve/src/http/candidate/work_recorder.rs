//! Records in the store what became of a tenure's work, for monitoring. No record affects who leads.
//!
//! | the work | how its client ends | what is recorded |
//! |---|---|---|
//! | a job or lock | a release with a result | that result, if `run_recorder.rs` counts the work as a run |
//! | a service | a release with a result | it has finished, or failed |
//! | a service | it reports a crash, and then vanishes | it has failed |
//! | a service | it vanishes without that report | its leader has vanished, unless the lease was lost or abandoned |
//! | a service | in any other way, including by missing checks | nothing |
//!
//! A client *vanishes* if it dies, disconnects or lingers after a crash without a release, or releases with
//! `died=true`. It does not if an operator had asked it to stop. One that only stops checking does not count
//! either: it may be healthy, and just be slow.

use std::time::Duration;

use tenure::{
    Lead, Leadership,
    internal::{ServiceEnd, ServiceRecorder},
};
use tenure_core::work::{ServiceFailure, WorkReport};
use tokio::time::timeout;

use super::{
    client::ClientExit,
    ending::{EndReason, TenureEnd},
    registration::Flags,
    request::Purpose,
    run_recorder::RunRecorder,
    run_result::ReportedResult,
    state::Candidate,
};

/// How long to wait for the store to confirm a report. The successor waits for it, so it is short.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct WorkRecorder<'a> {
    candidate: &'a Candidate,
    work: Work,
}

enum Work {
    Service(ServiceRecorder, Lead),
    /// A service whose crash is recorded already.
    CrashedService,
    /// Anything else. Even a campaign is recorded as a job if its release has a result.
    Run(Box<RunRecorder>),
}

impl<'a> WorkRecorder<'a> {
    /// Records the start in the background, so that the work does not wait for it.
    pub(super) fn start(candidate: &'a Candidate, leadership: &Leadership) -> Self {
        let (Candidate { elector, request, .. }, lead) = (candidate, leadership.lead());
        let work = match request.purpose {
            Purpose::Campaign { is_service: true, .. } => {
                Work::Service(ServiceRecorder::start(elector, lead.clone(), true), lead)
            }
            _ => Work::Run(RunRecorder::start(elector.clone(), lead, request).into()),
        };
        Self { candidate, work }
    }

    /// Records a reported crash as soon as the tenure begins to end. That cannot wait for [`Self::finish`],
    /// which is not called for a tenure that is abandoned.
    pub(super) async fn on_ending(&mut self, end: TenureEnd) {
        let flags = self.candidate.registration().flags();
        if let Work::Service(service, _) = &mut self.work
            && flags.has_crashed
            && has_vanished(flags, end)
        {
            service.finish(ServiceEnd::Failed).await;
            self.work = Work::CrashedService;
        }
    }

    /// Call this once the work has stopped, and before the release.
    pub(super) async fn finish(self, end: TenureEnd) {
        let Candidate { request, shared, .. } = self.candidate;
        let result = self.candidate.registration().status().result;
        match (self.work, result) {
            (Work::Run(run), Some(result)) => run.finish(result, &shared.pending_results).await,
            (Work::Service(mut service, lead), result) => {
                // This is asked only now, because a release may have arrived after the connection closed.
                let has_vanished = has_vanished(self.candidate.registration().flags(), end);
                // `Stopped` is not recorded. It only ends the recorder's task.
                let service_end = result.map_or(ServiceEnd::Stopped, ReportedResult::service_end);
                service.finish(service_end).await;
                // Without a valid lease, the client may have left because the store was down.
                if has_vanished && lead.check().is_ok() {
                    let failure =
                        ServiceFailure::vanished(lead.token(), request.key.id.as_str(), end.at);
                    let _ =
                        timeout(REPORT_TIMEOUT, lead.report(WorkReport::ServiceFailure(failure)))
                            .await;
                }
            }
            (Work::Run(_), None) | (Work::CrashedService, _) => {}
        }
    }
}

fn has_vanished(flags: Flags, end: TenureEnd) -> bool {
    use ClientExit::{Crashed, Died, Disconnected};
    let is_gone = matches!(end.reason, EndReason::Exit(Died | Disconnected | Crashed));
    (flags.is_dying || (is_gone && !flags.is_released_by_client)) && !end.by_operator
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_core::WallTime;

    use super::*;
    use crate::http::candidate::{CandidateKey, registry::Registry, shutdown};

    /// A private agent shuts down just as its leader dies. That once hid the death, if the shutdown came
    /// between the end of the tenure and its record.
    #[tokio::test(start_paused = true)]
    async fn shutdown_does_not_turn_a_death_into_a_release() {
        let registry = Arc::<Registry>::default();
        let key = CandidateKey::parse("web", "a").unwrap();
        let candidate = registry.register(&key, None).await.unwrap();
        let reason = EndReason::Exit(ClientExit::Disconnected);
        let end = TenureEnd { reason, by_operator: false, at: WallTime::default() };

        let _ = timeout(Duration::ZERO, shutdown::withdraw_waiting(&registry)).await;
        assert!(candidate.registration.flags().is_released);
        assert!(has_vanished(candidate.registration.flags(), end));

        candidate.registration.release(None, None).unwrap();
        assert!(!has_vanished(candidate.registration.flags(), end));
    }
}
