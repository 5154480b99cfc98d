//! Crashes at every step of a fixed history, and at random steps of random histories. Acknowledged
//! batches must survive, and the batch in progress must be atomic.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tenure_replica::{HardState, Persist, Restored};

use super::{
    entries, entry,
    fake_disk::{Failure, FakeDisk, SplitMix64},
    identity,
    model::Model,
    name, node_dir, snapshot, vote,
};
use crate::storage::{
    FoundingPeers, Storage, StorageError,
    data_dir::{FIRST_FORMAT, create_log_and_identity, read_identity, write_identity},
    disk::Disk,
    node_dir::{NodeDir, VOTERS_FILE, write_json},
    peers::{PEERS_FILE, init_founder},
    relay::begin_log,
};

/// Small, so that a short history fills several files.
const SEGMENT_BYTES: u64 = 4096;

fn dir_on(disk: &FakeDisk) -> NodeDir {
    node_dir(disk.clone(), "/fake")
}

fn open(disk: &FakeDisk) -> Result<(Storage, Restored), StorageError> {
    Storage::open_in(dir_on(disk), SEGMENT_BYTES)
}

fn new_disk() -> FakeDisk {
    let disk = FakeDisk::default();
    create_log_and_identity(&dir_on(&disk), SEGMENT_BYTES).unwrap();
    disk
}

/// Every kind of write, over several segments: votes, small and oversized entries, overwrites,
/// commit-only updates, local and received snapshots, and several writes in one batch.
fn history() -> Vec<Vec<Persist>> {
    let mut history = vec![vec![vote(1, 1, 0)]];
    for index in 1..=12 {
        history.push(vec![entries([entry(index, 1, 300)]), vote(1, 1, index - 1)]);
    }
    history.push(vec![Persist { must_sync: false, ..vote(1, 1, 12) }]);
    let local = Persist { snapshot: Some(snapshot(10, 1, 900)), ..entries([]) };
    history.push(vec![Persist { compact_to: Some(8), ..local }]);
    history.push(vec![entries([entry(13, 1, 200), entry(14, 1, 6000)])]);
    history.push(vec![vote(2, 2, 12), entries([entry(13, 2, 100)])]);
    history.push((14..=16).map(|index| entries([entry(index, 2, 700)])).collect());
    let received = Persist { snapshot: Some(snapshot(30, 3, 100)), ..vote(3, 3, 30) };
    history.push(vec![received, entries([entry(31, 3, 50)])]);
    for index in 32..=40 {
        history.push(vec![entries([entry(index, 3, 400)])]);
    }
    let local = Persist { snapshot: Some(snapshot(39, 3, 10)), ..entries([]) };
    history.push(vec![Persist { compact_to: Some(35), ..local }]);
    // A received snapshot that conflicts with the log.
    let conflict = Persist { snapshot: Some(snapshot(40, 4, 10)), ..vote(4, 3, 40) };
    history.push(vec![entries([entry(41, 3, 100)])]);
    history.push(vec![conflict]);
    history.push(vec![entries([entry(41, 4, 100)])]);
    history.push(vec![vote(5, 1, 40)]);
    history
}

/// Persists until the first failure. `model` ends up as the acknowledged state. Returns the other
/// allowed state, which includes the failed batch.
fn run(storage: &mut Storage, model: &mut Model, history: &[Vec<Persist>]) -> Model {
    for batch in history {
        let mut next_model = model.clone();
        next_model.persist(batch);
        if let Err(error) = storage.persist(batch) {
            assert!(!matches!(error, StorageError::Impossible { .. }), "{error}");
            assert!(matches!(storage.persist(batch), Err(StorageError::Stopped)));
            return next_model;
        }
        *model = next_model;
    }
    model.clone()
}

