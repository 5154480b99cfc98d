//! Participants of one family, their elections, and what becomes of work that fails.

use alloc::collections::BTreeSet;

use super::*;
use crate::partitions::fitness::{ASIDE, LASTING};
use proptest::prelude::*;

const SETTLE: Duration = Duration::from_secs(1);
const PARTITIONS: u32 = 24;

fn id(number: usize) -> CandidateId {
    CandidateId::new(alloc::format!("m{number}")).expect("a name")
}

/// Elections as they are: one leader for each partition, others in its queue. Participants
/// learn of it in the order in which the test lets them look.
struct World {
    now: Moment,
    participants: BTreeMap<usize, Sharing>,
    leaders: Vec<Option<usize>>,
    tokens: Vec<Token>,
    queues: Vec<Vec<usize>>,
    moves: usize,
    grants: u64,
    /// All work of these participants fails,
    sick: BTreeSet<usize>,
    /// and that on these partitions, whoever does it.
    spoilt: BTreeSet<usize>,
}

impl World {
    fn new() -> Self {
        let count = at(PARTITIONS);
        Self {
            now: Moment::from_nanos(1),
            participants: BTreeMap::new(),
            leaders: vec![None; count],
            tokens: vec![Token::default(); count],
            queues: vec![Vec::new(); count],
            moves: 0,
            grants: 0,
            sick: BTreeSet::new(),
            spoilt: BTreeSet::new(),
        }
    }

    /// So many participants that have shared everything evenly for long.
    fn of(count: usize) -> Self {
        let mut world = Self::new();
        for number in 0..count {
            world.join(number);
            world.settle(&[]);
        }
        assert!(world.is_even());
        world.now = world.now + LASTING;
        world
    }

    fn join(&mut self, number: usize) {
        let mut participant = Sharing::new(id(number), PARTITIONS, SETTLE);
        participant.seated(true);
        self.participants.insert(number, participant);
    }

    fn die(&mut self, number: usize) {
        self.participants.remove(&number);
        for partition in 0..self.leaders.len() {
            self.queues[partition].retain(|queued| *queued != number);
            if self.leaders[partition] == Some(number) {
                self.leaders[partition] = None;
                self.grant(partition);
            }
        }
    }

    fn grant(&mut self, partition: usize) {
        if self.leaders[partition].is_none() && !self.queues[partition].is_empty() {
            let next = self.queues[partition].remove(0);
            self.leaders[partition] = Some(next);
            self.grants += 1;
            self.tokens[partition] = Token::new(self.grants);
            let number = u32::try_from(partition).expect("a few");
            let kept = self.participants.get_mut(&next).expect("it lives").granted(number);
            assert!(kept, "who left is not in the queue");
            self.work(partition);
        }
    }

    /// The work on a partition fails, if it cannot go on.
    fn work(&mut self, partition: usize) {
        let Some(leader) = self.leaders[partition] else { return };
        if self.sick.contains(&leader) || self.spoilt.contains(&partition) {
            self.leaders[partition] = None;
            let (number, retry) = (u32::try_from(partition).expect("a few"), self.now + SETTLE);
            let participant = self.participants.get_mut(&leader).expect("it lives");
            participant.failed(number, retry, self.now);
            self.grant(partition);
        }
    }

    /// From now on the work of these participants and on these partitions fails.
    fn spoil(&mut self, sick: &[usize], spoilt: &[usize]) {
        self.sick.extend(sick);
        self.spoilt.extend(spoilt);
        (0..self.leaders.len()).for_each(|partition| self.work(partition));
    }

