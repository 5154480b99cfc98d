//! Sessions that clients open through the relay.

use super::*;

fn open_session(client: u64, number: u64) -> ClientRequest {
    let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
    let open = Command::OpenSession { session: session(client), ttl, supersedes: None };
    let request = RequestId { process: process(client), number };
    ClientRequest::Write { request, write: WriteRequest::Command(open) }
}

#[test]
fn neither_renewals_nor_new_sessions_wait_behind_a_mass_of_campaigns() {
    let mut fixture = Fixture::new();
    fixture.renew_once(1);
    fixture.ack_keepalive(Vec::new());
    let campaign = |number| ClientRequest::Write {
        request: RequestId { process: process(1), number },
        write: WriteRequest::Command(Command::Campaign {
            session: session(1),
            election: ElectionName::new(format!("e{number}")).unwrap(),
            candidate: CandidateId::new("c").unwrap(),
            value: Value::default(),
            precedence: Precedence::default(),
        }),
    };
    let mut sent = Vec::new();
    for number in 0..2000 {
        sent.extend(fixture.request(1, number, campaign(number)));
    }
    assert_eq!(sent.len(), CAMPAIGNS);
    let renewed = fixture.request(1, 5000, ClientRequest::Renew { session: session(1) });
    assert!(matches!(&renewed[..], [Output::Send(_)]), "{renewed:?}");
    let opened = fixture.request(2, 1, open_session(2, 1));
    assert!(matches!(&opened[..], [Output::Send(_)]), "{opened:?}");
    // Each response releases one campaign; a reconnect resends the whole window.
    let Output::Send(first) = &sent[0] else { panic!("{:?}", sent[0]) };
    let effects = fixture.respond(first.number, Reply::Accepted);
    assert!(matches!(&effects[..], [Output::Response { number: 0, .. }, Output::Send(_)]));
    fixture.relay.disconnected("killed");
    fixture.relay.connected(fixture.now);
    let campaigns = |effect: &Output| match effect {
        Output::Send(ClientFrame { request: ClientRequest::Write { write, .. }, .. }) => {
            matches!(write, WriteRequest::Command(Command::Campaign { .. }))
        }
        _ => false,
    };
    assert_eq!(fixture.effects().iter().filter(|effect| campaigns(effect)).count(), CAMPAIGNS);
}

/// Without batching, each of a hundred sessions that start together would be notified of every
/// grant to the others.
#[test]
fn locally_opened_session_is_batched_from_first_renewal() {
    let mut fixture = Fixture::new();
    fixture.ack_keepalive(Vec::new());
    let sent = fixture.request(2, 1, open_session(2, 1));
    fixture.respond(sent_frame_number(&sent), Reply::Outcome(Outcome::Done));
    let renewed = fixture.request(2, 2, ClientRequest::Renew { session: session(2) });
    let [Output::Send(frame)] = &renewed[..] else { panic!("{renewed:?}") };
    assert_eq!(frame.request, ClientRequest::KeepAlive { sessions: vec![session(2)] });
    fixture.subscribe(1, Interest::Observes);
    assert_eq!(pushed_to(&fixture.receive(push(9))), [(vec![1], Revision::new(9))]);
}
