//! Tracks whether another candidate leads, to explain why this process was not elected.
//!
//! Callers may treat "another candidate leads" as success (`-n -E 0`). So that is reported only if
//! the store has confirmed it, never when the store is unresponsive.

use std::collections::BTreeSet;

use tenure_command::{
    error::{Exit, Failure},
    log::outage::Reported,
};
use tenure_core::{CandidateId, Observation, Token, View, backend::Obstacle};

use crate::{children::hook_queue::ObservedLeader, store::connection::wait_ended_failure};

/// What the store has reported so far.
#[derive(Debug)]
pub(crate) struct LeaderTracker {
    own_id: CandidateId,
    /// The token of this process's last tenure.
    last_token: Option<Token>,
    /// Another process uses the same candidate id.
    has_duplicate_id: bool,
    /// A tenure that was first observed over a second ago. If it has our id but is not `last_token`, another
    /// process uses that id.
    overdue_token: Option<Token>,
    /// This process campaigns for several elections (`--slots`).
    pub(crate) has_slots: bool,
    /// The known leader of each slot. Empty unless they are observed, as with `--no-wait`.
    slot_leaders: Vec<Option<CandidateId>>,
    /// A slot has lost its leader during this campaign.
    has_slot_changed: bool,
    is_queued: bool,
    obstacle: Obstacle,
    observation: Option<Observation>,
    refusal_reason: Option<String>,
    /// Why the store denies campaigns from here, such as missing permission or a full disk.
    denial_reason: Option<String>,
    /// What this campaign has reported of the current outage. Its events count separately from the
    /// log, which the whole process shares.
    outage: Reported,
}

impl LeaderTracker {
    pub(crate) fn new(own_id: CandidateId, has_slots: bool, observed_slots: usize) -> Self {
        Self {
            own_id,
            last_token: None,
            has_duplicate_id: false,
            overdue_token: None,
            has_slots,
            slot_leaders: vec![None; observed_slots],
            has_slot_changed: false,
            is_queued: false,
            obstacle: Obstacle::NoResponse,
            observation: None,
            refusal_reason: None,
            denial_reason: None,
            outage: Reported::Nothing,
        }
    }

    /// Resets the state for a new campaign.
    pub(crate) fn on_campaign(&mut self) {
        (self.is_queued, self.refusal_reason, self.outage) = (false, None, Reported::Nothing);
        (self.has_duplicate_id, self.obstacle) = (false, Obstacle::NoResponse);
        self.slot_leaders.fill(None);
        self.has_slot_changed = false;
    }

    /// This process has joined the queue.
    pub(crate) fn on_queued(&mut self) {
        (self.is_queued, self.denial_reason) = (true, None);
    }

    pub(crate) fn on_obstacle(&mut self, obstacle: Obstacle) {
        self.obstacle = obstacle;
    }

    /// Whether the store has queued or refused this campaign.
    pub(crate) fn has_answer(&self) -> bool {
        self.is_queued || self.refusal_reason.is_some()
    }

    /// This process leads.
    pub(crate) fn on_elected(&mut self, token: Token) {
        (self.last_token, self.denial_reason) = (Some(token), None);
    }

    /// This tenure was first observed a second ago.
    pub(crate) fn on_grant_overdue(&mut self, token: Token) {
        self.overdue_token = Some(token);
    }

    /// The store denies this process. Cleared when it is queued or elected.
    pub(crate) fn on_denied(&mut self, reason: &str) {
        self.denial_reason = Some(reason.to_owned());
    }

    /// The campaign is refused for now.
    pub(crate) fn on_refused(&mut self, reason: &str, has_duplicate_id: bool) {
        self.refusal_reason = Some(reason.to_owned());
        self.has_duplicate_id |= has_duplicate_id;
    }

    /// Records the observed state of the election.
    pub(crate) fn on_observation(&mut self, observation: &Observation) {
        // Once the state is known, the next outage is reported again.
        if observation.view != View::Unknown {
            self.outage = Reported::Nothing;
        }
        self.observation = Some(observation.clone());
    }

    pub(crate) fn on_slot_leader(&mut self, slot: usize, leader: Option<CandidateId>) {
        self.has_slot_changed |=
            self.slot_leaders[slot].is_some() && self.slot_leaders[slot] != leader;
        self.slot_leaders[slot] = leader;
    }

