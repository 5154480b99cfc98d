//! The quorum leader keeps as many live voters as are wanted, spread over the zones.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    Moment, NodeId, NodeName,
    ledger::{Command, Member, MemberChange, Refusal, Role},
};

use super::{Now, Replica};
use crate::{
    Presence,
    spread::{self, ZonedNode},
};

/// A learner whose log ends this close to the commit index has caught up.
const CAUGHT_UP: u64 = 16;
/// A relay counts as healthy for this long after a voter said that it is connected.
const HEALTHY: Duration = Duration::from_secs(3);
/// A relay that was enrolled may take this long to receive the log.
const ENROLMENT: Duration = Duration::from_secs(10);
/// Election timeouts within which a voter that lives is heard.
const PROOF_OF_LIFE: u32 = 2;
/// Votes that one quorum leader moves for a better spread: more than seven voters ever need.
const MOVES: u32 = 16;

/// What a quorum leader remembers for it.
#[derive(Debug)]
pub(super) struct Voting {
    since: Moment,
    /// When a voter last said that it is connected with each relay.
    healthy: BTreeMap<NodeId, Moment>,
    /// The last relay that was enrolled, and when.
    enrolled: Option<(NodeId, Moment)>,
    /// Since when votes are missing.
    short: Option<Moment>,
    /// Since when a vote would lie better elsewhere.
    uneven: Option<Moment>,
    /// Votes moved.
    moves: u32,
    /// When this node last tried to hand the lead over.
    gave_way: Option<Moment>,
    /// When all members were last looked at; none when one of them has changed since.
    looked: Option<Moment>,
}

impl Voting {
    pub(super) fn start(now: Moment) -> Self {
        Self {
            since: now,
            healthy: BTreeMap::new(),
            enrolled: None,
            short: None,
            uneven: None,
            moves: 0,
            gave_way: None,
            looked: None,
        }
    }
}

/// How near a node is to a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// A learner that has caught up.
    Ready,
    /// A learner that has not.
    Coming,
    /// A healthy relay.
    Healthy,
}

impl Replica {
    /// One step towards as many live voters as are wanted, where they are wanted. A node that
    /// replaces a voter votes before that one gives its vote up or is removed, so the quorum never
    /// rests on fewer.
    ///
    /// It is asked after every input, and there may be a thousand members: while none changes and
    /// no vote is missing, a look at them in each heartbeat is enough.
    pub(super) fn keep_voters(&mut self, now: Now) {
        let Some(leading) = &mut self.leading else { return };
        let voting = &mut leading.voting;
        let recent = voting.looked.is_some_and(|at| now.moment.since(at) < self.config.heartbeat);
        if recent && voting.short.is_none() {
            return;
        }
        voting.looked = Some(now.moment);
        if self.config.witness {
            self.pass_the_lead_on(now.moment);
        }
        let change = self.retire(now).or_else(|| self.fill_up(now)).or_else(|| self.even_out(now));
        if let Some(change) = change {
            self.propose_member(None, now.wall, change, now);
        }
    }

    /// A member has changed: all are looked at again.
    pub(super) fn note_member(&mut self) {
        if let Some(leading) = &mut self.leading {
            leading.voting.looked = None;
        }
    }

    pub(super) fn note_enrolment(&mut self, id: NodeId, now: Moment) {
        if let Some(leading) = &mut self.leading {
            leading.voting.enrolled = Some((id, now));
        }
    }

    /// A voter that was replaced gives its vote up, once a quorum of the others is there.
    fn retire(&mut self, now: Now) -> Option<MemberChange> {
        let retiring = |(_, member): &(NodeId, &Member)| member.retiring;
        let (id, _) = self.ledger.members().iter().find(retiring)?;
        let others: Vec<_> = self.of_role(Role::Voter).filter(|other| *other != id).collect();
        let live = others.iter().filter(|other| self.is_live(**other, now)).count();
        if live * 2 <= others.len() {
            return None;
        }
        if id != self.config.id {
            return Some(MemberChange::Demote { id });
        }
        let patience = self.config.election_timeout;
        let voting = &mut self.leading.as_mut()?.voting;
        if voting.gave_way.is_none_or(|at| now.moment.since(at) >= patience) {
            voting.gave_way = Some(now.moment);
            self.on_transfer_quorum(None);
        }
        None
    }

    /// A witness had to lead, because only it had the whole log, say. The best voter that is there
    /// gets the log, and then the lead.
    fn pass_the_lead_on(&mut self, now: Moment) {
        let heir = self.consensus.heir(|id| self.mesh.is_here(id, now));
        let Some((heir, leading)) = heir.zip(self.leading.as_mut()) else { return };
        let gave_way = &mut leading.voting.gave_way;
        if gave_way.is_none_or(|at| now.since(at) >= self.config.election_timeout) {
            *gave_way = Some(now);
            self.consensus.transfer_to(heir);
        }
    }

