//! Runs campaigns on the supervisor's command: waits, holds one tenure, and releases it.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use tenure::{Campaign, Elector, Error, Leadership, work::RunResult};
use tenure_command::{
    error::{Exit, Failure},
    store,
};
use tenure_core::{CandidateId, ledger::Refusal};
use tenure_serve::http::Leads;
use tokio::{
    sync::{mpsc::UnboundedReceiver, watch::Receiver},
    task::JoinSet,
};

use super::{
    channel::{EventSender, StoreCommand, StoreEvent},
    lease::SharedLease,
    pause::report_pauses,
    reports::{Reporter, ServiceUpdates},
};
use crate::{
    claim::{Claim, claim},
    preempt::{AbortOnDrop, preempt},
    settings::Settings,
    shared_deadline::SharedDeadline,
    slots::{self, OwnSlot, SlotError, SlotState},
};

/// How long to wait for the store to acknowledge a release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for checking whether the slot is already done. The check is repeated while waiting.
const SLOT_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Retry delay while another process of this user leads in a directory that is not visible here.
const CLAIM_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Retry delay after a transient refusal.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of the store thread once it is connected.
pub(super) struct Campaigner {
    pub(super) settings: Settings,
    pub(super) candidate: CandidateId,
    pub(super) elector: Elector,
    pub(super) lease: SharedLease,
    pub(super) leads: Leads,
    pub(super) events: EventSender,
    /// Whether the election is known to have no leader.
    pub(super) vacant: Receiver<bool>,
    pub(super) campaigns: Vec<Campaign>,
    /// Campaigns that are being withdrawn.
    pub(super) declining: JoinSet<()>,
    /// Excludes this user's processes that cannot see the file store.
    pub(super) claim: Option<Claim>,
    /// A conflict with such a process has been reported.
    pub(super) claim_conflict_reported: bool,
    /// The owner to record with a slot, for display.
    pub(super) owner: String,
    /// The slot that the current tenure has taken.
    pub(super) own_slot: Option<OwnSlot>,
    /// The slot record at the time this instance yielded to others.
    pub(super) yielded: Option<String>,
    pub(super) shm: SharedDeadline,
    pub(super) updates: ServiceUpdates,
}

/// How the wait for leadership ended.
enum WaitOutcome {
    Elected(usize, Leadership),
    Refused(Error),
    /// The slot has already been run.
    Done(SlotState),
    /// A command from the supervisor cancelled the wait.
    Cancelled,
    Closed,
}

impl Campaigner {
    /// Campaigns until one tenure has ended, or the wait is cancelled.
    pub(super) async fn contend(&mut self, commands: &mut UnboundedReceiver<StoreCommand>) {
        let mut last_reason = None;
        let mut duplicate_since = None;
        self.events.send_after_timeout(StoreEvent::Unresponsive { is_campaigning: true });
        let elector = self.elector.clone();
        let election = self.settings.election.clone();
        let pauses = report_pauses(elector, election, self.events.clone(), self.vacant.clone());
        let mut pauses = Some(AbortOnDrop(tokio::spawn(pauses)));
        // Do not campaign if the slot has already been run.
        let Settings { election, work, .. } = &self.settings;
        let done = slots::finished_state(&self.elector, election, work.as_ref());
        if let Ok(Some(state)) = tokio::time::timeout(SLOT_CHECK_TIMEOUT, done).await {
            self.events.send(StoreEvent::Slot(state, false));
            return self.await_release(commands).await;
        }
        loop {
            // Finish withdrawing first, to avoid joining a queue twice.
            self.declining.shutdown().await;
            if let Err(error) = self.start_campaigns() {
                self.events.send(StoreEvent::Failed(self.settings.store.to_failure(&error)));
                return self.await_release(commands).await;
            }
            let preempting = self.settings.options.who.preempt.then(|| {
                let elector = self.elector.clone();
                let election = self.settings.election.clone();
                AbortOnDrop(tokio::spawn(preempt(elector, election, self.candidate.clone())))
            });
            let outcome = self.wait(commands).await;
            drop(preempting);
            match outcome {
                WaitOutcome::Elected(slot, leadership) => {
                    drop(pauses.take());
                    let campaign = self.campaigns.swap_remove(slot);
                    // Keep one slot, and leave the others to other candidates.
                    let timeout = self.settings.lease.longest().get();
                    for other in std::mem::replace(&mut self.campaigns, vec![campaign]) {
                        self.declining.spawn(decline(other, timeout));
                    }
                    let Some(delay) = self.hold(leadership, commands).await else { return };
                    let Settings { election, work, .. } = &self.settings;
                    let elector = &self.elector;
                    let yielded = &mut self.yielded;
                    let turn = slots::yield_to_earlier_slots(
                        elector,
                        election,
                        work.as_ref(),
                        delay,
                        yielded,
                    );
                    tokio::select! {
                        () = turn => {}
                        _ = commands.recv() => return self.leave().await,
                    }
                }
                WaitOutcome::Done(state) => {
                    self.events.send(StoreEvent::Slot(state, false));
                    return self.await_release(commands).await;
                }
                WaitOutcome::Cancelled => return self.leave().await,
                WaitOutcome::Closed => return,
                WaitOutcome::Refused(error)
                    if is_transient(&error)
                        || self.may_be_previous_session(&error, &mut duplicate_since) =>
                {
                    let reason = store::reason(&error);
                    if last_reason.as_ref() != Some(&reason) && !matches!(error, Error::Left) {
                        self.events
                            .send(StoreEvent::Refused(reason.clone(), is_duplicate_id(&error)));
                        last_reason = Some(reason);
                    }
                    self.campaigns.clear();
                    tokio::select! {
                        () = tokio::time::sleep(RETRY_DELAY) => {}
                        _ = commands.recv() => return self.leave().await,
                    }
                }
                WaitOutcome::Refused(error) => {
                    self.events.send(StoreEvent::Failed(self.settings.store.to_failure(&error)));
                    return self.await_release(commands).await;
                }
            }
        }
    }

