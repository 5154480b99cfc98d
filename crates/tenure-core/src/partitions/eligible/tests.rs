//! Tests of the sets' encoding, and of the plan against an exhaustive search.

extern crate std;

use proptest::{collection::vec as vec_of, option, prelude::*};

use super::*;

fn id(number: usize) -> CandidateId {
    CandidateId::new(format!("m{number:03}")).expect("a name")
}

fn set_of(partitions: impl IntoIterator<Item = u32>) -> EligibleSet {
    let mut set = EligibleSet::default();
    partitions.into_iter().for_each(|partition| set.set(partition, true));
    set
}

fn plan_for(members: &[(Capacity, EligibleSet)], leaders: &[Option<usize>]) -> Vec<Option<usize>> {
    let ids: Vec<_> = (0..members.len()).map(id).collect();
    let participants = ids.iter().cloned().zip(members.iter().map(|member| member.0)).collect();
    let sets = ids.iter().zip(members.iter().map(|member| &member.1)).collect();
    let leaders: Vec<_> = leaders.iter().map(|leader| leader.map(id)).collect();
    let planned = plan(&participants, &sets, &leaders);
    planned.iter().map(|owner| ids.binary_search(owner.as_ref()?).ok()).collect()
}

#[test]
fn set_round_trips_through_a_value_that_earlier_releases_read() {
    let capacity = Capacity { weight: 2, max: None };
    let value = set_of(0..9).to_value(capacity);
    assert_eq!(value.as_str(), "weight=2 max=9 eligible=ff01");
    assert_eq!(Capacity::from_value(&value), Capacity { weight: 2, max: Some(9) });
    for set in [set_of([]), set_of([7, 8]), set_of(0..MAX_PARTITIONS)] {
        assert_eq!(EligibleSet::from_value(&set.to_value(capacity)), Some(set));
    }
    for text in ["weight=1", "eligible=zz", "eligible=aé"] {
        assert_eq!(EligibleSet::from_value(&Value::new(text).expect("a value")), None);
    }
    let mut emptied = set_of([100]);
    emptied.set(100, false);
    assert_eq!(emptied, EligibleSet::default());
}

#[test]
fn led_partition_moves_to_make_room_for_a_vacant_one() {
    let one = Capacity { weight: 1, max: Some(1) };
    let members = [(one, set_of([0, 1])), (one, set_of([0]))];
    assert_eq!(plan_for(&members, &[Some(0), None]), [Some(1), Some(0)]);
}

#[test]
fn leader_keeps_a_partition_for_which_its_check_fails() {
    let members = [set_of([]), set_of([0, 1])].map(|set| (Capacity::default(), set));
    assert_eq!(plan_for(&members, &[Some(0), Some(1)]), [Some(0), Some(1)]);
}

#[test]
fn largest_family_is_spread_evenly() {
    let copies = |number| set_of((0..MAX_PARTITIONS).filter(|it| (it + number) % MAX_SEATS < 3));
    let members: Vec<_> = (0..MAX_SEATS).map(|it| (Capacity::default(), copies(it))).collect();
    let planned = plan_for(&members, &vec![None; MAX_PARTITIONS as usize]);
    let share = |number| planned.iter().filter(|owner| **owner == Some(number)).count();
    assert!((0..members.len()).all(|number| share(number) == 32));
}

/// The size of the exhaustive search.
const MEMBERS: usize = 3;
const PARTITIONS: u32 = 5;
const MAX_WEIGHT: u16 = 3;
/// Every weight divides this, so scores are whole numbers.
const WEIGHTS_MULTIPLE: usize = 6;

/// Every way to give each partition to a member, or to nobody.
fn all_plans() -> Vec<Vec<Option<usize>>> {
    let owners = || (0..MEMBERS).map(Some).chain([None]);
    let mut plans = vec![Vec::new()];
    for _ in 0..PARTITIONS {
        let longer =
            plans.iter().flat_map(|plan| owners().map(move |owner| [&plan[..], &[owner]].concat()));
        plans = longer.collect();
    }
    plans
}

/// Lower is better: unassigned partitions, then the weighted squares of the shares. `None` beyond a maximum.
fn score(members: &[(Capacity, EligibleSet)], planned: &[Option<usize>]) -> Option<(usize, usize)> {
    let count = |owner| planned.iter().filter(|it| **it == owner).count();
    let squares = members.iter().enumerate().map(|(number, (capacity, _))| {
        let share = count(Some(number));
        let fits = capacity.max.is_none_or(|max| share <= max as usize);
        fits.then_some(share * share * WEIGHTS_MULTIPLE / usize::from(capacity.weight))
    });
    Some((count(None), squares.sum::<Option<usize>>()?))
}

proptest! {
    #[test]
    fn plan_is_optimal_and_stable(
        // Each has a weight, perhaps a maximum, and the partitions for which it is eligible.
        members in vec_of((1..=MAX_WEIGHT, option::of(0u32..4), vec_of(0..PARTITIONS, 0..6)), MEMBERS),
        // The leader with the number `MEMBERS` has no seat.
        leaders in vec_of(option::of(0..=MEMBERS), PARTITIONS as usize),
    ) {
        let members: Vec<_> = members.into_iter()
            .map(|(weight, max, set)| (Capacity { weight, max }, set_of(set))).collect();
        let is_allowed = |planned: &[Option<usize>]| {
            (0..).zip(planned).zip(&leaders).all(|((partition, owner), leader)| {
                owner.is_none_or(|owner| *leader == Some(owner) || members[owner].1.contains(partition))
            })
        };
        let planned = plan_for(&members, &leaders);
        prop_assert!(is_allowed(&planned));
        let best = all_plans().iter().filter(|it| is_allowed(it)).filter_map(|it| score(&members, it)).min();
        prop_assert_eq!(score(&members, &planned), best);
        prop_assert_eq!(&plan_for(&members, &planned), &planned);
    }
}