    /// Replaces a dead voter, and fills up to the number that is wanted. It may come back, from a reboot, say:
    /// then it goes on without a vote.
    fn fill_up(&mut self, now: Now) -> Option<MemberChange> {
        let (voters, wanted) = (self.steady_voters().count(), self.config.voters);
        let dead = self.silent_voter(now);
        if let Some(id) = dead.filter(|_| voters > wanted) {
            return Some(MemberChange::Demote { id });
        }
        let voting = &mut self.leading.as_mut()?.voting;
        if voters >= wanted + usize::from(dead.is_some()) {
            voting.short = None;
            return None;
        }
        let since = *voting.short.get_or_insert(now.moment);
        self.next_voter(since, now)
    }

    /// Moves a vote to a zone with fewer, when that was better for a while.
    fn even_out(&mut self, now: Now) -> Option<MemberChange> {
        let limit = self.config.replace_after?;
        let (all, steady) = (self.ledger.members().voters(), self.steady_voters().count());
        let calm = all == steady
            && steady >= self.config.voters
            && self.steady_voters().all(|id| self.is_live(id, now));
        let stages = self.candidates(now);
        let voters = self.with_zones(self.steady_voters());
        let candidates = self.with_zones(stages.iter().map(|(id, _)| *id));
        let better = spread::better(&voters, &candidates, self.config.id);
        let voting = &mut self.leading.as_mut()?.voting;
        let Some(spread::Move { from, to }) = better else {
            voting.uneven = None;
            return None;
        };
        let since = *voting.uneven.get_or_insert(now.moment);
        if !calm || voting.moves >= MOVES || now.moment.since(since) < limit {
            return None;
        }
        match stages.iter().find(|(id, _)| *id == to)?.1 {
            Stage::Ready => {
                (voting.uneven, voting.moves) = (None, voting.moves + 1);
                Some(MemberChange::Promote { id: to, instead_of: Some(from) })
            }
            Stage::Coming => None,
            Stage::Healthy => {
                voting.moves += 1;
                Some(MemberChange::Enrol { id: to })
            }
        }
    }

    /// The next change on the way to a vote for this node, as an operator wishes.
    pub(super) fn vote(
        &self,
        name: &NodeName,
        instead_of: Option<&NodeName>,
        now: Now,
    ) -> Result<MemberChange, Refusal> {
        let members = self.ledger.members();
        let refuse = |why: String| Err(Refusal::Member { why });
        let find = |name: &NodeName| {
            let none = || Refusal::Member { why: format!("no node is named {name}") };
            members.find(name).ok_or_else(none)
        };
        let (id, member) = find(name)?;
        let stages = self.candidates(now);
        let stage = stages.iter().find(|(known, _)| *known == id).map(|(_, stage)| *stage);
        let instead_of = instead_of.map(find).transpose()?;
        if let Some((other, voter)) = instead_of {
            if voter.role != Role::Voter {
                return refuse(format!("{} does not vote: it can make no room", voter.name));
            }
            self.check_spread(id, other)?;
        }
        match (member.role, stage) {
            (Role::Voter, _) => return refuse(format!("{name} votes already")),
            // Voters say once a second which relays are connected; a new quorum leader, or a new
            // member, is not known yet.
            (Role::Relay, None) if self.config.replace_after.is_some() => {
                let why = format!("no voter says that {name} is connected");
                return Err(Refusal::Later { why });
            }
            (Role::Relay, _) => return Ok(MemberChange::Enrol { id }),
            (Role::Learner, Some(Stage::Ready)) => {}
            (Role::Learner, Some(_)) => {
                let why = format!("{name} has not caught up with the log yet");
                return Err(Refusal::Later { why });
            }
            (Role::Learner, None) => return refuse(format!("{name} says nothing")),
        }
        if let Some((_, other)) = members.iter().find(|(_, member)| member.retiring) {
            let why = format!("{} is still giving its vote up", other.name);
            return Err(Refusal::Later { why });
        }
        let instead_of = match instead_of {
            Some((other, _)) => Some(other),
            None => self.relieved_by(id, now),
        };
        Ok(MemberChange::Promote { id, instead_of })
    }

