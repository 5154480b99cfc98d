//! Runs campaigns on the supervisor's command: waits, holds one tenure, and releases it.
//!
//! `contend` drives these steps:
//! 1. `start_campaigns` joins the queue of the election, or one queue for each of `--slots`.
//! 2. `wait` returns at a grant, a refusal or a command, or when another instance has run the job's slot.
//! 3. `on_elected` checks whether the grant can be used. If not, it is given up, and step 1 follows later.
//! 4. `hold_tenure` reports a loss or a handover request, until the supervisor says that the work has stopped.
//! 5. `release` ends the tenure.
//!
//! *Slot* has two meanings here: one of the numbered elections of `--slots`, or the period for which a job runs.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use tenure::{
    Campaign, Elector, Error, Leadership, Obstacle,
    internal::{CandidateExt, ElectorExt, LeadExt, partitioned_instance, wait_for_partitions},
};
use tenure_command::{error::Failure, store};
use tenure_core::{
    CandidateId,
    backend::Queueing,
    job::{Skip, Wait},
    ledger::Refusal,
    partitions::PROBATION_CHECKS,
};
use tenure_serve::http::Leads;
use tokio::{
    sync::{Notify, mpsc::UnboundedReceiver, oneshot, watch::Receiver},
    task::JoinSet,
};

use super::{
    channel::{EventSender, StoreCommand, StoreEvent},
    job::{JobRunner, READ_TIMEOUT},
    lease::SharedLease,
    pause::{report_pause_at_end, report_pauses},
    reports::{Reporter, ServiceUpdates},
    siblings::{may_partition_work, observe_slots},
};
use crate::{
    settings::{Settings, WorkKind, options::Options},
    store::{
        host_lock::{SocketLock, lock_election},
        preempt::{AbortOnDrop, preempt},
    },
};

/// How long to wait for the store to acknowledge a release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Retry delay while another process of this user leads in a directory that is not visible here.
const LOCK_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Retry delay for a partition whose count is not the published one.
const COUNT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long after a change of leader a waiting tick reads the slot once more.
const REREAD_DELAY: Duration = Duration::from_secs(1);
/// Retry delay after a transient refusal.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The state of the store thread once it is connected.
pub(super) struct Campaigner {
    pub(super) settings: Settings,
    pub(super) candidate: CandidateId,
    pub(super) elector: Elector,
    pub(super) lease: SharedLease,
    pub(super) leadership_registry: Leads,
    pub(super) events: EventSender,
    /// Whether the election is known to have no leader.
    pub(super) vacancy: Receiver<bool>,
    pub(super) campaigns: Vec<Campaign>,
    /// Campaigns that are being withdrawn.
    pub(super) withdrawals: JoinSet<()>,
    /// Excludes this user's processes that cannot see the file store.
    pub(super) socket_lock: Option<SocketLock>,
    /// A conflict with such a process has been reported.
    pub(super) lock_conflict_reported: bool,
    /// The last campaign ended without an accepted grant.
    pub(super) has_unused_campaign: bool,
    pub(super) job: JobRunner,
    pub(super) updates: ServiceUpdates,
}

/// How the wait for leadership ended.
enum WaitOutcome {
    /// With the index of the campaign that won.
    Elected(usize, Leadership),
    Refused(Error),
    /// The slot has already been run.
    Done(Skip),
    /// A command from the supervisor cancelled the wait.
    Cancelled,
    /// The supervisor has closed the command channel.
    Closed,
}

/// When to contend again after a tenure in which nothing was started.
enum Retry {
    After(Duration),
    Job(Wait),
    /// Once the service no longer runs with partitions.
    AfterPartitions,
}

