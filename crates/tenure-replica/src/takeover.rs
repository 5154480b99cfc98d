//! Fast failover when the connection to the quorum leader closes: skips the election timeout, but
//! never the vote.
//!
//! Every survivor forgets the leader immediately, so that none refuses a vote because of it. The
//! first-ranked voter campaigns at once and the others follow a few milliseconds apart, to avoid a
//! split vote. A node whose log is too short loses, and the next node tries. With *proof* that the
//! leader's process is dead, the first attempt skips the pre-vote. A closed connection alone is
//! only a hint: the pre-vote fails while other nodes still hear the leader.

use core::time::Duration;
use tenure_core::{Moment, NodeId};

/// Delay between consecutive ranks: enough for a vote on a local network, including its fsync.
const STAGGER: Duration = Duration::from_millis(8);
/// The time allowed for the rest of a campaign, as a multiple of the takeover's duration so far.
const CAMPAIGN_TIME_FACTOR: u32 = 4;
/// Attempts after which the ordinary election timeout takes over.
const MAX_ATTEMPTS: u32 = 6;
/// Minimum time between two takeovers based on a hint, so that a flapping link cannot keep the
/// quorum busy.
const MIN_HINT_INTERVAL: Duration = Duration::from_millis(250);

/// How to campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CampaignKind {
    /// With a pre-vote. Restarts an election that ended in a split vote.
    PreVote,
    /// With a pre-vote, unless this node is already a candidate.
    RetryPreVote,
    /// Without a pre-vote, because the leader is proven dead.
    Forced,
}

/// The first-ranked voter retries after this delay. It may have seen the connection close before
/// the others, which ignore pre-votes while they still have a leader.
const PRE_VOTE_RETRY_DELAY: Duration = Duration::from_millis(2);

#[derive(Debug)]
struct ActiveTakeover {
    lost_leader: NodeId,
    /// This node's turn among the remaining voters. Rank 0 campaigns first.
    rank: usize,
    started_at: Moment,
    next_attempt_at: Moment,
    /// The time for every voter to have its turn, which is the usual minimum between two attempts.
    round_duration: Duration,
    attempts: u32,
    /// The next attempt skips the pre-vote.
    skip_pre_vote: bool,
    /// The next attempt is a quick retry of the first.
    is_retry: bool,
    /// Another node is campaigning or about to. Skipping the pre-vote now could depose the winner.
    has_yielded: bool,
    /// This node woke up late for its attempt, and is waiting for its turn again.
    woke_late: bool,
}

/// The takeover in progress, if any.
#[derive(Debug, Default)]
pub(crate) struct Takeover {
    active: Option<ActiveTakeover>,
    last_hint_at: Option<Moment>,
}

impl Takeover {
    /// Starts a takeover. Returns `false` for a hint that comes too soon after the previous one.
    pub(crate) fn begin(
        &mut self,
        lost_leader: NodeId,
        me: NodeId,
        voters: &[NodeId],
        is_proven_dead: bool,
        now: Moment,
    ) -> bool {
        if !is_proven_dead {
            if self.last_hint_at.is_some_and(|last| now.since(last) < MIN_HINT_INTERVAL) {
                return false;
            }
            self.last_hint_at = Some(now);
        }
        let rank = rank(voters, me, lost_leader);
        match &mut self.active {
            // The kernel closes sockets before it reports the death, so the proof closely follows
            // the hint. It turns the next attempt into a forced one.
            Some(active) if is_proven_dead && !active.has_yielded => {
                active.skip_pre_vote = true;
                if active.rank == 0 {
                    active.next_attempt_at = now;
                }
            }
            Some(_) => {}
            None => {
                self.active = Some(ActiveTakeover {
                    lost_leader,
                    rank,
                    started_at: now,
                    next_attempt_at: now + stagger(rank),
                    round_duration: stagger(voters.len()),
                    attempts: 0,
                    skip_pre_vote: is_proven_dead,
                    is_retry: false,
                    has_yielded: false,
                    woke_late: false,
                });
            }
        }
        true
    }

