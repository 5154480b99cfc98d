//! The quorum leader's duties: proposals, lease timers, read-index rounds and membership changes.

use std::collections::{BTreeSet, VecDeque};

use tenure_core::{
    Moment, NodeId, RequestId, WallTime,
    ledger::{Command, Location, MemberChange, Outage, Outcome, Refusal, Role},
};

use super::{
    Now, Replica, revocations::Revocations, session_close::SessionCloseQueue,
    version::PeerVersions, voters::VoterState,
};
use crate::{
    ForwardedWrite, MemberRequest, PeerBody, Proposal, WriteRequest, codec,
    lease_timers::LeaseTimers,
    proposal::MemberProposal,
    raft::MembershipChange,
    read_index::{ReadIndex, ReadRequest},
};

#[derive(Debug)]
pub(super) struct QueuedMemberRequest {
    from: NodeId,
    request: Option<RequestId>,
    at: WallTime,
    change: MemberRequest,
    received_at: Moment,
    /// When the removal of the existing member with the joining node's name was last proposed.
    removal_proposed_at: Option<Moment>,
}

/// State that lives for as long as this node is the quorum leader.
#[derive(Debug)]
pub(super) struct LeaderState {
    pub(super) timers: LeaseTimers,
    pub(super) close_queue: SessionCloseQueue,
    /// An entry of this term is applied, and therefore all earlier committed entries. The timers
    /// then know every lease's current TTL.
    pub(super) has_applied_own_term: bool,
    pub(super) read_index: ReadIndex,
    /// Confirmed rounds, each with the read index that must be applied before responding.
    pub(super) confirmed_rounds: VecDeque<(u64, u64)>,
    member_requests: VecDeque<QueuedMemberRequest>,
    /// Encoded client proposals, to be appended as one batch.
    proposals: Vec<(RequestId, Vec<u8>)>,
    uncommitted: UncommittedWrites,
    revocations: Revocations,
    pub(super) voter_state: VoterState,
    pub(super) peer_versions: PeerVersions,
    /// The quorum outage that ended when this node was elected or woke up. It is kept until it is proposed.
    pub(super) outage: Option<Outage>,
    /// Writes are not stamped earlier than this, however long they have waited for a quorum.
    pub(super) available_since: WallTime,
}

/// Write requests that this leader has appended but not yet committed.
///
/// Clients retry when a response is slow. With slow disks they all do, and duplicates can fill half
/// of the log. Drop a retry while the original is uncommitted, because every node will still apply
/// the original. After the commit a retry must be appended: it may come from a node that applied
/// the original before it got the request.
#[derive(Debug, Default)]
struct UncommittedWrites {
    requests: BTreeSet<RequestId>,
    by_index: VecDeque<(u64, RequestId)>,
}

impl UncommittedWrites {
    /// Records requests that were just appended, the last one at index `last_index`.
    fn add(&mut self, last_index: u64, requests: Vec<RequestId>) {
        let first_index = last_index + 1 - requests.len() as u64;
        debug_assert!(
            self.by_index.back().is_none_or(|(index, _)| *index < first_index),
            "a leader's log only grows"
        );
        self.requests.extend(&requests);
        self.by_index.extend((first_index..).zip(requests));
    }

    fn contains(&mut self, request: RequestId, committed: u64) -> bool {
        while let Some(&(index, committed_request)) = self.by_index.front()
            && index <= committed
        {
            self.by_index.pop_front();
            self.requests.remove(&committed_request);
        }
        self.requests.contains(&request)
    }
}

impl LeaderState {
    /// Whether writes have to wait, because an outage must precede them in the log.
    pub(super) fn awaits_outage(&self) -> bool {
        self.outage.is_some() && !self.has_applied_own_term
    }

    /// Whether a member has been removed for a node that has not joined yet.
    pub(super) fn is_replacing_member(&self) -> bool {
        self.member_requests.iter().any(|request| request.removal_proposed_at.is_some())
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let timers = self.timers.next_deadline().filter(|_| self.has_applied_own_term);
        timers.into_iter().chain(self.close_queue.next_deadline()).min()
    }
}

