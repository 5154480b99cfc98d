//! What only the quorum leader does: propose, keep the clocks, answer for the quorum.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use tenure_core::{
    Moment, NodeId, RequestId, WallTime,
    ledger::{Command, Location, MemberChange, Outage, Outcome, Refusal, Role},
};

use super::{Now, Replica, endings::Endings, version::Spoken, voters::Voting};
use crate::{
    MemberWish, NamedWish, PeerBody, Proposal, Wish,
    clocks::Clocks,
    codec,
    proposal::MemberProposal,
    raft::MembershipChange,
    read_index::{Question, ReadIndex},
};

#[derive(Debug)]
pub(super) struct MemberRequest {
    from: NodeId,
    request: Option<RequestId>,
    at: WallTime,
    wish: MemberWish,
    /// When the request came.
    since: Moment,
    /// When the node was last removed whose name the newcomer has.
    makes_room: Option<Moment>,
}

/// State that lives for as long as this node is the quorum leader.
#[derive(Debug)]
pub(super) struct Leading {
    pub(super) clocks: Clocks,
    pub(super) endings: Endings,
    /// An entry of this term is applied, and with it everything that was committed before: the
    /// clocks know every lease as its holder does.
    pub(super) up_to_date: bool,
    pub(super) read_index: ReadIndex,
    /// Rounds that a quorum confirmed, with what must be applied before they are answered.
    pub(super) confirmed: VecDeque<(u64, u64)>,
    members: VecDeque<MemberRequest>,
    /// Encoded proposals of clients that enter the log together.
    proposals: Vec<(RequestId, Vec<u8>)>,
    uncommitted: PendingWishes,
    pub(super) voting: Voting,
    pub(super) spoken: Spoken,
    /// The outage that this term has ended, until it is proposed.
    pub(super) outage: Option<Outage>,
}

/// Wishes that this quorum leader has put into the log, until they are committed there.
///
/// Whoever is late to hear of an outcome asks again, and where disks are slow that is everybody: half of
/// the log was copies. As long as nobody can have applied the first, all will, and a copy says nothing.
/// Later it may: whoever asks then may be a node that has applied the first before it was asked.
#[derive(Debug, Default)]
struct PendingWishes {
    requests: BTreeSet<RequestId>,
    by_index: VecDeque<(u64, RequestId)>,
}

impl PendingWishes {
    /// These are at the end of the log, which is at `last`.
    fn add(&mut self, last: u64, requests: Vec<RequestId>) {
        let first = last + 1 - requests.len() as u64;
        self.requests.extend(&requests);
        self.by_index.extend((first..).zip(requests));
    }

    fn contains(&mut self, request: RequestId, committed: u64) -> bool {
        while let Some(&(at, known)) = self.by_index.front()
            && at <= committed
        {
            self.by_index.pop_front();
            self.requests.remove(&known);
        }
        self.requests.contains(&request)
    }
}

impl Leading {
    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let clocks = self.clocks.next_deadline().filter(|_| self.up_to_date);
        clocks.into_iter().chain(self.endings.next_deadline()).min()
    }
}

/// A lease of fewer heartbeats than this is renewed at once: renewals come every quarter of it,
/// and two of them would otherwise wait for one heartbeat.
const SHORT_LEASE: u32 = 8;
/// A shorter time without a quorum leader is an ordinary election, not an outage.
const MIN_OUTAGE: Duration = Duration::from_secs(5);

impl Replica {
    pub(super) fn start_leading(&mut self, now: Now) {
        self.adaptive_timeout.begins_to_lead();
        let silent = self.silence.before(self.standing.term, now.moment);
        let outage = match self.silence.since_contact(now.moment) {
            Some(length) if length < MIN_OUTAGE => None,
            Some(length) => Some(Outage { since: now.wall.before(length), until: now.wall }),
            None => Some(Outage { since: WallTime::default(), until: now.wall }),
        };
        self.leading = Some(Leading {
            outage,
            clocks: Clocks::start(self.config.drift, &self.ledger, silent, now.moment),
            endings: Endings::default(),
            up_to_date: false,
            read_index: ReadIndex::default(),
            confirmed: VecDeque::new(),
            members: VecDeque::new(),
            proposals: Vec::new(),
            uncommitted: PendingWishes::default(),
            voting: Voting::start(now.moment),
            spoken: Spoken::default(),
        });
    }

