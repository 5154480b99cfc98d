//! Tracks when this node, and the nodes that voted for it, last heard from a quorum leader.
//!
//! A quorum leader acknowledges a renewal only after a majority has heard from it again. The next
//! leader is also elected by a majority, and the two majorities overlap. So no valid lease was
//! renewed after the last time that any of the new leader's voters heard from the old one. Leases
//! are counted from that time; otherwise each would be extended by the duration of the election.
//!
//! **Invariant:** a node never reports a time earlier than its actual last contact with a quorum
//! leader. If it does not know, it reports the latest possible time: a node may have been in
//! contact until it started, and a leader is always in contact with itself.

use core::time::Duration;
use tenure_core::Moment;

#[derive(Debug)]
pub(crate) struct LeaderContact {
    /// This node's last contact with a quorum leader.
    last_contact: Moment,
    /// The term of the votes received, and the latest leader contact among those voters.
    voters_last_contact: Option<(u64, Moment)>,
}

impl LeaderContact {
    pub(crate) fn new(start: Moment) -> Self {
        Self { last_contact: start, voters_last_contact: None }
    }

    /// Called on a message from a quorum leader, or when this node stops being the leader.
    pub(crate) fn record_contact(&mut self, now: Moment) {
        self.last_contact = now;
    }

    /// The time since the last contact, which this node sends with its vote.
    pub(crate) fn elapsed(&self, now: Moment) -> Duration {
        now.since(self.last_contact)
    }

    /// Records a vote whose sender had not heard from a leader for `leader_silence`. Older nodes
    /// omit that duration. The vote spent time in transit, so the computed contact is slightly
    /// later than the real one.
    pub(crate) fn record_vote(&mut self, term: u64, leader_silence: Option<Duration>, now: Moment) {
        let contact_at = now - leader_silence.unwrap_or_default();
        match &mut self.voters_last_contact {
            Some((known_term, latest)) if *known_term == term => *latest = contact_at.max(*latest),
            Some((known_term, _)) if *known_term > term => {}
            _ => self.voters_last_contact = Some((term, contact_at)),
        }
    }

    /// For a node that just won this term: the latest time at which a previous leader can have
    /// acknowledged a renewal. Returns `now` if no other node voted.
    pub(crate) fn latest_before_election(&self, term: u64, now: Moment) -> Moment {
        let voters = self.voters_last_contact.filter(|(known_term, _)| *known_term == term);
        voters.map_or(now, |(_, contact_at)| contact_at.max(self.last_contact))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn latest_leader_contact_of_any_voter_is_used() {
        let ms = Duration::from_millis;
        let mut contact = LeaderContact::new(at(100));
        contact.record_contact(at(1_000));
        assert_eq!(contact.elapsed(at(1_500)), ms(500));
        contact.record_vote(7, Some(ms(400)), at(1_500));
        assert_eq!(contact.latest_before_election(7, at(1_500)), at(1_100));
        contact.record_vote(7, Some(ms(450)), at(1_501));
        assert_eq!(
            contact.latest_before_election(7, at(1_501)),
            at(1_100),
            "the latest contact counts"
        );
        contact.record_vote(7, Some(ms(900)), at(1_502));
        contact.record_contact(at(1_300));
        assert_eq!(
            contact.latest_before_election(7, at(1_502)),
            at(1_300),
            "the node's own contact counts too"
        );
        contact.record_vote(7, None, at(1_503));
        assert_eq!(
            contact.latest_before_election(7, at(1_504)),
            at(1_503),
            "an older node omits the idle time"
        );
    }

    #[test]
    fn votes_from_other_terms_are_ignored() {
        let mut contact = LeaderContact::new(at(100));
        assert_eq!(
            contact.latest_before_election(1, at(2_000)),
            at(2_000),
            "no other node has voted"
        );
        contact.record_vote(3, Some(Duration::from_millis(900)), at(1_500));
        contact.record_vote(2, None, at(1_600));
        assert_eq!(contact.latest_before_election(3, at(2_000)), at(600));
        assert_eq!(contact.latest_before_election(4, at(2_000)), at(2_000));
        contact.record_vote(4, Some(Duration::from_millis(100)), at(1_900));
        assert_eq!(contact.latest_before_election(4, at(2_000)), at(1_800));
    }
}
