//! Executes the requests of the pure job machine.

use core::time::Duration;
use tenure_core::{
    ElectionName, Token, WallTime,
    backend::{Slot, StoreError},
    job::{
        self, Decision, JobMachine, Machine, Now, Recorded, Recorder, Request, Response, RunEnd,
        Skip, Step, Wait, scheduler::JobView,
    },
    work::{Job, WorkReport},
};

use crate::{
    Elector, Error, ErrorKind, Lead, SlotOutcome, Value,
    internal::ElectorExt,
    storage::{StoreHandle, reports},
    system,
};

/// How often an instance reads the slot record while it lets others go first (`Wait::Yield`).
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Limits the rate of reads while a watch fails, or disagrees with them.
const MIN_WATCH_TIME: Duration = Duration::from_millis(250);

/// Drives one start of a job, for a caller that contends and runs the work by itself.
#[derive(Debug)]
pub struct JobDriver {
    elector: Elector,
    election: ElectionName,
    machine: JobMachine,
}

impl JobDriver {
    /// Creates a driver, without contacting the store.
    #[must_use]
    pub fn new(elector: Elector, election: ElectionName, machine: JobMachine) -> Self {
        Self { elector, election, machine }
    }

    /// The slot's final state, if it can be read without leading. Cancel safe.
    pub async fn settled(&self) -> Option<Skip> {
        self.read_state(&mut None).await
    }

    /// Like [`JobDriver::settled`], and remembers a run that the store may still lose.
    pub async fn observe(&mut self) -> Option<Skip> {
        let mut slot = None;
        let state = self.read_state(&mut slot).await;
        if let Some(slot) = slot {
            self.machine.on_slot_read(&slot, system::wall_time());
        }
        state
    }

    /// Reads whether the slot is settled, so that the job need not contend. `None` if it is not, or if a read
    /// fails. Leaves the slot record in `slot`, if it was read.
    async fn read_state(&self, slot: &mut Option<Slot>) -> Option<Skip> {
        if !self.machine.is_scheduled_slot() {
            return None;
        }
        let mut job = None;
        if self.machine.is_catch_up() {
            job = read_runs(&self.elector, &self.election).await.ok()?;
            if let Some(skip) = self.machine.settled_by_runs(job.as_ref()) {
                return Some(skip);
            }
        }
        let slot = slot.insert(self.elector.slot(self.election.as_str()).await.ok()??);
        if job::has_failed(slot) {
            job = self.elector.job(self.election.as_str()).await.ok()?;
        }
        self.machine.settled(slot, job.as_ref(), system::wall_time())
    }

    /// Decides whether this tenure runs the work. If it is cancelled, call [`JobDriver::finish`].
    pub async fn begin(&mut self, lead: &Lead) -> Decision {
        self.machine.on_elected(lead.token(), lead.ttl());
        drive(&self.elector, lead, &mut self.machine).await
    }

    /// Records how the work ended, if a run is open. Call this before releasing the tenure.
    pub async fn finish(&mut self, lead: &Lead, end: RunEnd) -> Recorded {
        self.finish_at(lead, end, system::wall_time()).await
    }

    /// Like [`JobDriver::finish`], for work that ended at this time.
    pub async fn finish_at(&mut self, lead: &Lead, end: RunEnd, at: WallTime) -> Recorded {
        drive(&self.elector, lead, &mut self.machine.finish(end, at)).await
    }

    /// The machine, for what it has decided about the run that starts.
    #[must_use]
    pub fn machine(&self) -> &JobMachine {
        &self.machine
    }

    /// Waits until it is time to contend again. Cancel safe.
    pub async fn wait(&mut self, wait: Wait) {
        let timers = &self.elector.shared().timers;
        loop {
            let remaining = self.machine.wait_time(system::moment());
            if wait != Wait::Yield || remaining <= POLL_INTERVAL {
                return timers.sleep(remaining).await;
            }
            timers.sleep(POLL_INTERVAL).await;
            let read = timers.timeout(POLL_INTERVAL, self.elector.slot(self.election.as_str()));
            if let Some(Ok(Some(slot))) = read.await {
                self.machine.on_slot_observed(&slot, now(false));
            }
        }
    }
}

/// Sends one report, with the retries of a job's result.
///
/// # Errors
/// If the store refuses it, or does not confirm it in time.
pub async fn record(elector: &Elector, lead: &Lead, report: WorkReport) -> Result<(), StoreError> {
    let mut recorder = Recorder::new([Request::Report(report)], lead.ttl());
    drive(elector, lead, &mut recorder).await.run.unwrap_or(Ok(()))
}

/// Delivers a result for which [`record`] has found the store unavailable. This can take minutes.
///
/// # Errors
/// As [`record`].
pub async fn record_late(
    elector: &Elector,
    lead: &Lead,
    report: WorkReport,
) -> Result<(), StoreError> {
    let mut recorder = Recorder::new([Request::Report(report)], lead.ttl()).in_background();
    drive(elector, lead, &mut recorder).await.run.unwrap_or(Ok(()))
}

