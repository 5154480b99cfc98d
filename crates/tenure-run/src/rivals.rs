//! Tracks whether another candidate leads, to explain why this process was not elected.
//!
//! Callers may treat "another candidate leads" as success (`-n -E 0`). So that is reported only if
//! the store has confirmed it, never when the store is unresponsive.

use tenure_command::error::{Exit, Failure};
use tenure_core::{CandidateId, Sighting, Token, View};

/// What the store has reported so far.
#[derive(Debug)]
pub(crate) struct RivalTracker {
    own_id: CandidateId,
    /// The token of this process's last tenure.
    last_token: Option<Token>,
    /// Another process uses the same candidate id.
    has_duplicate_id: bool,
    /// This process has campaigned long enough to have learned of its own grant.
    grant_overdue: bool,
    /// This process campaigns for several elections (`--slots`), and observes none of them.
    has_slots: bool,
    queued: bool,
    sighting: Option<Sighting>,
    refused: Option<String>,
    /// Why the store denies campaigns from here, such as missing permission or a full disk.
    denied: Option<String>,
    /// The current outage has been reported.
    outage_reported: bool,
    /// The reason for the outage has been reported.
    reason_reported: bool,
}

impl RivalTracker {
    pub(crate) fn new(own_id: CandidateId, has_slots: bool) -> Self {
        Self {
            own_id,
            last_token: None,
            has_duplicate_id: false,
            grant_overdue: false,
            has_slots,
            queued: false,
            sighting: None,
            refused: None,
            denied: None,
            outage_reported: false,
            reason_reported: false,
        }
    }

    /// Resets the state for a new campaign.
    pub(crate) fn on_campaign(&mut self) {
        (self.queued, self.refused, self.outage_reported) = (false, None, false);
        (self.has_duplicate_id, self.grant_overdue) = (false, false);
    }

    /// This process has joined the queue.
    pub(crate) fn on_queued(&mut self) {
        (self.queued, self.denied) = (true, None);
    }

    /// This process leads.
    pub(crate) fn on_elected(&mut self, token: Token) {
        (self.last_token, self.denied) = (Some(token), None);
    }

    /// This process has campaigned for a second.
    pub(crate) fn on_grant_overdue(&mut self) {
        self.grant_overdue = true;
    }

    /// The store denies this process. Cleared when it is queued or elected.
    pub(crate) fn on_denied(&mut self, reason: &str) {
        self.denied = Some(reason.to_owned());
    }

    /// The campaign is refused for now.
    pub(crate) fn on_refused(&mut self, reason: &str, has_duplicate_id: bool) {
        self.refused = Some(reason.to_owned());
        self.has_duplicate_id |= has_duplicate_id;
    }

    /// Records the observed state of the election.
    pub(crate) fn on_sighting(&mut self, sighting: &Sighting) {
        // Once the state is known, the next outage is reported again.
        self.outage_reported &= sighting.view == View::Unknown;
        self.sighting = Some(sighting.clone());
    }

    /// Whether another candidate is known to lead.
    pub(crate) fn has_rival(&self) -> bool {
        match self.sighting.as_ref().map(|sighting| &sighting.view) {
            Some(View::Unknown) => false,
            Some(View::Led(_)) if self.saw_other_leader() => true,
            Some(View::Led(_) | View::Vacant) => self.has_slots && self.queued,
            // Nothing observed yet, but a queue position implies a leader.
            None => self.queued,
        }
    }

    /// Whether another process was observed to lead, possibly under this process's id.
    pub(crate) fn saw_other_leader(&self) -> bool {
        let leader = self.sighting.as_ref().and_then(|sighting| sighting.view.leader());
        leader.is_some_and(|leader| {
            let is_duplicate = self.has_duplicate_id || self.grant_overdue;
            leader.id != self.own_id || (is_duplicate && self.last_token != Some(leader.token))
        })
    }

    /// Whether a `--no-wait` instance can give up. A queue position alone is not enough: it is also
    /// assigned while no candidate may be elected.
    pub(crate) fn is_settled(&self) -> bool {
        let is_campaigning = self.queued || self.has_duplicate_id;
        is_campaigning && self.has_rival() && (self.has_slots || self.sighting.is_some())
    }

    /// Whether to report that the store is unresponsive. True once per outage.
    pub(crate) fn should_report_outage(&mut self) -> bool {
        let silent = match &self.sighting {
            Some(sighting) => sighting.view == View::Unknown,
            None => !self.queued && self.refused.is_none(),
        };
        silent && !std::mem::replace(&mut self.outage_reported, silent)
    }

    /// Whether the current outage has been reported.
    pub(crate) fn is_outage_reported(&self) -> bool {
        self.outage_reported
    }

    /// Records whether the outage was reported with a reason.
    pub(crate) fn set_reason_reported(&mut self, with_reason: bool) {
        self.reason_reported = with_reason;
    }

    /// Whether the reason became known after the outage was reported.
    pub(crate) fn has_unreported_reason(&self) -> bool {
        self.outage_reported && !self.reason_reported && self.unknown_reason().is_some()
    }

    /// The store's reason for not knowing the leader, if any.
    pub(crate) fn unknown_reason(&self) -> Option<String> {
        self.sighting.as_ref()?.reason.clone()
    }

    /// Describes the other leader.
    pub(crate) fn describe_rival(&self) -> String {
        let leader = self.sighting.as_ref().and_then(|sighting| sighting.view.leader());
        match leader {
            None => String::from("another candidate"),
            Some(leader) if leader.id == self.own_id => {
                format!("another process called {}", self.own_id)
            }
            Some(leader) => leader.id.to_string(),
        }
    }