    /// Whether the id may be held by this instance's previous run, whose session has not expired
    /// yet. A restarted service must not fail because of that. A process that still has the id
    /// after two TTLs is another instance.
    fn may_be_previous_session(&self, error: &Error, since: &mut Option<Instant>) -> bool {
        let timeout = 2 * self.settings.lease.longest().get();
        is_duplicate_id(error) && since.get_or_insert_with(Instant::now).elapsed() < timeout
    }

    /// Nothing is held. Waits for the supervisor's release command.
    async fn await_release(&mut self, commands: &mut UnboundedReceiver<StoreCommand>) {
        if commands.recv().await.is_some() {
            self.leave().await;
        }
    }

    /// Starts the missing campaigns: one may still be queued after a handover.
    fn start_campaigns(&mut self) -> Result<(), Error> {
        let args = &self.settings.options.who;
        let value = args.value.as_ref().map_or(self.candidate.as_str(), |value| value.as_str());
        for election in self.settings.elections() {
            if self.campaigns.iter().any(|campaign| *campaign.election() == election) {
                continue;
            }
            let campaign = self.elector.campaign(election.as_str(), self.candidate.as_str());
            let campaign = campaign.value(value).priority(i32::from(args.priority)).start()?;
            self.campaigns.push(campaign);
        }
        Ok(())
    }

    async fn wait(&mut self, commands: &mut UnboundedReceiver<StoreCommand>) -> WaitOutcome {
        let mut vacant = self.vacant.clone();
        let elector = &self.elector;
        vacant.mark_unchanged();
        let Settings { election, work, .. } = &self.settings;
        // After each change of leader, check whether the slot has been run.
        let done = async {
            while work.is_some() && vacant.changed().await.is_ok() {
                if let Some(state) = slots::finished_state(elector, election, work.as_ref()).await {
                    return state;
                }
            }
            core::future::pending().await
        };
        let mut is_queued = false;
        let queue = self.elector.capabilities().queue;
        let campaigns = &mut self.campaigns;
        let events = &self.events;
        let elected = poll_fn(|context| {
            for (slot, campaign) in campaigns.iter_mut().enumerate() {
                // Cancel safe: a later call returns whatever is not ready now.
                match pin!(campaign.elected()).poll(context) {
                    Poll::Ready(Ok(leadership)) => {
                        return Poll::Ready(WaitOutcome::Elected(slot, leadership));
                    }
                    Poll::Ready(Err(error)) => return Poll::Ready(WaitOutcome::Refused(error)),
                    Poll::Pending => {}
                }
            }
            let positions: Option<Vec<_>> = campaigns.iter().map(Campaign::position).collect();
            if let Some(position) = positions.and_then(|all| all.into_iter().min())
                && !is_queued
            {
                is_queued = true;
                events.send(StoreEvent::Waiting(position, queue));
            }
            Poll::Pending
        });
        tokio::select! {
            biased;
            command = commands.recv() => command.map_or(WaitOutcome::Closed, |_| WaitOutcome::Cancelled),
            elected = elected => elected,
            state = done => WaitOutcome::Done(state),
        }
    }

