//! Keeps one connection to another node, to send on.

use std::{
    future::pending,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tenure_core::NodeId;
use tokio::{
    sync::futures::Notified,
    time::{Instant, sleep},
};

use super::{
    backoff::Backoff,
    event::TransportEvent,
    framing::FrameError,
    handshake::{Connection, DialError, Dialling, Target, dial},
    hub::{Hub, Present},
    outbox::Outbox,
    peer,
    refusals::Reason,
    term::Term,
};
use crate::{tls::TlsError, wire::Hello};

/// Pause after the first failure.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause between two attempts.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// A connection that lasted this long is a success: the pauses begin again.
const LASTING: Duration = Duration::from_millis(500);

/// The pauses between two attempts to replace a connection that is in doubt grow up to the silence
/// after which it would be given up, times this: a host that stands still takes connections, and
/// serves none.
const PATIENCE: u32 = 16;

/// A connection that was let in.
type Line = (Connection, Present);

/// The node to send to, and how to reach it.
struct Destination {
    hub: Arc<Hub>,
    id: NodeId,
    address: String,
    hello: Hello,
    how: Dialling,
    /// Attempts that were in vain.
    vain: AtomicUsize,
}

/// Dials until it is aborted.
pub(crate) async fn keep(hub: Arc<Hub>, id: NodeId, address: String, outbox: Arc<Outbox>) {
    let hello = hub.identity.hello();
    let how = Dialling {
        deadline: hub.settings.limit,
        silence: hub.settings.silence(),
        local_proof: hub.settings.local_proof,
        credentials: hub.settings.credentials.clone(),
        turn: 0,
    };
    let there = Destination { hub, id, address, hello, how, vain: AtomicUsize::new(0) };
    let hub = &there.hub;
    let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    loop {
        let begun = Instant::now();
        // Arrivals count from here on: a node may dial this one while it does not answer yet.
        let arrival = hub.arrivals.notified();
        tokio::pin!(arrival);
        let mut next = tokio::select! {
            line = there.dial() => line,
            () = hub.closed() => return,
        };
        if next.is_some() {
            let silence = hub.settings.silence();
            let mut doubts = Backoff::new(hub.settings.doubt(), silence * PATIENCE);
            while let Some(line) = next {
                next = there.send(line, &outbox, &mut doubts).await;
            }
            if begun.elapsed() >= LASTING {
                backoff.reset();
            }
            // A node that came while the connection lasted is no news.
            arrival.set(hub.arrivals.notified());
        }
        if arrives(hub, id, backoff.pause(), arrival).await {
            backoff.reset();
        }
    }
}

impl Destination {
    /// One attempt. Cancel safe.
    async fn dial(&self) -> Option<Line> {
        let Self { hub, id, address, hello, how, vain } = self;
        let how = how.in_turn(vain.load(Ordering::Relaxed));
        let line = match dial(Target::Tcp(address), hello, &how).await {
            Ok(dialled) => enter(hub, *id, address, dialled),
            Err(error) => {
                report(hub, *id, address, error);
                None
            }
        };
        if line.is_none() {
            vain.fetch_add(1, Ordering::Relaxed);
        }
        line
    }

    /// Sends on this connection until it ends, or until another one takes its place. To the others
    /// the node is there all the time then.
    async fn send(&self, line: Line, outbox: &Outbox, doubts: &mut Backoff) -> Option<Line> {
        let (Connection { conn, reader, proof, .. }, present) = line;
        // Nothing on the way can forget what does not leave this machine.
        let leaves = !conn.is_unix();
        let term = conn.ends().map(Term::before);
        outbox.attach(conn);
        present.announce();
        tokio::select! {
            biased;
            next = self.replace(doubts), if leaves => Some(next),
            next = self.renew(term) => Some(next),
            () = peer::send(&self.hub, outbox, reader, present, proof) => None,
        }
    }

    /// Dials once more before a certificate ends that was shown on the present connection.
    async fn renew(&self, term: Option<Term>) -> Line {
        let Some(term) = term else { return pending().await };
        term.over().await;
        let settings = &self.hub.settings;
        let mut backoff = Backoff::new(settings.doubt(), settings.silence() * PATIENCE);
        loop {
            if let Some(line) = self.dial().await {
                tracing::debug!(peer = %self.id, "connected anew, before a certificate ends");
                return line;
            }
            sleep(backoff.pause()).await;
        }
    }

    /// Dials once more when it is doubtful that the present connection carries anything: a firewall
    /// that has forgotten it tells nobody, and the kernel gives it up too late for a short lease.
    async fn replace(&self, doubts: &mut Backoff) -> Line {
        loop {
            // What a fresh connection carries needs a moment to be answered.
            sleep(doubts.pause()).await;
            self.hub.take_doubt(self.id);
            let calm = Instant::now();
            self.hub.doubted(self.id).await;
            if calm.elapsed() >= self.hub.settings.limit {
                doubts.reset();
            }
            tracing::debug!(peer = %self.id, "in doubt: another connection is tried");
            if let Some(line) = self.dial().await {
                tracing::debug!(peer = %self.id, "another connection takes over");
                return line;
            }
        }
    }
}

/// Waits before the next attempt. True when the node dialled this one meanwhile: a node that
/// was restarted must not wait until the pauses of its absence are over before it is answered.
async fn arrives<'a>(
    hub: &'a Hub,
    id: NodeId,
    pause: Duration,
    mut arrival: Pin<&mut Notified<'a>>,
) -> bool {
    let pause = sleep(pause);
    tokio::pin!(pause);
    loop {
        tokio::select! {
            () = &mut pause => return false,
            () = &mut arrival => if hub.is_here(id) { return true },
        }
        arrival.set(hub.arrivals.notified());
    }
}

