//! Tests of partition balancing and failure handling.

mod eligibility;

use alloc::collections::BTreeSet;

use super::*;
use crate::partitions::{Claim, Membership, seats};
use proptest::prelude::*;

const SETTLE: Duration = Duration::from_secs(1);
const PARTITIONS: u32 = 24;
const STABILITY_WINDOW: Duration = Duration::from_secs(30);
const QUARANTINE: Duration = Duration::from_secs(600);

fn index(number: u32) -> usize {
    number as usize
}

fn id(number: usize) -> CandidateId {
    CandidateId::new(alloc::format!("m{number}")).expect("a name")
}

/// A model of the elections: each partition has a leader and a queue. The test controls the order
/// in which participants observe them.
struct World {
    now: Moment,
    participants: BTreeMap<usize, PartitionBalancer>,
    leaders: Vec<Option<usize>>,
    queues: Vec<Vec<usize>>,
    moves: usize,
    grants: u64,
    /// Participants on which all work fails.
    failing_participants: BTreeSet<usize>,
    /// Partitions whose work fails on any participant.
    broken_partitions: BTreeSet<usize>,
    /// Pairs of a participant and a partition whose work fails there.
    local_failures: BTreeSet<(usize, usize)>,
    /// Participants that ignore published sets, and so compute another plan.
    earlier_releases: BTreeSet<usize>,
}

impl World {
    fn new() -> Self {
        let count = index(PARTITIONS);
        Self {
            now: Moment::from_nanos(1),
            participants: BTreeMap::new(),
            leaders: vec![None; count],
            queues: vec![Vec::new(); count],
            moves: 0,
            grants: 0,
            failing_participants: BTreeSet::new(),
            broken_partitions: BTreeSet::new(),
            local_failures: BTreeSet::new(),
            earlier_releases: BTreeSet::new(),
        }
    }

    /// A world in which `count` participants have long been balanced.
    fn balanced(count: usize) -> Self {
        let mut world = Self::new();
        for number in 0..count {
            world.join(number);
            world.settle(&[]);
        }
        assert!(world.is_balanced());
        world.now = world.now + STABILITY_WINDOW;
        world
    }

    fn join(&mut self, number: usize) {
        let mut participant = PartitionBalancer::new(id(number), PARTITIONS, SETTLE);
        participant.set_seated(true);
        participant.capacity = Some(Capacity::default());
        self.participants.insert(number, participant);
    }

