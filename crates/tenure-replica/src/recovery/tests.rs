//! Recovery tests: one node survives with a random prefix of a random history.

use core::time::Duration;
use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, NodeName, SessionId, Token, Value,
    ledger::{MemberChange, Members, Precedence, Role, SessionEnd},
    timing::Ttl,
};

use super::*;
use crate::{Config, Input, Now, Output, Replica};

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn survivor() -> Member {
    let name = NodeName::new("n3").expect("a name");
    let address = String::from("c:1");
    let role = Role::Voter;
    Member { name, address, role, directory: Some(3), zone: None, retiring: false }
}

fn initial_ledger() -> Ledger {
    let founders =
        ["n1", "n2", "n3"].map(|name| (NodeName::new(name).expect("a name"), name.into()));
    Ledger::new(Members::founding(founders))
}

fn election(number: u8) -> ElectionName {
    ElectionName::new(format!("e{}", number % 3)).expect("a name")
}

/// A command for the old cluster, from a small range so that commands interact.
fn command((kind, process, number): (u8, u64, u8), ledger: &Ledger) -> Command {
    let session =
        SessionId { process: Incarnation::from_random(process), number: u32::from(number % 3) };
    let name = election(number);
    let tenure = ledger.election(&election(number));
    let tenure = tenure.and_then(|election| election.tenure());
    match (kind, tenure) {
        (0..=3, _) => {
            let ttl = Ttl::new(Duration::from_secs(1 + process)).expect("in range");
            Command::OpenSession { session, ttl, supersedes: None }
        }
        (4 | 5, _) => Command::CloseSession { session, reason: SessionEnd::Closed },
        (6, Some(tenure)) => {
            let session = tenure.session;
            let token = tenure.token;
            Command::Resign { session, election: name, token }
        }
        (7, Some(_)) => {
            let ban = (process > 2).then_some(Duration::from_secs(1));
            Command::Evict { election: name, if_token: None, ban }
        }
        (8, _) => Command::Pause { election: name },
        (9, _) => Command::Resume { election: name },
        (10, _) => Command::Forget { election: name },
        _ => Command::Campaign {
            session,
            election: name,
            candidate: CandidateId::new(format!("c{process}")).expect("a name"),
            value: Value::default(),
            precedence: Precedence::default(),
        },
    }
}

/// The whole log, and the ledger after each entry.
fn history(choices: &[(u8, u64, u8)]) -> (Vec<Entry>, Vec<Ledger>) {
    let mut entries = Vec::new();
    let mut ledgers = vec![initial_ledger()];
    for (position, &choice) in choices.iter().enumerate() {
        let mut ledger = ledgers[position].clone();
        let index = position as u64 + 2;
        let term = 1 + position as u64 / 9;
        let wall = WallTime::from_micros(position as u64);
        let (kind, data) = if choice.0 == 11 {
            let change =
                MemberChange::Seen { id: node(1 + choice.1 % 3), directory: 1 + choice.1 % 3 };
            ledger.apply(None, wall, Command::Member(change.clone()));
            let proposal = MemberProposal { request: None, at: wall, change };
            (EntryKind::Membership, codec::encode(&proposal))
        } else {
            let command = command(choice, &ledger);
            ledger.apply(None, wall, command.clone());
            (EntryKind::Command, codec::encode(&Proposal { request: None, at: wall, command }))
        };
        entries.push(Entry { index, term, kind, data });
        ledgers.push(ledger);
    }
    (entries, ledgers)
}

fn tokens(ledger: &Ledger) -> Vec<Token> {
    let tokens_of = |election: &tenure_core::ledger::Election| {
        let past: Vec<_> = election.history().map(|past| past.token).collect();
        past.into_iter().chain(election.tenure().map(|tenure| tenure.token)).collect::<Vec<_>>()
    };
    ledger.elections("").flat_map(|(_, election)| tokens_of(election)).collect()
}

/// Starts a replica from this batch and runs it until it is idle.
fn run(disk: Persist) -> Replica {
    let hard_state = disk.hard_state.expect("the batch has a hard state");
    let snapshot = disk.snapshot;
    let restored = Restored { hard_state, snapshot, entries: disk.entries };
    let now = Now { moment: Moment::from_nanos(1_000_000_000), wall: WallTime::default() };
    let config = Config::new(node(3), 3);
    let mut replica = Replica::start(config, restored, None, 1, now).expect("valid stored state");
    while let Some(output) = replica.poll() {
        if let Output::Persist(batch) = output {
            replica.handle(Input::Persisted(batch.number), now);
        }
    }
    replica
}