impl Campaigner {
    /// Campaigns until one tenure has ended, or the wait is cancelled.
    pub(super) async fn contend(
        &mut self,
        has_priority: bool,
        commands: &mut UnboundedReceiver<StoreCommand>,
    ) {
        let mut last_reason = None;
        let mut duplicate_seen_at = None;
        self.events.send_after_timeout(StoreEvent::Unresponsive);
        let elector = self.elector.clone();
        let election = self.settings.election.clone();
        let pause_task =
            report_pauses(elector, election, self.events.clone(), self.vacancy.clone());
        let mut pause_task = Some(AbortOnDrop(tokio::spawn(pause_task)));
        self.job.look_up_kind(&self.elector, &self.settings).await;
        // Do not campaign if the slot has already been run.
        if self.report_settled_slot().await {
            return self.await_release(commands).await;
        }
        let preempt_delay = self.preempt_delay();
        self.has_unused_campaign = true;
        loop {
            // Finish withdrawing first, to avoid joining a queue twice.
            self.withdrawals.shutdown().await;
            if let Err(error) = self.start_campaigns(has_priority) {
                self.events.send(StoreEvent::Failed(self.settings.store.to_failure(&error)));
                return self.await_release(commands).await;
            }
            let may_preempt = has_priority && self.settings.options.candidate.preempt;
            let preempt_task = may_preempt.then(|| {
                let elector = self.elector.clone();
                let election = self.settings.election.clone();
                let task =
                    preempt(elector, election, self.candidate.clone(), last_reason.is_some());
                AbortOnDrop(tokio::spawn(async move {
                    tokio::time::sleep(preempt_delay).await;
                    task.await;
                }))
            });
            let outcome = self.wait(commands).await;
            drop(preempt_task);
            match outcome {
                WaitOutcome::Elected(slot, leadership) => {
                    drop(pause_task.take());
                    let campaign = self.campaigns.swap_remove(slot);
                    // Keep one slot, and leave the others to other candidates.
                    for other in std::mem::replace(&mut self.campaigns, vec![campaign]) {
                        self.withdrawals.spawn(other.withdraw(RELEASE_TIMEOUT));
                    }
                    let Some(retry) = self.hold_tenure(leadership, commands).await else { return };
                    let delay = async {
                        match retry {
                            Retry::After(delay) => tokio::time::sleep(delay).await,
                            Retry::Job(wait) => self.job.driver.wait(wait).await,
                            Retry::AfterPartitions => {
                                wait_for_partitions(&self.elector, self.settings.election.as_str())
                                    .await;
                            }
                        }
                    };
                    tokio::select! {
                        () = delay => {}
                        _ = commands.recv() => return self.leave_queues().await,
                    }
                }
                WaitOutcome::Done(state) => {
                    self.events.send(StoreEvent::SlotUnavailable(state, false));
                    return self.await_release(commands).await;
                }
                WaitOutcome::Cancelled => {
                    let obstacle =
                        self.elector.watch_obstacle(self.settings.election.clone()).current();
                    if self.settings.options.timing.wait.is_some() && obstacle == Obstacle::Vacant {
                        report_pause_at_end(&self.elector, &self.settings.election, &self.events)
                            .await;
                    }
                    return self.leave_queues().await;
                }
                WaitOutcome::Closed => return,
                WaitOutcome::Refused(error)
                    if is_transient(&error)
                        || self.may_be_previous_session(&error, &mut duplicate_seen_at) =>
                {
                    let mut reason = store::refusal_reason(&error);
                    if is_duplicate_id(&error) {
                        reason += "; if that process has died, its lease must expire first";
                    }
                    if last_reason.as_ref() != Some(&reason) && !matches!(error, Error::Left) {
                        self.events
                            .send(StoreEvent::Refused(reason.clone(), is_duplicate_id(&error)));
                        last_reason = Some(reason);
                    }
                    self.campaigns.clear();
                    tokio::select! {
                        () = tokio::time::sleep(RETRY_DELAY) => {}
                        _ = commands.recv() => return self.leave_queues().await,
                    }
                }
                WaitOutcome::Refused(error) => {
                    self.events.send(StoreEvent::Failed(self.settings.store.to_failure(&error)));
                    return self.await_release(commands).await;
                }
            }
        }
    }

    /// Returns whether the slot has been run, and reports it if so.
    pub(super) async fn report_settled_slot(&mut self) -> bool {
        let settled = tokio::time::timeout(READ_TIMEOUT, self.job.driver.observe()).await;
        let Ok(Some(state)) = settled else { return false };
        self.events.send(StoreEvent::SlotUnavailable(state, false));
        true
    }

    /// How long to wait before preempting. An instance whose `--eligible-check` has failed again must first
    /// pass [`PROBATION_CHECKS`] times in a row. A delay is enough for that, because a failing check ends the
    /// campaign.
    fn preempt_delay(&self) -> Duration {
        let has_relapsed = self.has_unused_campaign && self.settings.hooks.eligible_check.is_some();
        let checks = if has_relapsed { PROBATION_CHECKS } else { 0 };
        self.settings.options.health.check_interval.saturating_mul(checks)
    }