/// Checks that the node is the one that was meant, and notes its presence.
fn enter(hub: &Arc<Hub>, id: NodeId, address: &str, dialled: Connection) -> Option<Line> {
    let welcome = &dialled.welcome;
    let misdialled = |why: String| {
        hub.refusals.note(Reason::Misdialled, address, &why);
        None
    };
    if welcome.cluster != hub.identity.cluster {
        let (ours, theirs) = (hub.identity.cluster, welcome.cluster);
        return misdialled(format!("node {id} was expected in cluster {ours}, this is {theirs}"));
    }
    if welcome.id != id {
        let (found, name) = (welcome.id, &welcome.name);
        return misdialled(format!("node {id} was expected, this is node {found} ({name})"));
    }
    if let Err(why) = hub.check_name(id, &welcome.name) {
        return misdialled(why.to_string());
    }
    match hub.enter(id, welcome.incarnation, &dialled.conn, dialled.proof.is_some()) {
        Ok(present) => Some((dialled, present)),
        // As a rule its former process has just ended and its connections are about to.
        Err(why) => {
            hub.refusals.note(Reason::from(&why), address, &why);
            None
        }
    }
}

fn report(hub: &Hub, id: NodeId, address: &str, error: DialError) {
    match error {
        DialError::Rejected(why) => {
            tracing::debug!(peer = %id, address, "this node was refused: {why}");
            hub.tell(TransportEvent::Rejected { peer: id, why });
        }
        DialError::Frame(FrameError::Foreign(_) | FrameError::Oversized { .. })
        | DialError::Frame(FrameError::Undecodable(_))
        | DialError::Protocol(_) => hub.refusals.note(Reason::Misdialled, address, &error),
        DialError::Untrusted(TlsError::Plain) | DialError::Impostor { .. } => {
            hub.refusals.note(Reason::Misdialled, address, &error);
        }
        DialError::Untrusted(ref why) => {
            hub.refusals.note(Reason::from(why), address, &error);
        }
        error => tracing::debug!(peer = %id, address, "no connection: {error}"),
    }
}
