//! What keeps an elector's campaigns from leading.
//!
//! **Invariant:** every caller that gives up learns why from here: `Candidate::lock`, the commands, and the
//! clients of an agent. So none of them mistakes an outage for a busy lock, or the reverse.

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{ElectionName, backend::Obstacle};
use tokio::sync::watch;

/// How long after its wait a caller goes on, if the store has not answered yet. A short wait can end before
/// the connection is even open. The rest of a second is left for leaving the queue.
pub const ANSWER_MARGIN: Duration = Duration::from_millis(750);
/// Only a waiter for a lock on PostgreSQL or Redis is told of a pause. Any other caller that gives up at a
/// vacancy asks for one, for this long at most: the response only improves its error.
pub const PAUSE_QUERY_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
struct Answers {
    by_election: BTreeMap<ElectionName, Obstacle>,
    /// Why the store does not respond, once that has been reported.
    outage: Option<String>,
}

impl Answers {
    fn obstacle(&self, election: &ElectionName) -> Obstacle {
        match (self.by_election.get(election), &self.outage) {
            // A campaign that the store keeps refusing counts as unanswered too, but this names the cause.
            (Some(refused @ Obstacle::Refused(_)), _) => refused.clone(),
            (_, Some(why)) => Obstacle::Outage(why.clone()),
            (obstacle, None) => obstacle.cloned().unwrap_or_default(),
        }
    }
}

/// The obstacles of one elector's campaigns.
#[derive(Debug, Default)]
pub(crate) struct Obstacles(watch::Sender<Answers>);

impl Obstacles {
    pub(crate) fn set(&self, election: &ElectionName, obstacle: Obstacle) {
        self.0.send_if_modified(|answers| {
            answers.by_election.insert(election.clone(), obstacle.clone()) != Some(obstacle)
        });
    }

    pub(super) fn clear(&self, election: &ElectionName) {
        self.0.send_if_modified(|answers| answers.by_election.remove(election).is_some());
    }

    pub(super) fn set_outage(&self, why: Option<String>) {
        self.0.send_modify(|answers| answers.outage = why);
    }

    pub(crate) fn watch(&self, election: ElectionName) -> ObstacleWatch {
        ObstacleWatch { election, answers: self.0.subscribe() }
    }
}

/// The obstacle of an elector's current campaign for one election. It does not keep the elector open.
#[derive(Debug, Clone)]
pub struct ObstacleWatch {
    election: ElectionName,
    answers: watch::Receiver<Answers>,
}

impl ObstacleWatch {
    /// The obstacle at this moment.
    #[must_use]
    pub fn current(&self) -> Obstacle {
        self.answers.borrow().obstacle(&self.election)
    }

    /// Waits until the obstacle differs from this one. Cancel safe.
    pub async fn other_than(&mut self, known: &Obstacle) -> Obstacle {
        loop {
            let obstacle = self.answers.borrow_and_update().obstacle(&self.election);
            if obstacle != *known {
                return obstacle;
            }
            if self.answers.changed().await.is_err() {
                return core::future::pending().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_hides_every_answer_but_a_refusal() {
        use Obstacle::{Held, NoResponse, Outage, Paused, Refused};
        let (down, full) = (|| Outage("down".into()), || Refused("full".into()));
        for (answer, expected) in [
            (None, [NoResponse, down()]),
            (Some(Held), [Held, down()]),
            (Some(Paused), [Paused, down()]),
            (Some(full()), [full(), full()]),
        ] {
            let (obstacles, election) = (Obstacles::default(), ElectionName::new("e").unwrap());
            answer.into_iter().for_each(|answer| obstacles.set(&election, answer));
            let outcome = [None, Some("down".into())].map(|outage| {
                obstacles.set_outage(outage);
                obstacles.watch(election.clone()).current()
            });
            assert_eq!(outcome, expected);
        }
    }
}