    /// Whether the id may be held by this instance's previous run, whose session has not expired
    /// yet. A restarted service must not fail because of that. A process that still has the id
    /// after two TTLs is another instance.
    fn may_be_previous_session(&self, error: &Error, first_seen_at: &mut Option<Instant>) -> bool {
        let timeout = 2 * self.settings.ttl_range.max_ttl().get();
        is_duplicate_id(error) && first_seen_at.get_or_insert_with(Instant::now).elapsed() < timeout
    }

    /// Nothing is held. Waits for the supervisor's release command.
    async fn await_release(&mut self, commands: &mut UnboundedReceiver<StoreCommand>) {
        if commands.recv().await.is_some() {
            self.leave_queues().await;
        }
    }

    /// Starts the missing campaigns: one may still be queued after a handover.
    fn start_campaigns(&mut self, has_priority: bool) -> Result<(), Error> {
        let args = &self.settings.options.candidate;
        let value = args.value.as_ref().map_or(self.candidate.as_str(), |value| value.as_str());
        let priority = if has_priority { i32::from(args.priority) } else { 0 };
        for election in self.settings.elections() {
            if self.campaigns.iter().any(|campaign| *campaign.election() == election) {
                continue;
            }
            let campaign = self.elector.campaign(election.as_str(), self.candidate.as_str());
            let campaign =
                campaign.value(value).priority(priority).queueing(self.queueing()).start()?;
            self.campaigns.push(campaign);
        }
        Ok(())
    }

    /// Only a plain lock takes turns with other waiters. With `--slots`, a waiter would need a place in line
    /// for each slot, and would block the slots that it does not take.
    fn queueing(&self) -> Queueing {
        let Options { candidate, timing, .. } = &self.settings.options;
        match self.job.kind {
            WorkKind::Lock if candidate.slots == 1 && timing.no_wait => Queueing::Yield,
            WorkKind::Lock if candidate.slots == 1 => Queueing::Join,
            _ => Queueing::Ignore,
        }
    }