/// The minimum TTL, in heartbeat intervals, for which a renewal may wait for the next heartbeat.
/// Renewals arrive every quarter of the TTL, so with a shorter TTL two of them would wait for the
/// same heartbeat.
const SHORT_LEASE_HEARTBEATS: u32 = 8;

impl Replica {
    pub(super) fn start_leading(&mut self, now: Now) {
        self.adaptive_timeout.on_elected();
        let last_leader_contact =
            self.leader_contact.latest_before_election(self.raft_state.term, now.moment);
        self.leader_state = Some(LeaderState {
            outage: None,
            available_since: now.wall,
            timers: LeaseTimers::start(
                self.config.drift,
                &self.ledger,
                last_leader_contact,
                now.moment,
            ),
            close_queue: SessionCloseQueue::default(),
            has_applied_own_term: false,
            read_index: ReadIndex::default(),
            confirmed_rounds: VecDeque::new(),
            member_requests: VecDeque::new(),
            proposals: Vec::new(),
            uncommitted: UncommittedWrites::default(),
            revocations: Revocations::default(),
            voter_state: VoterState::start(now.moment),
            peer_versions: PeerVersions::default(),
        });
        self.end_outage(now);
    }

    /// Runs the quorum leader's pending work.
    pub(super) fn run_leader_tasks(&mut self, now: Now) {
        self.record_outage(now);
        let Some(leader_state) = &mut self.leader_state else { return };
        leader_state.revocations.on_applied(self.consensus.applied());
        let mut due = if leader_state.has_applied_own_term {
            leader_state.timers.poll_expired(now.moment)
        } else {
            Vec::new()
        };
        // When many sessions expire together, as after a full restart, close the standbys first, so
        // that few elections pass from one dead process to the next.
        due.sort_by_cached_key(|command| self.ends_a_tenure(command));
        let (session_closes, other_commands): (Vec<_>, Vec<_>) =
            due.into_iter().partition(SessionCloseQueue::is_deferrable);
        self.close_sessions(session_closes, now);
        for command in other_commands {
            self.propose_or_retry(command, now);
        }
        self.drive_read_rounds(now);
        self.change_members(now);
    }

    fn ends_a_tenure(&self, command: &Command) -> bool {
        let Command::CloseSession { session, .. } = command else { return false };
        let mut elections = self.ledger.session(*session).into_iter().flat_map(|s| s.elections());
        let tenure = |election| self.ledger.election(election).and_then(|e| e.tenure());
        elections.any(|election| tenure(election).is_some_and(|tenure| tenure.session == *session))
    }

    fn drive_read_rounds(&mut self, now: Now) {
        while let Some(responses) = self.finish_read_round() {
            for (from, body) in responses {
                self.send(from, body, now);
            }
        }
        self.start_read_round(now, false);
    }

    /// Starts a read-index round if one is needed. Call it before a heartbeat, so that both share
    /// one message.
    pub(super) fn start_read_round(&mut self, now: Now, heartbeat_is_due: bool) {
        let Some(leader_state) = &mut self.leader_state else { return };
        let timeout = self.adaptive_timeout.heartbeat();
        // The adaptive timeout measures a round trip with every heartbeat.
        let is_measuring = heartbeat_is_due && self.adaptive_timeout.is_adaptive();
        if let Some(round) =
            leader_state.read_index.next_round(now.moment, timeout, heartbeat_is_due, is_measuring)
            && self.consensus.read_barrier(round)
        {
            leader_state.read_index.on_round_started(round, now.moment);
        }
    }