    /// Holds one tenure until the supervisor reports that the work has stopped. Returns a delay if
    /// this instance yields to others instead.
    async fn hold(
        &mut self,
        leadership: Leadership,
        commands: &mut UnboundedReceiver<StoreCommand>,
    ) -> Option<Duration> {
        self.leads.add(self.candidate.as_str(), leadership.lead());
        let leadership = Arc::new(leadership);
        self.lease.set(Some(Arc::clone(&leadership)));
        let mut reporter = Reporter::start(leadership.lead(), &self.settings, self.updates.clone());
        match self.on_elected(&leadership, &mut reporter).await {
            Ok(event) => self.events.send(event),
            Err(delay) => {
                self.claim = None;
                self.lease.set(None);
                drop(leadership);
                for campaign in self.campaigns.drain(..) {
                    decline(campaign, RETRY_DELAY).await;
                }
                return Some(delay);
            }
        }
        let mut lost = false;
        let mut handover_requested = false;
        let stay = loop {
            tokio::select! {
                biased;
                command = commands.recv() => match command {
                    Some(StoreCommand::Release { stay, idle, result }) => {
                        // Before the release, so that nobody else can take the slot meanwhile.
                        if idle {
                            self.give_back(&leadership).await;
                        }
                        let slot = self.own_slot.take();
                        self.record_result(&leadership, &mut reporter, slot, result).await;
                        break stay;
                    }
                    Some(StoreCommand::Finished(result)) => {
                        // After a failure, only the release says whether the slot is given back.
                        let slot = self.own_slot.take_if(|_| result == RunResult::Succeeded);
                        self.record_result(&leadership, &mut reporter, slot, result).await;
                    }
                    Some(StoreCommand::Campaign) => {}
                    // The supervisor is exiting without a release, so the lease must expire by
                    // itself. The code after this loop would release it.
                    None => core::future::pending::<()>().await,
                },
                lost_event = leadership.lost(), if !lost => {
                    lost = true;
                    self.events.send(StoreEvent::Lost(lost_event.loss.as_str()));
                }
                () = leadership.handover_asked(), if !handover_requested && !lost => {
                    handover_requested = true;
                    self.events.send(StoreEvent::HandoverRequested);
                }
            }
        };
        reporter.flush().await;
        let handover_requested = leadership.is_handover_asked();
        let resigns = !handover_requested && leadership.check().is_ok();
        self.claim = None;
        self.lease.set(None);
        drop(leadership);
        if resigns {
            // The campaign ends once the store has acknowledged the resignation.
            if let Some(mut campaign) = self.campaigns.pop() {
                let _timeout_task =
                    AbortOnDrop(self.events.send_after_timeout(StoreEvent::ReleaseUnacknowledged));
                let left = async { while campaign.elected().await.is_ok() {} };
                let _ = tokio::time::timeout(RELEASE_TIMEOUT, left).await;
            }
        }
        if stay {
            self.events.send(StoreEvent::Released);
            return None;
        }
        if !resigns && !handover_requested {
            // After a loss the campaign contends again by itself.
            for campaign in self.campaigns.drain(..) {
                decline(campaign, RETRY_DELAY).await;
            }
        }
        self.leave().await;
        None
    }

    /// Takes the claim and the slot before the supervisor learns of the election. An error is the
    /// delay for which to yield to others.
    async fn on_elected(
        &mut self,
        leadership: &Leadership,
        reporter: &mut Reporter,
    ) -> Result<StoreEvent, Duration> {
        let election = leadership.election().clone();
        let lock = match self.elector.lock_of(&election) {
            Ok(lock) => lock,
            // Without a copy the command could outlive the hold.
            Err(error) => {
                let next = "raise ulimit -n";
                return Ok(StoreEvent::Failed(Failure::io("cannot copy the lock", &error, next)));
            }
        };
        if self.settings.store.local_scope().is_some() {
            match claim(&election).await {
                Ok(claim) => self.claim = claim,
                Err(reason) => {
                    if !std::mem::replace(&mut self.claim_conflict_reported, true) {
                        self.events.send(StoreEvent::Denied(reason));
                    }
                    return Err(CLAIM_RETRY_DELAY);
                }
            }
        }
        self.claim_conflict_reported = false;
        self.own_slot = None;
        let elected = StoreEvent::Elected(election, leadership.token(), lock);
        let Some(work) = &self.settings.work else {
            return Ok(self.start_run(leadership, reporter, "", 1).await.unwrap_or(elected));
        };
        let own_slot = work.name.clone();
        // Set if an earlier tenure took the slot and did not finish its work.
        let taken_by = self.shm.slot_taken_by();
        let has_taken = taken_by.is_some();
        let state =
            slots::take(&self.elector, leadership, work, &self.owner, &self.shm, &mut self.yielded)
                .await;
        Ok(match state {
            Ok(SlotState::Yield(delay)) => return Err(delay),
            Ok(SlotState::Ours(taken_slot)) => {
                self.own_slot = Some(taken_slot.clone());
                let failed = self
                    .start_run(leadership, reporter, &taken_slot.label, taken_slot.attempt)
                    .await;
                failed.unwrap_or(elected)
            }
            // With `--again`, the user knows about the earlier run.
            Ok(
                SlotState::Done(holder) | SlotState::Unfinished(holder) | SlotState::Passed(holder),
            ) if self.settings.options.who.again => {
                self.events.send(StoreEvent::TakenBefore(holder));
                self.start_run(leadership, reporter, own_slot.as_str(), 1).await.unwrap_or(elected)
            }
            Ok(state) => {
                let is_own = matches!(&state, SlotState::Unfinished(holder) if taken_by == Some(holder.slot.token));
                StoreEvent::Slot(state, is_own)
            }
            Err(SlotError { reason, may_be_recorded }) => StoreEvent::Failed(Failure::new(
                Exit::Unavailable,
                "the slot of --once-per could not be taken, and nothing was started",
                reason,
                if may_be_recorded || has_taken {
                    "the slot may have been recorded anyway, and then no host runs it; start it \
                     by hand, without --once-per, if it must be run"
                } else {
                    "nothing was recorded: once that is fixed, start it again"
                },
            )),
        })
    }