    fn kill(&mut self, number: usize) {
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
            let number = u32::try_from(partition).expect("fits in u32");
            let is_accepted =
                self.participants.get_mut(&next).expect("a live participant").granted(number);
            assert!(is_accepted, "a participant that left must not be queued");
            for observer in self.participants.values_mut() {
                observer.set_leader(number, Some(id(next)));
            }
            self.work(partition);
        }
    }

    /// Fails the partition's work if its leader or the partition is broken.
    fn work(&mut self, partition: usize) {
        let Some(leader) = self.leaders[partition] else { return };
        if self.failing_participants.contains(&leader)
            || self.broken_partitions.contains(&partition)
            || self.local_failures.contains(&(leader, partition))
        {
            self.leaders[partition] = None;
            let number = u32::try_from(partition).expect("fits in u32");
            let retry = self.now + SETTLE;
            let participant = self.participants.get_mut(&leader).expect("a live participant");
            participant.failed(number, retry, self.now);
            self.grant(partition);
        }
    }

    /// From now on the work of these participants and on these partitions fails.
    fn inject_failures(&mut self, failing_participants: &[usize], broken_partitions: &[usize]) {
        self.failing_participants.extend(failing_participants);
        self.broken_partitions.extend(broken_partitions);
        (0..self.leaders.len()).for_each(|partition| self.work(partition));
    }

    /// One participant observes the world and acts.
    fn step(&mut self, number: usize) {
        let seated = self.participants.values().filter(|participant| participant.is_seated);
        let seated: Vec<_> = seated.map(|it| (it.id.clone(), it.offer_value())).collect();
        let Some(participant) = self.participants.get_mut(&number) else { return };
        for seat in 0..seats(PARTITIONS) {
            let occupant = seated.get(index(seat)).cloned();
            if self.earlier_releases.contains(&number) {
                let occupant =
                    occupant.map(|(id, value)| (id, Capacity::from_value(&value).to_value()));
                participant.observe_seat_value(seat, occupant);
            } else {
                participant.observe_seat_value(seat, occupant);
            }
        }
        for (partition, leader) in (0..).zip(&self.leaders) {
            participant.set_leader(partition, leader.map(id));
        }
        for action in participant.decide(self.now) {
            match action {
                Action::Contend(partition) => {
                    self.queues[index(partition)].push(number);
                    self.grant(index(partition));
                }
                Action::Wait(..) => panic!("all participants use the same partition count"),
                Action::Leave(partition) => {
                    self.queues[index(partition)].retain(|queued| *queued != number);
                }
                Action::HandOver(partition, to) => {
                    self.moves += 1;
                    self.leaders[index(partition)] = None;
                    let queue = &mut self.queues[index(partition)];
                    if let Some(position) = queue.iter().position(|queued| Some(id(*queued)) == to)
                    {
                        let to = queue.remove(position);
                        queue.insert(0, to);
                    }
                    self.participants
                        .get_mut(&number)
                        .expect("a live participant")
                        .ended(partition, None);
                    self.grant(index(partition));
                }
            }
        }
    }

    fn settle(&mut self, order: &[usize]) {
        for _ in 0..8 {
            order.iter().for_each(|number| self.step(*number));
            let all: Vec<usize> = self.participants.keys().copied().collect();
            all.into_iter().for_each(|number| self.step(number));
            self.now = self.now + SETTLE;
        }
    }

    /// Runs until failures count as persistent and every participant has reacted.
    fn run_past_stability_window(&mut self) {
        let until = self.now + STABILITY_WINDOW;
        while self.now <= until {
            self.settle(&[]);
        }
        self.settle(&[]);
    }

    fn is_balanced(&self) -> bool {
        let min = index(PARTITIONS) / self.participants.len();
        let max = index(PARTITIONS).div_ceil(self.participants.len());
        self.participants.keys().all(|number| {
            let led = self.leaders.iter().filter(|leader| **leader == Some(*number)).count();
            (min..=max).contains(&led) && self.participants[number].leads().count() == led
        })
    }
}

proptest! {
    /// Participants join, die and observe in any order. In the end all partitions are led and
    /// balanced, with no unnecessary moves.
    #[test]
    fn all_partitions_end_up_led_and_balanced(
        events in proptest::collection::vec((any::<bool>(), 0usize..8), 1..12),
        order in proptest::collection::vec(0usize..8, 0..20),
    ) {
        let mut world = World::new();
        world.join(0);
        world.settle(&order);
        for (join, number) in events {
            let count_before = world.participants.len();
            let moves_before = world.moves;
            let is_present = world.participants.contains_key(&number);
            match join {
                true if !is_present => world.join(number),
                false if is_present && count_before > 1 => world.kill(number),
                _ => continue,
            }
            world.settle(&order);
            prop_assert!(world.leaders.iter().all(Option::is_some));
            prop_assert!(world.is_balanced(), "{:?}", world.leaders);
            let participant_count = world.participants.len();
            let max = if join { index(PARTITIONS).div_ceil(participant_count) } else { count_before };
            prop_assert!(world.moves - moves_before <= max, "{} moves", world.moves - moves_before);
        }
    }
}

