//! The lease worker: the thread that renews an elector's leases. An I/O shell around [`Contender`].
//!
//! All input from the store arrives on one ordered stream, so a renewal is never processed before
//! an update that the node sent ahead of it, such as an eviction.
//!
//! Each turn of `LeaseWorker::run` passes one event to the contender: an input from the store, a command of
//! the application, or a timer. `process_actions` then sends the contender's requests to the store, passes
//! its notices to the campaigns, and publishes the lease's deadline for `Lead::check`.

mod campaigns;
mod command;
mod connection;
#[cfg_attr(not(has = "linux"), path = "lease_worker/no_death_proof.rs")]
mod death_proof;
mod external;
mod input;
mod observers;
mod obstacles;
#[cfg(has = "client")]
mod quorum;
mod shared;
mod start;
#[cfg(test)]
mod tests;
mod watchdog;

use std::{collections::BTreeMap, sync::Arc};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token,
    backend::{ElectionUpdate, StoreEvent},
    candidate::{Action, Contender, Loss, Notice, Phase, Ticket},
    ledger::Outcome,
};
use tokio::sync::{oneshot, watch};

use crate::{
    Event, EventKind,
    storage::{StoreHandle, reports},
    system,
    tenure::{TenureState, TenureStatus},
};
use campaigns::CampaignTable;
use command::CommandReceiver;
pub(crate) use command::{CampaignRequest, CampaignUpdate, SettingWrite, WorkerCommand};
use connection::Connection;
use input::StoreInput;
use observers::Observers;
pub use obstacles::{ANSWER_MARGIN, ObstacleWatch, PAUSE_QUERY_TIMEOUT};
pub(crate) use shared::ElectorState;
#[cfg(test)]
pub(crate) use shared::SessionLease;
pub(crate) use start::{ConnectTarget, WorkerConfig, WorkerHandle, start};
use watchdog::ResponseWatchdog;

struct LeaseWorker {
    connection: Connection,
    contender: Contender,
    store: StoreHandle,
    /// The quorum is reached through a node in this process.
    #[cfg(has = "client")]
    uses_embedded_node: bool,
    shared: Arc<ElectorState>,
    /// The latency of the last renewal. Receivers also see when the thread exits.
    renewal_latency: watch::Sender<Duration>,
    /// The session and deadline that were last published to the handles.
    published_lease: Option<(SessionId, Moment)>,
    campaigns: CampaignTable,
    /// Campaigns that wait for the previous campaign for the same election to end.
    postponed_campaigns: BTreeMap<ElectionName, CampaignRequest>,
    observers: Observers,
    watchdog: ResponseWatchdog,
    /// The tenure that the first campaign resumes, and a random seed for its request numbers.
    resume: Option<(Ticket, u64)>,
    /// Callers that wait for the worker to become idle.
    idle_waiters: Vec<oneshot::Sender<()>>,
    is_closed: bool,
}

/// Maximum number of updates to read before processing the resulting actions.
const MAX_BATCH: usize = 64;

/// How long to wait at shutdown for the store to acknowledge pending requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

impl LeaseWorker {
    async fn run(mut self, mut commands: CommandReceiver) {
        let mut timer = system::LeaseTimer::new();
        while !self.is_closed {
            let deadlines = [
                self.contender.next_deadline(),
                self.connection.next_deadline(),
                self.campaigns.next_deadline(),
                self.watchdog.next_deadline(),
            ];
            let can_report_idle = !self.idle_waiters.is_empty() && self.connection.is_idle();
            tokio::select! {
                biased;
                input = self.connection.next() => {
                    self.on_input(input);
                    self.drain_election_updates();
                }
                // Once all handles are dropped, no work can be running.
                command = commands.0.recv() => self.on_command(command.unwrap_or(WorkerCommand::Close)),
                () = timer.sleep_until(deadlines.into_iter().flatten().min()) => {}
                // Yield to this thread's other tasks and poll the branches above once more.
                () = tokio::task::yield_now(), if can_report_idle => self.idle_waiters.clear(),
            }
            #[cfg(test)]
            system::simulation::preempt().await;
            self.process_actions();
        }
        self.shared.lease.set_deadline(None);
        self.connection.discard_unsent();
        // Send the last requests before closing the connection. No caller waits for this.
        let deadline = tokio::time::Instant::now() + SHUTDOWN_TIMEOUT;
        while self.connection.has_pending_requests() {
            match tokio::time::timeout_at(deadline, self.connection.next()).await {
                Ok(_) => {}
                Err(_) => break,
            }
        }
        // Without this, a caller would wait for the response to a command that is never handled.
        drop(commands);
        self.into_connection().retry_releases().await;
    }

    /// Drops everything else, which ends the observers.
    fn into_connection(self) -> Connection {
        self.connection
    }

