//! Participants that may lead only some partitions.

use super::*;

impl World {
    /// Sets the results of a participant's checks: one bit for each partition.
    fn check(&mut self, number: usize, passing: u32) {
        let Some(participant) = self.participants.get_mut(&number) else { return };
        for partition in 0..PARTITIONS {
            participant.set_eligible(partition, passing & (1 << partition) != 0);
        }
    }

    /// Whether exactly those partitions are led that a live participant may lead.
    fn leads_all_eligible(&self) -> bool {
        (0..).zip(&self.leaders).all(|(partition, leader)| {
            let may_lead = |participant: &PartitionBalancer| {
                participant.may_start(&participant.partitions[index(partition)])
            };
            match leader {
                Some(leader) => may_lead(&self.participants[leader]),
                None => !self.participants.values().any(may_lead),
            }
        })
    }

    fn shares(&self) -> Vec<usize> {
        self.participants.values().map(|participant| participant.leads().count()).collect()
    }
}

#[test]
fn two_copies_of_each_partition_survive_any_death() {
    let copies = [0x00_ffff, 0xff_ff00, 0xff_00ff];
    for dead in 0..3 {
        let mut world = World::new();
        for (number, passing) in copies.into_iter().enumerate() {
            world.join(number);
            world.check(number, passing);
            world.settle(&[]);
        }
        assert_eq!(world.shares(), [8, 8, 8]);
        world.kill(dead);
        (0..3).for_each(|number| world.step(number));
        assert!(world.leaders.iter().all(Option::is_some), "{:?}", world.leaders);
        world.settle(&[]);
        assert_eq!((world.shares(), world.leads_all_eligible()), (vec![12, 12], true));
    }
}

#[test]
fn failing_check_moves_no_led_partition() {
    let mut world = World::balanced(2);
    let grants = world.grants;
    (0..2).for_each(|number| world.check(number, u32::MAX));
    world.settle(&[]);
    world.check(0, 0);
    world.run_past_stability_window();
    assert_eq!(world.grants, grants);
}

/// Regression: each pass moved partitions, and each failure moved them back.
#[test]
fn flapping_check_takes_only_vacant_partitions() {
    let relapsed_world = || {
        let mut world = World::balanced(1);
        world.check(0, u32::MAX);
        world.join(1);
        world.check(1, u32::MAX);
        for passing in [0, u32::MAX, 0, u32::MAX] {
            world.check(1, passing);
            world.settle(&[]);
            assert_eq!(world.shares(), [24, 0]);
        }
        world
    };
    let mut world = relapsed_world();
    (1..PROBATION_CHECKS).for_each(|_| world.check(1, u32::MAX));
    world.settle(&[]);
    assert_eq!(world.shares(), [12, 12]);

    let mut world = relapsed_world();
    world.kill(0);
    world.settle(&[]);
    world.check(1, u32::MAX);
    world.settle(&[]);
    assert_eq!(world.shares(), [24]);
}

#[test]
fn participant_without_a_seat_leads_what_no_seated_one_can() {
    let mut world = World::new();
    for (number, passing) in [0x00_ffff, u32::MAX].into_iter().enumerate() {
        world.join(number);
        world.check(number, passing);
    }
    let unseated = world.participants.get_mut(&1).expect("a participant");
    unseated.set_seated(false);
    unseated.set_unseated_capacity(Some(Capacity::default()));
    world.step(0);
    let seated = (id(0), world.participants[&0].seat_value(Capacity::default()));
    let unseated = world.participants.get_mut(&1).expect("a participant");
    for number in 0..PARTITIONS {
        unseated.observe_seat_value(number, (number == 0).then(|| seated.clone()));
        unseated.set_leader(number, world.leaders[index(number)].map(id));
    }
    assert_eq!(unseated.decide(world.now), []);
    assert_eq!(
        unseated.decide(world.now + STABILITY_WINDOW),
        Vec::from_iter((16..24).map(Action::Contend))
    );
}

#[test]
fn only_copy_keeps_trying() {
    let mut world = World::new();
    for (number, passing) in [0x00_0fff, 0xff_f000].into_iter().enumerate() {
        world.join(number);
        world.check(number, passing);
    }
    world.run_past_stability_window();
    world.inject_failures(&[0], &[]);
    world.run_past_stability_window();
    world.failing_participants.clear();
    world.settle(&[]);
    assert!(world.leads_all_eligible(), "{:?}", world.leaders);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Participants join, die, and change their results. Some have no check.
    #[test]
    fn eligible_partitions_are_led_and_then_nothing_moves(
        events in proptest::collection::vec((0usize..5, proptest::option::of(any::<u32>())), 1..10),
        order in proptest::collection::vec(0usize..5, 0..8),
    ) {
        let mut world = World::new();
        for (number, passing) in events {
            match passing {
                None => world.kill(number),
                Some(_) if !world.participants.contains_key(&number) => world.join(number),
                Some(_) => {}
            }
            passing.filter(|_| number > 0).inspect(|passing| world.check(number, *passing));
            world.settle(&order);
            prop_assert!(world.leads_all_eligible(), "{:?}", world.leaders);
            let grants = world.grants;
            world.settle(&order);
            prop_assert_eq!(world.grants, grants);
        }
    }

    /// An earlier release computes another plan, so partitions are led only after takeovers.
    #[test]
    fn mix_with_an_earlier_release_ends_up_leading_everything(
        checks in proptest::collection::vec(any::<u32>(), 1..3),
        earlier_count in 1usize..3,
    ) {
        let mut world = World::new();
        world.earlier_releases.extend(0..earlier_count);
        (0..earlier_count).for_each(|number| world.join(number));
        world.run_past_stability_window();
        for (number, passing) in (earlier_count..).zip(checks) {
            world.join(number);
            world.check(number, passing);
        }
        (0..8).for_each(|_| world.run_past_stability_window());
        prop_assert!(world.leads_all_eligible(), "{:?}", world.leaders);
    }
}

/// Returns the first of two participants to see that the backend of half the partitions is back.
fn first_to_see_a_backend_return() -> (PartitionBalancer, Moment) {
    let mut world = World::new();
    for number in 0..2 {
        world.join(number);
        world.participants.get_mut(&number).expect("it has joined").set_ready_for(|it| it < 12);
        world.settle(&[]);
    }
    assert_eq!(world.shares(), [6, 6]);
    let mut first = world.participants.remove(&0).expect("it has joined");
    first.decide(world.now);
    first.set_ready(true);
    (first, world.now)
}

fn hands_over(balancer: &mut PartitionBalancer, now: Moment) -> bool {
    balancer.decide(now).iter().any(|it| matches!(it, Action::HandOver(..)))
}

#[test]
fn first_to_see_a_backend_return_keeps_its_work_while_the_others_catch_up() {
    let (mut first, start) = first_to_see_a_backend_return();
    for (seconds, expected) in [(0, false), (5, false), (10, true)] {
        assert_eq!(hands_over(&mut first, start + Duration::from_secs(seconds)), expected);
    }
}

#[test]
fn held_handovers_wait_until_the_hold_ends_or_the_participant_leaves() {
    let ends: [fn(&mut PartitionBalancer); 2] =
        [|it| it.hold_handovers(false), PartitionBalancer::leave];
    for end in ends {
        let (mut first, start) = first_to_see_a_backend_return();
        let minute = |count: u64| start + Duration::from_secs(60 * count);
        first.hold_handovers(true);
        assert!(!(0..2).any(|count| hands_over(&mut first, minute(count))));
        end(&mut first);
        assert!((2..4).any(|count| hands_over(&mut first, minute(count))));
    }
}
