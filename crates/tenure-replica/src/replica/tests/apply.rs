//! Tests for applying a backlog of committed entries.

use super::*;

/// A single voter with a small apply budget and a hundred `OpenSession` entries to apply.
fn with_apply_backlog() -> (Replica, Restored, Moment) {
    let founding = Ledger::new(Members::founding([(name(1), String::from("a:1"))]));
    let mut disk = Restored::default();
    let mut moment = Moment::from_nanos(1_000_000_000);
    let config = Config { changes_at_once: 10, ..Config::new(id(1), 1) };
    let now = |moment| Now { moment, wall: WallTime::default() };
    let replica = Replica::start(config, disk.clone(), Some(founding), 1, now(moment));
    let mut replica = replica.expect("its own disk");
    while replica.status(moment).leader.is_none() {
        write_all(&mut replica, &mut disk, moment);
        moment = replica.next_deadline();
        replica.handle(Input::Tick, now(moment));
    }
    write_all(&mut replica, &mut disk, moment);
    let process = Incarnation::from_random(99);
    let ttl = Ttl::try_from(1000).expect("a ttl in range");
    for number in 1..=100 {
        let session = SessionId { process, number };
        let open = WriteRequest::Command(Command::OpenSession { session, ttl, supersedes: None });
        let number = u64::from(number);
        replica.ask(
            1,
            number,
            ReplicaRequest::Write(RequestId { process, number }, open),
            now(moment),
        );
    }
    replica.handle(Input::Tick, now(moment));
    let writes = core::iter::from_fn(|| replica.poll());
    let writes: Vec<_> = writes
        .filter_map(|output| match output {
            Output::Persist(batch) => Some(batch.number),
            _ => None,
        })
        .collect();
    writes.iter().for_each(|number| replica.handle(Input::Persisted(*number), now(moment)));
    (replica, disk, moment)
}

/// Regression: the shell passes many inputs before it drains the outputs, and each input got a full
/// apply budget. The first of a hundred thousand grants was only published, and replication only
/// resumed, after the last was applied.
#[test]
fn outputs_are_drained_before_more_entries_are_applied() {
    let (mut replica, mut disk, moment) = with_apply_backlog();
    let now = |moment| Now { moment, wall: WallTime::default() };
    let opened = |replica: &Replica| replica.ledger().sessions().count();
    (0..20).for_each(|_| replica.handle(Input::Tick, now(moment)));
    assert!((1..=10).contains(&opened(&replica)), "{}", opened(&replica));
    for _ in 0..20 {
        write_all(&mut replica, &mut disk, moment);
        replica.handle(Input::Tick, now(moment));
    }
    assert_eq!((opened(&replica), replica.has_unapplied_entries()), (100, false));
}

/// Regression: the response waited for the next input, which could be a heartbeat interval later.
#[test]
fn read_completes_as_soon_as_its_index_is_applied() {
    let (mut replica, _, moment) = with_apply_backlog();
    let now = Now { moment, wall: WallTime::default() };
    let read_number = 1000;
    replica.ask(1, read_number, ReplicaRequest::Confirm(Vec::new()), now);
    replica.handle(Input::Tick, now);
    assert!(replica.has_unapplied_entries());
    let mut has_response = false;
    while replica.has_unapplied_entries() {
        replica.handle(Input::Tick, now);
        while let Some(output) = replica.poll() {
            has_response |= matches!(output, Output::Reply { number, .. } if number == read_number);
        }
    }
    assert!(has_response);
}