    /// Batches election updates that have already arrived, such as a thousand simultaneous grants.
    /// Any other input ends the batch: an acknowledged renewal extends every tenure's local
    /// deadline, so each earlier loss must be delivered first.
    fn drain_election_updates(&mut self) {
        for _ in 0..MAX_BATCH {
            match self.connection.try_next() {
                None => return,
                Some(input) if input.as_ref().is_none_or(StoreInput::is_election_update) => {
                    self.on_input(input);
                }
                Some(input) => {
                    self.process_actions();
                    return self.on_input(input);
                }
            }
        }
    }

    fn process_actions(&mut self) {
        let now = system::moment();
        self.contender.tick(now);
        while let Some((election, token)) = self.campaigns.next_stalled(now) {
            self.end_tenure(&election, token, None);
        }
        while let Some(action) = self.contender.poll() {
            if !matches!(action, Action::Tell(_)) {
                // From the first request on, logging must not block this thread, so another thread writes the
                // log. A program that only reads keeps logging directly: it has no lease to lose, and might
                // exit before that thread has written its lines.
                self.shared.events.defer_thread_logs();
            }
            match action {
                Action::Ask { request, command } => {
                    self.watchdog.on_request(self.contender.ttl(), None, now);
                    self.connection.submit(request, command, now);
                }
                Action::Renew { session, renewal } => {
                    if self.connection.renew(session, renewal) {
                        // On an external store, a standby may have skipped renewals, and have little of its
                        // lease left. Report an outage by the end of that lease.
                        let lease =
                            self.contender.validity().filter(|_| !self.connection.is_quorum());
                        self.watchdog.on_request(
                            self.contender.ttl(),
                            lease.map(|(_, at)| at),
                            now,
                        );
                    }
                }
                Action::Tell(notice) => self.on_notice(notice),
            }
        }
        self.connection.tick(now, || self.campaigns.leads_any());
        if !self.publish_deadline() {
            // A handle saw the lease expire, so the session was given up. Process the losses that follow.
            return self.process_actions();
        }
        if self.watchdog.next_deadline().is_some_and(|deadline| deadline <= now) {
            let why = self.unresponsive_reason();
            let was_reported =
                self.campaigns.emit_to_all(&EventKind::Unanswered { why: why.clone() });
            self.shared.obstacles.set_outage(was_reported.then_some(why));
            self.watchdog =
                if was_reported { ResponseWatchdog::Reported } else { ResponseWatchdog::Idle };
        }
    }

    fn unresponsive_reason(&self) -> String {
        match &self.store {
            #[cfg(has = "client")]
            StoreHandle::Quorum(client) => match client.connected() {
                Some(node) => format!(
                    "no quorum: node {} is reachable, but cannot reach a majority of the voters",
                    node.name
                ),
                None if self.uses_embedded_node => String::from(
                    "no quorum: the node in this process cannot reach a majority of the voters",
                ),
                None => format!("no quorum: {}", client.why_lost()),
            },
            StoreHandle::Store(backend, ..) => {
                format!("{}: {}", backend.capabilities().store, self.connection.last_error())
            }
        }
    }

    /// Publishes the lease to the handles. If one of them has already reported its expiry, gives up
    /// the session instead and returns false: the contender then has new actions.
    fn publish_deadline(&mut self) -> bool {
        let lease = &self.shared.lease;
        lease.set_ttl(self.contender.ttl());
        let validity = self.contender.validity();
        match (core::mem::replace(&mut self.published_lease, validity), validity) {
            (Some((previous_session, previous)), Some((session, deadline)))
                if previous_session == session =>
            {
                if previous != deadline && !lease.replace_deadline(previous, deadline) {
                    self.campaigns.expire_all(Some(&EventKind::Lost(Loss::Expired)));
                    self.contender.on_session_gone(session, system::moment());
                    return false;
                }
            }
            _ => lease.set_deadline(validity.map(|(_, deadline)| deadline)),
        }
        true
    }