    /// The error if the store denies this instance, which is different from losing the election.
    pub(crate) fn denial_failure(&self, store: &str) -> Option<Failure> {
        let reason = self.denied.as_ref()?;
        let summary = format!("cannot contend through {store}");
        Some(Failure::new(Exit::Tool, summary, reason, "fix that, and start it again"))
    }

    /// The error for not being elected while no other leader is known. `idle_reason` describes when
    /// the store elects no leader.
    pub(crate) fn failure(
        &self,
        store: &str,
        connected: bool,
        idle_reason: Option<&str>,
    ) -> Failure {
        let summary =
            "not elected in time, and whether another candidate leads is not known: nothing ran";
        let vacant = self.sighting.as_ref().is_some_and(|sighting| sighting.view == View::Vacant);
        let (reason, next) = if !connected {
            (format!("{store} was not reached"), "check --url, and that the store is running")
        } else if let Some(refused) = &self.refused {
            (format!("this candidate was refused: {refused}"), "see tenure status")
        } else if vacant {
            return Failure::new(
                Exit::Unavailable,
                "not elected in time, and no other candidate leads: nothing ran",
                format!("{store} has not let any candidate lead so far"),
                match idle_reason {
                    Some(reason) => format!("allow more time with --wait: {reason}"),
                    None => String::from(
                        "check with tenure status whether the election is paused, or allow more \
                         time with \
                         --wait",
                    ),
                },
            );
        } else {
            let reason = self.unknown_reason().unwrap_or_else(|| String::from("no answer in time"));
            (format!("{store}: {reason}"), "check that a majority of its nodes is running")
        };
        let next = format!("{next}; then start this again, or allow more time with --wait");
        Failure::new(Exit::Unavailable, summary, reason, next)
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use tenure_core::{Leader, Revision, Token, Value, WallTime, timing::Ttl};

    use super::*;

    fn sighting_of(view: View) -> Sighting {
        let revision = Revision::default();
        let age = Duration::ZERO;
        Sighting { view, revision, age, reason: None }
    }

    fn led(id: &str) -> View {
        let id = CandidateId::new(id).unwrap();
        let value = Value::default();
        let ttl = Ttl::try_from(1000).unwrap();
        View::Led(Leader { id, value, token: Token::default(), ttl, since: WallTime::default() })
    }

    fn rivals(has_slots: bool) -> RivalTracker {
        RivalTracker::new(CandidateId::new("me").unwrap(), has_slots)
    }

    #[test]
    fn unresponsive_store_does_not_imply_a_rival() {
        let mut rivals = rivals(false);
        assert!(rivals.should_report_outage() && !rivals.should_report_outage());
        assert!(!rivals.has_rival() && !rivals.is_settled());
        rivals.on_campaign();
        rivals.on_sighting(&sighting_of(View::Unknown));
        assert!(rivals.should_report_outage() && !rivals.has_rival());
        rivals.on_sighting(&sighting_of(led("other")));
        assert!(rivals.has_rival() && !rivals.is_settled(), "it may be elected yet");
        rivals.on_queued();
        assert!(rivals.is_settled());
        rivals.on_sighting(&sighting_of(View::Unknown));
        assert!(!rivals.has_rival(), "what was known is not known any more");
        assert!(rivals.should_report_outage() && !rivals.should_report_outage());
    }

    /// Regression: the outage was reported, but its reason was not, for hours.
    #[test]
    fn outage_reason_is_reported_when_it_becomes_known() {
        let mut rivals = rivals(false);
        let reason = |reason: &str| Sighting {
            reason: Some(reason.to_owned()),
            ..sighting_of(View::Unknown)
        };
        rivals.on_sighting(&reason("the disk hangs"));
        assert!(!rivals.has_unreported_reason(), "nobody has asked");
        assert!(rivals.should_report_outage());
        rivals.set_reason_reported(false);
        assert!(rivals.has_unreported_reason());
        rivals.set_reason_reported(true);
        rivals.on_sighting(&reason("still"));
        assert!(!rivals.has_unreported_reason());
    }

    #[test]
    fn queueing_or_election_clears_a_denial() {
        let mut rivals = rivals(false);
        assert_eq!(rivals.denial_failure("file:///d"), None);
        let admissions: [fn(&mut RivalTracker); 2] =
            [RivalTracker::on_queued, |rivals| rivals.on_elected(Token::default())];
        for admit in admissions {
            rivals.on_denied("the disk is full");
            rivals.on_campaign();
            let reason = rivals.denial_failure("file:///d").unwrap();
            assert_eq!((reason.exit, reason.why.as_str()), (Exit::Tool, "the disk is full"));
            admit(&mut rivals);
            assert_eq!(rivals.denial_failure("file:///d"), None);
        }
    }

    #[test]
    fn queue_position_in_a_vacant_election_is_not_a_rival() {
        let mut single = rivals(false);
        single.on_queued();
        assert!(single.has_rival() && !single.is_settled());
        single.on_sighting(&sighting_of(View::Vacant));
        assert!(!single.has_rival());
        single.on_sighting(&sighting_of(led("me")));
        assert!(!single.has_rival(), "that was this one, before");
        // Another process may use the same id, but this process's own tenure is not a rival.
        single.on_grant_overdue();
        assert!(single.is_settled() && single.describe_rival().contains("another process"));
        single.on_elected(Token::default());
        assert!(!single.has_rival());
        single.on_campaign();
        single.on_elected(Token::new(7));
        single.on_refused("taken", true);
        assert!(single.is_settled(), "it has no place in the queue, and never will");
        let mut slotted = rivals(true);
        slotted.on_sighting(&sighting_of(View::Vacant));
        assert!(!slotted.has_rival());
        slotted.on_queued();
        assert!(slotted.is_settled(), "nobody leads the family itself");
    }
}