#[test]
fn failing_participant_loses_its_share_temporarily() {
    for (count, failing_participants) in [(2, 1), (3, 1), (4, 2), (7, 3)] {
        let mut world = World::balanced(count);
        let healthy_lead_all = |world: &World| {
            world
                .leaders
                .iter()
                .all(|leader| leader.is_some_and(|leader| leader >= failing_participants))
        };
        world.inject_failures(&(0..failing_participants).collect::<Vec<_>>(), &[]);
        world.run_past_stability_window();
        assert!(healthy_lead_all(&world), "{:?}", world.leaders);
        // A participant that still fails after returning is quarantined for twice as long.
        world.now = world.now + QUARANTINE;
        world.settle(&[]);
        world.settle(&[]);
        assert!(healthy_lead_all(&world), "{:?}", world.leaders);
        world.failing_participants.clear();
        world.now = world.now + QUARANTINE * 2;
        world.settle(&[]);
        assert!(world.is_balanced(), "{:?}", world.leaders);
    }
}

#[test]
fn partition_that_fails_everywhere_moves_no_other() {
    let mut world = World::balanced(3);
    let moves = world.moves;
    world.inject_failures(&[], &[5]);
    (0..20).for_each(|_| world.run_past_stability_window());
    assert_eq!(world.moves, moves);
}

#[test]
fn shares_are_even_after_all_work_has_failed() {
    for count in 2..5 {
        let mut world = World::balanced(count);
        world.inject_failures(&Vec::from_iter(0..count), &[]);
        world.run_past_stability_window();
        world.failing_participants.clear();
        world.run_past_stability_window();
        assert!(world.is_balanced(), "{:?}", world.leaders);
    }
}

/// Regression: the partition did no work for as long as the participant's other partitions ran.
#[test]
fn partition_that_fails_on_some_participants_moves() {
    for (count, partition) in [2, 3].into_iter().flat_map(|count| (0..24).map(move |n| (count, n)))
    {
        let mut world = World::balanced(count);
        let mut expected = world.leaders.clone();
        let owner = world.leaders[partition].expect("a leader");
        let healthy = (owner + 1) % count;
        let failing = (0..count).filter(|number| *number != healthy);
        world.local_failures.extend(failing.map(|number| (number, partition)));
        world.inject_failures(&[], &[]);
        world.run_past_stability_window();
        world.run_past_stability_window();
        expected[partition] = Some(healthy);
        assert_eq!(world.leaders, expected);
    }
}

#[test]
fn participant_returns_early_when_needed() {
    let mut world = World::balanced(2);
    world.inject_failures(&[0], &[]);
    world.run_past_stability_window();
    assert_eq!(world.leaders, vec![Some(1); index(PARTITIONS)]);
    world.failing_participants.clear();
    world.kill(1);
    // The participant returns long before its quarantine ends.
    world.settle(&[]);
    assert_eq!(world.leaders, vec![Some(0); index(PARTITIONS)]);
}

/// Regression: a participant had recovered, but no work was done until its quarantine ended.
#[test]
fn participant_returns_early_when_the_others_fail() {
    let mut world = World::balanced(2);
    world.inject_failures(&[0], &[]);
    world.run_past_stability_window();
    assert_eq!(world.leaders, vec![Some(1); index(PARTITIONS)]);
    world.failing_participants.clear();
    world.inject_failures(&[1], &[]);
    // First one participant notices, then the other.
    world.run_past_stability_window();
    world.run_past_stability_window();
    world.run_past_stability_window();
    assert_eq!(world.leaders, vec![Some(0); index(PARTITIONS)]);
}

/// Regression: a broken participant interrupted healthy work every ten minutes, for ever.
#[test]
fn quarantine_doubles_until_the_work_recovers() {
    let mut quarantine = Quarantine::default();
    let minutes = [1, 1, 25, 1, 1, 1, 1, 1, 1, 1, 1470].map(|minutes_of_work| {
        quarantine.start(quarantine.until + Duration::from_secs(minutes_of_work * 60));
        quarantine.period.as_secs() / 60
    });
    assert_eq!(minutes, [10, 20, 40, 80, 160, 320, 640, 1280, 1440, 1440, 10]);
}

