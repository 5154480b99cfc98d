//! The supervisor's handle to the store thread: its connection state, its commands, and the events
//! to report while this instance waits.
//!
//! A store outage is often noticed before its reason is known. So it is reported up to twice:
//! `on_unresponsive` reports it first, and `on_unreachable` or `on_observation` reports it again once
//! there is a reason. [`LeaderTracker`] remembers what has been reported of the current outage.

use std::sync::mpsc;

use rustix::event::{PollFd, PollFlags};
use tenure_command::{
    error::{CliResult, Failure},
    runtime::block_on,
    store::HANDOVER_NOTE,
    web::HttpArgs,
};
use tenure_core::{
    CandidateId, Observation, Token, View,
    work::{FailureHistory, ServiceFailure, ServiceStatus},
};
use tenure_serve::http::Leads;
use tokio::sync::watch;

use crate::{
    http::{self, SharedStatus},
    ipc::shared_deadline::SharedDeadline,
    report::Event,
    settings::{Settings, target::StoreTarget},
    store::{
        self, CommandSender, EventSender, ServiceUpdates, Shared, SharedLease, StoreCommand,
        StoreEvent, Waker,
    },
    supervisor::leader_tracker::LeaderTracker,
};

/// How far the store thread has come with connecting. It never goes back: a later outage shows in
/// the observations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionState {
    FirstAttempt,
    /// The store was down or slow at the first attempt.
    Retrying,
    Connected,
}

/// The state of this instance's campaign and store connection.
pub(super) struct Candidacy {
    store: StoreTarget,
    waker: Waker,
    events: mpsc::Receiver<StoreEvent>,
    commands: CommandSender,
    pub(super) leader_tracker: LeaderTracker,
    /// The token of an enclosing command that holds an election of this name, until that is reported.
    caller_token: Option<Token>,
    connection: ConnectionState,
    /// False only while the latest observation says that the store cannot tell who leads.
    pub(super) knows_leader: bool,
    /// The last tenure that was observed. An outage does not clear it.
    pub(super) last_leader: Option<Token>,
    /// What the HTTP API reports about this process's tenures and its command.
    leadership_registry: Leads,
    service: watch::Sender<Option<ServiceStatus>>,
    failures: watch::Sender<FailureHistory>,
    /// A handover was requested since this instance last began to lead or wait.
    pub(super) is_handing_over: bool,
    /// Why the embedded node is not voting.
    pub(super) not_voting_reason: Option<String>,
    /// Why the store is unreachable or unusable.
    pub(super) failure: Option<Failure>,
}

impl Candidacy {
    /// Binds the HTTP ports and starts the store thread, which also serves them.
    pub(super) fn start(
        settings: &Settings,
        id: &CandidateId,
        lease: &SharedLease,
        shm: SharedDeadline,
        status: SharedStatus,
    ) -> CliResult<Self> {
        let monitoring = &settings.options.monitoring;
        let (listen, web) = match settings.partition {
            // This process holds one partition, and its parent serves the ports.
            Some(_) => (None, &HttpArgs::default()),
            None => (monitoring.listen.as_ref(), &monitoring.web),
        };
        let listener = listen.map(http::bind).transpose()?;
        let http_server = web.bind()?;
        let waker = Waker::new()
            .map_err(|error| Failure::out_of_resources("cannot create an eventfd", error))?;
        let (event_tx, events) = mpsc::channel();
        let (commands, command_rx) = tokio::sync::mpsc::unbounded_channel();
        let sender = EventSender { sender: event_tx, waker: waker.clone() };
        let (service, status_rx) = watch::channel(None);
        let (failures, failures_rx) = watch::channel(FailureHistory::default());
        let leadership_registry = Leads::default();
        // The command is not serving yet, so `/leader` must respond with 503.
        leadership_registry.set_work(None, false);
        let shared = Shared {
            lease: lease.clone(),
            leadership_registry: leadership_registry.clone(),
            updates: ServiceUpdates { status: status_rx, failures: failures_rx },
        };
        let captured = (settings.clone(), id.clone());
        let run = move || {
            let (settings, id) = captured;
            let outcome = block_on(async {
                // Serve while connecting, too; `/readyz` fails until then.
                if let Some(listener) = listener {
                    http::start(listener, status);
                }
                // Never cancelled: `on_unresponsive` checks whether the store has responded by then.
                sender.send_after_timeout(StoreEvent::Unresponsive);
                store::serve(settings, id, shared, http_server, sender.clone(), shm, command_rx)
                    .await;
                Ok(())
            });
            if let Err(failure) = outcome {
                sender.send(StoreEvent::Failed(failure));
            }
        };
        let thread = std::thread::Builder::new().name("contest".into());
        thread
            .spawn(run)
            .map_err(|error| Failure::out_of_resources("cannot start a thread", error))?;
        Ok(Self {
            store: settings.store.clone(),
            waker,
            events,
            commands,
            leader_tracker: LeaderTracker::new(
                id.clone(),
                settings.options.candidate.slots > 1,
                store::observed_slot_count(settings),
            ),
            connection: ConnectionState::FirstAttempt,
            knows_leader: true,
            last_leader: None,
            leadership_registry,
            service,
            failures,
            is_handing_over: false,
            not_voting_reason: None,
            failure: None,
            caller_token: caller_token(settings),
        })
    }

