//! Clusters with random pasts, of which one node is left that knows a random part of them.

use core::time::Duration;
use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, NodeName, SessionId, Token, Value,
    ledger::{MemberChange, Members, Role, SessionEnd, Standing},
    timing::Ttl,
};

use super::*;
use crate::{Config, Input, Now, Output, Replica};

fn node(number: u64) -> NodeId {
    NodeId::new(number).expect("not zero")
}

fn survivor() -> Member {
    let name = NodeName::new("n3").expect("a name");
    let (address, role) = (String::from("c:1"), Role::Voter);
    Member { name, address, role, directory: Some(3), zone: None, retiring: false }
}

fn founded() -> Ledger {
    let founders =
        ["n1", "n2", "n3"].map(|name| (NodeName::new(name).expect("a name"), name.into()));
    Ledger::new(Members::founding(founders))
}

fn election(number: u8) -> ElectionName {
    ElectionName::new(format!("e{}", number % 3)).expect("a name")
}

/// What was asked of the old cluster: small choices, so that they meet.
fn command((kind, who, number): (u8, u64, u8), ledger: &Ledger) -> Command {
    let session =
        SessionId { process: Incarnation::from_random(who), number: u32::from(number % 3) };
    let (name, tenure) = (election(number), ledger.election(&election(number)));
    let tenure = tenure.and_then(|election| election.tenure());
    match (kind, tenure) {
        (0..=3, _) => {
            let ttl = Ttl::new(Duration::from_secs(1 + who)).expect("in range");
            Command::OpenSession { session, ttl, supersedes: None }
        }
        (4 | 5, _) => Command::CloseSession { session, reason: SessionEnd::Closed },
        (6, Some(tenure)) => {
            let (session, token) = (tenure.session, tenure.token);
            Command::Resign { session, election: name, token }
        }
        (7, Some(_)) => {
            let ban = (who > 2).then_some(Duration::from_secs(1));
            Command::Evict { election: name, if_token: None, ban }
        }
        (8, _) => Command::Pause { election: name },
        (9, _) => Command::Resume { election: name },
        (10, _) => Command::Forget { election: name },
        _ => Command::Campaign {
            session,
            election: name,
            candidate: CandidateId::new(format!("c{who}")).expect("a name"),
            value: Value::default(),
            standing: Standing::default(),
        },
    }
}

