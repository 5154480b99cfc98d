//! What a node does when the connection to the quorum leader breaks: skip the waiting, never the
//! vote.
//!
//! Every survivor forgets the leader at once, so that nobody refuses a vote for its sake. The
//! first in rank campaigns immediately, the others follow a few milliseconds apart, so that
//! votes do not split; a node with too short a log is refused and the next one steps in. With
//! *proof* that the leader's process is dead the first attempt skips the pre-vote. A broken
//! connection alone is only a hint: pre-vote refuses the attempt while others still hear the
//! leader.

use core::time::Duration;
use tenure_core::{Moment, NodeId};

/// Distance between two ranks: long enough for a vote on a local network with its flush.
const STAGGER: Duration = Duration::from_millis(8);
/// How often as long as all until now the next steps of a campaign may take.
const PATIENCE: u32 = 4;
/// Attempts after which the ordinary election timeout takes over.
const ATTEMPTS: u32 = 6;
/// Shortest time between two takeovers that rest on a hint: a flapping link must not keep the
/// quorum busy.
const HINT_INTERVAL: Duration = Duration::from_millis(250);

/// How to campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// With pre-vote; votes that were split meanwhile are asked for anew.
    Ask,
    /// With pre-vote, unless votes are being counted already.
    AskAgain,
    /// The leader is proved dead: without pre-vote.
    Forced,
}

/// The first in rank asks again this soon: it may have seen the connection break a moment
/// before the others did, and they do not answer while they still believe in the leader.
const ASK_AGAIN: Duration = Duration::from_millis(2);

#[derive(Debug)]
struct Running {
    /// The leader that was lost.
    lost: NodeId,
    rank: usize,
    begun: Moment,
    next: Moment,
    round: Duration,
    attempts: u32,
    /// The next attempt skips the pre-vote.
    force: bool,
    /// The next attempt repeats the first, a moment later.
    repeats: bool,
    /// Another node campaigns since, or is about to. To skip the pre-vote now could depose the leader
    /// that was elected there.
    gave_way: bool,
    /// This node woke late for its next attempt, and waits for its turn once more.
    overslept: bool,
}

/// The present takeover, if any.
#[derive(Debug, Default)]
pub(crate) struct Takeover {
    running: Option<Running>,
    last_hint: Option<Moment>,
}

impl Takeover {
    /// The leader is lost. False when it was a hint too soon after the last one.
    pub(crate) fn begin(
        &mut self,
        lost: NodeId,
        me: NodeId,
        voters: &[NodeId],
        proven: bool,
        now: Moment,
    ) -> bool {
        if !proven {
            if self.last_hint.is_some_and(|last| now.since(last) < HINT_INTERVAL) {
                return false;
            }
            self.last_hint = Some(now);
        }
        let rank = rank(voters, me, lost);
        match &mut self.running {
            // The kernel closes sockets before it reports the death: the proof follows the hint
            // within a moment and turns the next attempt into a forced one.
            Some(running) if proven && !running.gave_way => {
                running.force = true;
                if running.rank == 0 {
                    running.next = now;
                }
            }
            Some(_) => {}
            None => {
                self.running = Some(Running {
                    lost,
                    rank,
                    begun: now,
                    next: now + turns(rank),
                    round: turns(voters.len()),
                    attempts: 0,
                    force: proven,
                    repeats: false,
                    gave_way: false,
                    overslept: false,
                });
            }
        }
        true
    }

    /// There is a leader again.
    pub(crate) fn end(&mut self) {
        self.running = None;
    }

    /// Another node campaigns: it is given the time to win before this node steps in. Without
    /// that, on a busy machine, every rank would undo the campaign of the one before.
    pub(crate) fn give_way(&mut self, now: Moment) {
        self.gets_on(now);
        if let Some(running) = &mut self.running {
            (running.force, running.repeats, running.gave_way) = (false, false, true);
        }
    }

    /// A campaign, this node's or another one's, has come a step further. What is left of it takes
    /// no longer than a few times what it took until now: that is known of any network and any disk.
    pub(crate) fn gets_on(&mut self, now: Moment) {
        if let Some(running) = &mut self.running {
            running.overslept = false;
            let turns = turns(running.rank.max(1)) + STAGGER;
            running.next = running.next.max(now + turns.max(now.since(running.begun) * PATIENCE));
        }
    }

    /// Nothing can be won before this node's own vote is written: asks later, and ever later.
    pub(crate) fn wait(&mut self, now: Moment) {
        if let Some(running) = &mut self.running {
            let pause = STAGGER.max(now.since(running.begun));
            running.next = running.next.max(now + pause);
        }
    }

    /// All voters that are left have voted, and this node has not won: the first in rank asks anew
    /// at once, the others in their turn.
    pub(crate) fn split(&mut self, now: Moment) {
        if let Some(running) = &mut self.running {
            running.next = running.next.min(now + turns(running.rank));
            (running.force, running.repeats) = (false, false);
        }
    }