    fn on_command(&mut self, command: WorkerCommand) {
        let now = system::moment();
        match command {
            // With a ticket issued, another elector may have resumed this tenure and extended it
            // beyond our deadline, so send nothing to the store.
            WorkerCommand::WorkStopped { .. }
            | WorkerCommand::Withdraw { .. }
            | WorkerCommand::Close
                if self.shared.is_ticket_issued() =>
            {
                self.campaigns.close();
                self.is_closed = true;
            }
            WorkerCommand::Campaign(request) => self.start_campaign(request),
            WorkerCommand::WorkStopped { election, token, successor: to } => {
                // The work may notice the lease's expiry before this thread does. Treat that as a
                // loss, after which the campaign continues, and not as a resignation.
                self.process_actions();
                self.end_tenure(&election, token, to);
            }
            WorkerCommand::Withdraw { id: campaign_id, election } => {
                self.postponed_campaigns.retain(|_, request| request.id != campaign_id);
                if self.campaigns.is_current(&election, campaign_id) {
                    self.abandon(&election);
                }
            }
            WorkerCommand::Observe { election, reply } => {
                self.connection.follow(&election, true, now);
                // If the caller was cancelled, it has already sent `Unobserve`.
                let _ = reply.send(self.observers.add(election));
            }
            WorkerCommand::Refresh { election, reply } => {
                self.observers.reply_with_next(&election, reply);
                self.connection.refresh(&election, now);
            }
            WorkerCommand::TakePredecessor { election, reply } => {
                let _ = reply.send(self.connection.take_predecessor(&election, now));
            }
            WorkerCommand::Unobserve { election } => self.unfollow(&election),
            WorkerCommand::SetTtl(ttl) => self.contender.set_ttl(ttl),
            WorkerCommand::LimitPollInterval(max) => self.connection.limit_poll_interval(max),
            WorkerCommand::TakeSlot { slot, reply } => self.connection.take_slot(slot, reply),
            WorkerCommand::Publish { setting, reply } => self.connection.publish(setting, reply),
            WorkerCommand::Report { tenure, report, reply } => {
                let send_report = reports::send_report(self.store.clone(), tenure, report);
                tokio::spawn(async move { reply.send(send_report.await) });
            }
            WorkerCommand::WaitForIdle(reply) => self.idle_waiters.push(reply),
            WorkerCommand::LoseLease => self.lose_lease(now),
            WorkerCommand::Close => {
                self.campaigns.close();
                self.connection.flush_transfers(now);
                self.contender.close();
                self.is_closed = true;
            }
        }
    }

    /// Simulates a lost lease. Notifies the holder before the store can grant its elections to
    /// another candidate.
    fn lose_lease(&mut self, now: Moment) {
        let Some((session, _)) = self.contender.validity() else { return };
        self.contender.on_session_gone(session, now);
        self.process_actions();
        if let Some(mem_store) = self.shared.mem_store.get() {
            mem_store.close_session(session);
        }
    }

    /// Starts a campaign once the store has confirmed the end of the previous one for this election and the
    /// application has been notified. Until then, all updates belong to the previous campaign. Its end may
    /// already be among the contender's actions, so those are processed first. If it is still there, it is
    /// abandoned, and the new one is postponed until `on_notice` sees it end.
    fn start_campaign(&mut self, request: CampaignRequest) {
        let election = request.election.clone();
        let candidate = request.candidate.clone();
        if self.campaigns.contains(&election) {
            self.process_actions();
        }
        if self.campaigns.contains(&election) {
            if !self.contender.is_leaving(&election) {
                self.campaigns.report_replaced(&election, candidate.clone());
            }
            if let Some(replaced) = self.postponed_campaigns.insert(election.clone(), request) {
                let kind = EventKind::Replaced { by: candidate };
                let CampaignRequest { election, candidate, .. } = replaced;
                self.shared.events.emit(Event { kind, election, candidate, token: None });
            }
            return self.abandon(&election);
        }
        let value = request.value.clone();
        let precedence = request.precedence;
        let now = system::moment();
        match self.connection.with_controls() {
            Some(store) => store.prepare_campaign(&election, request.queueing, now),
            None => self.connection.follow(&election, false, now),
        }
        self.campaigns.add(request);
        let Some((ticket, seed)) = self.resume.take() else {
            return self.contender.campaign(election, candidate, value, precedence, now);
        };
        self.connection.resubscribe();
        self.contender.resume(ticket, (election, candidate), (value, precedence), seed, now);
    }

    /// Abandons the current campaign for an election. A leader keeps leading until its `Leadership` is
    /// dropped, and a handover in progress completes before the campaign leaves.
    ///
    /// A campaign without a session (`Phase::Observing`) leaves at once on a quorum, PostgreSQL and Redis:
    /// there is nothing to withdraw, because the previous session expires. On other stores it leaves only
    /// when the next session has opened, since the file store keeps the previous session's state until then.
    fn abandon(&mut self, election: &ElectionName) {
        self.campaigns.abandon(election);
        let should_resign = match self.contender.phase(election) {
            Phase::Waiting | Phase::Stopping => true,
            Phase::Observing => {
                self.connection.is_quorum() || self.connection.with_controls().is_some()
            }
            Phase::Leading | Phase::Lost => false,
        };
        if should_resign {
            self.contender.resign(election, None);
            // The contender withdraws a campaign only after the store has responded to it. So make up a
            // response, or abandoned campaigns would pile up while the store refuses to write.
            let store = self.connection.with_controls();
            if let Some(request) = store.and_then(|it| it.take_pending_campaign(election)) {
                let outcome = Outcome::Waiting { position: 1 };
                self.contender.on_response(request, &outcome, system::moment());
            }
        }
    }