proptest! {
    /// Holds regardless of how far ahead the lost nodes were, and of the clock.
    #[test]
    fn recovered_node_leads_and_never_reuses_a_token(
        choices in prop::collection::vec((0u8..20, 0u64..5, 0u8..9), 1..120),
        cuts in (0usize..120, 0usize..120),
        clock in 0u64..2_000_000_000,
    ) {
        let (entries, ledgers) = history(&choices);
        let surviving_len = cuts.0.min(entries.len());
        let snapshot_len = cuts.1.min(surviving_len);
        let snapshot = Snapshot {
            index: snapshot_len as u64 + 1,
            term: if snapshot_len == 0 { 1 } else { entries[snapshot_len - 1].term },
            membership: Membership { voters: vec![node(1), node(2), node(3)], learners: Vec::new() },
            data: codec::encode(&ledgers[snapshot_len]).into(),
        };
        // The log starts before the snapshot, as it does on disk.
        let stored_entries = entries[snapshot_len.saturating_sub(3)..surviving_len].to_vec();
        let hard_state = HardState { term: 20, vote: Some(node(1)), commit: snapshot.index };
        let restored = Restored { hard_state, snapshot: Some(snapshot), entries: stored_entries };
        let state = RecoveredState::read(restored).expect("the state decodes");
        prop_assert_eq!(state.ledger(), &ledgers[surviving_len]);
        let copy = RecoveredState::from_snapshot(state.snapshot()).expect("a backup can be read");
        prop_assert_eq!(copy.ledger(), state.ledger());

        let at = WallTime::from_micros(clock);
        let min_revision = state.safe_revision(at);
        let replica = run(state.force_new_cluster(node(3), survivor(), min_revision, at));
        prop_assert_eq!(replica.status(Moment::from_nanos(2_000_000_000)).leader, Some(node(3)));
        let mut ledger = replica.ledger().clone();
        prop_assert_eq!(ledger.members().iter().map(|(id, _)| id).collect::<Vec<_>>(), [node(3)]);
        prop_assert_eq!(ledger.sessions().count(), 0);
        for (name, election) in ledgers[surviving_len].elections("") {
            let recovered = ledger.election(name).expect("no election is forgotten");
            prop_assert_eq!(recovered.is_paused(), election.is_paused());
            prop_assert!(recovered.tenure().is_none() && recovered.candidates() == 0);
            prop_assert!(recovered.revision() > ledgers[choices.len()].revision());
        }
        let old_tokens = tokens(&ledgers[surviving_len]);
        prop_assert!(old_tokens.iter().all(|token| tokens(&ledger).contains(token)));

        let highest_token = ledgers.iter().flat_map(tokens).max().unwrap_or_default();
        let open = (0, 9, 0);
        for choice in [open, (9, 9, 0), (9, 9, 1), (9, 9, 2), (19, 9, 0), (19, 9, 3), (19, 9, 6)] {
            ledger.apply(None, at, command(choice, &ledger));
        }
        let new_tokens = tokens(&ledger).into_iter().filter(|token| !old_tokens.contains(token));
        let new_tokens: Vec<_> = new_tokens.collect();
        prop_assert!(new_tokens.len() == 1 && new_tokens[0] > highest_token, "{new_tokens:?} after {highest_token}");
    }
}

#[test]
fn revision_bump_grows_with_downtime_and_is_capped() {
    let snapshot = |at| {
        let mut ledger = initial_ledger();
        ledger.apply(None, at, Command::Pause { election: election(0) });
        let membership = Membership { voters: vec![node(3)], learners: Vec::new() };
        Snapshot { index: 1, term: 1, membership, data: codec::encode(&ledger).into() }
    };
    let state = RecoveredState::from_snapshot(snapshot(WallTime::from_micros(5)))
        .expect("the snapshot decodes");
    let safe_revision_after_days =
        |days: u64| state.safe_revision(WallTime::from_micros(days * 86_400_000_000)).get();
    assert_eq!(safe_revision_after_days(0), MIN_REVISION_BUMP);
    // Regression: for twelve days, each restore of a backup gave the same tokens again.
    assert!(
        safe_revision_after_days(2) - safe_revision_after_days(1)
            >= 86_399 * MAX_CHANGES_PER_SECOND
    );
    assert!(safe_revision_after_days(365) >= 365 * 86_400 * MAX_CHANGES_PER_SECOND);
    assert!(safe_revision_after_days(200_000) < (1 << 53) / 10);
    let empty_result = RecoveredState::read(Restored::default());
    assert_eq!(empty_result, Err(RecoveryError::Nothing));
}

/// Regression: the new cluster's index or term overflowed.
#[test]
fn backup_with_index_or_term_out_of_range_is_rejected() {
    let data = codec::encode(&initial_ledger()).into();
    let valid = Snapshot { index: 1, term: 1, membership: Membership::default(), data };
    assert!(RecoveredState::from_snapshot(valid.clone()).is_ok());
    assert!(RecoveredState::from_snapshot(Snapshot { index: u64::MAX, ..valid.clone() }).is_err());
    assert!(RecoveredState::from_snapshot(Snapshot { term: u64::MAX, ..valid }).is_err());
}
