//! The quorum leader maintains the target number of live voters, spread across zones.

use std::collections::{BTreeMap, BTreeSet};

use core::time::Duration;
use tenure_core::{
    Moment, NodeId, NodeName,
    ledger::{Command, Member, MemberChange, Refusal, Role},
};

use super::{Now, Replica};
use crate::{
    NodeInfo,
    spread::{self, ZonedNode},
};

/// A learner within this many entries of the commit index has caught up.
const MAX_LEARNER_LAG: u64 = 16;
/// A relay counts as healthy for this long after a voter reported it as connected.
const RELAY_HEALTH_TTL: Duration = Duration::from_secs(3);
/// Time allowed for a relay that became a learner to receive the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// A live voter sends a frame within this number of election timeouts.
const LIVENESS_TIMEOUTS: u32 = 2;
/// Maximum number of rebalancing moves per leader term, more than seven voters ever need.
const MAX_REBALANCE_MOVES: u32 = 16;

/// The quorum leader's state for managing voters.
#[derive(Debug)]
pub(super) struct VoterState {
    leader_since: Moment,
    /// When each relay was last reported as connected.
    relay_seen_at: BTreeMap<NodeId, Moment>,
    /// The last relay that was made a learner, and when.
    last_enrolled: Option<(NodeId, Moment)>,
    /// Since when there have been too few voters.
    too_few_since: Option<Moment>,
    /// Since when the spread across zones could be improved.
    unbalanced_since: Option<Moment>,
    rebalance_moves: u32,
    /// When this node last tried to transfer leadership.
    last_transfer_at: Option<Moment>,
    /// When the members were last checked. `None` if one has changed since.
    last_check_at: Option<Moment>,
}

impl VoterState {
    pub(super) fn start(now: Moment) -> Self {
        Self {
            leader_since: now,
            relay_seen_at: BTreeMap::new(),
            last_enrolled: None,
            too_few_since: None,
            unbalanced_since: None,
            rebalance_moves: 0,
            last_transfer_at: None,
            last_check_at: None,
        }
    }
}

/// How close a node is to being promoted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PromotionStage {
    /// A learner that has caught up.
    Ready,
    /// A learner that has not.
    CatchingUp,
    /// A healthy relay.
    HealthyRelay,
}

impl Replica {
    /// Takes one step towards the target number and spread of live voters. A replacement is
    /// promoted before the old voter is demoted or removed, so the number of voters never dips.
    ///
    /// This runs after every input, and there may be a thousand members. While nothing changes and
    /// no voter is missing, one check per heartbeat interval is enough.
    pub(super) fn reconcile_voters(&mut self, now: Now) {
        debug_assert!(self.leader_state.is_some(), "only the quorum leader changes the voters");
        let Some(leader_state) = &mut self.leader_state else { return };
        let voter_state = &mut leader_state.voter_state;
        let checked_recently = voter_state
            .last_check_at
            .is_some_and(|at| now.moment.since(at) < self.config.heartbeat);
        if checked_recently && voter_state.too_few_since.is_none() {
            return;
        }
        voter_state.last_check_at = Some(now.moment);
        if self.config.witness {
            self.transfer_from_witness(now.moment);
        }
        let change = self
            .demote_retiring(now)
            .or_else(|| self.replenish_voters(now))
            .or_else(|| self.rebalance_zones(now));
        if let Some(change) = change {
            self.propose_member(None, now.wall, change, now);
        }
    }