    async fn wait(&mut self, commands: &mut UnboundedReceiver<StoreCommand>) -> WaitOutcome {
        let mut vacancy = self.vacancy.clone();
        vacancy.mark_unchanged();
        let queued = Notify::new();
        // After each change of leader, check whether the slot has been run.
        let slot_finished = async {
            // Do not read before this instance is queued. An immediate grant would cancel the read, and
            // cancelling a request can close the connection to the store.
            let _ = tokio::time::timeout(READ_TIMEOUT, queued.notified()).await;
            // A new leader records its slot a moment after its grant, so a tick reads once more. It then
            // knows of that record even if a failover of the store loses it.
            let is_tick = self.settings.options.tick.is_some();
            let mut should_reread = is_tick;
            loop {
                should_reread = tokio::select! {
                    changed = vacancy.changed() => if changed.is_ok() { is_tick } else { break },
                    () = tokio::time::sleep(REREAD_DELAY), if should_reread => false,
                };
                if let Some(state) = self.job.driver.observe().await {
                    return state;
                }
            }
            core::future::pending().await
        };
        let mut is_queued = false;
        let mut slot_observers = None;
        let has_queue = self.elector.capabilities().queue;
        let campaigns = &mut self.campaigns;
        let events = &self.events;
        let mut obstacles = self.elector.watch_obstacle(self.settings.election.clone());
        let first_obstacle = obstacles.clone();
        let forward_obstacles = async {
            let mut obstacle = Obstacle::NoResponse;
            loop {
                obstacle = obstacles.other_than(&obstacle).await;
                events.send(StoreEvent::Obstructed(obstacle.clone()));
            }
        };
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
            if let Some(position) = positions.and_then(|positions| positions.into_iter().min())
                && !is_queued
            {
                is_queued = true;
                queued.notify_one();
                slot_observers.replace(observe_slots(&self.elector, &self.settings, events));
                // The supervisor may give up as soon as it is queued, and must know why by then.
                events.send(StoreEvent::Obstructed(first_obstacle.current()));
                events.send(StoreEvent::Waiting(position, has_queue));
            }
            Poll::Pending
        });
        tokio::select! {
            biased;
            command = commands.recv() => command.map_or(WaitOutcome::Closed, |_| WaitOutcome::Cancelled),
            elected = elected => elected,
            never = forward_obstacles => never,
            state = slot_finished => WaitOutcome::Done(state),
        }
    }

    /// Holds one tenure until the supervisor reports that the work has stopped. Returns when to
    /// contend again if the tenure is given up at once.
    async fn hold_tenure(
        &mut self,
        leadership: Leadership,
        commands: &mut UnboundedReceiver<StoreCommand>,
    ) -> Option<Retry> {
        self.leadership_registry.add(self.candidate.as_str(), leadership.lead());
        let leadership = Arc::new(leadership);
        self.lease.set(Some(Arc::clone(&leadership)));
        self.job.look_up_kind(&self.elector, &self.settings).await;
        let is_quorum = self.elector.client().is_some();
        // An external store never drops a record by itself, so a single run must not leave one.
        let is_permanent = self.job.kind == WorkKind::Service
            && (self.settings.options.restart.forever || self.settings.partition.is_some());
        if let Some(token) = self.settings.predecessor {
            leadership.set_predecessor(token);
        }
        let reporter = (is_quorum || is_permanent)
            .then(|| Reporter::start(leadership.lead(), self.job.kind, self.updates.clone()));
        // A signal or `--wait` ends the retries of a job's start.
        // If such a command comes first, it is kept in `early_command` for the loop below.
        let (started, mut early_command) = tokio::select! {
            biased;
            started = self.on_elected(&leadership) => (Some(started), None),
            command = commands.recv() => (None, command),
        };
        match started {
            None => {}
            Some(Ok(event)) => self.events.send(event),
            Some(Err(retry)) => {
                self.socket_lock = None;
                self.lease.set(None);
                drop(leadership);
                for campaign in self.campaigns.drain(..) {
                    abandon_campaign(campaign, RETRY_DELAY).await;
                }
                return Some(retry);
            }
        }
        let mut is_lost = false;
        let mut handover_requested = false;
        let stay_queued = loop {
            let command = async {
                if early_command.is_some() { early_command.take() } else { commands.recv().await }
            };
            tokio::select! {
                biased;
                command = command => match command {
                    Some(StoreCommand::Release { stay_queued, end, ended_at }) => {
                        // Do this before the release, so that the next leader sees the result.
                        self.job.finish(&leadership, end, ended_at).await;
                        break stay_queued;
                    }
                    Some(StoreCommand::Finished(end, ended_at)) => {
                        self.job.finish(&leadership, end, ended_at).await;
                    }
                    Some(StoreCommand::Campaign { .. } | StoreCommand::ReadSlot) => {}
                    // The supervisor is exiting without a release, so the lease must expire by
                    // itself. The code after this loop would release it.
                    None => core::future::pending::<()>().await,
                },
                lost_event = leadership.lost(), if !is_lost => {
                    is_lost = true;
                    self.events.send(StoreEvent::Lost(lost_event.loss.as_str()));
                }
                () = leadership.handover_asked(), if !handover_requested && !is_lost => {
                    handover_requested = true;
                    self.events.send(StoreEvent::HandoverRequested);
                }
            }
        };
        let flush = async {
            if let Some(reporter) = reporter {
                reporter.flush().await;
            }
        };
        let release = self.release(leadership);
        let is_lost = if is_quorum {
            // The ledger derives why a tenure ended from the reports that precede its end.
            flush.await;
            release.await
        } else {
            tokio::join!(biased; flush, release).1
        };
        if stay_queued {
            self.events.send(StoreEvent::Released);
            return None;
        }
        if is_lost {
            // After a loss, a campaign would contend again by itself, so end it.
            for campaign in self.campaigns.drain(..) {
                abandon_campaign(campaign, RETRY_DELAY).await;
            }
        }
        self.leave_queues().await;
        None
    }

    /// Ends the tenure by dropping its `Leadership`, and waits for the store if that is a resignation. Returns
    /// whether the tenure was lost, and neither resigned nor handed over.
    async fn release(&mut self, leadership: Arc<Leadership>) -> bool {
        let handover_requested = leadership.is_handover_asked();
        let is_resigning = !handover_requested && leadership.check().is_ok();
        self.socket_lock = None;
        self.lease.set(None);
        drop(leadership);
        if is_resigning {
            // The campaign ends once the store has acknowledged the resignation.
            if let Some(mut campaign) = self.campaigns.pop() {
                let _timeout_task =
                    AbortOnDrop(self.events.send_after_timeout(StoreEvent::ReleaseUnacknowledged));
                let mut withdrawal = pin!(async { while campaign.elected().await.is_ok() {} });
                let budget = self.settings.budget;
                let retry_time = budget.ttl.release_retry_time(budget.has_controls);
                if tokio::time::timeout(RELEASE_TIMEOUT, &mut withdrawal).await.is_err()
                    && !retry_time.is_zero()
                {
                    tracing::warn!(ttl = %budget.ttl, "the store has not released the lease yet, retrying");
                    self.events.send(StoreEvent::ReleaseDelayed(true));
                    let _ = tokio::time::timeout(retry_time, withdrawal).await;
                    self.events.send(StoreEvent::ReleaseDelayed(false));
                }
            }
        }
        !is_resigning && !handover_requested
    }

    /// Takes the socket lock, waits for the eligibility check and takes the slot, before the
    /// supervisor learns of the election.
    async fn on_elected(&mut self, leadership: &Leadership) -> Result<StoreEvent, Retry> {
        if !may_partition_work(&self.elector, &self.settings).await {
            return Err(Retry::After(COUNT_RETRY_DELAY));
        }
        let election = leadership.election().clone();
        if self.job.kind == WorkKind::Service
            && self.settings.partition.is_none()
            && self.settings.options.candidate.slots == 1
            && let Some(other) = partitioned_instance(&self.elector, election.as_str()).await
        {
            let reason = format!(
                "{other} runs {election} with --partitions; this instance starts once all of those have stopped"
            );
            self.events.send(StoreEvent::Refused(reason, false));
            return Err(Retry::AfterPartitions);
        }
        let lock = match self.elector.lock_of(&election) {
            Ok(lock) => lock,
            // Without a copy of the file lock, the command could outlive the tenure.
            Err(error) => {
                let advice = "raise ulimit -n";
                return Ok(StoreEvent::Failed(Failure::io("cannot copy the lock", &error, advice)));
            }
        };
        if self.settings.store.local_scope().is_some() {
            match lock_election(&election).await {
                Ok(socket_lock) => self.socket_lock = socket_lock,
                Err(reason) => {
                    if !std::mem::replace(&mut self.lock_conflict_reported, true) {
                        self.events.send(StoreEvent::Denied(reason));
                    }
                    return Err(Retry::After(LOCK_RETRY_DELAY));
                }
            }
        }
        self.lock_conflict_reported = false;
        if self.job.kind == WorkKind::Service
            && self.updates.has_recovered(&self.elector, leadership).await
        {
            self.events.send(StoreEvent::Recovered);
        }
        if self.settings.hooks.eligible_check.is_some() || self.settings.repeats_ready_check() {
            let (accept_tx, accept_rx) = oneshot::channel();
            self.events.send(StoreEvent::Granted(leadership.token(), accept_tx));
            if accept_rx.await.is_err() {
                // The supervisor's release follows.
                core::future::pending::<()>().await;
            }
        }
        self.has_unused_campaign = false;
        let elected = StoreEvent::Elected(election, leadership.token(), lock);
        self.job.begin(leadership, elected).await.map_err(Retry::Job)
    }

    /// Leaves every queue.
    pub(super) async fn leave_queues(&mut self) {
        let is_queued = !self.campaigns.is_empty();
        let _timeout_task = is_queued.then(|| {
            AbortOnDrop(self.events.send_after_timeout(StoreEvent::ReleaseUnacknowledged))
        });
        // Withdraw concurrently, so that an unresponsive store costs only one timeout.
        let pending_withdrawals =
            self.campaigns.drain(..).map(|campaign| campaign.withdraw(RELEASE_TIMEOUT));
        pending_withdrawals.collect::<JoinSet<()>>().join_all().await;
        // A slot that is granted after this process has exited stays taken for a whole lease.
        std::mem::take(&mut self.withdrawals).join_all().await;
        self.events.send(StoreEvent::Released);
    }
}

/// Leaves a queue. A tenure won in the meantime is released at once; otherwise it would be held for
/// as long as this process lives.
async fn abandon_campaign(mut campaign: Campaign, timeout: Duration) {
    let campaign_end = async { while campaign.elected().await.is_ok() {} };
    if tokio::time::timeout(timeout, campaign_end).await.is_err() {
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