    /// Becomes readable when the store thread has sent an event.
    pub(super) fn poll_fd(&self) -> PollFd<'_> {
        PollFd::new(&self.waker, PollFlags::IN)
    }

    /// Call before polling the lease and the events, so that no later wakeup is lost.
    pub(super) fn reset_waker(&self) {
        self.waker.reset();
    }

    pub(super) fn next_event(&self) -> Option<StoreEvent> {
        self.events.try_recv().ok()
    }

    /// Blocks until such an event, and discards all others.
    pub(super) fn wait_for(&self, is_awaited: impl Fn(&StoreEvent) -> bool) {
        self.events.iter().find(is_awaited);
    }

    /// Sends a command. Returns false if the store thread has exited.
    pub(super) fn send(&self, command: StoreCommand) -> bool {
        self.commands.send(command).is_ok()
    }

    /// Publishes the state of the work if `next` returns a new one, and returns the latest.
    pub(super) fn publish_service(
        &self,
        is_serving: bool,
        next: impl FnOnce(Option<&ServiceStatus>) -> Option<ServiceStatus>,
    ) -> Option<ServiceStatus> {
        self.service.send_if_modified(|status| {
            let Some(next) = next(status.as_ref()) else { return false };
            *status = Some(next);
            true
        });
        let latest = self.service.borrow().clone();
        self.leadership_registry.set_work(latest.clone(), is_serving);
        latest
    }

    pub(super) fn publish_failure(&self, failure: ServiceFailure) {
        self.failures.send_modify(|failures| failures.record(failure));
        self.leadership_registry.set_failures(self.failures.borrow().clone());
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection == ConnectionState::Connected
    }

    /// Whether the first attempt to connect has succeeded, or shown that the store is down or slow.
    pub(super) fn has_tried_store(&self) -> bool {
        self.connection != ConnectionState::FirstAttempt
    }

    /// Records the connection. Returns whether it is new, so that a campaign may be waiting for it.
    pub(super) fn on_connected(&mut self) -> bool {
        self.failure = None;
        let previous = std::mem::replace(&mut self.connection, ConnectionState::Connected);
        previous != ConnectionState::Connected
    }

    fn on_attempt_failed(&mut self) {
        if self.connection == ConnectionState::FirstAttempt {
            self.connection = ConnectionState::Retrying;
        }
    }

    /// Records a connection failure. The first one gives the reason for an outage that may already
    /// have been reported without one, so it repeats that report.
    pub(super) fn on_unreachable(&mut self, failure: Failure) -> Option<Event> {
        self.on_attempt_failed();
        let is_first = self.failure.replace(failure).is_none();
        (is_first && self.leader_tracker.is_outage_reported()).then(|| self.outage_event())
    }

    /// The store is slow to respond.
    pub(super) fn on_unresponsive(&mut self) -> Option<Event> {
        self.on_attempt_failed();
        self.leader_tracker.should_report_outage().then(|| self.outage_event())
    }

    /// Records who leads, or why the store does not know.
    pub(super) fn on_observation(&mut self, observation: &Observation) -> Option<Event> {
        self.knows_leader = observation.view != View::Unknown;
        self.leader_tracker.on_observation(observation);
        self.leader_tracker.has_unreported_reason().then(|| self.outage_event())
    }

    /// Warns if the leader is the command that has started this one. That is no error: it may end without
    /// waiting for this one.
    pub(super) fn warn_if_nested(&mut self, settings: &Settings, leader: Option<Token>) {
        if self.caller_token.take_if(|token| Some(*token) == leader).is_some() {
            tracing::warn!(
                election = %settings.election,
                "this command is waiting for a lock that its caller already holds; locks are not reentrant"
            );
        }
    }

    /// This instance has joined the queue.
    pub(super) fn queue(&mut self, position: u32, has_queue: bool, will_wait: bool) -> Event {
        self.leader_tracker.on_queued();
        let saw_other_leader = self.leader_tracker.saw_other_leader();
        let handover_note = std::mem::take(&mut self.is_handing_over).then_some(HANDOVER_NOTE);
        let idle_reason = handover_note.or(self.store.waiting_note());
        Event::Standby { position, has_queue, will_wait, saw_other_leader, idle_reason }
    }

    /// Whether this instance waits, and another leader was observed.
    pub(super) fn is_waiting_for_other_leader(&self, settings: &Settings) -> bool {
        !settings.options.timing.no_wait && self.leader_tracker.saw_other_leader()
    }

    /// The campaign is refused for now.
    pub(super) fn on_refused(&mut self, reason: String, is_duplicate_id: bool) -> Event {
        self.leader_tracker.on_refused(&reason, is_duplicate_id);
        Event::Refused { reason }
    }

    /// Records whether the embedded node is voting.
    pub(super) fn vote(&mut self, vote: Result<(), String>) -> Event {
        self.not_voting_reason = vote.err();
        self.not_voting_reason
            .clone()
            .map_or(Event::VoteBack, |reason| Event::VoteMissing { reason })
    }

    /// If the store denied this instance, makes that its failure and returns true.
    pub(super) fn fail_if_denied(&mut self) -> bool {
        let Some(failure) = self.leader_tracker.denial_failure(&self.store.describe()) else {
            return false;
        };
        self.failure = Some(failure);
        true
    }

    /// The event that says what this instance is waiting for, and why.
    pub(super) fn outage_event(&mut self) -> Event {
        // For an embedded node, the store's description already says what the quorum needs.
        let is_embedded = self.store.voter_count().is_some();
        let reason = match &self.failure {
            _ if is_embedded => None,
            Some(failure) if !self.is_connected() => Some(failure.reason.clone()),
            _ => self.leader_tracker.unknown_reason(),
        };
        self.leader_tracker.set_reason_reported(is_embedded || reason.is_some());
        Event::Unanswered { store: self.store.describe_requirements(), reason }
    }

    /// The error for not being elected while no other leader is known.
    pub(super) fn not_elected_failure(&self) -> Failure {
        self.leader_tracker.not_elected_failure(&self.store.describe(), self.store.idle_reason())
    }

    /// The message that names the other leader.
    pub(super) fn other_leader_message(&self) -> String {
        let scope =
            self.store.local_scope().map(|scope| format!(" (among {scope})")).unwrap_or_default();
        if self.leader_tracker.has_slots {
            return format!("not elected, skipping the command: all slots are in use{scope}");
        }
        if self.leader_tracker.is_kept_for_others() {
            return String::from(
                "not elected, skipping the command: the lock is kept for another waiter",
            );
        }
        format!(
            "not elected, skipping the command: the leader is {}{scope}",
            self.leader_tracker.describe_other_leader()
        )
    }

    /// The warning that this process's exit costs the quorum a vote.
    pub(super) fn vote_loss_message(&self) -> Option<String> {
        // A process that was never connected had no node that could vote.
        let voters =
            self.store.voter_count().filter(|voters| self.is_connected() && *voters > 1)?;
        let majority = voters / 2 + 1;
        Some(match &self.not_voting_reason {
            Some(reason) => format!("the embedded node had stopped voting ({reason})"),
            None => format!(
                "stopping one of {voters} voters; the quorum needs {majority}, so restart it soon"
            ),
        })
    }
}

/// The token from the environment that a leader gives its command, if this process will wait for that election.
fn caller_token(settings: &Settings) -> Option<Token> {
    let variable = |name| std::env::var(name).ok();
    let is_nested = variable("TENURE_ELECTION")? == settings.election.as_str()
        && variable("TENURE_ROLE")? == "leader"
        && !settings.options.timing.no_wait;
    variable("TENURE_TOKEN").filter(|_| is_nested)?.parse().ok().map(Token::new)
}