    /// How to campaign now, if at all.
    pub(crate) fn attempt(&mut self, now: Moment) -> Option<Attempt> {
        let running = self.running.as_mut()?;
        if now < running.next {
            return None;
        }
        // On a busy machine all wake late, and at the same moment: the turns of all are over then. What the
        // others have said meanwhile was not read yet either.
        let late = running.rank > 0 && now.since(running.next) >= STAGGER / 2;
        if late && !std::mem::replace(&mut running.overslept, true) {
            running.next = now + turns(running.rank);
            return None;
        }
        running.overslept = false;
        running.attempts += 1;
        let forced = std::mem::take(&mut running.force);
        let first = !forced && running.rank == 0 && running.attempts == 1;
        let again = std::mem::replace(&mut running.repeats, first) && !forced;
        let round = running.round.max(now.since(running.begun));
        running.next = now + if first { ASK_AGAIN } else { round };
        if running.attempts >= ATTEMPTS {
            self.running = None;
        }
        Some(match (forced, again) {
            (true, _) => Attempt::Forced,
            (false, true) => Attempt::AskAgain,
            (false, false) => Attempt::Ask,
        })
    }

    /// Whether the takeover under way deals with the loss of this leader.
    pub(crate) fn is_about(&self, leader: NodeId) -> bool {
        self.running.as_ref().is_some_and(|running| running.lost == leader)
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        self.running.as_ref().map(|running| running.next)
    }
}

/// So many ranks apart.
fn turns(ranks: usize) -> Duration {
    STAGGER * u32::try_from(ranks).unwrap_or(8).min(8)
}

/// This node's place among the voters that may take over, in the order of their ids.
fn rank(voters: &[NodeId], me: NodeId, lost: NodeId) -> usize {
    voters.iter().filter(|&&voter| voter != lost && voter < me).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn id(number: u64) -> NodeId {
        NodeId::new(number).unwrap()
    }

    /// Node 5 led, and this one has seen its connection break.
    fn begun(me: u64, now: Moment) -> Takeover {
        let mut takeover = Takeover::default();
        assert!(takeover.begin(id(5), id(me), &[1, 2, 3, 4, 5].map(id), false, now));
        takeover
    }

    #[test]
    fn a_proof_that_comes_after_somebody_elses_campaign_deposes_nobody() {
        let now = Moment::from_nanos(1_000_000_000);
        for me in 1..=4 {
            for gives_way in [false, true] {
                let mut takeover = begun(me, now);
                let _ = takeover.attempt(now);
                if gives_way {
                    takeover.give_way(now + MS);
                }
                takeover.begin(id(5), id(me), &[1, 2, 3, 4, 5].map(id), true, now + MS);
                let next = takeover.next_deadline().unwrap();
                let how = if gives_way { Attempt::Ask } else { Attempt::Forced };
                assert_eq!(takeover.attempt(next), Some(how), "node {me}");
                assert_eq!(next > now + STAGGER, gives_way || me > 2, "node {me}");
            }
        }
    }

    /// A quorum leader died that served half of a thousand nodes. Its voters got the processor 24 ms later, all
    /// of them asked for votes, and nobody won.
    #[test]
    fn voters_that_wake_late_together_ask_one_after_another() {
        let now = Moment::from_nanos(1_000_000_000);
        for proven in [false, true] {
            let asks_at = [1, 2, 3, 4].map(|me| {
                let (mut takeover, mut at) = (begun(me, now), now + STAGGER * 4);
                if proven {
                    takeover.begin(id(5), id(me), &[1, 2, 3, 4, 5].map(id), true, at);
                }
                let how = loop {
                    match takeover.attempt(at) {
                        Some(how) => break how,
                        None => at = takeover.next_deadline().unwrap(),
                    }
                };
                assert_eq!(how, if proven { Attempt::Forced } else { Attempt::Ask });
                at.since(now)
            });
            assert_eq!(asks_at, [4, 5, 6, 7].map(|turn| STAGGER * turn));
        }
        // Once: who always wakes late must ask at some time.
        let (mut takeover, late) = (begun(2, now), now + STAGGER * 4);
        assert_eq!(takeover.attempt(late), None);
        assert_eq!(takeover.attempt(late + STAGGER * 4), Some(Attempt::Ask));
    }

    #[test]
    fn the_first_in_rank_repeats_its_question_once_and_then_begins_anew() {
        let now = Moment::from_nanos(1_000_000_000);
        let (mut hint, mut proof) = (begun(1, now), begun(1, now));
        proof.begin(id(5), id(1), &[1, 2, 3, 4, 5].map(id), true, now);
        let next = |takeover: &mut Takeover| {
            let at = takeover.next_deadline().unwrap();
            (takeover.attempt(at).unwrap(), at.since(now))
        };
        let asked = [(); 3].map(|()| next(&mut hint));
        let round = STAGGER * 5;
        let repeated = (Attempt::AskAgain, ASK_AGAIN);
        assert_eq!(
            asked,
            [(Attempt::Ask, Duration::ZERO), repeated, (Attempt::Ask, ASK_AGAIN + round)]
        );
        let forced = [(); 2].map(|()| next(&mut proof));
        assert_eq!(forced, [(Attempt::Forced, Duration::ZERO), (Attempt::Ask, round)]);
    }
}