    /// Resigns if an abandoned campaign has gone back to waiting.
    fn resign_if_abandoned(&mut self, election: &ElectionName) {
        let is_waiting = self.contender.phase(election) == Phase::Waiting;
        if is_waiting && self.campaigns.is_abandoned(election) {
            self.contender.resign(election, None);
        }
    }

    /// Tells the contender that a tenure's work has stopped. A leader that stops by itself resigns, or
    /// transfers to `successor`. After a handover request or a loss, the campaign contends again.
    fn end_tenure(
        &mut self,
        election: &ElectionName,
        token: Token,
        successor: Option<CandidateId>,
    ) {
        let state = self.campaigns.on_work_stopped(election, token, successor.as_ref());
        if let Some(state) = state.filter(|state| state.has_history)
            && let Some(reason) = state.end_reason(successor.is_some())
        {
            self.connection.record_end(election, token, reason);
        }
        match state {
            // The stalled work may still be hung, and another grant would block all other
            // candidates again.
            Some(state) if state.is_stalled() => self.contender.resign(election, None),
            Some(TenureState { status: TenureStatus::Leading, .. }) => {
                self.contender.resign(election, successor);
            }
            Some(TenureState {
                status: TenureStatus::HandoverRequested | TenureStatus::Lost(..),
                ..
            }) => {
                self.contender.on_work_stopped(election, system::moment());
                self.resign_if_abandoned(election);
            }
            None => {}
        }
    }

    fn on_input(&mut self, input: Option<StoreInput>) {
        let now = system::moment();
        match input {
            Some(StoreInput::Event(event)) => self.on_event(event, now),
            #[cfg(has = "client")]
            Some(StoreInput::ElectionBatch(updates)) => {
                for (election, state) in &updates {
                    self.campaigns.on_quorum_update(election, state);
                    self.contender.on_notification(election, state, now);
                }
            }
            None => {}
        }
    }

    fn on_event(&mut self, event: StoreEvent, now: Moment) {
        if !matches!(event, StoreEvent::Seen(_) | StoreEvent::Obstructed(..))
            && self.watchdog.on_response()
        {
            self.shared.obstacles.set_outage(None);
            self.campaigns.emit_to_all(&EventKind::Answered);
        }
        match event {
            StoreEvent::Outcome(request, outcome) => {
                self.contender.on_response(request, &outcome, now);
            }
            StoreEvent::Renewed(session, renewal) => {
                self.contender.on_renewed(session, renewal, now);
                if let Some(latency) = self.contender.take_renewal_latency() {
                    self.renewal_latency
                        .send_replace(self.connection.round_trip().unwrap_or(latency));
                }
            }
            StoreEvent::Gone(session) => self.contender.on_session_gone(session, now),
            StoreEvent::Seen(update) => self.on_election_update(&update, now),
            StoreEvent::Obstructed(election, obstacle) => {
                self.campaigns.set_obstacle(&election, obstacle);
            }
        }
    }

    fn on_election_update(&mut self, update: &ElectionUpdate, now: Moment) {
        if let Some(state) = &update.seen {
            if self.connection.is_quorum() {
                self.campaigns.on_quorum_update(&update.election, state);
            }
            self.contender.on_update(&update.election, state, now);
        }
        self.observers.notify(&update.election, &update.observation);
    }

    /// Stops following an election unless a campaign or an observer still needs it.
    fn unfollow(&mut self, election: &ElectionName) {
        if !self.observers.retain_if_observed(election) && !self.campaigns.contains(election) {
            self.connection.unfollow(election);
        }
    }

    fn grant(&mut self, election: &ElectionName, token: Token) {
        // Publish the deadline before the `Leadership` exists, so that its first check succeeds.
        self.publish_deadline();
        // If the session is already gone, the next notice reports this tenure as lost.
        let session = self.contender.validity().map_or(SessionId::lease(0), |(session, _)| session);
        let predecessor = self.connection.take_predecessor(election, system::moment());
        self.campaigns.grant(election, (session, token), predecessor);
    }

    fn on_notice(&mut self, notice: Notice) {
        // `has_ended` is about the campaign, and not about one of its tenures.
        let (election, has_ended) = match &notice {
            Notice::Elected { election, token } => return self.grant(election, *token),
            Notice::Left { election } | Notice::Refused { election, .. } => {
                (election.clone(), true)
            }
            Notice::Waiting { election, .. } => {
                if self.connection.is_quorum() {
                    self.campaigns.on_queued_at_quorum(election);
                }
                (election.clone(), false)
            }
            _ => return self.campaigns.notify(notice),
        };
        self.campaigns.notify(notice);
        if !has_ended {
            return self.resign_if_abandoned(&election);
        }
        self.unfollow(&election);
        if let Some(request) = self.postponed_campaigns.remove(&election) {
            self.start_campaign(request);
        }
    }
}