/// The whole log, and the ledger after each entry.
fn past(choices: &[(u8, u64, u8)]) -> (Vec<Entry>, Vec<Ledger>) {
    let (mut entries, mut ledgers) = (Vec::new(), vec![founded()]);
    for (at, &choice) in choices.iter().enumerate() {
        let mut ledger = ledgers[at].clone();
        let (index, term, wall) =
            (at as u64 + 2, 1 + at as u64 / 9, WallTime::from_micros(at as u64));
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
    let of = |election: &tenure_core::ledger::Election| {
        let past: Vec<_> = election.history().map(|past| past.token).collect();
        past.into_iter().chain(election.tenure().map(|tenure| tenure.token)).collect::<Vec<_>>()
    };
    ledger.elections("").flat_map(|(_, election)| of(election)).collect()
}

/// Starts a replica on such a disk and lets it apply what it then decides.
fn run(disk: Persist) -> Replica {
    let (hard_state, snapshot) = (disk.hard_state.expect("it has a term"), disk.snapshot);
    let restored = Restored { hard_state, snapshot, entries: disk.entries };
    let now = Now { moment: Moment::from_nanos(1_000_000_000), wall: WallTime::default() };
    let config = Config::new(node(3), 3);
    let mut replica = Replica::start(config, restored, None, 1, now).expect("a whole disk");
    while let Some(output) = replica.poll() {
        if let Output::Persist(unit) = output {
            replica.handle(Input::Persisted(unit.number), now);
        }
    }
    replica
}

proptest! {
    /// However much the lost nodes had done beyond what is left, and whatever the clock says.
    #[test]
    fn a_lone_node_leads_again_and_every_token_is_new(
        choices in prop::collection::vec((0u8..20, 0u64..5, 0u8..9), 1..120),
        cuts in (0usize..120, 0usize..120),
        clock in 0u64..2_000_000_000,
    ) {
        let (entries, ledgers) = past(&choices);
        let known = cuts.0.min(entries.len());
        let cut = cuts.1.min(known);
        let snapshot = Snapshot {
            index: cut as u64 + 1,
            term: if cut == 0 { 1 } else { entries[cut - 1].term },
            membership: Membership { voters: vec![node(1), node(2), node(3)], learners: Vec::new() },
            data: codec::encode(&ledgers[cut]).into(),
        };
        // The node's log reaches back behind the snapshot, as it does on a disk.
        let kept = entries[cut.saturating_sub(3)..known].to_vec();
        let hard_state = HardState { term: 20, vote: Some(node(1)), commit: snapshot.index };
        let restored = Restored { hard_state, snapshot: Some(snapshot), entries: kept };
        let remains = Remains::read(restored).expect("it can be read");
        prop_assert_eq!(remains.ledger(), &ledgers[known]);
        let copy = Remains::of_snapshot(remains.snapshot()).expect("a backup can be read");
        prop_assert_eq!(copy.ledger(), remains.ledger());

        let at = WallTime::from_micros(clock);
        let above = remains.beyond_all(at);
        let replica = run(remains.begin_anew(node(3), survivor(), above, at));
        prop_assert_eq!(replica.status(Moment::from_nanos(2_000_000_000)).leader, Some(node(3)));
        let mut ledger = replica.ledger().clone();
        prop_assert_eq!(ledger.members().iter().map(|(id, _)| id).collect::<Vec<_>>(), [node(3)]);
        prop_assert_eq!(ledger.sessions().count(), 0);
        for (name, election) in ledgers[known].elections("") {
            let after = ledger.election(name).expect("no election is forgotten");
            prop_assert_eq!(after.is_paused(), election.is_paused());
            prop_assert!(after.tenure().is_none() && after.candidates() == 0);
            prop_assert!(after.revision() > ledgers[choices.len()].revision());
        }
        let before = tokens(&ledgers[known]);
        prop_assert!(before.iter().all(|token| tokens(&ledger).contains(token)));

        let highest = ledgers.iter().flat_map(tokens).max().unwrap_or_default();
        let open = (0, 9, 0);
        for choice in [open, (9, 9, 0), (9, 9, 1), (9, 9, 2), (19, 9, 0), (19, 9, 3), (19, 9, 6)] {
            ledger.apply(None, at, command(choice, &ledger));
        }
        let led = tokens(&ledger).into_iter().filter(|token| !before.contains(token));
        let led: Vec<_> = led.collect();
        prop_assert!(led.len() == 1 && led[0] > highest, "{led:?} after {highest}");
    }
}

#[test]
fn a_long_silence_raises_tokens_further_and_a_wrong_clock_does_not_use_them_up() {
    let snapshot = |at| {
        let mut ledger = founded();
        ledger.apply(None, at, Command::Pause { election: election(0) });
        let membership = Membership { voters: vec![node(3)], learners: Vec::new() };
        Snapshot { index: 1, term: 1, membership, data: codec::encode(&ledger).into() }
    };
    let remains = Remains::of_snapshot(snapshot(WallTime::from_micros(5))).expect("it can be read");
    let above = |days: u64| remains.beyond_all(WallTime::from_micros(days * 86_400_000_000)).get();
    assert_eq!(above(0), AT_LEAST);
    // Regression: for twelve days, each restore of a backup gave the same tokens again.
    assert!(above(2) - above(1) >= 86_399 * CHANGES_A_SECOND);
    assert!(above(365) >= 365 * 86_400 * CHANGES_A_SECOND);
    assert!(above(200_000) < (1 << 53) / 10);
    let nothing = Remains::read(Restored::default());
    assert_eq!(nothing, Err(RemainsError::Nothing));
}