    /// Returns the responses of a confirmed round once its read index is applied. Only then is it
    /// known which sessions are open.
    fn finish_read_round(&mut self) -> Option<Vec<(NodeId, PeerBody)>> {
        let applied = self.consensus.applied();
        let leader_state = self.leader_state.as_mut()?;
        leader_state.confirmed_rounds.front().filter(|(_, index)| *index <= applied)?;
        let (round, index) = leader_state.confirmed_rounds.pop_front()?;
        debug_assert!(
            leader_state.has_applied_own_term,
            "a read index covers an entry of this term, so the timers know every session"
        );
        let respond = |read: ReadRequest| {
            let ReadRequest { from, number, mut sessions } = read;
            sessions.retain(|&session| !leader_state.timers.is_open(session));
            (from, PeerBody::Confirmed { number, index, gone: sessions })
        };
        Some(leader_state.read_index.on_round_confirmed(round).into_iter().map(respond).collect())
    }

    /// Proposes a command. Returns `false` if this node is not the leader, is transferring
    /// leadership, or has too many uncommitted entries.
    pub(super) fn propose(
        &mut self,
        request: Option<RequestId>,
        at: WallTime,
        command: Command,
    ) -> bool {
        self.consensus.propose(vec![Proposal { request, at, command }.encode()]).is_ok()
    }

    /// Proposes the queued client writes as one append.
    pub(super) fn propose_writes(&mut self) {
        let Some(leader_state) = &mut self.leader_state else { return };
        if leader_state.proposals.is_empty() || leader_state.awaits_outage() {
            return;
        }
        let proposals = std::mem::take(&mut leader_state.proposals);
        let (requests, proposals): (Vec<_>, _) = proposals.into_iter().unzip();
        // If this fails, the requesting node retries.
        let last_index = self.consensus.propose(proposals).ok().map(|(_, last_index)| last_index);
        leader_state.revocations.on_proposed(last_index);
        if let Some(last_index) = last_index {
            leader_state.uncommitted.add(last_index, requests);
        }
    }

    /// Proposes a timer's command, and schedules a retry if it has to wait or is rejected.
    fn propose_or_retry(&mut self, command: Command, now: Now) {
        let must_wait =
            self.leader_state.as_ref().is_some_and(|state| state.revocations.must_wait(&command));
        if (must_wait || !self.propose(None, now.wall, command.clone()))
            && let Some(leader_state) = &mut self.leader_state
        {
            leader_state.timers.retry_at(command, now.moment + self.config.heartbeat);
        }
    }

    pub(super) fn on_write_request(&mut self, from: NodeId, write: ForwardedWrite, now: Now) {
        let Some(leader_state) = &mut self.leader_state else { return };
        let ForwardedWrite { request, at, write } = write;
        let at = at.max(leader_state.available_since);
        match write {
            WriteRequest::Command(command) => {
                let proposal = Proposal { request: Some(request), at, command };
                let committed = self.consensus.committed();
                match proposal.command.check_version(self.ledger.version()) {
                    // A retry of a write that is already in the log: see `UncommittedWrites`.
                    Ok(()) if leader_state.uncommitted.contains(request, committed) => {}
                    Ok(()) => {
                        leader_state.revocations.on_queued(&proposal.command);
                        leader_state.proposals.push((request, proposal.encode()));
                    }
                    // Unapplied entries may raise the version and include this very request. The
                    // sender will retry.
                    Err(_) if !leader_state.has_applied_own_term => {}
                    Err(refusal) => self.send(from, PeerBody::Declined { request, refusal }, now),
                }
            }
            WriteRequest::Member(write) => {
                let is_duplicate = |other: &QueuedMemberRequest| other.request == Some(request);
                if !leader_state.member_requests.iter().any(is_duplicate) {
                    leader_state.member_requests.push_back(QueuedMemberRequest {
                        from,
                        request: Some(request),
                        at,
                        change: write,
                        received_at: now.moment,
                        removal_proposed_at: None,
                    });
                }
            }
        }
    }

