//! Wishes of this node's clients that wait for their outcome.
//!
//! A wish is sent to the quorum leader, and sent again when there is another one or an answer takes
//! long. Its outcome is learned by *applying* it here, so the client's next read at this node
//! shows what it was told. **Invariant:** a wish without an outcome is reported as unknown,
//! never as refused.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{Moment, RequestId, WallTime};

use crate::{NamedWish, Wish, read_index::Waiter};

#[derive(Debug)]
struct Pending {
    waiters: Vec<Waiter>,
    at: WallTime,
    wish: Wish,
    asked: Moment,
    /// When the wish is sent once more, if it was sent.
    again: Option<Moment>,
    /// The pause between the next sending and the one after it.
    again_after: Duration,
}

/// Wishes by their names. Ten thousand may wait at once, and the machine asks after every input
/// what is due: nothing here looks at more of them than it gives.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pending: BTreeMap<RequestId, Pending>,
    /// The wishes that wait until others have their outcome, by when they were asked.
    waiting: BTreeSet<(Moment, RequestId)>,
    /// The wishes that were sent, by when they are sent again.
    schedule: BTreeSet<(Moment, RequestId)>,
    /// In the order in which they were asked; some have their outcome by now.
    ages: VecDeque<(Moment, RequestId)>,
    /// Bytes that were sent lately, and until when they count.
    sent: (usize, Moment),
}

/// Most wishes that may wait at one node; beyond it new ones are turned away.
const MAX_PENDING: usize = 65_536;
/// Most of them that are with the quorum leader at a time. Of a hundred thousand it would not get to the
/// last before all were sent again, and then to none of these.
const UNDER_WAY: usize = 1024;
/// Time after which a wish is sent to the quorum leader again.
const SEND_AGAIN: Duration = Duration::from_millis(250);
/// Each time it waits twice as long, up to this: what is late because there is too much to do
/// does not become more to do.
const SEND_AGAIN_LATEST: Duration = Duration::from_secs(2);
/// Bytes of wishes after which the others wait a little. Forty long ones are more than may wait for a
/// node: they would take the place of everything else on the way to the quorum leader.
const AT_ONCE: usize = 8 << 20;

impl Requests {
    /// Takes a wish in. False when there is no room.
    pub(crate) fn add(
        &mut self,
        request: RequestId,
        waiter: Waiter,
        at: WallTime,
        wish: Wish,
        now: Moment,
    ) -> bool {
        if let Some(pending) = self.pending.get_mut(&request) {
            // The wish is on its way already.
            pending.waiters.push(waiter);
            return true;
        }
        if self.pending.len() >= MAX_PENDING {
            return false;
        }
        let pending = Pending {
            waiters: vec![waiter],
            at,
            wish,
            asked: now,
            again: None,
            again_after: SEND_AGAIN,
        };
        self.pending.insert(request, pending);
        self.waiting.insert((now, request));
        self.ages.push_back((now, request));
        true
    }

    /// The next wish to send to the quorum leader now. When very much was sent, it comes after this
    /// pause.
    pub(crate) fn next_due(&mut self, now: Moment, pause: Duration) -> Option<NamedWish> {
        let next @ (_, request) = self.next().filter(|(at, _)| *at <= now)?;
        if self.sent.1 <= now {
            self.sent = (0, now + pause);
        }
        if self.sent.0 >= AT_ONCE {
            return None;
        }
        // The wish is in one of the two sets.
        self.waiting.remove(&next);
        self.schedule.remove(&next);
        let pending = self.pending.get_mut(&request)?;
        self.sent.0 += pending.wish.bytes();
        let again = now + pending.again_after;
        pending.again = Some(again);
        pending.again_after = (pending.again_after * 2).min(SEND_AGAIN_LATEST);
        self.schedule.insert((again, request));
        Some(NamedWish { request, at: pending.at, wish: pending.wish.clone() })
    }

    /// The wish that is sent next, and when.
    fn next(&self) -> Option<(Moment, RequestId)> {
        let fresh = self.waiting.first().filter(|_| self.schedule.len() < UNDER_WAY);
        fresh.into_iter().chain(self.schedule.first()).min().copied()
    }