    /// Records the start of a run. Returns a failure if the run must not start: only the record
    /// bounds the number of attempts, so a retry needs it.
    async fn start_run(
        &mut self,
        leadership: &Leadership,
        reporter: &mut Reporter,
        slot: &str,
        attempt: u16,
    ) -> Option<StoreEvent> {
        match reporter.start_run(slot, attempt).await {
            Ok(()) => {}
            Err(reason) if attempt == 1 => self.events.send(StoreEvent::NotRecorded(reason)),
            Err(reason) => {
                let taken = self.own_slot.take();
                self.record_result(leadership, reporter, taken, RunResult::Lost).await;
                return Some(StoreEvent::Failed(Failure::new(
                    Exit::Unavailable,
                    format!("attempt {attempt} could not be recorded, and was not started"),
                    reason,
                    "start it again when that is fixed, or run it by hand with --again",
                )));
            }
        }
        self.events.send(StoreEvent::Attempt(attempt));
        None
    }

    /// Records the result of a run, and of its slot for the instances that wait or come later.
    async fn record_result(
        &self,
        leadership: &Leadership,
        reporter: &mut Reporter,
        slot: Option<OwnSlot>,
        result: RunResult,
    ) {
        let end_slot = async {
            let ended = slot?.finish(leadership, result == RunResult::Succeeded);
            let ended = tokio::time::timeout(RELEASE_TIMEOUT, ended).await;
            ended.unwrap_or_else(|_| Err(String::from("the store did not respond"))).err()
        };
        let (slot_error, run) = tokio::join!(end_slot, reporter.finish_run(result));
        if let Some(reason) = slot_error {
            tracing::info!(why = %reason, %result, "could not record the result of the slot");
        }
        if let Err(reason) = run {
            self.events.send(StoreEvent::NotRecorded(reason));
        }
    }

    /// Gives back the slot, for which nothing was started.
    async fn give_back(&mut self, leadership: &Leadership) {
        let Some(slot) = self.own_slot.take() else { return };
        let result = tokio::time::timeout(RELEASE_TIMEOUT, slot.give_back(leadership)).await;
        let result = result.unwrap_or_else(|_| Err(String::from("the store did not respond")));
        self.events.send(StoreEvent::GivenBack(result));
    }

    /// Leaves every queue.
    pub(super) async fn leave(&mut self) {
        let is_queued = !self.campaigns.is_empty();
        let _timeout_task = is_queued.then(|| {
            AbortOnDrop(self.events.send_after_timeout(StoreEvent::ReleaseUnacknowledged))
        });
        // Withdraw concurrently, so that an unresponsive store costs only one timeout.
        let left = self.campaigns.drain(..).map(|campaign| campaign.withdraw(RELEASE_TIMEOUT));
        left.collect::<JoinSet<()>>().join_all().await;
        self.events.send(StoreEvent::Released);
    }
}

/// Leaves a queue. A tenure won in the meantime is released at once; otherwise it would be held for
/// as long as this process lives.
async fn decline(mut campaign: Campaign, timeout: Duration) {
    let declined = async { while campaign.elected().await.is_ok() {} };
    if tokio::time::timeout(timeout, declined).await.is_err() {
        campaign.withdraw(RELEASE_TIMEOUT).await;
    }
}

/// Whether another process uses this candidate id.
fn is_duplicate_id(error: &Error) -> bool {
    matches!(error, Error::Refused(Refusal::DuplicateCandidate { .. }))
}

/// Whether a refusal is transient.
fn is_transient(error: &Error) -> bool {
    match error {
        Error::Left => true,
        Error::Refused(refusal) => {
            matches!(refusal, Refusal::Banned { .. } | Refusal::Limit { .. })
        }
        _ => false,
    }
}