    /// Whether an operator may remove this node: the voters that remain must be a quorum that is
    /// alive now, or nothing could be changed any more, not even that. A voter that has just died
    /// was heard lately, so only what came after the wish (`since`) counts. None while it is too
    /// early to say.
    pub(super) fn check_removal(
        &self,
        id: NodeId,
        since: Moment,
        now: Now,
    ) -> Option<Result<(), Refusal>> {
        let waited = now.moment.since(since);
        let answers = |id: &NodeId| {
            *id == self.config.id || self.contact.heard_after(*id, since) && self.is_live(*id, now)
        };
        let others = self.of_role(Role::Voter).filter(|other| *other != id);
        let (live, silent): (Vec<_>, Vec<_>) = others.partition(answers);
        let (all, needed) = (live.len() + silent.len(), (live.len() + silent.len()) / 2 + 1);
        let votes = self.ledger.members().get(id).is_some_and(|it| it.role == Role::Voter);
        if !votes || live.len() >= needed {
            return Some(Ok(()));
        }
        if waited < PROOF_OF_LIFE * self.config.election_timeout {
            return None;
        }
        if !answers(&id) {
            // Without a dead one, fewer are needed than with it.
            return Some(Ok(()));
        }
        let name = |id: &NodeId| match self.ledger.members().get(*id) {
            Some(member) => member.name.to_string(),
            None => format!("node {id}"),
        };
        let silent = silent.iter().map(name).collect::<Vec<_>>().join(" and ");
        let why = format!(
            "without {} there would be no quorum: of the {all} voters that remain, {needed} are \
             needed and {} would answer. Nothing is heard from {silent}: start it again, or \
             remove it first (tenure cluster remove)",
            name(&id),
            live.len(),
        );
        Some(Err(Refusal::Member { why }))
    }

    /// Whether a node that joins may take the place of the one that has its name: as a rule it is the same
    /// node, which has lost its data. One that is there keeps its name. None while it is too early to say.
    pub(super) fn check_return(
        &self,
        former: NodeId,
        since: Moment,
        now: Now,
    ) -> Option<Result<(), Refusal>> {
        let healthy = &self.leading.as_ref()?.voting.healthy;
        let member = self.ledger.members().get(former)?;
        let (is_there, patience) = match member.role {
            // Voters say once a second which relays are connected.
            Role::Relay => (healthy.get(&former).is_some_and(|at| *at > since), HEALTHY),
            _ => {
                let heard = former == self.config.id || self.contact.heard_after(former, since);
                (heard, PROOF_OF_LIFE * self.config.election_timeout)
            }
        };
        if is_there {
            let name = &member.name;
            let why = format!("a node named {name} is a member already (id {former}), and it runs");
            return Some(Err(Refusal::Member { why }));
        }
        if now.moment.since(since) < patience {
            return None;
        }
        self.check_removal(former, since, now)
    }

    /// The voter that gives its vote up when this node gets one, if one must: a silent one, or one
    /// of the zone with the most votes.
    fn relieved_by(&self, id: NodeId, now: Now) -> Option<NodeId> {
        if self.of_role(Role::Voter).count() < self.config.voters {
            return None;
        }
        let silent = self.of_role(Role::Voter).find(|id| !self.is_live(*id, now));
        let voters = self.with_zones(self.of_role(Role::Voter));
        silent.or_else(|| spread::relieved(&voters, self.zoned(id)?, self.config.id))
    }

    /// An exchange that the next look at the spread would undo is refused.
    fn check_spread(&self, takes: NodeId, gives: NodeId) -> Result<(), Refusal> {
        let before = self.with_zones(self.of_role(Role::Voter));
        let rest = self.of_role(Role::Voter).filter(|id| *id != gives);
        let after = self.with_zones(rest.chain([takes]));
        if before.iter().chain(&after).any(|it| it.zone.is_none())
            || !spread::is_worse(&before, &after)
        {
            return Ok(());
        }
        let name = |id| self.ledger.members().get(id).map(|it| it.name.to_string());
        let (takes, gives) = (name(takes).unwrap_or_default(), name(gives).unwrap_or_default());
        let most = match spread::majority(&after) {
            Some((zone, votes)) => format!("zone {zone} would have {votes} of {}", after.len()),
            None => String::from("more of them would go with one zone than now"),
        };
        let why = format!(
            "with {takes} instead of {gives} the votes would be spread worse: {most}. Name a \
             voter of the same zone as {takes}"
        );
        Err(Refusal::Member { why })
    }

    /// A voter that nobody will miss.
    fn silent_voter(&self, now: Now) -> Option<NodeId> {
        let limit = self.config.replace_after?;
        let leading = self.leading.as_ref()?;
        if now.moment.since(leading.voting.since) < limit {
            return None;
        }
        self.steady_voters().find(|id| !self.spoke_within(*id, limit, now))
    }

    fn is_live(&self, id: NodeId, now: Now) -> bool {
        self.spoke_within(id, self.config.election_timeout, now)
    }