    /// The quorum leader has changed: everything is sent again as soon as there is room.
    pub(crate) fn send_all(&mut self) {
        self.schedule.clear();
        for (request, pending) in &mut self.pending {
            (pending.again, pending.again_after) = (None, SEND_AGAIN);
            self.waiting.insert((pending.asked, *request));
        }
    }

    /// A wish has its outcome.
    pub(crate) fn take(&mut self, request: RequestId) -> Vec<Waiter> {
        let Some(pending) = self.pending.remove(&request) else { return Vec::new() };
        match pending.again {
            Some(again) => self.schedule.remove(&(again, request)),
            None => self.waiting.remove(&(pending.asked, request)),
        };
        pending.waiters
    }

    /// Wishes older than `patience`: their outcome is unknown.
    pub(crate) fn give_up(&mut self, now: Moment, patience: Duration) -> Vec<Waiter> {
        let mut lost = Vec::new();
        while let Some((asked, request)) = self.ages.front().copied() {
            // A wish of that name may have been asked for again since.
            let waits = self.pending.get(&request).is_some_and(|it| it.asked == asked);
            if waits && now.since(asked) < patience {
                break;
            }
            self.ages.pop_front();
            if waits {
                lost.append(&mut self.take(request));
            }
        }
        lost
    }

    pub(crate) fn next_deadline(&self) -> Option<Moment> {
        let (sent, until) = self.sent;
        let next = self.next().map(|(at, _)| at);
        next.map(|at| if sent >= AT_ONCE { at.max(until) } else { at })
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        ElectionName, Incarnation,
        ledger::{
            Command,
            records::{Bound, Operation, Put, Transaction},
        },
    };

    use super::*;

    const PAUSE: Duration = Duration::from_millis(50);

    fn request(number: u64) -> RequestId {
        RequestId { process: Incarnation::from_random(1), number }
    }

    fn sent(requests: &mut Requests, now: Moment) -> Vec<u64> {
        let due = std::iter::from_fn(|| requests.next_due(now, PAUSE));
        due.map(|wish| wish.request.number).collect()
    }

    /// The quorum leader was sent all of them, and all again before it came to the last.
    #[test]
    fn of_very_many_wishes_few_are_under_way_and_each_outcome_makes_room() {
        let (mut requests, now) = (Requests::default(), Moment::from_nanos(1));
        let room = UNDER_WAY as u64;
        for number in 0..10 * room {
            let election = ElectionName::new("e").expect("a name");
            let wish = Wish::Command(Command::Pause { election });
            let waiter = Waiter { client: 1, number };
            assert!(requests.add(request(number), waiter, WallTime::default(), wish, now));
        }
        assert_eq!(sent(&mut requests, now), (0..room).collect::<Vec<_>>());
        assert!(requests.next_deadline() > Some(now));
        for number in 0..100 {
            assert_eq!(requests.take(request(number)), [Waiter { client: 1, number }]);
            assert_eq!(sent(&mut requests, now), [room + number]);
        }
        // The next one hears of the oldest first.
        requests.send_all();
        assert_eq!(sent(&mut requests, now), (100..100 + room).collect::<Vec<_>>());
    }

    /// All of them left at once, and most were dropped on the way, with whatever else was to leave.
    #[test]
    fn very_long_wishes_leave_a_few_at_a_time() {
        let value = Some(vec![0_u8; 1 << 20].into());
        let put = Put { key: "a".into(), value, session: Bound::Nothing, tell: false };
        let then = vec![Operation::Put(put)];
        let wish = Wish::Command(Command::Transact(Transaction { then, ..Transaction::default() }));
        let (mut requests, mut now) = (Requests::default(), Moment::from_nanos(1));
        for number in 0..20 {
            let waiter = Waiter { client: 1, number };
            assert!(requests.add(request(number), waiter, WallTime::default(), wish.clone(), now));
        }
        for count in [8, 8, 4] {
            assert_eq!(requests.next_deadline(), Some(now));
            assert_eq!(sent(&mut requests, now).len(), count);
            now = now + PAUSE;
        }
    }
}
