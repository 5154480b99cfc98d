//! Commands that use the job's name without running it: `forget`, `pause`, a lock and a service.

use tenure_core::{
    job::unrecorded_success,
    work::{Job, ServiceState, ServiceStatus, WorkReport},
};

use super::{Instance, JobMutant, Operation, Purpose, Reply, Simulation, driver::State};
use crate::Kind;

/// The request in flight. Those of `forget` mirror the library's.
#[derive(Debug)]
pub(super) enum AdminStep {
    ReadingRuns,
    ReadingElection(Job),
    AmendingSlot(Job),
    Pausing,
    Paused,
    Last,
}

impl Simulation {
    /// The report of a tenure that is not a run.
    pub(super) fn other_use(&self, instance: &Instance) -> Option<WorkReport> {
        match instance.purpose {
            Purpose::Lock => Some(WorkReport::Lock),
            Purpose::Service => Some(WorkReport::Service(ServiceStatus {
                token: instance.token,
                sequence: 1,
                state: ServiceState::Running,
                since: self.local_now(instance).wall,
                restarts: 0,
                failures: 0,
                last_exit: None,
            })),
            _ => None,
        }
    }

    pub(super) fn start_admin(&mut self, instance: &mut Instance) {
        match instance.purpose {
            Purpose::Pause => self.ask(instance, AdminStep::Pausing, Operation::SetPaused(true)),
            _ => self.ask(instance, AdminStep::ReadingRuns, Operation::Read),
        }
    }

    /// Takes the next step. Without one, the command exits.
    pub(super) fn continue_admin(
        &mut self,
        instance: &mut Instance,
        step: AdminStep,
        reply: Reply,
    ) {
        match (step, reply) {
            (AdminStep::ReadingRuns, Reply::Records(records)) => match records.job {
                Some(job) if self.config.store.is_none() => self.forget(instance, job),
                Some(job) => self.ask(instance, AdminStep::ReadingElection(job), Operation::Read),
                None => {}
            },
            (AdminStep::ReadingElection(job), Reply::Records(records)) if !records.is_held => {
                match records.slot.and_then(|slot| unrecorded_success(&slot, &job)) {
                    Some(slot) if self.mutant != Some(JobMutant::ForgetDropsSuccess) => {
                        let amend = Operation::Take(slot.token, slot.name.as_str().to_owned());
                        self.ask(instance, AdminStep::AmendingSlot(job), amend);
                    }
                    _ => self.forget(instance, job),
                }
            }
            (AdminStep::AmendingSlot(job), Reply::Slot(_)) => self.forget(instance, job),
            (AdminStep::Pausing, _) => {
                instance.state = State::Admin(AdminStep::Paused.into());
                let duration = self.rng.up_to(2 * self.ttl());
                self.sleep(instance, duration);
            }
            (AdminStep::Paused, _) => {
                self.ask(instance, AdminStep::Last, Operation::SetPaused(false));
            }
            _ => {}
        }
    }

    fn forget(&mut self, instance: &mut Instance, job: Job) {
        self.rules.on_forget_requested();
        self.ask(instance, AdminStep::Last, Operation::Forget(job));
    }

    fn ask(&mut self, instance: &mut Instance, step: AdminStep, operation: Operation) {
        if instance.purpose == Purpose::Forget {
            self.aim_fault(instance.host, Kind::AtForget);
        }
        instance.state = State::Admin(step.into());
        self.send(instance, operation, self.ttl());
    }
}