    /// One participant looks at everything and acts.
    fn look(&mut self, number: usize) {
        let sitting = self.participants.iter().filter(|(_, participant)| participant.seated);
        let sitting: Vec<usize> = sitting.map(|(number, _)| *number).collect();
        let Some(participant) = self.participants.get_mut(&number) else { return };
        for seat in 0..seats(PARTITIONS) {
            let who = sitting.get(at(seat)).map(|other| (id(*other), Appetite::default()));
            participant.sits(seat, who);
        }
        for (partition, (leader, token)) in (0..).zip(self.leaders.iter().zip(&self.tokens)) {
            participant.shown(partition, leader.map(|leader| (id(leader), *token)), self.now);
        }
        let aside = participant.stands_aside(self.now);
        participant.seated(!aside);
        for action in participant.decide(self.now) {
            match action {
                Action::Contend(partition) => {
                    self.queues[at(partition)].push(number);
                    self.grant(at(partition));
                }
                Action::Wait(..) => panic!("there is one number of partitions"),
                Action::Leave(partition) => {
                    self.queues[at(partition)].retain(|queued| *queued != number);
                }
                Action::HandOver(partition, to) => {
                    self.moves += 1;
                    self.leaders[at(partition)] = None;
                    let queue = &mut self.queues[at(partition)];
                    if let Some(place) = queue.iter().position(|it| Some(id(*it)) == to) {
                        let to = queue.remove(place);
                        queue.insert(0, to);
                    }
                    self.participants.get_mut(&number).expect("it lives").ended(partition, None);
                    self.grant(at(partition));
                }
            }
        }
    }

    fn settle(&mut self, order: &[usize]) {
        for _ in 0..8 {
            order.iter().for_each(|number| self.look(*number));
            let all: Vec<usize> = self.participants.keys().copied().collect();
            all.into_iter().for_each(|number| self.look(number));
            self.now = self.now + SETTLE;
        }
    }

    /// What fails has failed for long after that, and everybody has done something about it.
    fn persist(&mut self) {
        let until = self.now + LASTING;
        while self.now <= until {
            self.settle(&[]);
        }
        self.settle(&[]);
    }

    fn is_even(&self) -> bool {
        let (least, most) = (
            at(PARTITIONS) / self.participants.len(),
            at(PARTITIONS).div_ceil(self.participants.len()),
        );
        self.participants.keys().all(|number| {
            let led = self.leaders.iter().filter(|leader| **leader == Some(*number)).count();
            (least..=most).contains(&led) && self.participants[number].leads().count() == led
        })
    }
}

proptest! {
    /// Participants come and go, and look in any order: in the end everything is led, evenly,
    /// and no more has moved than had to.
    #[test]
    fn everything_is_led_evenly(
        events in proptest::collection::vec((any::<bool>(), 0usize..8), 1..12),
        order in proptest::collection::vec(0usize..8, 0..20),
    ) {
        let mut world = World::new();
        world.join(0);
        world.settle(&order);
        for (join, number) in events {
            let (before, moved) = (world.participants.len(), world.moves);
            let there = world.participants.contains_key(&number);
            match join {
                true if !there => world.join(number),
                false if there && before > 1 => world.die(number),
                _ => continue,
            }
            world.settle(&order);
            prop_assert!(world.leaders.iter().all(Option::is_some));
            prop_assert!(world.is_even(), "{:?}", world.leaders);
            let there = world.participants.len();
            let most = if join { at(PARTITIONS).div_ceil(there) } else { before };
            prop_assert!(world.moves - moved <= most, "{} moves", world.moves - moved);
        }
    }
}

#[test]
fn who_cannot_work_loses_its_share_for_a_while() {
    for (count, sick) in [(2, 1), (3, 1), (4, 2), (7, 3)] {
        let mut world = World::of(count);
        let others_do_it = |world: &World| {
            world.leaders.iter().all(|leader| leader.is_some_and(|leader| leader >= sick))
        };
        world.spoil(&(0..sick).collect::<Vec<_>>(), &[]);
        world.persist();
        assert!(others_do_it(&world), "{:?}", world.leaders);
        // A sick participant comes back in vain, and does not need as long to find that out.
        world.now = world.now + ASIDE;
        world.settle(&[]);
        world.settle(&[]);
        assert!(others_do_it(&world), "{:?}", world.leaders);
        world.sick.clear();
        world.now = world.now + ASIDE;
        world.settle(&[]);
        assert!(world.is_even(), "{:?}", world.leaders);
    }
}