    /// Forces a check of all members.
    pub(super) fn on_member_changed(&mut self) {
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.voter_state.last_check_at = None;
        }
    }

    pub(super) fn record_enrolment(&mut self, id: NodeId, now: Moment) {
        if let Some(leader_state) = &mut self.leader_state {
            leader_state.voter_state.last_enrolled = Some((id, now));
        }
    }

    /// Demotes a replaced voter once a majority of the other voters is live.
    fn demote_retiring(&mut self, now: Now) -> Option<MemberChange> {
        let is_retiring = |(_, member): &(NodeId, &Member)| member.retiring;
        let (id, _) = self.ledger.members().iter().find(is_retiring)?;
        let other_voters: Vec<_> =
            self.members_with_role(Role::Voter).filter(|other| *other != id).collect();
        let live_count = other_voters.iter().filter(|other| self.is_live(**other, now)).count();
        if live_count * 2 <= other_voters.len() {
            return None;
        }
        if id != self.config.id {
            return Some(MemberChange::Demote { id });
        }
        let successor = self.choose_successor(|_| true, now.moment)?;
        self.transfer_unless_recent(successor, now.moment);
        None
    }

    /// Transfers leadership from a witness to the best reachable voter, once that has caught up. A
    /// witness (a voter that leads only as a last resort) may have had to lead, for example because
    /// no other voter had the whole log.
    fn transfer_from_witness(&mut self, now: Moment) {
        let is_eligible = |id| self.mesh.is_reachable(id, now) && !self.is_disk_slow(id, now);
        if let Some(successor) = self.choose_successor(is_eligible, now) {
            self.transfer_unless_recent(successor, now);
        }
    }

    /// Transfers leadership, unless the previous attempt may still succeed.
    pub(super) fn transfer_unless_recent(&mut self, successor: NodeId, now: Moment) {
        let Some(leader_state) = &mut self.leader_state else { return };
        let last_transfer_at = &mut leader_state.voter_state.last_transfer_at;
        if last_transfer_at.is_none_or(|at| now.since(at) >= self.config.election_timeout) {
            *last_transfer_at = Some(now);
            self.consensus.transfer_to(successor);
        }
    }

    /// Replaces a dead voter, and adds voters up to the target. If the dead voter comes back, for
    /// example after a reboot, it continues as a learner.
    fn replenish_voters(&mut self, now: Now) -> Option<MemberChange> {
        let voters = self.steady_voters().count();
        let target = self.config.voters;
        let dead_voter = self.unresponsive_voter(now);
        if let Some(id) = dead_voter.filter(|_| voters > target) {
            return Some(MemberChange::Demote { id });
        }
        let voter_state = &mut self.leader_state.as_mut()?.voter_state;
        // A dead voter's replacement is promoted first, so one voter more than the target is needed.
        if voters >= target + usize::from(dead_voter.is_some()) {
            voter_state.too_few_since = None;
            return None;
        }
        let since = *voter_state.too_few_since.get_or_insert(now.moment);
        self.next_voter(since, now)
    }

    /// Moves a vote to a zone with fewer voters, once the imbalance has lasted a while and all voters are live.
    /// Unlike `replenish_voters`, this keeps the number of voters: the promotion names the voter to retire.
    fn rebalance_zones(&mut self, now: Now) -> Option<MemberChange> {
        let limit = self.config.replace_after?;
        let voter_count = self.ledger.members().voters();
        let steady_count = self.steady_voters().count();
        let is_stable = voter_count == steady_count
            && steady_count >= self.config.voters
            && self.steady_voters().all(|id| self.is_live(id, now));
        let stages = self.promotion_candidates(now);
        let voters = self.with_zones(self.steady_voters());
        let candidates = self.with_zones(stages.iter().map(|(id, _)| *id));
        let proposed_move = spread::rebalance(&voters, &candidates, self.config.id);
        let voter_state = &mut self.leader_state.as_mut()?.voter_state;
        let Some(spread::VoteMove { from, to }) = proposed_move else {
            voter_state.unbalanced_since = None;
            return None;
        };
        let since = *voter_state.unbalanced_since.get_or_insert(now.moment);
        if !is_stable
            || voter_state.rebalance_moves >= MAX_REBALANCE_MOVES
            || now.moment.since(since) < limit
        {
            return None;
        }
        match stages.iter().find(|(id, _)| *id == to)?.1 {
            PromotionStage::Ready => {
                (voter_state.unbalanced_since, voter_state.rebalance_moves) =
                    (None, voter_state.rebalance_moves + 1);
                Some(MemberChange::Promote { id: to, instead_of: Some(from) })
            }
            PromotionStage::CatchingUp => None,
            PromotionStage::HealthyRelay => {
                voter_state.rebalance_moves += 1;
                Some(MemberChange::Enrol { id: to })
            }
        }
    }

    /// Returns the next membership change for an operator's request to make this node a voter.
    pub(super) fn plan_promotion(
        &self,
        name: &NodeName,
        instead_of: Option<&NodeName>,
        now: Now,
    ) -> Result<MemberChange, Refusal> {
        let members = self.ledger.members();
        let refuse = |reason: String| Err(Refusal::Member { why: reason });
        let find = |name: &NodeName| {
            let not_found = || Refusal::Member { why: format!("no node is named {name}") };
            members.find(name).ok_or_else(not_found)
        };
        let (id, member) = find(name)?;
        let stages = self.promotion_candidates(now);
        let stage =
            stages.iter().find(|(candidate_id, _)| *candidate_id == id).map(|(_, stage)| *stage);
        let instead_of = instead_of.map(find).transpose()?;
        if let Some((other, voter)) = instead_of {
            if voter.role != Role::Voter {
                return refuse(format!("{} is not a voter, so it cannot be replaced", voter.name));
            }
            self.check_spread(id, other)?;
        }
        match (member.role, stage) {
            (Role::Voter, _) => return refuse(format!("{name} is already a voter")),
            // Voters report their relays once a second, so a new leader may not have a report yet,
            // nor one for a new member.
            (Role::Relay, None) if self.config.replace_after.is_some() => {
                let reason = format!("no voter reports that {name} is connected");
                return Err(Refusal::Later { why: reason });
            }
            (Role::Relay, _) => return Ok(MemberChange::Enrol { id }),
            (Role::Learner, Some(PromotionStage::Ready)) => {}
            (Role::Learner, Some(_)) => {
                let reason = format!("{name} has not caught up with the log yet");
                return Err(Refusal::Later { why: reason });
            }
            (Role::Learner, None) => return refuse(format!("{name} is not responding")),
        }
        if let Some((_, other)) = members.iter().find(|(_, member)| member.retiring) {
            let reason = format!("{} is still being demoted", other.name);
            return Err(Refusal::Later { why: reason });
        }
        let instead_of = match instead_of {
            Some((other, _)) => Some(other),
            None => self.voter_to_replace(id, now),
        };
        Ok(MemberChange::Promote { id, instead_of })
    }

    /// Checks whether an operator may remove this node. A majority of the remaining voters must be
    /// live, or no further change could be committed, including undoing this one. A voter that just
    /// died was still heard recently, so only frames after the request (`requested_at`) count. Returns
    /// `None` while it is too early to tell.
    pub(super) fn check_removal(
        &self,
        id: NodeId,
        requested_at: Moment,
        now: Now,
    ) -> Option<Result<(), Refusal>> {
        let elapsed = now.moment.since(requested_at);
        let is_responsive = |id: &NodeId| {
            *id == self.config.id
                || self.contact.heard_after(*id, requested_at) && self.is_live(*id, now)
        };
        let other_voters = self.members_with_role(Role::Voter).filter(|other| *other != id);
        // If this node's disk is slow as well, the quorum evidently commits at that speed.
        let is_slow = |id| self.is_disk_slow(id, now.moment);
        let can_commit =
            |id: &NodeId| is_responsive(id) && (!is_slow(*id) || is_slow(self.config.id));
        let (live, unresponsive): (Vec<_>, Vec<_>) = other_voters.partition(can_commit);
        let remaining_count = live.len() + unresponsive.len();
        let quorum_size = (live.len() + unresponsive.len()) / 2 + 1;
        let is_voter = self.ledger.members().get(id).is_some_and(|node| node.role == Role::Voter);
        if !is_voter || live.len() >= quorum_size {
            return Some(Ok(()));
        }
        if elapsed < LIVENESS_TIMEOUTS * self.config.election_timeout {
            return None;
        }
        if !is_responsive(&id) {
            // Removing a dead voter never makes a quorum harder to reach.
            return Some(Ok(()));
        }
        let name = |id: &NodeId| match self.ledger.members().get(*id) {
            Some(member) => member.name.to_string(),
            None => format!("node {id}"),
        };
        let unresponsive = unresponsive.iter().map(name).collect::<Vec<_>>().join(" and ");
        let reason = format!(
            "without {} there would be no quorum: of the {remaining_count} voters that remain, {quorum_size} are \
             needed and {} would respond. No response from {unresponsive}: start it again, repair its disk, or \
             remove it first (tenure cluster remove)",
            name(&id),
            live.len(),
        );
        Some(Err(Refusal::Member { why: reason }))
    }

    /// Checks whether a joining node may replace the member with the same name, which is usually
    /// the same node after losing its data. A running member keeps its name. Returns `None` while
    /// it is too early to tell.
    pub(super) fn check_rejoin(
        &self,
        previous: NodeId,
        requested_at: Moment,
        now: Now,
    ) -> Option<Result<(), Refusal>> {
        debug_assert!(self.ledger.members().get(previous).is_some(), "the caller found the member");
        let relay_seen_at = &self.leader_state.as_ref()?.voter_state.relay_seen_at;
        let member = self.ledger.members().get(previous)?;
        let (is_running, timeout) = match member.role {
            // Voters report their connected relays once a second.
            Role::Relay => (
                relay_seen_at.get(&previous).is_some_and(|at| *at > requested_at),
                RELAY_HEALTH_TTL,
            ),
            _ => {
                let has_responded =
                    previous == self.config.id || self.contact.heard_after(previous, requested_at);
                (has_responded, LIVENESS_TIMEOUTS * self.config.election_timeout)
            }
        };
        if is_running {
            let name = &member.name;
            let reason =
                format!("a node named {name} is already a member (id {previous}), and is running");
            return Some(Err(Refusal::Member { why: reason }));
        }
        if now.moment.since(requested_at) < timeout {
            return None;
        }
        self.check_removal(previous, requested_at, now)
    }

    /// The voter to demote when this node is promoted, if any: an unresponsive one, or else one
    /// from the zone with the most voters.
    fn voter_to_replace(&self, id: NodeId, now: Now) -> Option<NodeId> {
        if self.members_with_role(Role::Voter).count() < self.config.voters {
            return None;
        }
        let unresponsive = self.members_with_role(Role::Voter).find(|id| !self.is_live(*id, now));
        let voters = self.with_zones(self.members_with_role(Role::Voter));
        unresponsive.or_else(|| spread::voter_to_replace(&voters, self.zoned(id)?, self.config.id))
    }

    /// Rejects a swap that rebalancing would undo.
    fn check_spread(&self, promoted: NodeId, demoted: NodeId) -> Result<(), Refusal> {
        let before = self.with_zones(self.members_with_role(Role::Voter));
        let remaining_voters = self.members_with_role(Role::Voter).filter(|id| *id != demoted);
        let after = self.with_zones(remaining_voters.chain([promoted]));
        if before.iter().chain(&after).any(|node| node.zone.is_none())
            || !spread::is_worse(&before, &after)
        {
            return Ok(());
        }
        let name = |id| self.ledger.members().get(id).map(|node| node.name.to_string());
        let promoted = name(promoted).unwrap_or_default();
        let demoted = name(demoted).unwrap_or_default();
        let detail = match spread::majority_zone(&after) {
            Some((zone, votes)) => format!("zone {zone} would have {votes} of {}", after.len()),
            None => String::from("losing one zone would lose more votes than it does now"),
        };
        let reason = format!(
            "with {promoted} instead of {demoted} the votes would be spread less evenly: \
             {detail}. Choose a voter in the same zone as {promoted}"
        );
        Err(Refusal::Member { why: reason })
    }

    /// A voter that has been unresponsive for long enough to be replaced.
    fn unresponsive_voter(&self, now: Now) -> Option<NodeId> {
        let limit = self.config.replace_after?;
        let leader_state = self.leader_state.as_ref()?;
        if now.moment.since(leader_state.voter_state.leader_since) < limit {
            return None;
        }
        self.steady_voters().find(|id| !self.heard_within(*id, limit, now))
    }

    fn is_live(&self, id: NodeId, now: Now) -> bool {
        self.heard_within(id, self.config.election_timeout, now)
    }

    fn heard_within(&self, id: NodeId, limit: Duration, now: Now) -> bool {
        id == self.config.id || self.contact.heard_within(id, limit, now.moment)
    }

    fn members_with_role(&self, role: Role) -> impl Iterator<Item = NodeId> {
        let members = self.ledger.members().iter();
        members.filter(move |(_, member)| member.role == role).map(|(id, _)| id)
    }

    /// Voters that are not retiring.
    fn steady_voters(&self) -> impl Iterator<Item = NodeId> {
        let members = self.ledger.members().iter();
        let is_steady = |member: &Member| member.role == Role::Voter && !member.retiring;
        members.filter(move |(_, member)| is_steady(member)).map(|(id, _)| id)
    }

    fn zoned(&self, id: NodeId) -> Option<ZonedNode<'_>> {
        let member = self.ledger.members().get(id)?;
        Some(ZonedNode { id, zone: member.zone.as_ref() })
    }

    fn with_zones(&self, ids: impl Iterator<Item = NodeId>) -> Vec<ZonedNode<'_>> {
        ids.filter_map(|id| self.zoned(id)).collect()
    }

    /// The next step towards adding a voter. Prefers the zone with the fewest live voters. If
    /// voters have been missing for a long time, takes any learner that has caught up.
    fn next_voter(&self, too_few_since: Moment, now: Now) -> Option<MemberChange> {
        let mut stages = self.promotion_candidates(now);
        let is_ready = |(_, stage): &(NodeId, PromotionStage)| *stage == PromotionStage::Ready;
        if now.moment.since(too_few_since) >= CATCH_UP_TIMEOUT && stages.iter().any(is_ready) {
            stages.retain(is_ready);
        }
        let limit = self.config.replace_after;
        let is_alive = |id: &NodeId| limit.is_none_or(|limit| self.heard_within(*id, limit, now));
        let voters = self.with_zones(self.steady_voters().filter(is_alive));
        let candidates = self.with_zones(stages.iter().map(|(id, _)| *id));
        let id = spread::next_voter(&voters, &candidates)?;
        match stages.iter().find(|(candidate_id, _)| *candidate_id == id)?.1 {
            PromotionStage::Ready => Some(MemberChange::Promote { id, instead_of: None }),
            PromotionStage::CatchingUp => None,
            PromotionStage::HealthyRelay => Some(MemberChange::Enrol { id }),
        }
    }

    /// The nodes that could become voters, closest to promotion first.
    fn promotion_candidates(&self, now: Now) -> Vec<(NodeId, PromotionStage)> {
        let Some(leader_state) = &self.leader_state else { return Vec::new() };
        let VoterState { relay_seen_at, last_enrolled, .. } = &leader_state.voter_state;
        let min_match_index = self.consensus.committed().saturating_sub(MAX_LEARNER_LAG);
        let has_caught_up = |id| {
            self.consensus
                .matched(id)
                .is_some_and(|matched| matched > 0 && matched >= min_match_index)
        };
        // A node that just became a learner may not have responded yet.
        let recently_enrolled = |id| {
            last_enrolled
                .is_some_and(|(last, at)| last == id && now.moment.since(at) < CATCH_UP_TIMEOUT)
        };
        let learner_stage = |id| match self.is_live(id, now) {
            true if has_caught_up(id) => Some((id, PromotionStage::Ready)),
            true => Some((id, PromotionStage::CatchingUp)),
            false => recently_enrolled(id).then_some((id, PromotionStage::CatchingUp)),
        };
        let mut all: Vec<_> =
            self.members_with_role(Role::Learner).filter_map(learner_stage).collect();
        all.sort_by_key(|(_, stage)| *stage);
        if self.config.replace_after.is_some() {
            let is_healthy = |id: &NodeId| {
                relay_seen_at.get(id).is_some_and(|at| now.moment.since(*at) < RELAY_HEALTH_TTL)
            };
            all.extend(
                self.members_with_role(Role::Relay)
                    .filter(is_healthy)
                    .map(|id| (id, PromotionStage::HealthyRelay)),
            );
        }
        all
    }

    pub(super) fn on_members(&mut self, members: BTreeSet<NodeId>, now: Now) {
        if let Some(leader_state) = &mut self.leader_state {
            let relay_seen_at = &mut leader_state.voter_state.relay_seen_at;
            relay_seen_at.extend(members.into_iter().map(|id| (id, now.moment)));
            relay_seen_at.retain(|_, at| now.moment.since(*at) < RELAY_HEALTH_TTL);
            self.ledger.members().retain_known(relay_seen_at);
        }
    }

    /// Proposes the changed locations. If a proposal fails, the node reports again.
    pub(super) fn on_located(&mut self, node_infos: BTreeMap<NodeId, NodeInfo>, now: Now) {
        for (id, info) in node_infos {
            let Some(leader_state) = &mut self.leader_state else { return };
            leader_state.peer_versions.record(id, info.versions, self.ledger.members(), now.moment);
            let location = info.location();
            if self.ledger.members().get(id).is_some_and(|member| !location.is_of(member)) {
                let change = MemberChange::Locate { id, at: location };
                self.propose(None, now.wall, Command::Member(change));
            }
        }
        self.raise_version(now);
    }
}