fn check(disk: &FakeDisk, model: &Model, next_model: &Model, context: &str) {
    let (_, restored) = open(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
    assert!(
        restored == model.restored || restored == next_model.restored,
        "{context}:\n{restored:#?}\nis neither\n{:#?}\nnor\n{:#?}",
        model.restored,
        next_model.restored
    );
    let unfinished = disk.list().unwrap().into_iter().find(|name| name.ends_with(".tmp"));
    assert_eq!(unfinished, None, "{context}");
}

#[test]
fn acknowledged_batches_survive_a_failure_at_every_step() {
    let steps = {
        let disk = new_disk();
        let start = disk.steps();
        let (mut storage, _) = open(&disk).unwrap();
        run(&mut storage, &mut Model::default(), &history());
        disk.steps() - start
    };
    assert!(steps > 100, "{steps}");
    for failure in [Failure::PowerCut, Failure::FailedFsync, Failure::DiskFull] {
        for step in 1..=steps {
            let disk = new_disk();
            let mut model = Model::default();
            disk.fail_after(step, failure);
            let Ok((mut storage, _)) = open(&disk) else {
                check(&disk.after_kill(), &model, &model, "during the first start");
                continue;
            };
            let next_model = run(&mut storage, &mut model, &history());
            for seed in 0..8 {
                let context = format!("{failure:?} at step {step}, seed {seed}");
                let disk = disk.after_power_cut(&mut SplitMix64(seed));
                check(&disk, &model, &next_model, &context);
            }
            // A restarted process reads from the page cache. What it restores must be durable even
            // if the kernel considers the pages clean, so cut the power right afterwards.
            let disk = disk.after_kill();
            let context = format!("{failure:?} at step {step}, killed");
            let (_, restored) = open(&disk).unwrap_or_else(|error| panic!("{context}: {error}"));
            assert!([&model.restored, &next_model.restored].contains(&&restored), "{context}");
            let image = disk.after_power_cut(&mut SplitMix64(step));
            assert_eq!(open(&image).unwrap().1, restored, "{context}, then power cut");
        }
    }
}

#[test]
fn crash_during_repair_is_recoverable() {
    for torn_at in 1..400 {
        let disk = new_disk();
        let (mut storage, _) = open(&disk).unwrap();
        let mut model = Model::default();
        disk.fail_after(torn_at, Failure::PowerCut);
        let next_model = run(&mut storage, &mut model, &history());
        if next_model == model {
            return;
        }
        let torn = disk.after_power_cut(&mut SplitMix64(torn_at));
        let restored = open(&torn.after_kill()).unwrap().1;
        for step in 1.. {
            let disk = torn.after_kill();
            disk.fail_after(step, Failure::PowerCut);
            let succeeded = open(&disk).is_ok();
            let image = disk.after_power_cut(&mut SplitMix64(step));
            let context = format!("torn at {torn_at}, repair cut at {step}");
            let (_, reopened) = open(&image).unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(reopened, restored, "{context}");
            if succeeded {
                break;
            }
        }
    }
    panic!("the history never ended");
}

#[test]
fn directory_creation_completes_or_can_be_retried() {
    for step in 1.. {
        let disk = FakeDisk::default();
        disk.fail_after(step, Failure::PowerCut);
        let succeeded = create_log_and_identity(&dir_on(&disk), SEGMENT_BYTES).is_ok();
        for seed in 0..20 {
            let image = disk.after_power_cut(&mut SplitMix64(seed));
            match read_identity(&image, "/fake".as_ref()).unwrap() {
                Some(found) => assert_eq!(found, identity()),
                None => create_log_and_identity(&dir_on(&image), SEGMENT_BYTES).unwrap(),
            }
            assert_eq!(open(&image).unwrap().1, Restored::default(), "step {step}, seed {seed}");
        }
        if succeeded {
            return;
        }
    }
}

#[test]
#[ignore = "slow"]
fn founder_with_an_identity_always_has_its_peer_list() {
    let peers = BTreeMap::from([(name("n1"), String::from("a:1"))]);
    let peers = FoundingPeers { peers, cluster: None };
    for step in 1.. {
        let disk = FakeDisk::default();
        disk.fail_after(step, Failure::PowerCut);
        let succeeded = init_founder(&dir_on(&disk), &peers).is_ok();
        for seed in 0..20 {
            let image = disk.after_power_cut(&mut SplitMix64(seed));
            if read_identity(&image, "/fake".as_ref()).unwrap().is_none() {
                init_founder(&dir_on(&image), &peers).unwrap();
            }
            let stored_peers =
                serde_json::from_slice::<FoundingPeers>(&image.read(PEERS_FILE).unwrap()).unwrap();
            assert_eq!(stored_peers, peers, "step {step}, seed {seed}");
        }
        if succeeded {
            return;
        }
    }
}

#[test]
fn relay_promotion_completes_or_can_be_retried() {
    for step in 1.. {
        let disk = FakeDisk::default();
        write_json(&dir_on(&disk), VOTERS_FILE, &["127.0.0.1:1"]).unwrap();
        write_identity(&dir_on(&disk), FIRST_FORMAT).unwrap();
        disk.fail_after(step, Failure::PowerCut);
        let succeeded = begin_log(&dir_on(&disk)).is_ok();
        for seed in 0..8 {
            let image = disk.after_power_cut(&mut SplitMix64(seed));
            // The node starts as a relay and is promoted again.
            if image.list().unwrap().iter().any(|name| name == VOTERS_FILE) {
                begin_log(&dir_on(&image)).unwrap();
            }
            let context = format!("step {step}, seed {seed}");
            let (_, restored) = open(&image).unwrap_or_else(|error| panic!("{context}: {error}"));
            assert_eq!(restored, Restored::default(), "{context}");
        }
        if succeeded {
            return;
        }
    }
}

/// One write of a random history. Its numbers are relative to the current state.
#[derive(Clone, Debug)]
enum Step {
    Append {
        distance_back: u64,
        count: u64,
        bytes: usize,
    },
    Vote {
        candidate: u64,
    },
    CommitOnly,
    Compact {
        distance_back: u64,
        retained_entries: u64,
        bytes: usize,
    },
    Receive {
        distance_ahead: u64,
    },
    /// A snapshot whose last entry conflicts with the log.
    Conflict {
        distance_back: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u64..4, 1u64..5, prop_oneof![4 => 0usize..300, 1 => 0usize..6000])
            .prop_map(|(distance_back, count, bytes)| Step::Append { distance_back, count, bytes }),
        2 => (0u64..4).prop_map(|candidate| Step::Vote { candidate }),
        2 => Just(Step::CommitOnly),
        1 => (0u64..4, 0u64..4, 0usize..3000)
            .prop_map(|(distance_back, retained_entries, bytes)| Step::Compact { distance_back, retained_entries, bytes }),
        1 => (1u64..9).prop_map(|distance_ahead| Step::Receive { distance_ahead }),
        1 => (0u64..4).prop_map(|distance_back| Step::Conflict { distance_back }),
    ]
}