    /// Does what is due for the quorum leader.
    pub(super) fn lead(&mut self, now: Now) {
        let Some(leading) = &mut self.leading else { return };
        let mut due = match leading.up_to_date {
            true => leading.clocks.due(now.moment),
            false => Vec::new(),
        };
        // Sessions that run out together, as after a restart of everything: those that only
        // wait go first, so that few elections pass from one of the dead to the next. Evictions
        // come last: nobody may lead instead of a lease that was evicted before that has run out,
        // and a quorum leader that comes between the two would renew it.
        due.sort_by_cached_key(|command| {
            (matches!(command, Command::FinishEviction { .. }), self.ends_a_tenure(command))
        });
        let (ends, others): (Vec<_>, Vec<_>) = due.into_iter().partition(Endings::may_wait);
        self.end_sessions(ends, now);
        for command in others {
            self.propose_or_retry(command, now);
        }
        self.record_outage(now);
        self.run_rounds(now);
        self.change_members(now);
    }

    /// Records the outage for the history. This is best effort: no decision depends on it.
    fn record_outage(&mut self, now: Now) {
        let Some(leading) = self.leading.as_mut().filter(|leading| leading.up_to_date) else {
            return;
        };
        leading.outage.take_if(|_| self.ledger.sessions().next().is_none());
        // A cluster that went down right after its founding raises its version first.
        let is_supported =
            |outage: &mut Outage| Command::RecordOutage(*outage).needs() <= self.ledger.version();
        if let Some(outage) = leading.outage.take_if(is_supported) {
            self.propose(None, now.wall, Command::RecordOutage(outage));
        }
    }

    fn ends_a_tenure(&self, command: &Command) -> bool {
        let Command::CloseSession { session, .. } = command else { return false };
        let mut elections = self.ledger.session(*session).into_iter().flat_map(|s| s.elections());
        let tenure = |election| self.ledger.election(election).and_then(|e| e.tenure());
        elections.any(|election| tenure(election).is_some_and(|tenure| tenure.session == *session))
    }

    fn run_rounds(&mut self, now: Now) {
        while let Some(answers) = self.finish_round() {
            for (from, body) in answers {
                self.send(from, body, now);
            }
        }
        self.begin_round(now, false);
    }

    /// Begins a round if one is wanted; before a heartbeat, so that both are one message.
    pub(super) fn begin_round(&mut self, now: Now, heartbeat_is_due: bool) {
        let Some(leading) = &mut self.leading else { return };
        let patience = self.adaptive_timeout.heartbeat();
        // A node that adapts measures with every heartbeat.
        let wanted = heartbeat_is_due && self.adaptive_timeout.adapts();
        if let Some(round) =
            leading.read_index.begin(now.moment, patience, heartbeat_is_due, wanted)
            && self.consensus.read_barrier(round)
        {
            leading.read_index.began(round, now.moment);
        }
    }

    /// Answers of a round that a quorum confirmed and whose index is applied here: only then is
    /// it known which sessions are open.
    fn finish_round(&mut self) -> Option<Vec<(NodeId, PeerBody)>> {
        let applied = self.consensus.applied();
        let leading = self.leading.as_mut()?;
        leading.confirmed.front().filter(|(_, index)| *index <= applied)?;
        let (round, index) = leading.confirmed.pop_front()?;
        let answer = |question: Question| {
            let Question { from, number, mut sessions } = question;
            sessions.retain(|&session| !leading.clocks.is_open(session));
            (from, PeerBody::Confirmed { number, index, gone: sessions })
        };
        Some(leading.read_index.confirmed(round).into_iter().map(answer).collect())
    }

    /// Puts a command into the log. False when this node does not lead (any more), is handing
    /// over, or has too much under way.
    pub(super) fn propose(
        &mut self,
        request: Option<RequestId>,
        at: WallTime,
        command: Command,
    ) -> bool {
        self.consensus.propose(vec![Proposal { request, at, command }.encode()]).is_ok()
    }

    /// Puts what clients wish into the log, all that came together as one append.
    pub(super) fn propose_wishes(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        if leading.proposals.is_empty() {
            return;
        }
        let proposals = std::mem::take(&mut leading.proposals);
        let (requests, proposals): (Vec<_>, _) = proposals.into_iter().unzip();
        // Not taken: the node that wishes it sends it again.
        if let Ok((_, last)) = self.consensus.propose(proposals) {
            leading.uncommitted.add(last, requests);
        }
    }