    fn spoke_within(&self, id: NodeId, limit: Duration, now: Now) -> bool {
        id == self.config.id || self.contact.heard_within(id, limit, now.moment)
    }

    fn of_role(&self, role: Role) -> impl Iterator<Item = NodeId> {
        let members = self.ledger.members().iter();
        members.filter(move |(_, member)| member.role == role).map(|(id, _)| id)
    }

    /// Voters that are to stay.
    fn steady_voters(&self) -> impl Iterator<Item = NodeId> {
        let members = self.ledger.members().iter();
        let steady = |member: &Member| member.role == Role::Voter && !member.retiring;
        members.filter(move |(_, member)| steady(member)).map(|(id, _)| id)
    }

    fn zoned(&self, id: NodeId) -> Option<ZonedNode<'_>> {
        let member = self.ledger.members().get(id)?;
        Some(ZonedNode { id, zone: member.zone.as_ref() })
    }

    fn with_zones(&self, ids: impl Iterator<Item = NodeId>) -> Vec<ZonedNode<'_>> {
        ids.filter_map(|id| self.zoned(id)).collect()
    }

    /// The next step of a node towards a vote. The zone with the fewest votes of live voters comes
    /// first; when votes have been missing for long, any node that can vote now does.
    fn next_voter(&self, short_since: Moment, now: Now) -> Option<MemberChange> {
        let mut stages = self.candidates(now);
        let ready = |(_, stage): &(NodeId, Stage)| *stage == Stage::Ready;
        if now.moment.since(short_since) >= ENROLMENT && stages.iter().any(ready) {
            stages.retain(ready);
        }
        let limit = self.config.replace_after;
        let alive = |id: &NodeId| limit.is_none_or(|limit| self.spoke_within(*id, limit, now));
        let voters = self.with_zones(self.steady_voters().filter(alive));
        let candidates = self.with_zones(stages.iter().map(|(id, _)| *id));
        let id = spread::next(&voters, &candidates)?;
        match stages.iter().find(|(known, _)| *known == id)?.1 {
            Stage::Ready => Some(MemberChange::Promote { id, instead_of: None }),
            Stage::Coming => None,
            Stage::Healthy => Some(MemberChange::Enrol { id }),
        }
    }

    /// The nodes that may get a vote, the nearest to it first.
    fn candidates(&self, now: Now) -> Vec<(NodeId, Stage)> {
        let Some(leading) = &self.leading else { return Vec::new() };
        let Voting { healthy, enrolled, .. } = &leading.voting;
        let behind = self.consensus.committed().saturating_sub(CAUGHT_UP);
        let has_caught_up =
            |id| self.consensus.matched(id).is_some_and(|at| at > 0 && at >= behind);
        // A node that was enrolled lately has not been heard yet.
        let lately =
            |id| enrolled.is_some_and(|(last, at)| last == id && now.moment.since(at) < ENROLMENT);
        let learner = |id| match self.is_live(id, now) {
            true if has_caught_up(id) => Some((id, Stage::Ready)),
            true => Some((id, Stage::Coming)),
            false => lately(id).then_some((id, Stage::Coming)),
        };
        let mut all: Vec<_> = self.of_role(Role::Learner).filter_map(learner).collect();
        all.sort_by_key(|(_, stage)| *stage);
        if self.config.replace_after.is_some() {
            let fresh =
                |id: &NodeId| healthy.get(id).is_some_and(|at| now.moment.since(*at) < HEALTHY);
            all.extend(self.of_role(Role::Relay).filter(fresh).map(|id| (id, Stage::Healthy)));
        }
        all
    }

    pub(super) fn on_members(&mut self, members: BTreeSet<NodeId>, now: Now) {
        if let Some(leading) = &mut self.leading {
            let healthy = &mut leading.voting.healthy;
            healthy.extend(members.into_iter().map(|id| (id, now.moment)));
            healthy.retain(|_, at| now.moment.since(*at) < HEALTHY);
            self.ledger.members().keep_known(healthy);
        }
    }

    /// Writes down which nodes are elsewhere now. What the log does not take is told again.
    pub(super) fn on_located(&mut self, located: BTreeMap<NodeId, Presence>, now: Now) {
        for (id, presence) in located {
            let Some(leading) = &mut self.leading else { return };
            leading.spoken.heard(id, presence.speaks, self.ledger.members(), now.moment);
            let at = presence.location();
            if self.ledger.members().get(id).is_some_and(|member| !at.is_of(member)) {
                let change = MemberChange::Locate { id, at };
                self.propose(None, now.wall, Command::Member(change));
            }
        }
        self.raise_version(now);
    }
}