    /// Called when a leader is known again.
    pub(crate) fn end(&mut self) {
        self.active = None;
    }

    /// Gives another node's campaign time to finish. Otherwise, on a busy host, each rank would
    /// disrupt the campaign of the previous one.
    pub(crate) fn yield_to_other(&mut self, now: Moment) {
        self.on_progress(now);
        if let Some(active) = &mut self.active {
            (active.skip_pre_vote, active.is_retry, active.has_yielded) = (false, false, true);
        }
    }

    /// A campaign, by this node or another, made progress. Allow a multiple of the time taken so
    /// far for the rest, which scales with any network and disk.
    pub(crate) fn on_progress(&mut self, now: Moment) {
        if let Some(active) = &mut self.active {
            active.woke_late = false;
            let stagger = stagger(active.rank.max(1)) + STAGGER;
            active.next_attempt_at = active
                .next_attempt_at
                .max(now + stagger.max(now.since(active.started_at) * CAMPAIGN_TIME_FACTOR));
        }
    }

    /// Delays the next attempt, increasingly. No campaign can succeed until this node's vote is
    /// durable.
    pub(crate) fn back_off(&mut self, now: Moment) {
        if let Some(active) = &mut self.active {
            let delay = STAGGER.max(now.since(active.started_at));
            active.next_attempt_at = active.next_attempt_at.max(now + delay);
        }
    }

    /// All remaining voters have voted and this node has not won. The first-ranked voter retries
    /// immediately, the others in rank order.
    pub(crate) fn on_split_vote(&mut self, now: Moment) {
        if let Some(active) = &mut self.active {
            active.next_attempt_at = active.next_attempt_at.min(now + stagger(active.rank));
            (active.skip_pre_vote, active.is_retry) = (false, false);
        }
    }

    /// How to campaign now, if at all.
    pub(crate) fn attempt(&mut self, now: Moment) -> Option<CampaignKind> {
        let active = self.active.as_mut()?;
        if now < active.next_attempt_at {
            return None;
        }
        // On a busy host, all voters may wake up together after their turns have passed, without having read
        // each other's messages. Campaigning at once would split the vote, so a late node waits for its turn
        // once more.
        let is_late = active.rank > 0 && now.since(active.next_attempt_at) >= STAGGER / 2;
        if is_late && !std::mem::replace(&mut active.woke_late, true) {
            active.next_attempt_at = now + stagger(active.rank);
            return None;
        }
        active.woke_late = false;
        active.attempts += 1;
        let is_forced = std::mem::take(&mut active.skip_pre_vote);
        // Rank 0 repeats its first pre-vote quickly: see `PRE_VOTE_RETRY_DELAY`. After any other attempt, the
        // next waits for a whole round, or for as long as the takeover has lasted if that is longer.
        let is_first_attempt = !is_forced && active.rank == 0 && active.attempts == 1;
        let is_retry = std::mem::replace(&mut active.is_retry, is_first_attempt) && !is_forced;
        let round = active.round_duration.max(now.since(active.started_at));
        active.next_attempt_at = now + if is_first_attempt { PRE_VOTE_RETRY_DELAY } else { round };
        if active.attempts >= MAX_ATTEMPTS {
            self.active = None;
        }
        Some(match (is_forced, is_retry) {
            (true, _) => CampaignKind::Forced,
            (false, true) => CampaignKind::RetryPreVote,
            (false, false) => CampaignKind::PreVote,
        })
    }

    /// Whether the takeover in progress is for the loss of this leader.
    pub(crate) fn is_for_leader(&self, leader: NodeId) -> bool {
        self.active.as_ref().is_some_and(|active| active.lost_leader == leader)
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.active.as_ref().map(|active| active.next_attempt_at)
    }
}

/// The delay that corresponds to a number of ranks, up to eight.
fn stagger(ranks: usize) -> Duration {
    STAGGER * u32::try_from(ranks).unwrap_or(8).min(8)
}