/// Regression: a participant that was banned from its seat retried in a tight loop.
#[test]
fn refused_claim_is_retried_after_backoff() {
    let now = Moment::from_nanos(1);
    let mut balancer = PartitionBalancer::new(id(1), 1, SETTLE);
    balancer.observe_count(Some((id(2), Value::new("1").expect("a value"))), now);
    balancer.observe_seat_value(0, None);
    let mut membership = Membership::new(balancer, Capacity::default(), false);
    let seat = Claim::Seat(0, Capacity::default().to_value());
    membership.decide(now);
    membership.refused(&seat, now);
    membership.decide(now);
    assert!(!membership.claims().contains(&seat));
    membership.decide(membership.next_deadline(now).expect("a timer"));
    assert!(membership.claims().contains(&seat));
}

/// Regression: an expired retry timer caused a busy loop.
#[test]
fn retry_timer_is_cleared_for_a_reassigned_partition() {
    let mut participant = PartitionBalancer::new(id(1), 2, SETTLE);
    participant.set_seated(true);
    let now = Moment::from_nanos(1);
    participant.observe_seat_value(0, Some((id(1), Value::default())));
    participant.observe_seat_value(1, None);
    participant.set_leader(0, None);
    participant.set_leader(1, None);
    assert_eq!(participant.decide(now), [Action::Contend(0), Action::Contend(1)]);
    let later = now + SETTLE;
    participant.ended(0, Some(later));
    participant.set_seated(false);
    assert_eq!(participant.decide(later), [Action::Leave(1)]);
    assert_eq!(participant.next_deadline(later), None);
}

#[test]
fn partial_view_causes_no_action() {
    let mut participant = PartitionBalancer::new(id(1), 2, SETTLE);
    participant.set_seated(true);
    let now = Moment::from_nanos(1);
    participant.observe_seat_value(0, Some((id(1), Value::default())));
    participant.set_leader(0, None);
    participant.set_leader(1, None);
    assert_eq!(participant.decide(now), []);
    participant.observe_seat_value(1, None);
    assert_eq!(participant.decide(now), [Action::Contend(0), Action::Contend(1)]);
}

#[test]
fn unseated_participant_leads_until_it_leaves() {
    let mut participant = PartitionBalancer::new(id(1), 1, SETTLE);
    participant.set_seated(true);
    let now = Moment::from_nanos(1);
    participant.observe_seat_value(0, Some((id(1), Value::default())));
    participant.set_leader(0, None);
    assert_eq!(participant.decide(now), [Action::Contend(0)]);
    assert!(participant.granted(0));
    participant.set_seated(false);
    assert_eq!(participant.decide(now), []);
    assert_eq!(participant.decide(now + SETTLE), [], "there is no successor");
    participant.leave();
    assert_eq!(participant.decide(now + SETTLE), [Action::HandOver(0, None)]);
    participant.ended(0, None);
    assert_eq!(participant.decide(now + SETTLE), []);
    assert!(!participant.granted(0), "a grant that comes too late is given back");
}

#[test]
fn conflicting_count_releases_all_partitions_with_a_notice() {
    let mut participant = PartitionBalancer::new(id(1), 2, SETTLE);
    participant.set_seated(true);
    let now = Moment::from_nanos(1);
    let value =
        |number: usize, value: &str| Some((id(number), Value::new(value).expect("a value")));
    participant.observe_count(value(1, "2"), now);
    for number in 0..2 {
        participant.observe_seat_value(number, (number == 0).then(|| (id(1), Value::default())));
        participant.set_leader(number, None);
    }
    assert_eq!(participant.decide(now), [Action::Contend(0), Action::Contend(1)]);
    assert!(participant.granted(0));
    participant.observe_count(value(2, "3"), now);
    let (leader, count) = value(2, "3").expect("a leader");
    assert_eq!(
        participant.decide(now),
        [Action::Wait(leader, count), Action::HandOver(0, None), Action::Leave(1)]
    );
    participant.ended(0, None);
    assert_eq!(participant.decide(now + SETTLE), []);
    assert_eq!(participant.count_to_publish(now + SETTLE), None);
}