#[test]
fn what_fails_everywhere_stays_where_it_is() {
    let cases: [(&[usize], &[usize]); 3] =
        [(&[], &[5]), (&[], &[1, 2, 3, 4, 5, 6, 7, 8]), (&[0, 1, 2], &[])];
    for (sick, spoilt) in cases {
        let mut world = World::of(3);
        let (before, moves) = (world.leaders.clone(), world.moves);
        world.spoil(sick, spoilt);
        for _ in 0..20 {
            world.settle(&[]);
            assert!(world.participants.values().all(|participant| participant.seated));
        }
        assert_eq!(world.moves, moves);
        let mut led = world.leaders.iter().zip(&before).filter(|(now, _)| now.is_some());
        assert!(led.all(|(now, before)| now == before), "{:?}", world.leaders);
    }
}

#[test]
fn who_stands_aside_is_back_as_soon_as_it_is_needed() {
    let mut world = World::of(2);
    world.spoil(&[0], &[]);
    world.persist();
    assert_eq!(world.leaders, vec![Some(1); at(PARTITIONS)]);
    world.sick.clear();
    world.die(1);
    // Long before its time is over.
    world.settle(&[]);
    assert_eq!(world.leaders, vec![Some(0); at(PARTITIONS)]);
}

/// Regression: the participant that stood aside was well again, and no work was done for the rest
/// of its time aside.
#[test]
fn who_stands_aside_is_back_when_the_work_of_the_others_fails() {
    let mut world = World::of(2);
    world.spoil(&[0], &[]);
    world.persist();
    assert_eq!(world.leaders, vec![Some(1); at(PARTITIONS)]);
    world.sick.clear();
    world.spoil(&[1], &[]);
    // The one notices it, and then the other.
    world.persist();
    world.persist();
    world.persist();
    assert_eq!(world.leaders, vec![Some(0); at(PARTITIONS)]);
}

/// One of two partitions is led by another participant, which takes so many at most.
fn beside_one_that_works(max: Option<u32>, now: Moment) -> Sharing {
    let mut participant = Sharing::new(id(1), 2, SETTLE);
    participant.seated(true);
    participant.sits(0, Some((id(1), Appetite::default())));
    participant.sits(1, Some((id(2), Appetite { weight: 1, max })));
    participant.shown(0, None, now);
    participant.shown(1, Some((id(2), Token::new(1))), now);
    participant
}

/// Others may not take it, or it is not known that they do any better: the store is away, say.
#[test]
fn who_cannot_be_replaced_keeps_its_share() {
    let cases = [(Some(1), true, false), (None, false, false), (None, true, true)];
    for (max, is_seen, aside) in cases {
        let start = Moment::from_nanos(1);
        let mut participant = beside_one_that_works(max, start);
        if !is_seen {
            participant.unseen(1);
        }
        let mut now = start;
        while now.since(start) < LASTING {
            assert_eq!(participant.decide(now), [Action::Contend(0)]);
            assert!(participant.granted(0) && !participant.stands_aside(now));
            participant.failed(0, now + SETTLE, now);
            now = now + SETTLE;
        }
        assert_eq!(participant.stands_aside(now), aside);
    }
}

/// A participant may not be ready, or its check fails: nothing that it has started ends.
#[test]
fn who_contends_in_vain_stands_aside() {
    let start = Moment::from_nanos(1);
    let mut participant = beside_one_that_works(None, start);
    assert_eq!(participant.decide(start), [Action::Contend(0)]);
    let mut now = start;
    while now.since(start) < LASTING {
        assert!(!participant.stands_aside(now));
        now = participant.next_deadline(now).expect("it looks again");
    }
    assert!(participant.stands_aside(now));
}

/// Nobody leads a partition between two runs, however long the pause is.
#[test]
fn who_is_done_for_now_keeps_its_share() {
    let start = Moment::from_nanos(1);
    let mut participant = beside_one_that_works(None, start);
    assert_eq!(participant.decide(start), [Action::Contend(0)]);
    participant.ended(0, Some(start + ASIDE));
    assert!(!participant.stands_aside(start + LASTING));
}

