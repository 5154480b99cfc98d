//! What a node stores inside its files: ledger snapshots and log entries. Also backup files.

use std::fs;

use serde_json::json;
use tenure_core::{
    ClusterId, RequestId,
    ledger::{Command, Ledger, MemberChange},
};
use tenure_fuzz::Fuzzer;
use tenure_quorum::storage::Backup;
use tenure_replica::{Proposal, RecoveredState, decode, encode};

use crate::{
    assert_round_trip,
    corpus::{self, PROCESS, WALL_TIME, node_id},
    node::{self, LEADER, LEARNER},
};

/// The initial ledger, and those after every fourth command.
fn ledgers() -> Vec<Ledger> {
    let mut ledger = node::initial_state().ledger().clone();
    let mut ledgers = vec![ledger.clone()];
    for commands in corpus::commands(&ledger).chunks(4) {
        for command in commands {
            ledger.apply(None, WALL_TIME, command.clone());
        }
        ledgers.push(ledger.clone());
    }
    ledgers
}

#[test]
fn fuzz_ledger() {
    let ledgers = ledgers();
    let commands = corpus::commands(&ledgers[0]);
    Fuzzer::new(ledgers.iter().map(encode)).quick_inputs(1000).run(|input| {
        let Ok(mut ledger) = decode::<Ledger>(input) else { return false };
        assert_round_trip(&ledger);
        // Start anywhere in the list, so that each command is sometimes the first.
        let first = crc32fast::hash(input) as usize % commands.len();
        for command in commands.iter().cycle().skip(first).take(commands.len()) {
            ledger.apply(None, WALL_TIME, command.clone());
        }
        true
    });
}

#[test]
fn fuzz_log_entry() {
    let ledgers = ledgers();
    let commands = corpus::commands(&ledgers[0]);
    let id = node_id(LEARNER);
    let member_changes = [
        MemberChange::Promote { id, instead_of: Some(node_id(LEADER)) },
        MemberChange::Demote { id },
        MemberChange::Seen { id, directory: 7 },
        MemberChange::Remove { id },
        ledgers[0].members().raise_to(5),
    ];
    let request = Some(RequestId { process: PROCESS, number: 1000 });
    let corpus = (commands.iter().cloned().chain(corpus::setup_commands()))
        .chain(member_changes.map(Command::Member))
        .map(|command| encode(&Proposal { request, at: WALL_TIME, command }));
    Fuzzer::new(corpus).run(|input| {
        let Ok(proposal) = decode::<Proposal>(input) else { return false };
        assert_round_trip(&proposal);
        let hash = crc32fast::hash(input) as usize;
        let mut ledger = ledgers[hash % ledgers.len()].clone();
        ledger.apply(proposal.request, proposal.at, proposal.command);
        assert_round_trip(&ledger);
        for command in commands.iter().skip(hash % commands.len()) {
            ledger.apply(None, WALL_TIME, command.clone());
        }
        true
    });
}

#[test]
fn fuzz_backup_file() {
    let state = node::initial_state();
    let founder = state.ledger().members().get(node_id(LEADER)).unwrap();
    let backup = Backup {
        cluster: ClusterId::new(7),
        node: founder.name.clone(),
        at: WALL_TIME,
        state: state.snapshot(),
        replaces: vec![ClusterId::new(6)],
    };
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    let path = dir.path().join("backup");
    backup.write(&path).unwrap();
    let file = fs::read(&path).unwrap();
    let (header, body) = file.split_at(8);
    let fuzzer = Fuzzer::new([body])
        .envelope(|body| [&header[..4], &crc32fast::hash(body).to_le_bytes(), body].concat());
    fuzzer.quick_inputs(500).run(|input| {
        fs::write(&path, input).unwrap();
        let Ok(backup) = Backup::read(&path) else { return false };
        assert_round_trip(&backup);
        let Ok(state) = RecoveredState::from_snapshot(backup.state) else { return false };
        let revision = state.safe_revision(backup.at);
        let _ = state.force_new_cluster(node_id(LEADER), founder.clone(), revision, backup.at);
        true
    });
}

/// Regression: counting on from these numbers overflowed. For the revision, tokens would have fallen.
#[test]
fn snapshot_with_a_counter_out_of_range_is_rejected() {
    let ledger = serde_json::to_value(node::initial_state().ledger()).unwrap();
    assert!(serde_json::from_value::<Ledger>(ledger.clone()).is_ok());
    for pointer in [
        "/revision",
        "/members/highest",
        "/records/by_key/0/1/version",
        "/records/changes/forgotten",
        "/records/changes/forgotten_until",
        "/records/changes/bytes",
        "/records/changes/list/0/revision",
    ] {
        let mut damaged = ledger.clone();
        *damaged.pointer_mut(pointer).unwrap() = u64::MAX.into();
        assert!(serde_json::from_value::<Ledger>(damaged).is_err(), "{pointer}");
    }
}

/// Regression: a count that was too low overflowed, and an entry without a job looped forever.
#[test]
fn wrong_run_index_does_not_stop_the_ledger() {
    let ledger = ledgers().swap_remove(2);
    let commands = corpus::commands(&ledger);
    for runs in
        [json!({"count": 0, "oldest": []}), json!({"count": u64::MAX, "oldest": [[1, "x"]]})]
    {
        let mut damaged = serde_json::to_value(&ledger).unwrap();
        *damaged.pointer_mut("/runs").unwrap() = runs;
        let mut damaged: Ledger = serde_json::from_value(damaged).unwrap();
        for command in &commands {
            damaged.apply(None, WALL_TIME, command.clone());
        }
        assert!(damaged.revision() > ledger.revision());
    }
}
