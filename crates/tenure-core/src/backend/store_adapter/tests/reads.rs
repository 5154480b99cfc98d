//! Reads of followed elections.

use super::*;

/// The number and size of each read that was started.
fn started_reads(adapter: &mut StoreAdapter) -> Vec<(u64, usize)> {
    let read = |effect| match effect {
        AdapterEffect::Run { number, step: StoreOperation::Look(names) } => {
            Some((number, names.len()))
        }
        _ => None,
    };
    effects(adapter).into_iter().filter_map(read).collect()
}

#[test]
fn reads_that_have_to_wait_share_an_operation() {
    let now = Moment::from_nanos(1);
    let plain = || StoreAdapter::new(Ttl::DEFAULT);
    for mut adapter in [plain().with_controls(), plain()] {
        for number in 0..332 {
            let name = ElectionName::new(alloc::format!("x{number}")).expect("a valid name");
            adapter.follow(&name, now);
        }
        let reads = started_reads(&mut adapter);
        assert_eq!(reads.len(), 32);
        // A failure frees its capacity too.
        for ((read, _), expected) in reads.into_iter().zip([&[256][..], &[44], &[]]) {
            adapter.on_result(read, Err(StoreError::Unavailable { why: String::new() }), now);
            let sizes = started_reads(&mut adapter).into_iter().map(|(_, size)| size);
            assert_eq!(Vec::from_iter(sizes), expected);
        }
    }
}

/// Regression: after a failover that lost a grant, the reason was that the store did not respond.
#[test]
fn follower_is_told_that_the_store_is_behind() {
    let mut now = Moment::from_nanos(1);
    let (mut adapter, session) = open_adapter(Ttl::DEFAULT, now);
    adapter.follow(&ElectionName::new("x").expect("a name of letters"), now);
    let mut tokens = [9].into_iter();
    let reason = loop {
        match adapter.poll() {
            Some(AdapterEffect::Run { number, .. }) => {
                let state = held_state(session, Token::new(tokens.next().unwrap_or(8)));
                adapter.on_result(number, Ok(StoreResponse::States(Vec::from([state]))), now);
            }
            Some(AdapterEffect::Say(StoreEvent::Seen(it)))
                if it.observation.view == View::Unknown =>
            {
                break it.observation.reason.expect("an unknown state has a reason");
            }
            Some(_) => {}
            None => {
                now = adapter.next_deadline().expect("a followed election is polled");
                adapter.tick(now);
            }
        }
    };
    assert!(reason.contains("an older state"), "{reason}");
}