#[test]
fn refused_partition_is_retried_after_backoff() {
    let mut participant = PartitionBalancer::new(id(1), 1, SETTLE);
    participant.set_seated(true);
    let now = Moment::from_nanos(1);
    participant.observe_seat_value(0, Some((id(1), Value::default())));
    participant.set_leader(0, None);
    participant.decide(now);
    participant.ended(0, Some(now + SETTLE));
    assert_eq!(
        (participant.decide(now), participant.next_deadline(now)),
        (Vec::new(), Some(now + SETTLE))
    );
    assert_eq!(participant.decide(now + SETTLE), [Action::Contend(0)]);
}

#[test]
fn seat_that_is_lost_in_an_outage_moves_no_partition_until_the_store_is_back() {
    let mut balancer = PartitionBalancer::new(id(0), 2, SETTLE);
    let at = |settles: u32| Moment::from_nanos(1) + SETTLE * settles;
    for number in 0..2 {
        balancer.observe_seat_value(number, Some((id(index(number)), Value::default())));
    }
    balancer.set_seated(true);
    balancer.set_leader(0, None);
    balancer.set_leader(1, Some(id(1)));
    assert_eq!(balancer.decide(at(0)), [Action::Contend(0)]);
    assert!(balancer.granted(0));

    balancer.set_seated(false);
    balancer.mark_leader_unknown(0);
    for settles in 1..10 {
        assert_eq!(balancer.decide(at(settles)), []);
    }
    balancer.set_leader(0, Some(id(0)));
    assert_eq!(balancer.decide(at(10)), []);
    assert_eq!(balancer.decide(at(11)), [Action::HandOver(0, Some(id(1)))]);
}

/// Regression: a quarantined participant took an evicted partition before its leader could return.
#[test]
fn quarantined_participant_lets_the_last_leader_restart() {
    let (mut broken, now) = (PartitionBalancer::new(id(0), 2, SETTLE), Moment::from_nanos(1));
    broken.set_seated(true);
    for number in 0..2 {
        broken
            .observe_seat_value(number, Some((id(index(number)), Capacity::default().to_value())));
        broken.set_leader(number, Some(id(1)));
    }
    broken.step_aside(0, now);
    broken.set_leader(0, None);
    let actions = [0, 14, 30].map(|seconds| broken.decide(now + Duration::from_secs(seconds)));
    assert_eq!(actions, [vec![], vec![], vec![Action::Contend(0)]]);
}

#[test]
fn paused_partition_is_not_taken_over_until_it_is_resumed() {
    let mut world = World::balanced(2);
    let theirs = world.participants[&1].leads().next().expect("a share");
    let participant = world.participants.get_mut(&0).expect("a live participant");
    participant.set_leader(theirs, None);
    let mut step = |is_paused| {
        participant.set_paused(theirs, is_paused);
        world.now = world.now + STABILITY_WINDOW;
        participant.decide(world.now)
    };
    assert_eq!([step(true), step(true)], [[], []]);
    // The assigned participant gets its time first.
    assert_eq!(step(false), []);
    assert_eq!(step(false), [Action::Contend(theirs)]);
    assert_eq!(step(true), [Action::Leave(theirs)]);
}

/// Regression: its plan differed from the others', which left a healthy partition vacant.
#[test]
fn leader_that_was_evicted_from_a_paused_partition_plans_like_the_others() {
    for paused in 0..PARTITIONS {
        let mut world = World::balanced(3);
        world.join(3);
        let members = (0..4).map(|number| (id(number), Capacity::default())).collect();
        let leaders = &world.leaders;
        let plan = |participant: &mut PartitionBalancer| {
            for (number, leader) in (0..).zip(leaders) {
                participant.set_leader(number, leader.filter(|_| number != paused).map(id));
            }
            participant.set_paused(paused, true);
            participant.plan(&members)
        };
        let plans: BTreeSet<_> = world.participants.values_mut().map(plan).collect();
        assert_eq!(plans.len(), 1, "partition {paused}");
    }
}
