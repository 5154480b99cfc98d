//! Detects a quorum that was reverted to before this node joined. It sends this node no Raft
//! messages, so the replica cannot notice the divergence. A voter that finds no leader asks instead.

use core::time::Duration;
use tenure_replica::{RaftRole, divergence_message};
use tokio::time::sleep;

use super::{Driver, cluster_check::PeerReport};
use crate::{
    client::{ClientOptions, describe::describe},
    wire::{ClusterView, MemberView},
};

/// Longer than an ordinary election.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Driver {
    pub(super) fn schedule_rollback_check(&mut self) {
        if self.peers.probes.is_empty() && !self.is_unconfirmed_founder() {
            self.peers.probes.spawn(async {
                sleep(CHECK_INTERVAL).await;
                PeerReport::RollbackCheckDue
            });
        }
    }

    pub(super) fn check_for_rollback(&mut self) {
        let cluster = self.transport.founding();
        if cluster.is_none() || self.voter.is_fresh() {
            return;
        }
        let credentials = self.credentials.clone();
        let options =
            ClientOptions { cluster, credentials, local_proof: false, ..ClientOptions::default() };
        let ledger = self.replica.ledger();
        let addresses = self.peers.dial_targets(ledger.members()).into_values();
        // A view that is confirmed after now includes all that this node has applied, and ids only rise.
        let revision = ledger.revision();
        let own = self.identity.clone();
        let is_reverted = move |view: ClusterView| {
            let is_former_self = |node: &MemberView| node.name == own.name && node.id < own.node;
            let is_behind = view.revision < revision || view.members.iter().any(is_former_self);
            // A relay may have switched voters since the confirmation.
            is_behind && view.status.role != RaftRole::Relay
        };
        self.peers.probes.spawn(async move {
            for address in addresses {
                if describe(address, options.clone(), true).await.is_some_and(&is_reverted) {
                    return PeerReport::RolledBack;
                }
            }
            sleep(CHECK_INTERVAL).await;
            PeerReport::RollbackCheckDue
        });
    }

    pub(super) fn on_rolled_back(&mut self) {
        let applied = self.replica.position().applied;
        self.stop_with_error(divergence_message(self.identity.name.as_str(), applied).into(), true);
    }
}
