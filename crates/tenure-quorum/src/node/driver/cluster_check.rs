//! Checks whether a founder (a node started with `--peers`) actually belongs to another cluster.

use core::time::Duration;

use tenure_replica::StopReason;

use super::Driver;
use crate::{
    client::is_loopback,
    clock,
    node::{
        discovery::DiscoveryResult,
        foreign_cluster::{BOOTSTRAP_DELAY, ClusterCheck},
    },
};

/// Minimum interval between a waiting founder's probes of its peers.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The result of probing other nodes.
#[derive(Debug)]
pub(super) enum PeerReport {
    /// The other nodes of this cluster.
    Discovery(DiscoveryResult),
    /// Whether this node belongs to another cluster.
    ClusterCheck(ClusterCheck),
    /// It is time to ask whether the quorum was reverted.
    RollbackCheckDue,
    /// A quorum lacks changes that this node has applied.
    RolledBack,
}

/// How long a lone founder listens before bootstrapping. There is no delay on loopback, where it
/// simply stops as soon as another cluster dials it.
pub(super) fn bootstrap_delay(address: &str) -> Duration {
    if is_loopback(address) { Duration::ZERO } else { BOOTSTRAP_DELAY }
}

impl Driver {
    /// Stops the node. `is_excluded` means that its cluster has excluded it.
    pub(super) fn stop_with_error(&mut self, reason: StopReason, is_excluded: bool) {
        self.notifier.set_excluded(is_excluded);
        self.stop_reason = Some(Some(reason));
    }

    /// Whether this node is a founder whose cluster no other node has confirmed.
    pub(super) fn is_unconfirmed_founder(&self) -> bool {
        let ledger = self.replica.ledger();
        let is_alone = ledger.revision().get() == 0 || ledger.members().iter().len() == 1;
        self.peers.founder.is_some() && is_alone
    }

    /// Handles a node of another cluster that dialled this node, or that is a configured peer
    /// (`is_peer`) and rejected this node.
    pub(super) fn on_foreign_node(&mut self, address: String, is_peer: bool) {
        let now = clock::moment();
        // Skipping is safe: the connection attempt will recur.
        let is_rate_limited = is_peer && now < self.peers.next_probe_at;
        if is_rate_limited || !self.is_unconfirmed_founder() || !self.peers.probes.is_empty() {
            return;
        }
        self.peers.next_probe_at = now + PROBE_INTERVAL;
        if let Some(founder) = self.peers.founder.clone() {
            self.peers.probes.spawn(async move {
                PeerReport::ClusterCheck(founder.probe(address, is_peer).await)
            });
        }
    }

    pub(super) fn on_peer_report(&mut self, report: PeerReport) {
        match report {
            PeerReport::Discovery(result) => self.on_discovered(result),
            PeerReport::ClusterCheck(ClusterCheck::Stop(reason))
                if self.is_unconfirmed_founder() =>
            {
                self.on_excluded(reason.into());
            }
            PeerReport::ClusterCheck(ClusterCheck::Warn(reason))
                if self.peers.last_warning != reason =>
            {
                tracing::warn!("{reason}");
                self.peers.last_warning = reason;
            }
            PeerReport::ClusterCheck(_) => {}
            PeerReport::RollbackCheckDue => self.check_for_rollback(),
            PeerReport::RolledBack => self.on_rolled_back(),
        }
    }
}
