//! The replica state machine. `Replica::handle` runs the timers, handles one input, and then calls
//! `process_pending`, which applies committed entries and queues the outputs for `Replica::poll`.

mod apply;
mod bootstrap;
mod config;
mod divergence;
mod handover;
mod io;
mod lag;
mod leader;
mod outage;
mod pacing;
mod peers;
mod report;
mod revocations;
mod session_close;
mod snapshots;
#[cfg(test)]
mod tests;
mod version;
mod voters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{
    Incarnation, Moment, NodeId, RequestId, WallTime,
    ledger::{Command, Ledger, Outcome, Refusal},
};

use crate::{
    Entry, NodeInfo, PeerBody, RaftRole, Restored, WriteRequest,
    adaptive_timeout::AdaptiveTimeout,
    codec,
    contact::QuorumContact,
    dead::DeadProcesses,
    disk_latency::DiskLatency,
    leader_contact::LeaderContact,
    mesh::Mesh,
    raft::{Bootstrap, Consensus, ConsensusConfig, RaftState},
    read_index::{PendingReads, Waiter},
    requests::PendingWrites,
    takeover::Takeover,
    transfer::Transfers,
};
pub use bootstrap::FounderStatus;
use bootstrap::Founders;
pub use config::Config;
use divergence::Divergence;
pub(crate) use divergence::record_entry;
use handover::Handover;
pub use io::{Input, Now, Output, ReplicaRequest, ReplicaResponse, StartError};
use lag::LagState;
use leader::LeaderState;
use outage::Availability;
pub use snapshots::PendingSnapshot;
use snapshots::SnapshotPolicy;

/// One replica of the ledger.
#[derive(Debug)]
pub struct Replica {
    config: Config,
    consensus: Consensus,
    ledger: Ledger,
    /// Entries that are committed but not applied yet.
    unapplied: VecDeque<Entry>,
    /// How many more changes may be applied before the caller drains the outputs. This lets
    /// notifications and replication proceed while a large backlog is applied.
    apply_budget: u64,
    /// The voters of the last applied membership, cached because every frame needs them.
    voters: Vec<NodeId>,
    mesh: Mesh,
    contact: QuorumContact,
    availability: Availability,
    disk_latency: DiskLatency,
    lag: LagState,
    adaptive_timeout: AdaptiveTimeout,
    takeover: Takeover,
    leader_contact: LeaderContact,
    requests: PendingWrites,
    reads: PendingReads,
    /// `Some` while this node is the quorum leader.
    leader_state: Option<LeaderState>,
    /// Processes proven dead whose sessions may still be open.
    dead_processes: DeadProcesses,
    raft_state: RaftState,
    next_tick: Moment,
    snapshots: SnapshotPolicy,
    transfers: Transfers,
    /// The decoded state of the snapshot that the Raft library is processing, with its index and
    /// term.
    decoded_snapshot: Option<((u64, u64), Ledger)>,
    founders: Founders,
    divergence: Divergence,
    hello_sent_to: Option<NodeId>,
    /// The relays connected to this node, and when to report them to the quorum leader next.
    local_relays: (BTreeMap<NodeId, NodeInfo>, Moment),
    /// Set when this node is shutting down.
    handover: Option<Handover>,
    outputs: VecDeque<Output>,
}

/// Maximum number of write requests that are forwarded and appended as one batch.
const MAX_WRITES_PER_FRAME: usize = 64;
/// How often connected relays are reported to the quorum leader.
const RELAY_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of changed locations per report. The rest follow in later reports.
const MAX_LOCATIONS_PER_REPORT: usize = 64;

