//! A contender on a store whose writes are slow and cannot overlap, like Kubernetes under a hanging
//! admission webhook.

use std::time::Duration;

use tenure_core::{
    ElectionName, Incarnation, Moment, Revision, SessionId, Token, Value,
    candidate::{Action, Contender, HolderStatus, Phase},
    ledger::{Command, Outcome, Precedence},
    timing::{Drift, RenewalMode, Ttl},
};

const STEP: Duration = Duration::from_millis(10);

enum Write {
    Grant(SessionId),
    Renewal(SessionId, u64),
}

/// Starts the grant's write after `grant_at`, and then leads for a minute. Returns the number of
/// renewals in that minute, or `None` if the lease expired.
fn lead(mode: RenewalMode, grant_at: Duration, write_time: Duration) -> Option<u32> {
    let election = ElectionName::new("e").unwrap();
    let drift = Drift::default().of_both_sides();
    let mut contender = Contender::new(Incarnation::from_random(1), Ttl::ON_KUBERNETES, drift)
        .with_renewal_mode(mode);
    let mut now = Moment::from_nanos(1);
    let grant_at = now + grant_at;
    let end_at = grant_at + write_time + Duration::from_secs(60);
    contender.campaign(
        election.clone(),
        "a".parse().unwrap(),
        Value::default(),
        Precedence::default(),
        now,
    );
    let mut in_flight = None;
    let mut renewal_count = 0;
    while now < end_at {
        contender.tick(now);
        while let Some(action) = contender.poll() {
            match action {
                Action::Ask { request, command: Command::Campaign { .. } } => {
                    contender.on_response(request, &Outcome::Waiting { position: 1 }, now);
                }
                Action::Ask { request, .. } => contender.on_response(request, &Outcome::Done, now),
                // A session that holds nothing is renewed without a write.
                Action::Renew { session, renewal } if now <= grant_at => {
                    contender.on_renewed(session, renewal, now);
                }
                Action::Renew { session, renewal } => {
                    renewal_count += 1;
                    // A second write conflicts with the one in flight.
                    in_flight.get_or_insert((now + write_time, Write::Renewal(session, renewal)));
                }
                Action::Tell(_) => {}
            }
        }
        if now == grant_at {
            in_flight = Some((now + write_time, Write::Grant(contender.validity()?.0)));
        }
        now = now + STEP;
        match in_flight.take_if(|(done_at, _)| *done_at <= now) {
            Some((_, Write::Grant(session))) => {
                let holder = Some((session, Token::new(1)));
                let status = HolderStatus {
                    revision: Revision::new(1),
                    holder,
                    handover: false,
                    revoked: false,
                };
                contender.on_update(&election, &status, now);
            }
            Some((_, Write::Renewal(session, renewal))) => {
                contender.on_renewed(session, renewal, now);
            }
            None => {}
        }
    }
    (contender.phase(&election) == Phase::Leading).then_some(renewal_count)
}

#[test]
fn sequential_leader_renews_no_more_often_than_client_go() {
    assert_eq!(lead(RenewalMode::Sequential, STEP, STEP), Some(28));
    assert_eq!(lead(RenewalMode::Pipelined, STEP, STEP), Some(42));
}

#[test]
fn sequential_leader_survives_writes_of_almost_half_the_lease() {
    for tenths in 1..=68 {
        let write_time = Duration::from_millis(100) * tenths;
        assert!(lead(RenewalMode::Sequential, STEP, write_time).is_some(), "{write_time:?}");
    }
    assert_eq!(lead(RenewalMode::Sequential, STEP, Duration::from_millis(6_900)), None);
    assert_eq!(lead(RenewalMode::Pipelined, STEP, Duration::from_millis(6_800)), None);
}

/// The first lease counts from the last renewal before the grant, up to one interval earlier.
#[test]
fn slow_grant_is_renewed_immediately() {
    let grant_at = Duration::from_millis(2_000);
    assert!(lead(RenewalMode::Sequential, grant_at, Duration::from_millis(5_800)).is_some());
}
