//! The timers, driven by a real ledger.

use super::*;
use core::time::Duration;
use tenure_core::{Value, ledger::Standing};

#[test]
fn lifted_ban_does_not_shorten_the_next_ban() {
    let start = Moment::from_nanos(1_000_000_000);
    let mut ledger = Ledger::default();
    let mut timers = LeaseTimers::start(Drift::default(), &ledger, start, start);
    let election = ElectionName::new("e").unwrap();
    let candidate = CandidateId::new("c").unwrap();
    let session = SessionId { process: Incarnation::from_random(1), number: 1 };
    let mut apply = |timers: &mut LeaseTimers, command| {
        for event in ledger.apply(None, WallTime::default(), command).events {
            timers.on_event(&ledger, &event, start);
        }
        ledger.election(&election).and_then(|state| state.tenure()).map(|tenure| tenure.token)
    };
    let ttl = Ttl::try_from(60_000).unwrap();
    apply(&mut timers, Command::OpenSession { session, ttl, supersedes: None });
    for seconds in [10, 20] {
        let name = election.clone();
        let id = candidate.clone();
        apply(&mut timers, Command::LiftBan { election: name.clone(), candidate: id.clone() });
        let value = Value::default();
        let standing = Standing::default();
        let campaign =
            Command::Campaign { session, election: name, candidate: id, value, standing };
        let token = apply(&mut timers, campaign).expect("the candidate leads");
        let election = election.clone();
        let if_token = Some(token);
        let ban = Some(Duration::from_secs(seconds));
        apply(&mut timers, Command::Evict { election: election.clone(), if_token, ban });
        apply(&mut timers, Command::FinishEviction { election, token });
    }
    let mut is_lifted_after = |seconds| {
        let expired = timers.poll_expired(start + Duration::from_secs(seconds));
        expired.iter().any(|command| matches!(command, Command::LiftBan { .. }))
    };
    assert_eq!([10, 19, 20].map(&mut is_lifted_after), [false, false, true]);
}