impl Replica {
    /// Starts from the persisted state or, on an empty disk, from `founding`: the initial ledger of
    /// a new cluster, identical on every founding node. A node that joins an existing cluster has
    /// neither.
    ///
    /// # Errors
    /// [`StartError`] if the persisted state is unusable. Nothing was changed.
    pub fn start(
        config: Config,
        restored: Restored,
        founding: Option<Ledger>,
        seed: u64,
        now: Now,
    ) -> Result<Self, StartError> {
        let bootstrap = founding.as_ref().and_then(|ledger| {
            let membership = apply::membership_of(ledger)?;
            Some(Bootstrap { membership, data: codec::encode_for(ledger.version(), ledger) })
        });
        let ledger = match &restored.snapshot {
            Some(snapshot) => codec::decode(&snapshot.data)
                .map_err(|source| StartError::Snapshot { index: snapshot.index, source })?,
            None => founding.unwrap_or_default(),
        };
        if let Some(reason) = version::version_mismatch(config.versions, ledger.version()) {
            return Err(StartError::Version { why: reason });
        }
        let ticks = |duration: Duration| {
            usize::try_from(duration.as_nanos() / config.tick().as_nanos()).unwrap_or(usize::MAX)
        };
        let settings = ConsensusConfig {
            id: config.id,
            heartbeat_ticks: ticks(config.heartbeat),
            election_ticks: ticks(config.election_timeout),
            log_tail: config.log_tail,
        };
        let is_new = bootstrap.is_some() && restored == Restored::default();
        let founders = match &config.founders {
            None if is_new && config.asks_founders => {
                let members = ledger.members().iter().map(|(id, _)| id);
                let solo_start_at = now.moment + config.alone_after;
                let solo_start_at = (!config.alone_after.is_zero()).then_some(solo_start_at);
                Founders::awaiting(members.filter(|id| *id != config.id), solo_start_at)
            }
            stored => Founders::bootstrapped(stored.clone().unwrap_or_default()),
        };
        let mut snapshots = SnapshotPolicy::default();
        snapshots.reset(restored.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len()));
        let consensus = Consensus::new(settings, restored, bootstrap, seed)?;
        let mut replica = Self {
            mesh: Mesh::new(config.id, config.link_timeout(), config.heartbeat),
            ledger,
            unapplied: VecDeque::new(),
            apply_budget: config.changes_at_once,
            voters: Vec::new(),
            contact: QuorumContact::default(),
            availability: Availability::default(),
            disk_latency: DiskLatency::default(),
            lag: LagState::default(),
            adaptive_timeout: AdaptiveTimeout::new(
                config.election_timeout,
                config.heartbeat,
                config.min_election_timeout,
            ),
            takeover: Takeover::default(),
            leader_contact: LeaderContact::new(now.moment),
            requests: PendingWrites::default(),
            reads: PendingReads::new(seed, now.moment),
            leader_state: None,
            dead_processes: DeadProcesses::new(now.moment),
            raft_state: consensus.state(),
            divergence: Divergence::new(consensus.applied()),
            consensus,
            next_tick: now.moment + config.tick(),
            snapshots,
            transfers: Transfers::new(config.piece),
            decoded_snapshot: None,
            founders,
            hello_sent_to: None,
            local_relays: (BTreeMap::new(), now.moment),
            handover: None,
            outputs: VecDeque::new(),
            config,
        };
        replica.sync_membership();
        if replica.voters == [replica.config.id] && !replica.founders.is_waiting() {
            // A single voter need not wait for an election timeout.
            replica.consensus.campaign();
        }
        replica.process_pending(now);
        Ok(replica)
    }

    /// Enqueues a client request without processing it. `number` is the request ID that the
    /// response will carry. To batch many requests, enqueue them all and then pass [`Input::Tick`].
    pub fn ask(&mut self, client: u64, number: u64, request: ReplicaRequest, now: Now) {
        self.on_request(Waiter { client, number }, request, now);
    }

    /// Handles one input. Time must be monotonic.
    pub fn handle(&mut self, input: Input, now: Now) {
        self.advance_time(input.is_urgent(), now);
        match input {
            Input::Tick => {}
            Input::Peer { link, frame } => self.on_frame(link, frame, now),
            Input::PeerUp(peer) => self.mesh.on_connected(peer, now.moment),
            Input::PeerLost { peer, proven: is_proven_dead } => {
                self.on_peer_lost(peer, is_proven_dead, now);
            }
            Input::Asked { client, number, ask } => {
                self.on_request(Waiter { client, number }, ask, now);
            }
            Input::Persisted(number) => {
                self.disk_latency.on_persisted(number, now.moment);
                let was_persisting_vote = self.consensus.is_persisting_vote();
                self.consensus.persisted(number);
                if was_persisting_vote && !self.consensus.is_persisting_vote() {
                    self.takeover.on_progress(now.moment);
                }
            }
            Input::Encoded(snapshot) => self.on_encoded(snapshot, now.moment),
            Input::Opened(decoded_snapshot) => self.on_decoded(*decoded_snapshot, now),
            Input::Members(members) => self.local_relays.0 = members,
            Input::Died { process, observed } => self.on_death(process, observed, now),
            Input::HandOver => self.on_handover(now),
        }
        self.process_pending(now);
    }

    /// Returns the next output, if any.
    pub fn poll(&mut self) -> Option<Output> {
        if self.divergence.is_detected() {
            // Queued responses may come from the wrong ledger.
            self.outputs.clear();
            return self.divergence.take_stop();
        }
        let next = self.outputs.pop_front();
        if next.is_none() {
            self.apply_budget = self.config.changes_at_once;
        }
        next
    }

    /// Whether committed entries are waiting to be applied. If so, pass [`Input::Tick`] as soon as
    /// other pending inputs are handled.
    #[must_use]
    pub fn has_unapplied_entries(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// The latest time at which to pass [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Moment {
        if self.has_unapplied_entries() {
            return Moment::default();
        }
        let ticks = u32::try_from(self.consensus.ticks_until_action()).unwrap_or(u32::MAX);
        let tick = self.next_tick + self.tick_interval() * ticks.saturating_sub(1);
        // Messages for the quorum leader need no deadline while there is no leader.
        let leader_deadline = self.leader().map(|_| {
            let death_report = self.dead_processes.next_deadline();
            let reads = self.reads.next_deadline(2 * self.config.heartbeat);
            let reads = reads.filter(|_| !self.lag.is_stale);
            [self.requests.next_deadline(), reads, death_report].into_iter().flatten().min()
        });
        [
            self.mesh.next_deadline(),
            self.takeover.next_deadline(),
            self.leader_state.as_ref().and_then(LeaderState::next_deadline),
            leader_deadline.flatten(),
            self.handover.as_ref().map(Handover::deadline),
            self.transfers.next_deadline(),
            self.founders.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .fold(tick, Moment::min)
    }

    /// The state as of the last applied entry.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// The quorum leader, as far as this node knows. Cheaper than [`Replica::status`], which visits
    /// all members.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.raft_state.leader
    }

    /// When each other voter was last heard on its direct connection. Voters exchange frames every
    /// heartbeat interval. Empty on a non-voter, which rarely hears from most of them.
    pub fn last_heard(&self) -> impl Iterator<Item = (NodeId, Moment)> {
        self.mesh.last_heard()
    }

    // Clients

    /// Queues a write (`Write`), read or transfer request, or rejects it immediately.
    fn on_request(&mut self, waiter: Waiter, client_request: ReplicaRequest, now: Now) {
        match client_request {
            ReplicaRequest::Write(request, write) => {
                // A retried membership change may already be applied: it may have removed the node
                // that first received it, before that node could respond.
                let cached_outcome = || self.ledger.sessionless_outcome(request);
                if let Some(outcome) =
                    matches!(write, WriteRequest::Member(_)).then(cached_outcome).flatten()
                {
                    return self.reply(waiter, ReplicaResponse::Outcome(outcome));
                }
                // Older nodes could not decode the command.
                if let WriteRequest::Command(command) = &write
                    && let Err(refusal) = command.check_version(self.ledger.version())
                {
                    let response = self.unsupported_version_response(refusal, now.moment);
                    return self.reply(waiter, response);
                }
                // Once in the log, a transaction beyond these limits would stop or stall every
                // node.
                if let WriteRequest::Command(Command::Transact(transaction)) = &write
                    && let Err(refusal) = transaction
                        .check_depth()
                        .and_then(|()| transaction.check_conditions())
                        .and_then(|()| transaction.check_length())
                {
                    return self
                        .reply(waiter, ReplicaResponse::Outcome(Outcome::NotTransacted(refusal)));
                }
                if !self.requests.add(request, waiter, now.wall, write, now.moment) {
                    let reason = String::from("this node has too many requests in progress");
                    self.reply(waiter, ReplicaResponse::Unavailable { why: reason });
                }
            }
            ReplicaRequest::Confirm(sessions) => self.reads.enqueue(waiter, sessions, now.moment),
            ReplicaRequest::TransferQuorum(to) => {
                let response = match self.leader() {
                    Some(_) => ReplicaResponse::Accepted,
                    None => {
                        ReplicaResponse::Unavailable { why: self.unavailable_reason(now.moment) }
                    }
                };
                self.send_to_leader(PeerBody::TransferQuorum { to }, now);
                self.reply(waiter, response);
            }
        }
    }

    /// The response to a command that needs a newer cluster version than this node has applied. A
    /// stale node must not reject the command, because another node may already have accepted the
    /// same request.
    fn unsupported_version_response(&self, refusal: Refusal, now: Moment) -> ReplicaResponse {
        let limit = self.config.election_timeout;
        if self.contact_age(now).is_some_and(|age| age <= limit) {
            ReplicaResponse::Outcome(Outcome::Refused(refusal))
        } else {
            ReplicaResponse::Unavailable { why: self.unavailable_reason(now) }
        }
    }

    fn reply(&mut self, waiter: Waiter, response: ReplicaResponse) {
        let Waiter { client, number } = waiter;
        self.outputs.push_back(Output::Reply { client, number, answer: response });
    }

    fn refuse(&mut self, request: RequestId, refusal: &Refusal) {
        for waiter in self.requests.take(request) {
            self.reply(waiter, ReplicaResponse::Outcome(Outcome::Refused(refusal.clone())));
        }
    }

    fn on_death(&mut self, process: Incarnation, observed: WallTime, now: Now) {
        self.dead_processes.insert(process, observed, now.moment);
    }

    // Time and effects

    /// Runs the Raft ticks that are due, sends pings (early ones too, unless `is_urgent`), and expires
    /// requests.
    fn advance_time(&mut self, is_urgent: bool, now: Now) {
        if self.was_stalled(now.moment) {
            self.adaptive_timeout
                .record_late_wakeup(now.moment.since(self.next_tick.max(self.next_deadline())));
            // Frames that arrived during the stall are still unread, so the silence does not mean
            // that a peer is down. Count only one tick, so that they are read before any timeout.
            self.next_tick = now.moment;
            self.adaptive_timeout.reset_leader_contact();
            self.end_outage(now);
            self.record_outage(now);
        }
        while self.next_tick <= now.moment {
            let timer_fires = self.consensus.ticks_until_action() == 1;
            let scheduled_at = self.next_tick;
            self.next_tick = scheduled_at + self.tick_interval();
            if timer_fires {
                self.start_read_round(now, true);
                if self.leader_state.is_some() {
                    self.adaptive_timeout.record_late_wakeup(now.moment.since(scheduled_at));
                }
            }
            if !self.founders.is_waiting() && !self.awaits_slow_vote(now.moment) {
                self.consensus.tick();
            }
            if timer_fires {
                self.record_election_timeout(now.moment);
            }
        }
        self.bootstrap_alone_if_due(now);
        self.update_adaptive_timeout(now);
        for (to, rows) in self.mesh.pings_due(!is_urgent, now.moment) {
            let frame = self.build_frame(to, PeerBody::Ping(rows), now);
            self.outputs.push_back(Output::Send { to, frame });
        }
        let timeout = self.config.request_timeout;
        let expired_writes = self.requests.expire(now.moment, self.config.write_timeout());
        let expired_reads = self.reads.expire(now.moment, timeout);
        if !expired_writes.is_empty() {
            self.lag.write_expired_at = Some(now.moment);
        }
        if !expired_writes.is_empty() || !expired_reads.is_empty() {
            let reason = self.unavailable_reason(now.moment);
            for waiter in expired_writes.into_iter().chain(expired_reads) {
                self.reply(waiter, ReplicaResponse::Unavailable { why: reason.clone() });
            }
        }
    }

    /// Whether this process was stalled or suspended. A single voter has no peers to ping and
    /// sleeps until its election timer, which is longer than the minimum timeout, so measure how
    /// late it woke up.
    fn was_stalled(&self, now: Moment) -> bool {
        let limit = self.adaptive_timeout.timeout();
        let is_overdue = |wakes_at: Moment| now.since(wakes_at) > limit;
        is_overdue(self.next_tick) && is_overdue(self.next_tick.max(self.next_deadline()))
    }

    /// Processes the effects of an input until there are none left or the apply budget is used up.
    fn process_pending(&mut self, now: Now) {
        // A newly elected leader proposes pending commands (such as closing the dead leader's
        // session) before its first entry is sent, so that both share one round trip and one fsync.
        self.update_role(now);
        // A campaign changes the role, so it is checked again afterwards.
        self.attempt_takeover(now);
        self.update_role(now);
        self.drive_handover(now.moment);
        if self.founders.is_waiting() || self.divergence.is_detected() {
            return;
        }
        // Apply first: a response may be waiting for the remaining entries.
        self.apply_committed(now);
        self.check_lag(now.moment);
        self.run_leader_tasks(now);
        self.send_requests(now);
        while let Some(ready) = self.consensus.ready() {
            self.handle_ready(ready, now);
            self.apply_committed(now);
            self.run_leader_tasks(now);
            self.send_requests(now);
        }
        // Drop a decoded snapshot that the Raft library did not install.
        self.decoded_snapshot = None;
        self.snapshot_if_due();
        self.send_chunks(now);
        self.record_quorum_contact(now.moment);
        for confirmation in self.reads.take_ready(self.consensus.applied()) {
            let response = ReplicaResponse::Confirmed { gone: confirmation.closed_sessions };
            self.reply(confirmation.waiter, response);
        }
    }

    /// Detects and handles a change of role, term or leader.
    fn update_role(&mut self, now: Now) {
        let raft_state = self.consensus.state();
        let previous = std::mem::replace(&mut self.raft_state, raft_state);
        if raft_state == previous {
            return;
        }
        let RaftState { role, term, leader } = raft_state;
        debug_assert!(term >= previous.term, "the term never decreases");
        if previous.role == RaftRole::Leader {
            self.leader_contact.record_contact(now.moment);
        }
        if role != RaftRole::Leader {
            self.leader_state = None;
            self.transfers.stop_sending();
        } else if previous.role != RaftRole::Leader || previous.term != term {
            self.start_leading(now);
        }
        debug_assert!(
            self.leader_state.is_some() == (role == RaftRole::Leader),
            "exactly the quorum leader runs lease timers"
        );
        if leader.is_none() && term > previous.term {
            self.lag.term_started_at = now.moment;
            match role {
                RaftRole::Follower => self.takeover.yield_to_other(now.moment),
                _ => self.takeover.on_progress(now.moment),
            }
        }
        if leader.is_some() && (leader != previous.leader || term != previous.term) {
            self.takeover.end();
            self.lag.leader_known_at = now.moment;
            self.requests.resend_all();
            self.reads.requeue_in_flight();
            self.dead_processes.report_all_again(now.moment);
        }
        self.outputs.push_back(Output::Role { role, term, leader });
    }

    /// Sends the quorum leader everything that is due: writes, reads and renewals, deaths, and member reports.
    fn send_requests(&mut self, now: Now) {
        let Some(_) = self.leader() else { return };
        let throttle_interval = self.config.heartbeat;
        loop {
            let due = std::iter::from_fn(|| self.requests.next_due(now.moment, throttle_interval));
            let writes: Vec<_> = due.take(MAX_WRITES_PER_FRAME).collect();
            if writes.is_empty() {
                break;
            }
            self.send_to_leader(PeerBody::Writes(writes), now);
        }
        self.propose_writes();
        // The quorum leader may delay a renewal until its next heartbeat.
        let timeout = 2 * self.config.heartbeat;
        while !self.lag.is_stale
            && let Some((number, sessions)) = self.reads.next(now.moment, timeout)
        {
            self.send_to_leader(PeerBody::Confirm { number, sessions }, now);
        }
        let has_session = |process| self.ledger.sessions_of(process).next().is_some();
        for (process, observed) in self.dead_processes.take_due(now.moment, has_session) {
            self.send_to_leader(PeerBody::Dead { process, observed }, now);
        }
        self.send_hello(now);
        if self.local_relays.1 <= now.moment {
            self.local_relays.1 = now.moment + RELAY_REPORT_INTERVAL;
            self.report_members(now);
        }
    }

    /// Reports the connected relays, changed locations and supported versions to the quorum leader.
    fn report_members(&mut self, now: Now) {
        let relays = &self.local_relays.0;
        let ledger_members = self.ledger.members();
        let relay_ids: BTreeSet<NodeId> = relays.keys().copied().collect();
        let own_info = NodeInfo::new(self.config.location.clone(), self.config.versions);
        let all = relays.iter().chain([(&self.config.id, &own_info)]);
        let all = all.filter(|(id, _)| ledger_members.get(**id).is_some());
        let (relocated, unchanged): (Vec<_>, Vec<_>) = all.partition(|(id, info)| {
            ledger_members.get(**id).is_some_and(|member| !info.location().is_of(member))
        });
        let relocated = relocated.into_iter().take(MAX_LOCATIONS_PER_REPORT);
        let mut updates: BTreeMap<_, _> = relocated.map(|(id, info)| (*id, info.clone())).collect();
        if self.config.versions.max > ledger_members.version() {
            // These nodes have not moved, so only report their versions.
            let without_address = |info: &NodeInfo| NodeInfo { address: None, ..info.clone() };
            updates.extend(unchanged.into_iter().map(|(id, info)| (*id, without_address(info))));
        }
        if self.config.replace_after.is_some() && !relay_ids.is_empty() {
            self.send_to_leader(PeerBody::Members(relay_ids), now);
        }
        if !updates.is_empty() {
            self.send_to_leader(PeerBody::Located(updates), now);
        }
    }

    /// Sends to the quorum leader, which may be this node. Drops the message if no leader is known.
    fn send_to_leader(&mut self, body: PeerBody, now: Now) {
        match self.leader() {
            Some(leader) if leader == self.config.id => {
                self.on_message(self.config.id, body, now);
            }
            Some(leader) => self.send(leader, body, now),
            None => {}
        }
    }

    /// A founding node registers its data directory ID, so that it cannot come back under its old
    /// node ID with an empty directory.
    fn send_hello(&mut self, now: Now) {
        let lacks_directory = |member: &tenure_core::ledger::Member| member.directory.is_none();
        let leader = self.leader();
        if self.hello_sent_to != leader
            && self.ledger.members().get(self.config.id).is_some_and(lacks_directory)
        {
            self.hello_sent_to = leader;
            self.send_to_leader(PeerBody::Hello { directory: self.config.directory }, now);
        }
    }
}