    pub(super) fn on_read_index_request(
        &mut self,
        from: NodeId,
        number: u64,
        sessions: Vec<tenure_core::SessionId>,
        now: Now,
    ) {
        let Some(leader_state) = &mut self.leader_state else { return };
        for &session in &sessions {
            leader_state.timers.renew(session, now.moment);
        }
        let min_deferrable_ttl = SHORT_LEASE_HEARTBEATS * self.adaptive_timeout.heartbeat();
        let ttl_of = |session| self.ledger.session(session).map(|session| session.ttl().get());
        let has_short_lease =
            sessions.iter().any(|id| ttl_of(*id).is_some_and(|ttl| ttl < min_deferrable_ttl));
        let is_urgent = has_short_lease || sessions.is_empty();
        leader_state.read_index.enqueue(ReadRequest { from, number, sessions }, is_urgent);
        // This node's own requests arrive after the other pending work is done, so start the round
        // here.
        self.start_read_round(now, false);
    }

    pub(super) fn on_dead(
        &mut self,
        process: tenure_core::Incarnation,
        observed: WallTime,
        now: Now,
    ) {
        let Some(leader_state) = &mut self.leader_state else { return };
        let session_closes = leader_state.timers.on_process_died(process, observed);
        self.close_sessions(session_closes, now);
    }

    pub(super) fn on_hello(&mut self, from: NodeId, directory: u64, now: Now) {
        if self.leader_state.is_some() {
            let change = MemberChange::Seen { id: from, directory };
            if self.ledger.members().check(&change).is_ok() {
                self.propose(None, now.wall, Command::Member(change));
            }
        }
    }

    pub(super) fn on_transfer_quorum(&mut self, to: Option<NodeId>, now: Moment) {
        if self.leader_state.is_some()
            && let Some(to) = to.or_else(|| self.choose_successor(|_| true, now))
        {
            self.consensus.transfer_to(to);
        }
    }

    // Membership: one change at a time

    fn change_members(&mut self, now: Now) {
        let Some(leader_state) = &mut self.leader_state else { return };
        if self.consensus.has_pending_membership() {
            return;
        }
        // A new relay neither votes nor stores the log, so any number may join at once.
        let queued_count = leader_state.member_requests.len();
        for _ in 0..queued_count {
            let Some(leader_state) = &mut self.leader_state else { return };
            let Some(request) = leader_state.member_requests.pop_front() else { break };
            self.change_member(request, now);
            if self.consensus.has_pending_membership() {
                return;
            }
        }
        if queued_count == 0 {
            self.reconcile_voters(now);
        }
    }

    /// A joining node becomes a learner while more log replicas are needed, and a relay otherwise.
    fn role_for_new_member(&self) -> Role {
        let target_count = self.config.keepers.max(self.config.voters);
        let log_members =
            self.ledger.members().iter().filter(|(_, member)| member.role != Role::Relay);
        if log_members.count() < target_count { Role::Learner } else { Role::Relay }
    }