    /// Proposes what a clock asked for; what the log cannot take now is asked for again.
    fn propose_or_retry(&mut self, command: Command, now: Now) {
        if !self.propose(None, now.wall, command.clone())
            && let Some(leading) = &mut self.leading
        {
            leading.clocks.again(command, now.moment + self.config.heartbeat);
        }
    }

    pub(super) fn on_wish(&mut self, from: NodeId, wish: NamedWish, now: Now) {
        let Some(leading) = &mut self.leading else { return };
        let NamedWish { request, at, wish } = wish;
        match wish {
            Wish::Command(command) => {
                let proposal = Proposal { request: Some(request), at, command };
                let committed = self.consensus.committed();
                match proposal.command.check_version(self.ledger.version()) {
                    Ok(()) if leading.uncommitted.contains(request, committed) => {}
                    Ok(()) => leading.proposals.push((request, proposal.encode())),
                    // The log may say more, and hold an earlier copy of the wish: it comes again.
                    Err(_) if !leading.up_to_date => {}
                    Err(refusal) => self.send(from, PeerBody::Declined { request, refusal }, now),
                }
            }
            Wish::Member(wish) => {
                let known = |other: &MemberRequest| other.request == Some(request);
                if !leading.members.iter().any(known) {
                    leading.members.push_back(MemberRequest {
                        from,
                        request: Some(request),
                        at,
                        wish,
                        since: now.moment,
                        makes_room: None,
                    });
                }
            }
        }
    }

    pub(super) fn on_confirm(
        &mut self,
        from: NodeId,
        number: u64,
        sessions: Vec<tenure_core::SessionId>,
        now: Now,
    ) {
        let Some(leading) = &mut self.leading else { return };
        for &session in &sessions {
            leading.clocks.renew(session, now.moment);
        }
        let patient = SHORT_LEASE * self.adaptive_timeout.heartbeat();
        let lease = |session| self.ledger.session(session).map(|it| it.ttl().get());
        let short = sessions.iter().any(|id| lease(*id).is_some_and(|ttl| ttl < patient));
        let hurry = short || sessions.is_empty();
        leading.read_index.ask(Question { from, number, sessions }, hurry);
        // What this node asks itself is taken in when everything else is done for now.
        self.begin_round(now, false);
    }

    pub(super) fn on_dead(
        &mut self,
        process: tenure_core::Incarnation,
        observed: WallTime,
        now: Now,
    ) {
        let Some(leading) = &mut self.leading else { return };
        let ends = leading.clocks.died(process, observed);
        self.end_sessions(ends, now);
    }

    pub(super) fn on_hello(&mut self, from: NodeId, directory: u64, now: Now) {
        if self.leading.is_some() {
            let change = MemberChange::Seen { id: from, directory };
            if self.ledger.members().check(&change).is_ok() {
                self.propose(None, now.wall, Command::Member(change));
            }
        }
    }

    pub(super) fn on_transfer_quorum(&mut self, to: Option<NodeId>) {
        if self.leading.is_some()
            && let Some(to) = to.or_else(|| self.consensus.heir(|_| true))
        {
            self.consensus.transfer_to(to);
        }
    }

    // Membership: one change at a time

    fn change_members(&mut self, now: Now) {
        let Some(leading) = &mut self.leading else { return };
        if self.consensus.has_pending_membership() {
            return;
        }
        // A new relay neither votes nor keeps the log: any number may join at once.
        let at_once = leading.members.len();
        for _ in 0..at_once {
            let Some(leading) = &mut self.leading else { return };
            let Some(request) = leading.members.pop_front() else { break };
            self.change_member(request, now);
            if self.consensus.has_pending_membership() {
                return;
            }
        }
        if at_once == 0 {
            self.keep_voters(now);
        }
    }

    /// What a node that joins becomes: a learner, which may soon vote, while votes are missing.
    fn role_of_newcomer(&self) -> Role {
        let wanted = self.config.keepers.max(self.config.voters);
        let log = self.ledger.members().iter().filter(|(_, member)| member.role != Role::Relay);
        if log.count() < wanted { Role::Learner } else { Role::Relay }
    }

