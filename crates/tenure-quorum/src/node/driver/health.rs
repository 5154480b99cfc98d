//! Reports the replica's health to the log and to in-process clients.

use tenure_core::ledger::Role;

use super::{Driver, log_events::name_of};
use crate::{
    client::{ClientOptions, Endpoint, embedded::OtherNodes},
    clock,
};

impl Driver {
    pub(super) fn report_health(&mut self) {
        let now = clock::moment();
        let replica = &self.replica;
        self.disk.set_last_available(replica.last_available(clock::now()));
        // A frame can arrive after its sender's exit.
        let voters = replica.last_heard().filter(|(id, _)| self.peers.connected.contains_key(id));
        let max_silence = self.transport.suspect_after() * 2;
        self.health_log.on_voters(voters, max_silence, now, |id| name_of(replica, id));
        let is_lagging = replica.is_lagging();
        self.health_log.on_disk(is_lagging || replica.is_disk_slow(self.identity.node, now));
        self.health_log.on_distance(replica.excessive_round_trip(now), now);
        // A node with a slow disk is current only briefly after each flush. That is not a lost and regained
        // quorum, so do not log it as one.
        let has_quorum = self.voter.is_fresh() || (is_lagging && replica.leader().is_some());
        self.health_log.on_quorum(has_quorum, now, || replica.unavailable_reason(now));
        // A founder knows the members from the start. A node that joins learns them from the log.
        let awaits_contact =
            replica.leader().is_none() && replica.ledger().members().iter().next().is_none();
        self.health_log.on_first_contact(awaits_contact, &self.address, now);
        let redirects = replica.sends_clients_away();
        if redirects != self.notifier.lag.borrow().is_some() {
            self.notifier.lag.send_replace(redirects.then(|| self.other_nodes()));
        }
    }

    fn other_nodes(&self) -> OtherNodes {
        let members = self.replica.ledger().members().iter();
        let voters =
            members.filter(|(id, member)| *id != self.identity.node && member.role == Role::Voter);
        OtherNodes {
            endpoints: voters.map(|(_, member)| Endpoint::Tcp(member.address.clone())).collect(),
            options: ClientOptions {
                cluster: Some(self.identity.cluster),
                credentials: self.credentials.clone(),
                // The client may have children that outlive this process.
                local_proof: false,
                ..ClientOptions::default()
            },
        }
    }
}