    /// Translates one request into a membership change and checks it. The change is then proposed or
    /// declined, or the request is queued again if it is too early to tell.
    fn change_member(&mut self, request: QueuedMemberRequest, now: Now) {
        debug_assert!(self.leader_state.is_some(), "only the quorum leader queues these requests");
        let QueuedMemberRequest {
            from,
            request: id,
            at,
            change: ref member_request,
            received_at,
            ..
        } = request;
        let members = self.ledger.members();
        if let Some(Outcome::Member { id: node }) =
            id.and_then(|id| self.ledger.sessionless_outcome(id))
        {
            // The request was already applied here, but not at the requesting node. Propose a no-op
            // under the same ID, which yields the original outcome. The name may belong to another
            // node by now.
            let zone = members.get(node).and_then(|member| member.zone.clone());
            let same_location = Location { zone, address: None };
            let change = MemberChange::Locate { id: node, at: same_location };
            self.propose(id, at, Command::Member(change));
            return;
        }
        let change = match member_request.clone() {
            MemberRequest::Add { name, address, directory, zone, versions } => {
                let version_check = self.check_join_version(&name, versions);
                match members.find(&name) {
                    // A retry by an existing member whose response was lost.
                    Some((known_id, member)) if member.directory == Some(directory) => {
                        Ok(MemberChange::Seen { id: known_id, directory })
                    }
                    // The name belongs to a member with another data directory, which must be removed first.
                    // A refusal must change nothing, so every check precedes that removal, and none is
                    // repeated while it is under way. A `permission` of `None` means: ask again later.
                    Some((previous, _)) => {
                        let is_recent = |at| now.moment.since(at) < self.config.election_timeout;
                        let permission = match version_check {
                            _ if request.removal_proposed_at.is_some_and(is_recent) => None,
                            Ok(()) => self.check_rejoin(previous, received_at, now),
                            refusal => Some(refusal),
                        };
                        let Some(Err(refusal)) = permission else {
                            return self.requeue_join(request, permission.map(|_| previous), now);
                        };
                        Err(refusal)
                    }
                    None => version_check.map(|()| {
                        let id = members.next_id();
                        let role = self.role_for_new_member();
                        MemberChange::Add { id, name, address, directory, role, zone }
                    }),
                }
            }
            MemberRequest::Remove { name } => match members.find(&name) {
                Some((id, _)) => Ok(MemberChange::Remove { id }),
                None => Err(Refusal::Member { why: format!("no node is named {name}") }),
            },
            MemberRequest::Enrol { id } => Ok(MemberChange::Enrol { id }),
            MemberRequest::Promote { id } => Ok(MemberChange::Promote { id, instead_of: None }),
            MemberRequest::Vote { name, instead_of } => {
                self.plan_promotion(&name, instead_of.as_ref(), now)
            }
        };
        let checked = change.and_then(|change| members.check(&change).map(|()| change));
        let checked = match checked {
            Ok(MemberChange::Remove { id }) => match self.check_removal(id, received_at, now) {
                Some(permission) => permission.map(|()| MemberChange::Remove { id }),
                None => {
                    // Check again at the next heartbeat.
                    if let Some(leader_state) = &mut self.leader_state {
                        leader_state.member_requests.push_back(request);
                    }
                    return;
                }
            },
            other => other,
        };
        match checked {
            Ok(MemberChange::Remove { id: node }) if node == self.config.id => {
                // A leader does not remove itself. Transfer leadership; the request is retried at
                // the next leader.
                self.on_transfer_quorum(None, now.moment);
            }
            Ok(change) => self.propose_member(id, at, change, now),
            Err(refusal) => {
                if let Some(request) = id {
                    self.send(from, PeerBody::Declined { request, refusal }, now);
                }
            }
        }
    }

    /// Requeues a join. `to_remove` is the member with the same name, once it may be removed.
    fn requeue_join(
        &mut self,
        mut request: QueuedMemberRequest,
        to_remove: Option<NodeId>,
        now: Now,
    ) {
        if let Some(previous) = to_remove {
            request.removal_proposed_at = Some(now.moment);
            self.propose_member(None, now.wall, MemberChange::Remove { id: previous }, now);
        }
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.member_requests.push_back(request);
        }
    }

    pub(super) fn propose_member(
        &mut self,
        request: Option<RequestId>,
        at: WallTime,
        change: MemberChange,
        now: Now,
    ) {
        if let MemberChange::Enrol { id } = change {
            self.record_enrolment(id, now.moment);
        }
        let stores_log =
            |id| self.ledger.members().get(id).is_none_or(|member| member.role != Role::Relay);
        let raft_change = match change {
            MemberChange::Add { id, role: Role::Learner, .. } | MemberChange::Enrol { id } => {
                MembershipChange::AddLearner(id)
            }
            MemberChange::Promote { id, .. } => MembershipChange::AddVoter(id),
            MemberChange::Demote { id } => MembershipChange::DropVote(id),
            MemberChange::Remove { id } if stores_log(id) => MembershipChange::Remove(id),
            MemberChange::Add { .. }
            | MemberChange::Remove { .. }
            | MemberChange::Seen { .. }
            | MemberChange::Locate { .. }
            | MemberChange::Raise { .. } => {
                // If this fails, the requesting node retries.
                let _ = self.propose(request, at, Command::Member(change));
                return;
            }
        };
        let data = codec::encode(&MemberProposal { request, at, change });
        // Fails only while leadership is being lost. The request is retried at the next leader.
        let _ = self.consensus.propose_membership(raft_change, data);
    }
}
