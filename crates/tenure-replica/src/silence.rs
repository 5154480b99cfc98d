//! For how long no quorum leader was heard: by this node, and by those that voted for it.
//!
//! Before a quorum leader acknowledges a renewal, a majority has heard it once more. The next one is
//! elected by a majority, too, and one voter is in both. So no lease that is believed in was renewed
//! later than the latest moment at which any voter of the new quorum leader heard the one before.
//! Leases are counted from there: otherwise each would last longer by the time of the election.
//!
//! **Invariant:** no node names an earlier moment than the last at which it heard a quorum leader.
//! Where it does not know, it names the latest one possible: one that starts may have heard a leader
//! until then, and one that leads hears itself.

use core::time::Duration;
use tenure_core::Moment;

#[derive(Debug)]
pub(crate) struct Silence {
    /// Since when this node has heard no quorum leader.
    since: Moment,
    /// The latest such moment of all that voted for it, with the term in which they did.
    voters: Option<(u64, Moment)>,
    /// Whether `since` is a contact with a quorum leader, and not just this node's start.
    had_contact: bool,
}

impl Silence {
    pub(crate) fn new(start: Moment) -> Self {
        Self { since: start, voters: None, had_contact: false }
    }

    /// A quorum leader is heard, or was this node until now.
    pub(crate) fn ends(&mut self, now: Moment) {
        self.since = now;
        self.had_contact = true;
    }

    /// The time since the last contact with a quorum leader. None if there was none since the start.
    pub(crate) fn since_contact(&self, now: Moment) -> Option<Duration> {
        self.had_contact.then(|| self.length(now))
    }

    /// What this node says with its vote.
    pub(crate) fn length(&self, now: Moment) -> Duration {
        now.since(self.since)
    }

    /// A vote for this node came, from a voter that had heard nobody for so long. Older nodes do not
    /// say so. The vote was under way, so the silence began a little sooner than it seems here.
    pub(crate) fn voted(&mut self, term: u64, silent: Option<Duration>, now: Moment) {
        let since = now - silent.unwrap_or_default();
        match &mut self.voters {
            Some((known, latest)) if *known == term => *latest = since.max(*latest),
            Some((known, _)) if *known > term => {}
            _ => self.voters = Some((term, since)),
        }
    }

    /// This node has just been elected in this term: since when nobody can have heard a leader that
    /// acknowledged anything. Without a vote of others that is now.
    pub(crate) fn before(&self, term: u64, now: Moment) -> Moment {
        let voters = self.voters.filter(|(known, _)| *known == term);
        voters.map_or(now, |(_, since)| since.max(self.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Moment {
        Moment::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn the_latest_word_that_any_voter_heard_counts() {
        let ms = Duration::from_millis;
        let mut silence = Silence::new(at(100));
        silence.ends(at(1_000));
        assert_eq!(silence.length(at(1_500)), ms(500));
        silence.voted(7, Some(ms(400)), at(1_500));
        assert_eq!(silence.before(7, at(1_500)), at(1_100));
        silence.voted(7, Some(ms(450)), at(1_501));
        assert_eq!(silence.before(7, at(1_501)), at(1_100), "it is over since the latest");
        silence.voted(7, Some(ms(900)), at(1_502));
        silence.ends(at(1_300));
        assert_eq!(silence.before(7, at(1_502)), at(1_300), "its own vote counts like another");
        silence.voted(7, None, at(1_503));
        assert_eq!(silence.before(7, at(1_504)), at(1_503), "an older node does not say");
    }

    #[test]
    fn votes_of_other_terms_say_nothing() {
        let mut silence = Silence::new(at(100));
        assert_eq!(silence.before(1, at(2_000)), at(2_000), "nobody else has voted");
        silence.voted(3, Some(Duration::from_millis(900)), at(1_500));
        silence.voted(2, None, at(1_600));
        assert_eq!(silence.before(3, at(2_000)), at(600));
        assert_eq!(silence.before(4, at(2_000)), at(2_000));
    }
}