/// The write that a correct replica would persist for this step.
fn persist_for_step(step: &Step, model: &Model) -> Persist {
    let current = model.hard_state;
    let last = model.last();
    match *step {
        Step::Append { distance_back, count, bytes } => {
            // Nothing that a snapshot contains is ever overwritten.
            let first = (last + 1).saturating_sub(distance_back).max(model.snapshot_index() + 1);
            let mut term = current.term;
            if first <= last {
                term += 1;
            }
            let hard_state = (term != current.term).then_some(HardState { term, ..current });
            let write = entries((first..first + count).map(|index| entry(index, term, bytes)));
            Persist { hard_state, ..write }
        }
        Step::Vote { candidate } => vote(current.term + 1, candidate, current.commit),
        Step::CommitOnly => {
            let hard_state = Some(HardState { commit: current.commit + 1, ..current });
            Persist { hard_state, ..Persist::default() }
        }
        Step::Compact { distance_back, retained_entries, bytes } => {
            let index = last.saturating_sub(distance_back);
            let entry = model.restored.entries.iter().find(|entry| entry.index == index);
            let Some(entry) = entry.filter(|entry| entry.index > model.snapshot_index()) else {
                return vote(current.term + 1, 1, current.commit);
            };
            let snapshot = Some(snapshot(index, entry.term, bytes));
            Persist {
                snapshot,
                compact_to: Some(index.saturating_sub(retained_entries)),
                ..entries([])
            }
        }
        Step::Receive { distance_ahead } => receive(last + distance_ahead, current.term + 1),
        Step::Conflict { distance_back } => receive(
            last.saturating_sub(distance_back).max(model.snapshot_index() + 1),
            current.term + 1,
        ),
    }
}

fn receive(index: u64, term: u64) -> Persist {
    Persist { snapshot: Some(snapshot(index, term, 200)), ..vote(term, 0, index) }
}

/// One run of the process: some batches, then a crash.
#[derive(Clone, Debug)]
struct ProcessRun {
    batches: Vec<Vec<Step>>,
    /// The step that fails, if the run gets that far.
    failing_step: u64,
    seed: u64,
    /// Only the process dies, not the machine.
    is_kill_only: bool,
}

fn process_run() -> impl Strategy<Value = ProcessRun> {
    let batches = prop::collection::vec(prop::collection::vec(step(), 1..4), 1..25);
    (batches, 1u64..120, any::<u64>(), any::<bool>()).prop_map(
        |(batches, failing_step, seed, is_kill_only)| ProcessRun {
            batches,
            failing_step,
            seed,
            is_kill_only,
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..Default::default() })]

    #[test]
    #[ignore = "slow"]
    fn acknowledged_work_survives_any_history_of_crashes(
        runs in prop::collection::vec(process_run(), 1..6)
    ) {
        let mut disk = new_disk();
        let mut model = Model::default();
        let mut next_model = model.clone();
        for process_run in runs {
            let (mut storage, restored) = open(&disk).unwrap();
            prop_assert!(
                restored == model.restored || restored == next_model.restored,
                "{restored:#?}\nis neither\n{:#?}\nnor\n{:#?}", model.restored, next_model.restored
            );
            model = Model { hard_state: restored.hard_state, restored };
            disk.fail_after(process_run.failing_step, Failure::PowerCut);
            next_model = model.clone();
            for steps in &process_run.batches {
                let mut batch = Vec::new();
                for step in steps {
                    let mut current_model = model.clone();
                    current_model.persist(&batch);
                    batch.push(persist_for_step(step, &current_model));
                }
                next_model = model.clone();
                next_model.persist(&batch);
                if let Err(error) = storage.persist(&batch) {
                    prop_assert!(!matches!(error, StorageError::Impossible { .. }), "{error}");
                    break;
                }
                model = next_model.clone();
            }
            disk = if process_run.is_kill_only {
disk.after_kill()
} else {
disk.after_power_cut(&mut SplitMix64(process_run.seed))
};
        }
        let (_, restored) = open(&disk).unwrap();
        prop_assert!(restored == model.restored || restored == next_model.restored);
    }
}