/// Regression: a partition whose time for a retry had come was looked at without a pause.
#[test]
fn what_another_takes_after_its_end_is_waited_for_no_longer() {
    let mut participant = Sharing::new(id(1), 2, SETTLE);
    participant.seated(true);
    let now = Moment::from_nanos(1);
    participant.sits(0, Some((id(1), Appetite::default())));
    participant.sits(1, None);
    participant.led(0, None);
    participant.led(1, None);
    assert_eq!(participant.decide(now), [Action::Contend(0), Action::Contend(1)]);
    let later = now + SETTLE;
    participant.ended(0, Some(later));
    participant.seated(false);
    assert_eq!(participant.decide(later), [Action::Leave(1)]);
    assert_eq!(participant.next_deadline(later), None);
}

#[test]
fn who_knows_half_does_nothing() {
    let mut participant = Sharing::new(id(1), 2, SETTLE);
    participant.seated(true);
    let now = Moment::from_nanos(1);
    participant.sits(0, Some((id(1), Appetite::default())));
    participant.led(0, None);
    participant.led(1, None);
    assert_eq!(participant.decide(now), []);
    participant.sits(1, None);
    assert_eq!(participant.decide(now), [Action::Contend(0), Action::Contend(1)]);
}

#[test]
fn who_leaves_gives_away_what_others_take() {
    let mut participant = Sharing::new(id(1), 1, SETTLE);
    participant.seated(true);
    let now = Moment::from_nanos(1);
    participant.sits(0, Some((id(1), Appetite::default())));
    participant.led(0, None);
    assert_eq!(participant.decide(now), [Action::Contend(0)]);
    assert!(participant.granted(0));
    participant.seated(false);
    assert_eq!(participant.decide(now), []);
    assert_eq!(participant.decide(now + SETTLE), [], "nobody takes it");
    participant.leave();
    assert_eq!(participant.decide(now + SETTLE), [Action::HandOver(0, None)]);
    participant.ended(0, None);
    assert_eq!(participant.decide(now + SETTLE), []);
    assert!(!participant.granted(0), "a grant that comes too late is given back");
}

#[test]
fn who_finds_another_number_in_force_gives_everything_back_and_says_why() {
    let mut participant = Sharing::new(id(1), 2, SETTLE);
    participant.seated(true);
    let now = Moment::from_nanos(1);
    let says = |who: usize, says: &str| Some((id(who), Value::new(says).expect("a value")));
    participant.counted(says(1, "2"), now);
    for number in 0..2 {
        participant.sits(number, (number == 0).then(|| (id(1), Appetite::default())));
        participant.led(number, None);
    }
    assert_eq!(participant.decide(now), [Action::Contend(0), Action::Contend(1)]);
    assert!(participant.granted(0));
    participant.counted(says(2, "3"), now);
    let (who, said) = says(2, "3").expect("somebody");
    assert_eq!(participant.decide(now), [Action::Wait(who, said), Action::Leave(1)]);
    assert!(participant.next_deadline(now) <= Some(now));
    assert_eq!(participant.decide(now), [Action::HandOver(0, None)]);
    participant.ended(0, None);
    assert_eq!(participant.decide(now + SETTLE), []);
    assert_eq!(participant.count_to_say(now + SETTLE), None);
}

#[test]
fn a_refusal_is_waited_out() {
    let mut participant = Sharing::new(id(1), 1, SETTLE);
    participant.seated(true);
    let now = Moment::from_nanos(1);
    participant.sits(0, Some((id(1), Appetite::default())));
    participant.led(0, None);
    participant.decide(now);
    participant.ended(0, Some(now + SETTLE));
    assert_eq!(
        (participant.decide(now), participant.next_deadline(now)),
        (Vec::new(), Some(now + SETTLE))
    );
    assert_eq!(participant.decide(now + SETTLE), [Action::Contend(0)]);
}