/// Reads what a scheduler needs to know of a job.
///
/// # Errors
/// If the store refuses or does not respond, or the run record is unreadable.
pub async fn read_view(elector: &Elector, election: ElectionName) -> Result<JobView, StoreError> {
    try_read_view(elector, election).await.map_err(to_store_error)
}

/// Returns once the tenure with this token may have ended. If it cannot be watched, as without an elector,
/// this returns after `MIN_WATCH_TIME`.
pub async fn tenure_end(elector: Option<&Elector>, election: &ElectionName, token: Token) {
    let end = async {
        let mut observer = elector?.observe(election.as_str()).await.ok()?;
        while observer.changed().await?.view.leader()?.token == token {}
        Some(())
    };
    tokio::join!(end, tokio::time::sleep(MIN_WATCH_TIME));
}

async fn try_read_view(elector: &Elector, election: ElectionName) -> Result<JobView, Error> {
    match elector.store() {
        #[cfg(has = "client")]
        StoreHandle::Quorum(client) => {
            client.ask(tenure_quorum::wire::ClientRequest::Confirm).await?;
            let detail = client.brief(&election).await?;
            Ok(detail.map_or_else(JobView::default, |detail| JobView {
                holder: detail.line.observation.view.leader().map(|leader| leader.token),
                is_paused: detail.line.paused,
                slot: detail.slot.map(|(name, token)| Slot { election, name, token }),
                job: detail.line.work.and_then(|work| work.job),
            }))
        }
        StoreHandle::Store(backend, ..) => {
            // `JobMachine::settled` needs the records in this order.
            let slot = elector.slot(election.as_str()).await?;
            let job = elector.job(election.as_str()).await?;
            // PostgreSQL and Redis report the holder and a pause together, as `marks`. Other stores have no
            // pause, so there only the holder is read.
            if let Some(marks) = elector.marks(vec![election.clone()]).await?.pop() {
                let holder = marks.holder.map(|(_, token)| token);
                return Ok(JobView { holder, is_paused: marks.is_paused, slot, job });
            }
            let backend = std::sync::Arc::clone(backend);
            let look = async move { backend.look(vec![election]).await.map_err(Error::Work) };
            let holder = elector.run_on_worker(look).await?.pop().and_then(|state| state.holder);
            Ok(JobView {
                holder: holder.map(|(_, leader)| leader.token),
                is_paused: false,
                slot,
                job,
            })
        }
    }
}

fn now(is_leader: bool) -> Now {
    Now { moment: system::moment(), wall: system::wall_time(), is_leader }
}

/// Sends the machine's requests and sleeps its delays, until it has a result.
async fn drive<M: Machine>(elector: &Elector, lead: &Lead, machine: &mut M) -> M::Output {
    let timers = &elector.shared().timers;
    loop {
        match machine.poll(now(lead.check().is_ok())) {
            Step::Send(request, timeout) => {
                let response = match timers.timeout(timeout, send(elector, lead, request)).await {
                    Some(response) => response.map_err(to_store_error),
                    None => Err(StoreError::Unavailable { why: "the request timed out".into() }),
                };
                machine.on_response(response);
            }
            Step::Sleep(delay) => timers.sleep(delay).await,
            Step::Done(output) => return output,
        }
    }
}

async fn send(elector: &Elector, lead: &Lead, request: Request) -> Result<Response, Error> {
    let election = lead.election().clone();
    Ok(match request {
        Request::TakeSlot(text) => Response::Slot(match lead.take(&text).await? {
            SlotOutcome::Ours => Slot { election, name: Value::new(text)?, token: lead.token() },
            SlotOutcome::Before(slot) => slot,
        }),
        Request::ReadRuns => Response::Runs(read_runs(elector, &election).await?),
        // `Lead::report` fails once the tenure is released. But the result of a run is still true then, so
        // send it to the store directly.
        Request::Report(WorkReport::JobRun { run, deadline })
            if run.ended.is_some() && lead.tenure.state().is_given_up() =>
        {
            let (store, tenure) = (elector.store().clone(), std::sync::Arc::clone(&lead.tenure));
            let sent = reports::send_report(store, tenure, WorkReport::JobRun { run, deadline });
            elector.run_on_worker(async move { sent.await.map_err(Error::Work) }).await?;
            Response::Reported
        }
        Request::Report(report) => {
            if let WorkReport::Gap(gap) = &report {
                tracing::warn!(job = %election, count = gap.count, "earlier ticks were missed");
            }
            lead.report(report).await.map(|()| Response::Reported)?
        }
    })
}

async fn read_runs(elector: &Elector, election: &ElectionName) -> Result<Option<Job>, Error> {
    // A node reads its own ledger, which may lag.
    #[cfg(has = "client")]
    if let Some(client) = elector.client() {
        client.ask(tenure_quorum::wire::ClientRequest::Confirm).await?;
    }
    elector.job(election.as_str()).await
}

fn to_store_error(error: Error) -> StoreError {
    match (error.kind(), error) {
        (_, Error::Slot(error) | Error::Work(error)) => error,
        (ErrorKind::Unavailable, error) => StoreError::Unavailable { why: error.to_string() },
        (_, error) => StoreError::Refused { why: error.to_string() },
    }
}