/// This node's position among the remaining voters, ordered by ID.
fn rank(voters: &[NodeId], me: NodeId, lost_leader: NodeId) -> usize {
    voters.iter().filter(|&&voter| voter != lost_leader && voter < me).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    /// A takeover after the connection to the leader, node 5, closed.
    fn started(me: u64, now: Moment) -> Takeover {
        let mut takeover = Takeover::default();
        assert!(takeover.begin(id(5), id(me), &[1, 2, 3, 4, 5].map(id), false, now));
        takeover
    }

    #[test]
    fn proof_of_death_does_not_force_a_campaign_after_yielding() {
        let now = Moment::from_nanos(1_000_000_000);
        for me in 1..=4 {
            for yields in [false, true] {
                let mut takeover = started(me, now);
                let _ = takeover.attempt(now);
                if yields {
                    takeover.yield_to_other(now + MS);
                }
                takeover.begin(id(5), id(me), &[1, 2, 3, 4, 5].map(id), true, now + MS);
                let next = takeover.next_deadline().unwrap();
                let kind = if yields { CampaignKind::PreVote } else { CampaignKind::Forced };
                assert_eq!(takeover.attempt(next), Some(kind), "node {me}");
                assert_eq!(next > now + STAGGER, yields || me > 2, "node {me}");
            }
        }
    }

    /// Regression: a quorum leader that served half of a thousand nodes died. The voters were
    /// scheduled 24 ms later, all campaigned at once, and none won.
    #[test]
    fn voters_that_wake_late_together_still_stagger_campaigns() {
        let now = Moment::from_nanos(1_000_000_000);
        for is_proven_dead in [false, true] {
            let campaigns_at = [1, 2, 3, 4].map(|me| {
                let mut takeover = started(me, now);
                let mut at = now + STAGGER * 4;
                if is_proven_dead {
                    takeover.begin(id(5), id(me), &[1, 2, 3, 4, 5].map(id), true, at);
                }
                let kind = loop {
                    match takeover.attempt(at) {
                        Some(kind) => break kind,
                        None => at = takeover.next_deadline().unwrap(),
                    }
                };
                assert_eq!(
                    kind,
                    if is_proven_dead { CampaignKind::Forced } else { CampaignKind::PreVote }
                );
                at.since(now)
            });
            assert_eq!(campaigns_at, [4, 5, 6, 7].map(|turn| STAGGER * turn));
        }
        // The attempt is postponed only once, so a node that always wakes up late still campaigns.
        let mut takeover = started(2, now);
        let late_wakeup_at = now + STAGGER * 4;
        assert_eq!(takeover.attempt(late_wakeup_at), None);
        assert_eq!(takeover.attempt(late_wakeup_at + STAGGER * 4), Some(CampaignKind::PreVote));
    }

    #[test]
    fn first_ranked_voter_retries_pre_vote_once_then_restarts() {
        let now = Moment::from_nanos(1_000_000_000);
        let mut hint = started(1, now);
        let mut proof = started(1, now);
        proof.begin(id(5), id(1), &[1, 2, 3, 4, 5].map(id), true, now);
        let next = |takeover: &mut Takeover| {
            let at = takeover.next_deadline().unwrap();
            (takeover.attempt(at).unwrap(), at.since(now))
        };
        let attempts = [(); 3].map(|()| next(&mut hint));
        let round = STAGGER * 5;
        let repeated = (CampaignKind::RetryPreVote, PRE_VOTE_RETRY_DELAY);
        assert_eq!(
            attempts,
            [
                (CampaignKind::PreVote, Duration::ZERO),
                repeated,
                (CampaignKind::PreVote, PRE_VOTE_RETRY_DELAY + round)
            ]
        );
        let forced = [(); 2].map(|()| next(&mut proof));
        assert_eq!(
            forced,
            [(CampaignKind::Forced, Duration::ZERO), (CampaignKind::PreVote, round)]
        );
    }
}
