//! Random commands against the ledger.

use core::time::Duration;
use proptest::prelude::*;
use tenure_core::{
    CandidateId, ElectionName, Incarnation, RequestId, SessionId, Token, Value, WallTime,
    ledger::{ApplyResult, Command, Election, Ledger, Outcome, Precedence},
    timing::Ttl,
};

use crate::ledger_model::{Op, check_state, check_step, grants, ops};

/// A ledger and the history of its requests.
#[derive(Default)]
struct Run {
    ledger: Ledger,
    tokens: Vec<Token>,
    history: Vec<(RequestId, WallTime, Command)>,
}

impl Run {
    fn step(&mut self, op: Op) -> ApplyResult {
        let command = op.command(&self.ledger, &self.tokens);
        let number = self.history.len() as u64;
        let process = command.session().map_or(Incarnation::from_random(99), |s| s.process);
        let request = RequestId { process, number };
        self.history.push((request, op.at(), command.clone()));
        let applied = self.ledger.apply(Some(request), op.at(), command);
        self.tokens.extend(grants(&applied.events));
        applied
    }

    fn retry(&mut self, (request, at, command): (RequestId, WallTime, Command)) -> ApplyResult {
        self.ledger.apply(Some(request), at, command)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(384))]

    /// The invariants hold for every state and every transition.
    #[test]
    fn invariants_hold_at_every_step(ops in ops(120)) {
        let mut run = Run::default();
        for op in ops {
            let before = run.ledger.clone();
            let applied = run.step(op);
            let (_, _, command) = run.history.last().expect("a request was made");
            check_step(&before, command, &applied, &run.ledger);
            check_state(&run.ledger);
        }
        prop_assert!(run.tokens.is_sorted_by(|a, b| a < b), "tokens: {:?}", run.tokens);
    }

    /// A replay of the commands gives an equal ledger, also through a snapshot mid-way.
    #[test]
    fn a_replay_gives_an_equal_ledger(ops in ops(80), snapshot_index in 0usize..80) {
        let mut run = Run::default();
        let results: Vec<_> = ops.into_iter().map(|op| run.step(op)).collect();
        let mut replica = Ledger::default();
        for (index, ((request, time, command), applied)) in run.history.iter().zip(results).enumerate() {
            if index == snapshot_index {
                let snapshot = serde_json::to_string(&replica).expect("serializes");
                replica = serde_json::from_str(&snapshot).expect("deserializes");
            }
            prop_assert_eq!(replica.apply(Some(*request), *time, command.clone()), applied);
        }
        prop_assert_eq!(replica, run.ledger);
    }

    /// An immediate retry gets the same outcome and changes nothing.
    #[test]
    fn a_repeated_request_changes_nothing(ops in ops(80)) {
        let mut run = Run::default();
        for op in ops {
            let first = run.step(op);
            let after = run.ledger.clone();
            let retried = run.retry(run.history.last().expect("a request was made").clone());
            prop_assert!(retried.events.is_empty(), "{:?}", retried.events);
            prop_assert_eq!(&run.ledger.revision(), &after.revision());
            // A command that closes its session also drops the cached outcomes, so the retry may
            // get a different, equally valid one.
            if after.session(last_command_session(&run)).is_some() || first.outcome == retried.outcome {
                prop_assert_eq!(first.outcome, retried.outcome);
            }
        }
    }

    /// A request that arrives again late, after up to a dozen others, changes nothing, not even
    /// when its session was closed meanwhile.
    #[test]
    fn delayed_duplicate_changes_nothing(ops in ops(80), delays in prop::collection::vec(0usize..12, 80)) {
        let mut run = Run::default();
        for (op, delay) in ops.into_iter().zip(delays) {
            run.step(op);
            let index = run.history.len().saturating_sub(1 + delay);
            let revision = run.ledger.revision();
            let delayed_request = run.history[index].clone();
            let retried = run.retry(delayed_request.clone());
            prop_assert!(retried.events.is_empty(), "{delayed_request:?} gave {:?}", retried.events);
            prop_assert_eq!(run.ledger.revision(), revision);
        }
        check_state(&run.ledger);
    }

    /// A command that is repeated immediately under a new id has no further effect.
    #[test]
    fn commands_are_idempotent(ops in ops(80)) {
        let mut run = Run::default();
        for op in ops {
            run.step(op);
            let (_, at, command) = run.history.last().expect("a request was made").clone();
            let retried = run.ledger.apply(None, at, command.clone());
            prop_assert!(retried.events.is_empty(), "{command:?} gave {:?}", retried.events);
        }
    }
}

/// Maximum number of requests that a client has in flight.
const MAX_IN_FLIGHT: u64 = 64;

#[test]
fn duplicate_campaign_after_resignation_does_not_rejoin() {
    let mut ledger = Ledger::default();
    let process = Incarnation::from_random(1);
    let session = SessionId { process, number: 1 };
    let mut submit = |number, command| {
        let request = RequestId { process, number };
        ledger.apply(Some(request), WallTime::default(), command).outcome
    };
    let campaign = |number: u64| Command::Campaign {
        session,
        election: ElectionName::new(format!("e{number}")).expect("a name"),
        candidate: CandidateId::new("c").expect("a name"),
        value: Value::default(),
        precedence: Precedence::default(),
    };
    let ttl = Ttl::new(Duration::from_secs(2)).expect("a valid ttl");
    submit(0, Command::OpenSession { session, ttl, supersedes: None });
    let first = submit(1, campaign(1));
    // The requests in flight when the first copy completed, followed by the resignation that it
    // enabled.
    for number in 2..=MAX_IN_FLIGHT {
        submit(number, campaign(number));
    }
    let Outcome::Leading { token } = first else { panic!("{first:?}") };
    let election = ElectionName::new("e1").expect("a name");
    let resigned =
        submit(MAX_IN_FLIGHT + 1, Command::Resign { session, election: election.clone(), token });
    assert_eq!(resigned, Outcome::Done);
    assert_eq!(submit(1, campaign(1)), first);
    assert_eq!(ledger.election(&election).map(Election::candidates), Some(0));
}

fn last_command_session(run: &Run) -> SessionId {
    let (_, _, command) = run.history.last().expect("a request was made");
    let no_session = SessionId { process: Incarnation::from_random(99), number: 0 };
    command.session().unwrap_or(no_session)
}
