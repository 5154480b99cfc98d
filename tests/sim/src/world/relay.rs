//! A node without a log: the driver around the real [`Relay`].

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::Revision;
use tenure_protocol::{
    server::{Relay, RelayEffect, RelayTimeouts},
    wire::{ClientRequest, NodeFrame, Reply},
};

use super::{World, net::CloseMode, process::Role, serve::Outbox};
use crate::{
    event::{Actor, ActorInput, Packet},
    faults::Kind,
    mutant::Mutant,
};

pub(crate) struct RelayNode {
    pub(crate) machine: Relay<Outbox>,
    clients: BTreeSet<u64>,
    /// For each pending request to the voter, the latest revision on any node when it was sent.
    pending: BTreeMap<u64, u64>,
    /// The highest such revision among the requests that a quorum has confirmed. The relay can
    /// confirm nothing newer.
    confirmed_revision: Revision,
}

impl World {
    pub(crate) fn relays(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|index| self.processes[*index].role == Role::Relay)
    }

    pub(crate) fn new_relay(&self) -> RelayNode {
        let machine = Relay::new(Outbox::default(), RelayTimeouts::of(self.setup.election_timeout));
        let (clients, pending, confirmed_revision) = Default::default();
        RelayNode { machine, clients, pending, confirmed_revision }
    }

    pub(crate) fn handle_relay_input(&mut self, index: usize, input: ActorInput) {
        let actor = Actor::Process(index);
        let now = self.moment(index);
        let mutant = self.mutant;
        let observed_at = self.net.hosts[self.processes[index].host].clock.wall(self.now);
        let dialler =
            if let ActorInput::Connected { conn } = input { self.client_of(conn) } else { None };
        let Some(relay) = &mut self.processes[index].relay else { return };
        match input {
            ActorInput::Connected { conn } => {
                // If the dialling end is a relay, it is this relay's own outbound connection.
                if let Some((process, _)) = dialler.filter(|(_, role)| *role != Role::Relay) {
                    relay.clients.insert(conn);
                    relay.machine.client_up(conn, process);
                }
            }
            ActorInput::Disconnected { conn } if relay.clients.remove(&conn) => {
                relay.machine.client_down(conn, now);
                self.close(actor, conn, CloseMode::Graceful);
            }
            ActorInput::Received { conn, packet: Packet::FromClient(frame) } => {
                let number = frame.number;
                let is_renewal = matches!(frame.request, ClientRequest::Renew { .. });
                relay.machine.on_request(conn, *frame, now);
                if is_renewal && mutant == Some(Mutant::RelayRenewsAlone) {
                    let response = NodeFrame::Answer { number, reply: Reply::Renewed };
                    self.transmit(actor, conn, Packet::ToClient(Box::new(response)));
                }
            }
            ActorInput::Received { packet: Packet::ToClient(frame), .. } => {
                if let NodeFrame::Answer { number, reply } = &*frame
                    && let Some(latest_revision) = relay.pending.remove(number)
                    && matches!(reply, Reply::Alive { .. } | Reply::Renewed | Reply::Confirmed)
                {
                    relay.confirmed_revision =
                        relay.confirmed_revision.max(Revision::new(latest_revision));
                }
                relay.machine.on_frame(*frame, now);
            }
            ActorInput::Died { process, .. } => {
                self.fault_counts.add(Kind::DeathRelayed);
                relay.machine.died(process, observed_at, now);
            }
            _ => {}
        }
    }

    /// Ticks the relay and handles its effects.
    pub(crate) fn drive_relay(&mut self, index: usize) {
        let actor = Actor::Process(index);
        let now = self.moment(index);
        let Some(relay) = &mut self.processes[index].relay else { return };
        relay.machine.flush(now);
        let confirmed_revision = relay.confirmed_revision;
        let mut outgoing = Vec::new();
        let mut is_late = None;
        while let Some(effect) = relay.machine.poll() {
            match effect {
                RelayEffect::Post(frame) => {
                    relay.pending.insert(frame.number, self.invariants.latest_revision());
                    outgoing.push(frame);
                }
                RelayEffect::Late(late) => is_late = Some(late),
                RelayEffect::Voters(_) | RelayEffect::Role(_) => {}
            }
        }
        outgoing.into_iter().for_each(|frame| self.send_frame(index, frame));
        for (conn, mut frame) in self.take_frames(actor) {
            match &mut frame {
                NodeFrame::Contests(contests) if self.has_mutant(Mutant::RelayWithholds) => {
                    contests.retain(|(_, seen)| !seen.revoked);
                }
                NodeFrame::Answer { reply: Reply::Renewed, .. } => {
                    self.fault_counts.add(Kind::RenewalRelayed);
                }
                _ => {}
            }
            self.send_to_client(actor, conn, frame, confirmed_revision);
        }
        match is_late {
            Some(true) => self.on_response_overdue(index),
            Some(false) => _ = self.processes[index].link.finder.on_quorum_response(),
            None => {}
        }
        self.advance_finder(index);
        let next =
            self.processes[index].relay.as_ref().and_then(|relay| relay.machine.next_deadline());
        if let Some(next) = next {
            self.set_timer(actor, self.process_true_time(index, next.max(now)));
        }
    }
}