    fn change_member(&mut self, request: MemberRequest, now: Now) {
        let MemberRequest { from, request: id, at, ref wish, since, .. } = request;
        let members = self.ledger.members();
        if let Some(Outcome::Member { id: node }) = id.and_then(|id| self.ledger.answered(id)) {
            // The request was carried out, and the node that asks has not applied that. In the log
            // once more it is answered as it was then; the name may belong to another node by now.
            let zone = members.get(node).and_then(|member| member.zone.clone());
            let as_it_is = Location { zone, address: None };
            let change = MemberChange::Locate { id: node, at: as_it_is };
            self.propose(id, at, Command::Member(change));
            return;
        }
        let change = match wish.clone() {
            MemberWish::Add { name, address, directory, zone, speaks } => match members.find(&name)
            {
                // A known node asks again because the answer was lost.
                Some((known, member)) if member.directory == Some(directory) => {
                    Ok(MemberChange::Seen { id: known, directory })
                }
                Some((former, _)) => match self.check_return(former, since, now) {
                    Some(Err(refusal)) => Err(refusal),
                    allowed => return self.make_room(request, former, allowed.is_some(), now),
                },
                _ => self.check_newcomer(&name, speaks).map(|()| {
                    let (id, role) = (members.next_id(), self.role_of_newcomer());
                    MemberChange::Add { id, name, address, directory, role, zone }
                }),
            },
            MemberWish::Remove { name } => match members.find(&name) {
                Some((id, _)) => Ok(MemberChange::Remove { id }),
                None => Err(Refusal::Member { why: format!("no node is named {name}") }),
            },
            MemberWish::Enrol { id } => Ok(MemberChange::Enrol { id }),
            MemberWish::Promote { id } => Ok(MemberChange::Promote { id, instead_of: None }),
            MemberWish::Vote { name, instead_of } => self.vote(&name, instead_of.as_ref(), now),
        };
        let checked = change.and_then(|change| members.check(&change).map(|()| change));
        let checked = match checked {
            Ok(MemberChange::Remove { id }) => match self.check_removal(id, since, now) {
                Some(allowed) => allowed.map(|()| MemberChange::Remove { id }),
                None => {
                    // Asked again with the next heartbeat.
                    if let Some(leading) = &mut self.leading {
                        leading.members.push_back(request);
                    }
                    return;
                }
            },
            other => other,
        };
        match checked {
            Ok(MemberChange::Remove { id: node }) if node == self.config.id => {
                // Another leader must remove this one: hand over first; the wish comes again.
                self.on_transfer_quorum(None);
            }
            Ok(change) => self.propose_member(id, at, change, now),
            Err(refusal) => {
                if let Some(request) = id {
                    self.send(from, PeerBody::Declined { request, refusal }, now);
                }
            }
        }
    }

    /// The newcomer joins when the node is out that had its name, if that may leave now.
    fn make_room(&mut self, mut request: MemberRequest, former: NodeId, may_leave: bool, now: Now) {
        let patience = self.config.election_timeout;
        let is_leaving = request.makes_room.is_some_and(|at| now.moment.since(at) < patience);
        if may_leave && !is_leaving {
            request.makes_room = Some(now.moment);
            self.propose_member(None, now.wall, MemberChange::Remove { id: former }, now);
        }
        if let Some(leading) = &mut self.leading {
            leading.members.push_back(request);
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
            self.note_enrolment(id, now.moment);
        }
        let logs = |id| self.ledger.members().get(id).is_none_or(|it| it.role != Role::Relay);
        let raft_change = match change {
            MemberChange::Add { id, role: Role::Learner, .. } | MemberChange::Enrol { id } => {
                MembershipChange::AddLearner(id)
            }
            MemberChange::Promote { id, .. } => MembershipChange::AddVoter(id),
            MemberChange::Demote { id } => MembershipChange::DropVote(id),
            MemberChange::Remove { id } if logs(id) => MembershipChange::Remove(id),
            MemberChange::Add { .. }
            | MemberChange::Remove { .. }
            | MemberChange::Seen { .. }
            | MemberChange::Locate { .. }
            | MemberChange::Raise { .. } => {
                // Not taken: the node that wishes it sends it again.
                let _ = self.propose(request, at, Command::Member(change));
                return;
            }
        };
        let data = codec::encode(&MemberProposal { request, at, change });
        // Refused only when leadership is being lost: the wish is sent again to the next leader.
        let _ = self.consensus.propose_membership(raft_change, data);
    }
}
