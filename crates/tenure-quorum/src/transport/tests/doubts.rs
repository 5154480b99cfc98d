//! Links whose connections are forgotten on the way, so that nobody hears of their end.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use tenure_core::Incarnation;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{PATIENCE, Rig, eventually, identity, node_id, number_of, numbered};
use crate::transport::{Settings, TransportEvent};

/// Stands before a node. What it has forgotten is neither passed on nor ended.
#[derive(Clone, Default)]
struct Firewall {
    address: String,
    forgets: Arc<Notify>,
    /// Connections that it has seen.
    seen: Arc<AtomicU32>,
    /// The firewall passes on no new connection either.
    is_shut: Arc<AtomicBool>,
}

impl Firewall {
    async fn before(node: &Rig) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let firewall = Self { address, ..Self::default() };
        let (here, to) = (firewall.clone(), node.address);
        tokio::spawn(async move {
            loop {
                let (mut near, _) = listener.accept().await.unwrap();
                here.seen.fetch_add(1, Ordering::Relaxed);
                let (forgets, is_shut) = (here.forgets.clone(), here.is_shut());
                tokio::spawn(async move {
                    let Ok(mut far) = TcpStream::connect(to).await else { return };
                    tokio::select! {
                        _ = copy_bidirectional(&mut near, &mut far), if !is_shut => {}
                        () = forgets.notified() => pending().await,
                    }
                });
            }
        });
        firewall
    }

    fn forget(&self) {
        self.forgets.notify_waiters();
    }

    fn is_shut(&self) -> bool {
        self.is_shut.load(Ordering::Relaxed)
    }

    fn seen(&self) -> u32 {
        self.seen.load(Ordering::Relaxed)
    }
}

/// Two nodes on two machines, and what stands before each.
async fn pair(limit: Duration) -> ([Rig; 2], [Firewall; 2]) {
    let settings = Settings { limit, local_proof: false, ..Settings::default() };
    let mut one = Rig::with(identity(1, 1), settings.clone(), "127.0.0.1:0");
    let mut two = Rig::with(identity(2, 2), settings, "127.0.0.1:0");
    let before = [Firewall::before(&one).await, Firewall::before(&two).await];
    one.transport.set_peers(BTreeMap::from([(node_id(2), before[1].address.clone())]));
    two.transport.set_peers(BTreeMap::from([(node_id(1), before[0].address.clone())]));
    one.assert_reaches(&mut two).await;
    two.assert_reaches(&mut one).await;
    ([one, two], before)
}

/// Whether this frame has come since this was last asked. No end of a node may have been told.
fn has_heard(node: &mut Rig, number: u64) -> bool {
    let mut heard = false;
    while let Ok(event) = node.events.try_recv() {
        match event {
            TransportEvent::PeerFrame { frame, .. } => heard |= number_of(&frame) == number,
            TransportEvent::PeerDown { id, .. } => panic!("node {id} was there all the time"),
            _ => {}
        }
    }
    heard
}

#[tokio::test]
async fn a_link_in_doubt_is_replaced_in_both_directions_and_nobody_is_told_of_an_end() {
    let limit = Duration::from_millis(500);
    let ([mut one, mut two], before) = pair(limit).await;
    before.iter().for_each(Firewall::forget);
    let begun = Instant::now();
    let (mut there, mut back) = (false, false);
    let talk = async {
        // The connections that were forgotten are given up meanwhile.
        while !(there && back) || begun.elapsed() < limit * 3 {
            if !(there && back) {
                // The other one has no doubts of its own: it concludes the rest.
                one.transport.doubt(node_id(2));
            }
            one.send(node_id(2), &numbered(1, 2, 5));
            two.send(node_id(1), &numbered(2, 1, 6));
            sleep(Duration::from_millis(10)).await;
            there |= has_heard(&mut two, 5);
            back |= has_heard(&mut one, 6);
        }
    };
    timeout(PATIENCE, talk).await.expect("another way in both directions");
}

/// Each goes over to another connection while the other one does.
#[tokio::test]
async fn a_link_that_both_ends_doubt_at_the_same_time_does_not_end() {
    let ([mut one, mut two], before) = pair(Duration::from_millis(200)).await;
    let replaced = async {
        while before.iter().any(|firewall| firewall.seen() < 4) {
            one.transport.doubt(node_id(2));
            two.transport.doubt(node_id(1));
            sleep(Duration::from_millis(5)).await;
            has_heard(&mut one, 0);
            has_heard(&mut two, 0);
        }
    };
    timeout(PATIENCE, replaced).await.expect("three other connections in each direction");
    one.assert_reaches(&mut two).await;
    two.assert_reaches(&mut one).await;
}

/// Another process that says it is node 2.
fn another(limit: Duration, dials: &Rig) -> Rig {
    let settings = Settings { limit, local_proof: false, ..Settings::default() };
    let mut other = Rig::with(identity(2, 22), settings, "127.0.0.1:0");
    other.transport.set_peers(BTreeMap::from([(node_id(1), dials.address.to_string())]));
    other
}

/// As when its host was started anew: nobody tells of the end of the old connections.
#[tokio::test]
async fn a_process_that_is_not_heard_any_more_makes_room_for_the_next_one_of_its_node() {
    let limit = Duration::from_secs(2);
    let ([mut one, two], before) = pair(limit).await;
    before.iter().for_each(Firewall::forget);
    drop(two);
    let begun = Instant::now();
    let _next = another(limit, &one);
    let next = Incarnation::from_random(22);
    one.until(|event| match event {
        TransportEvent::PeerUp { incarnation, .. } => (*incarnation == next).then_some(()),
        _ => None,
    })
    .await;
    // Nobody is given up for mere silence before that.
    assert!(begun.elapsed() < limit * 2, "{:?}", begun.elapsed());
}

#[tokio::test]
async fn a_process_that_is_heard_keeps_its_place_whoever_comes_under_its_identity() {
    let limit = Duration::from_secs(1);
    let ([mut one, two], _before) = pair(limit).await;
    let mut other = another(limit, &one);
    let (begun, mut refused) = (Instant::now(), 0);
    let contest = async {
        while refused < 3 || begun.elapsed() < limit {
            two.send(node_id(1), &numbered(2, 1, 1));
            sleep(Duration::from_millis(10)).await;
            // The first node sees no end of its connection: `has_heard` would panic.
            has_heard(&mut one, 0);
            while let Ok(event) = other.events.try_recv() {
                refused += u32::from(matches!(event, TransportEvent::Rejected { .. }));
            }
        }
    };
    timeout(PATIENCE, contest).await.expect("three refusals");
}

/// As a host that stands still does: its kernel goes on to accept.
#[tokio::test]
async fn one_connection_more_is_tried_at_a_time_while_nobody_answers() {
    let ([one, _two], [_, before]) = pair(Duration::from_secs(2)).await;
    before.is_shut.store(true, Ordering::Relaxed);
    let doubting = async {
        loop {
            one.transport.doubt(node_id(2));
            sleep(Duration::from_millis(10)).await;
        }
    };
    let watching = async {
        eventually("another connection", || before.seen() == 2).await;
        sleep(Duration::from_secs(1)).await;
    };
    tokio::select! {
        () = doubting => {}
        () = watching => {}
    }
    assert_eq!(before.seen(), 2);
    assert!(one.transport.link(node_id(2)).unwrap().is_up(), "the present one is kept meanwhile");
}
