//! Whether a node that founds a cluster has its place in another one.

use core::time::Duration;

use super::Driver;
use crate::{
    client::is_loopback,
    clock,
    node::{
        introduction::Introduction,
        strangers::{LISTENS, Verdict},
    },
};

/// A founder that waits asks those which it waits for no more often.
const ASKS_PEERS: Duration = Duration::from_secs(10);

/// What others say who were asked.
#[derive(Debug)]
pub(super) enum Hearsay {
    /// Who there is.
    Introduction(Introduction),
    /// Where this node belongs.
    Place(Verdict),
}

/// How long a founder without others listens before it begins. On this machine it ends as soon as
/// somebody calls, which nobody there has to wait for.
pub(super) fn listens(address: &str) -> Duration {
    if is_loopback(address) { Duration::ZERO } else { LISTENS }
}

impl Driver {
    /// The node must stop. `outside` says that its cluster goes on without it.
    pub(super) fn end(&mut self, why: String, outside: bool) {
        self.voice.ends(outside);
        self.stop = Some(Some(why));
    }

    /// Whether nobody but this node itself says that its cluster is its place.
    pub(super) fn is_unsettled(&self) -> bool {
        let ledger = self.replica.ledger();
        let is_alone = ledger.revision().get() == 0 || ledger.members().iter().len() == 1;
        self.peers.founder.is_some() && is_alone
    }

    /// A node of another cluster calls this one, or refuses it although this one waits for it.
    pub(super) fn on_stranger(&mut self, at: String, is_peer: bool) {
        let now = clock::moment();
        // Nothing is lost by waiting: the stranger calls again, or is called.
        let is_early = is_peer && now < self.peers.asks_at;
        if is_early || !self.is_unsettled() || !self.peers.asking.is_empty() {
            return;
        }
        self.peers.asks_at = now + ASKS_PEERS;
        if let Some(founder) = self.peers.founder.clone() {
            self.peers.asking.spawn(async move { Hearsay::Place(founder.ask(at, is_peer).await) });
        }
    }

    pub(super) fn on_word(&mut self, word: Hearsay) {
        match word {
            Hearsay::Introduction(said) => self.on_introduced(said),
            Hearsay::Place(Verdict::Ends(why)) if self.is_unsettled() => self.end(why, true),
            Hearsay::Place(Verdict::Late(why)) if self.peers.told != why => {
                tracing::warn!("{why}");
                self.peers.told = why;
            }
            Hearsay::Place(_) => {}
        }
    }
}