    /// Whether each observed slot has a different leader. A candidate wins every free slot at
    /// first, and then releases all but one.
    fn are_slots_settled(&self) -> bool {
        let others = self.slot_leaders.iter().flatten().filter(|id| **id != self.own_id);
        others.collect::<BTreeSet<_>>().len() == self.slot_leaders.len()
    }

    /// Whether this process is queued although no leader is known, as in a pause or a grace period.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_queued && self.observation.as_ref().is_none_or(|it| it.view.leader().is_none())
    }

    /// Whether a lock is free at the moment, but goes to another waiter first.
    pub(crate) fn is_kept_for_others(&self) -> bool {
        self.obstacle == Obstacle::KeptForOthers
    }

    fn is_vacant(&self) -> bool {
        self.observation.as_ref().is_some_and(|observation| observation.view == View::Vacant)
    }

    /// Whether another candidate is known to lead, or to be next.
    pub(crate) fn has_other_leader(&self) -> bool {
        // With `--slots`, every slot must have a leader. One id may hold several, because processes can share
        // an id. But if slots have changed hands, that is more likely a winner about to release the others.
        if self.slot_leaders.contains(&None) || (self.has_slot_changed && !self.are_slots_settled())
        {
            return false;
        }
        match self.observation.as_ref().map(|observation| &observation.view) {
            Some(View::Unknown) => false,
            Some(View::Led(_)) if self.saw_other_leader() => true,
            // A busy lock is vacant for a moment between two holders.
            Some(View::Vacant) if self.obstacle.is_busy() => true,
            Some(View::Led(_) | View::Vacant) => self.has_slots && self.is_queued,
            None => self.is_queued && (self.has_slots || self.obstacle.is_busy()),
        }
    }

    /// Whether another process was observed to lead, possibly under this process's id.
    pub(crate) fn saw_other_leader(&self) -> bool {
        let leader = self.observation.as_ref().and_then(|observation| observation.view.leader());
        leader.is_some_and(|leader| {
            let is_duplicate = self.has_duplicate_id || self.overdue_token == Some(leader.token);
            leader.id != self.own_id || (is_duplicate && self.last_token != Some(leader.token))
        })
    }

    pub(crate) fn observed_leader(&self) -> Option<ObservedLeader> {
        let leader = self.observation.as_ref()?.view.leader()?;
        let may_be_self = !self.saw_other_leader();
        Some(ObservedLeader { id: leader.id.clone(), token: leader.token, may_be_self })
    }

    /// Whether a `--no-wait` instance can give up. A queue position alone is not enough: it is also
    /// assigned while no candidate may be elected.
    pub(crate) fn can_give_up(&self) -> bool {
        let is_campaigning = self.is_queued || self.has_duplicate_id;
        // The last holder may have been this instance's previous run, which did no work.
        let has_holder_left =
            !self.has_slots && self.is_vacant() && self.obstacle == Obstacle::Held;
        is_campaigning
            && !has_holder_left
            && self.has_other_leader()
            && self.are_slots_settled()
            && (self.has_slots || self.observation.is_some())
    }

    /// Whether to report that the store is unresponsive. True once per outage.
    pub(crate) fn should_report_outage(&mut self) -> bool {
        let is_unresponsive = match &self.observation {
            Some(observation) => observation.view == View::Unknown,
            None => !self.is_queued && self.refusal_reason.is_none(),
        };
        is_unresponsive && self.outage.advance_to(Reported::Outage)
    }

    /// Whether the current outage has been reported.
    pub(crate) fn is_outage_reported(&self) -> bool {
        self.outage != Reported::Nothing
    }

    /// Records whether the outage was reported with a reason.
    pub(crate) fn set_reason_reported(&mut self, with_reason: bool) {
        // A slow release emits the same event, but that does not count for the campaign.
        if self.is_outage_reported() {
            self.outage = Reported::outage(with_reason);
        }
    }

    /// Whether the reason became known after the outage was reported.
    pub(crate) fn has_unreported_reason(&self) -> bool {
        self.outage == Reported::Outage && self.unknown_reason().is_some()
    }

    /// The store's reason for not knowing the leader, if any.
    pub(crate) fn unknown_reason(&self) -> Option<String> {
        self.observation.as_ref().filter(|it| it.view == View::Unknown)?.reason.clone()
    }

    /// Describes the other leader.
    pub(crate) fn describe_other_leader(&self) -> String {
        let leader = self.observation.as_ref().and_then(|observation| observation.view.leader());
        match leader {
            None => String::from("another candidate"),
            Some(leader) if leader.id == self.own_id => {
                format!("another process with id {}", self.own_id)
            }
            Some(leader) => leader.id.to_string(),
        }
    }

    /// The error if the store denies this instance, which is different from losing the election.
    pub(crate) fn denial_failure(&self, store: &str) -> Option<Failure> {
        let reason = self.denial_reason.as_ref()?;
        let summary = format!("cannot campaign on {store}");
        Some(Failure::new(Exit::Internal, summary, reason, "fix that, and start it again"))
    }

    /// The error for not being elected while no other leader is known. `idle_reason` describes when
    /// the store elects no leader.
    pub(crate) fn not_elected_failure(&self, store: &str, idle_reason: Option<&str>) -> Failure {
        let failure = |summary: &str, reason: String, advice: String| {
            Failure::new(Exit::Unavailable, summary, reason, advice)
        };
        let unknown = |reason: String, advice: &str| {
            let advice = format!("{advice}; then start this again, or allow more time with --wait");
            failure("not elected in time, and the leader is unknown: nothing ran", reason, advice)
        };
        let no_leader = |reason: String| {
            let advice = match idle_reason {
                Some(note) => format!("allow more time with --wait: {note}"),
                None => {
                    "check the election with tenure status, or allow more time with --wait".into()
                }
            };
            failure("not elected in time, and there is no leader: nothing ran", reason, advice)
        };
        let outage = |reason: &str| {
            unknown(format!("{store}: {reason}"), "check that a majority of its nodes is running")
        };
        if let Some(reason) = &self.refusal_reason {
            return unknown(format!("this candidate was refused: {reason}"), "see tenure status");
        }
        if self.has_slots && self.is_vacant() {
            let reason =
                format!("{store} is slow, or {}", idle_reason.unwrap_or("a slot is paused"));
            let advice = "allow more time with --timeout or --wait".into();
            return failure(
                "not elected in time, although a slot may be free: nothing ran",
                reason,
                advice,
            );
        }
        if let Some(reason) = self.unknown_reason() {
            return outage(&reason);
        }
        match &self.obstacle {
            Obstacle::NoResponse => wait_ended_failure(format!("{store} has not responded yet")),
            Obstacle::Paused => {
                let advice = "end the pause with tenure resume, and start this again".into();
                failure("not elected in time: nothing ran", self.obstacle.to_string(), advice)
            }
            Obstacle::Outage(reason) => outage(reason),
            Obstacle::GracePeriod => no_leader(self.obstacle.to_string()),
            _ => no_leader(format!("{store} has not elected any candidate yet")),
        }
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use tenure_core::{Leader, Revision, Token, Value, WallTime, timing::Ttl};

    use super::*;

    fn observation_of(view: View) -> Observation {
        let revision = Revision::default();
        let age = Duration::ZERO;
        Observation { view, revision, age, reason: None }
    }

    fn led_by(id: &str) -> View {
        let id = CandidateId::new(id).unwrap();
        let value = Value::default();
        let ttl = Ttl::try_from(1000).unwrap();
        View::Led(Leader { id, value, token: Token::default(), ttl, since: WallTime::default() })
    }

    fn new_tracker(has_slots: bool) -> LeaderTracker {
        LeaderTracker::new(
            CandidateId::new("me").unwrap(),
            has_slots,
            if has_slots { 2 } else { 0 },
        )
    }

    #[test]
    fn unresponsive_store_does_not_imply_another_leader() {
        let mut tracker = new_tracker(false);
        assert!(tracker.should_report_outage() && !tracker.should_report_outage());
        assert!(!tracker.has_other_leader() && !tracker.can_give_up());
        tracker.on_campaign();
        tracker.on_observation(&observation_of(View::Unknown));
        assert!(tracker.should_report_outage() && !tracker.has_other_leader());
        tracker.on_observation(&observation_of(led_by("other")));
        assert!(
            tracker.has_other_leader() && !tracker.can_give_up(),
            "this process may still be elected"
        );
        tracker.on_queued();
        assert!(tracker.can_give_up());
        tracker.on_observation(&observation_of(View::Unknown));
        assert!(!tracker.has_other_leader(), "the leader is unknown again");
        assert!(tracker.should_report_outage() && !tracker.should_report_outage());
    }

    /// Regression: the outage was reported, but its reason was not, for hours.
    #[test]
    fn outage_reason_is_reported_when_it_becomes_known() {
        let mut tracker = new_tracker(false);
        let reason = |reason: &str| Observation {
            reason: Some(reason.to_owned()),
            ..observation_of(View::Unknown)
        };
        tracker.on_observation(&reason("the disk hangs"));
        assert!(!tracker.has_unreported_reason(), "the outage has not been reported yet");
        assert!(tracker.should_report_outage());
        tracker.set_reason_reported(false);
        assert!(tracker.has_unreported_reason());
        tracker.set_reason_reported(true);
        tracker.on_observation(&reason("still"));
        assert!(!tracker.has_unreported_reason());
    }

    #[test]
    fn queueing_or_election_clears_a_denial() {
        let mut tracker = new_tracker(false);
        assert_eq!(tracker.denial_failure("file:///d"), None);
        let admissions: [fn(&mut LeaderTracker); 2] =
            [LeaderTracker::on_queued, |tracker| tracker.on_elected(Token::default())];
        for admit in admissions {
            tracker.on_denied("the disk is full");
            tracker.on_campaign();
            let reason = tracker.denial_failure("file:///d").unwrap();
            assert_eq!((reason.exit, reason.reason.as_str()), (Exit::Internal, "the disk is full"));
            admit(&mut tracker);
            assert_eq!(tracker.denial_failure("file:///d"), None);
        }
    }

    #[test]
    fn queue_position_in_a_vacant_election_does_not_imply_another_leader() {
        let mut single = new_tracker(false);
        single.on_queued();
        single.on_observation(&observation_of(View::Vacant));
        for (obstacle, is_busy, can_give_up) in [
            (Obstacle::KeptForOthers, true, true),
            (Obstacle::Held, true, false),
            (Obstacle::GracePeriod, false, false),
            (Obstacle::Vacant, false, false),
        ] {
            single.on_obstacle(obstacle);
            assert_eq!((single.has_other_leader(), single.can_give_up()), (is_busy, can_give_up));
        }
        single.on_observation(&observation_of(led_by("me")));
        assert!(!single.has_other_leader(), "the leader is this process's earlier tenure");
        // Another process may use the same id, but this process's own tenure does not count as
        // another leader.
        single.on_grant_overdue(Token::new(9));
        assert!(
            !single.can_give_up(),
            "a grant after a long wait is observed before it is reported"
        );
        single.on_grant_overdue(Token::default());
        assert!(single.can_give_up() && single.describe_other_leader().contains("another process"));
        single.on_elected(Token::default());
        assert!(!single.has_other_leader());
        single.on_campaign();
        single.on_elected(Token::new(7));
        single.on_refused("taken", true);
        assert!(single.can_give_up(), "a duplicate id is never queued");
    }

    /// Regression: callers gave up while the first of them briefly led every slot.
    #[test]
    fn semaphore_is_full_only_if_each_slot_has_its_own_leader() {
        let mut tracker = new_tracker(true);
        let id = |id| CandidateId::new(id).ok();
        // With `--slots` the base election stays vacant.
        tracker.on_observation(&observation_of(View::Vacant));
        tracker.on_queued();
        tracker.on_slot_leader(0, id("a"));
        assert!(!tracker.has_other_leader());
        tracker.on_slot_leader(1, id("a"));
        assert!(tracker.has_other_leader() && !tracker.can_give_up(), "holders may share an id");
        for leader in [None, id("a"), id("me")] {
            tracker.on_slot_leader(1, leader);
            assert!(!tracker.has_other_leader() && !tracker.can_give_up());
        }
        tracker.on_slot_leader(1, id("b"));
        assert!(tracker.can_give_up());
    }
}
