//! What goes wrong around candidates, wherever their elections are kept.

use std::time::Duration;

use crate::support::hosts::{Act, Hosts};

/// A busy machine starts a program, and lets it run, so much later.
const BUSY: Duration = Duration::from_secs(2);

pub(super) fn others(hosts: usize, host: usize) -> Vec<usize> {
    (1..=hosts).filter(|other| *other != host).collect()
}

/// Another one works within the time that `tenure doctor` prints.
#[track_caller]
pub(super) fn succeeded(hosts: &Hosts, last: &Act, bound: Duration) {
    let next = hosts.leads_after(last.token);
    assert_ne!(next.id, last.id, "it is not there");
    let gap = hosts.longest_gap(last);
    assert!(gap <= bound + BUSY, "nobody worked for {gap:?}, {bound:?} was promised");
}

/// Each of these takes the leader of three away from the others, and `bound` is how long they may
/// be without one.
pub(super) fn take_the_leader_away(hosts: &Hosts, bound: Duration) {
    // Nothing comes from the leader's host, and nothing arrives there.
    let last = hosts.goes_on(1);
    hosts.plug(last.host(), "down");
    succeeded(hosts, &last, bound);
    hosts.plug(last.host(), "up");

    // The leader stands still for longer than its lease, and wakes with what it was about to do.
    let last = hosts.goes_on(20);
    hosts.signal_all(last.host(), "STOP");
    succeeded(hosts, &last, bound);
    hosts.signal_all(last.host(), "CONT");

    // The leader is heard, and hears nobody.
    let last = hosts.goes_on(20);
    hosts.deafen(last.host(), &others(3, last.host()));
    succeeded(hosts, &last, bound);
    hosts.heal();

    // Two halves, and the leader is alone in one of them.
    let last = hosts.goes_on(20);
    let rest = others(3, last.host());
    hosts.leave_only(&[(rest[0], rest[1])]);
    succeeded(hosts, &last, bound);
    hosts.heal();
    hosts.goes_on(20);
}

/// So often a leader acts until all connections that a fault has broken are there again. A kernel
/// repeats an attempt to connect after a second.
const WHOLE: usize = 40;

/// None of these takes more than one of three away from anybody.
pub(super) fn disturb_the_network(hosts: &Hosts) {
    // In one direction, between two of three: the third is a way round.
    let last = hosts.goes_on(1);
    hosts.deafen(last.host(), &others(3, last.host())[..1]);
    assert_eq!(hosts.goes_on(60).token, last.token, "that is no outage");
    hosts.heal();

    // A chain of three, with the leader at its end.
    let last = hosts.goes_on(WHOLE);
    let rest = others(3, last.host());
    hosts.leave_only(&[(last.host(), rest[0]), (rest[0], rest[1])]);
    assert_eq!(hosts.goes_on(60).token, last.token, "there is a way round");
    hosts.heal();

    // What was open is dropped without a word, and new connections get through.
    let last = hosts.goes_on(WHOLE);
    for host in 1..=3 {
        hosts.forget_connections(host);
    }
    assert_eq!(hosts.goes_on(80).token, last.token, "its host was well");
    hosts.heal();

    // Packets get lost everywhere, and one cable has a loose contact.
    let last = hosts.goes_on(1);
    for host in 1..=3 {
        hosts.lose_packets(host, 5);
    }
    let loose = others(3, last.host())[0];
    for _ in 0..8 {
        hosts.plug(loose, "down");
        hosts.goes_on(6);
        hosts.plug(loose, "up");
        hosts.goes_on(6);
    }
    hosts.heal();
    hosts.goes_on(1);
}
