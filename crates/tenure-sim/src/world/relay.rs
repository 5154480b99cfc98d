//! A node without a log: the shell around the [`Relay`] that ships.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::Revision;
use tenure_protocol::{
    server::{Effect, Pace, Relay},
    wire::{NodeFrame, Question, Reply},
};

use super::{World, net::Close, process::Role, serve::Mail};
use crate::{
    event::{Actor, Happening, Item},
    faults::Kind,
    mutant::Mutant,
};

pub(crate) struct RelayNode {
    pub(crate) machine: Relay<Mail>,
    clients: BTreeSet<u64>,
    /// The latest change in the world when each open question was sent to the voter.
    asked: BTreeMap<u64, u64>,
    /// The latest change in the world when the latest question that a quorum has confirmed was
    /// sent: the relay is sure of no more.
    sure: Revision,
}

impl World {
    pub(crate) fn relays(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|at| self.processes[*at].role == Role::Relay)
    }

    pub(crate) fn new_relay(&self) -> RelayNode {
        let machine = Relay::new(Mail::default(), Pace::of(self.setup.election_timeout));
        let (clients, asked, sure) = Default::default();
        RelayNode { machine, clients, asked, sure }
    }

    pub(crate) fn at_relay(&mut self, at: usize, what: Happening) {
        let (me, now, mutant) = (Actor::Process(at), self.moment(at), self.mutant);
        let observed = self.net.hosts[self.processes[at].host].clock.wall(self.now);
        let dialler = if let Happening::Up { conn } = what { self.dialler(conn) } else { None };
        let Some(relay) = &mut self.processes[at].relay else { return };
        match what {
            Happening::Up { conn } => {
                // A relay that has dialled is this one itself.
                if let Some((process, _)) = dialler.filter(|(_, role)| *role != Role::Relay) {
                    relay.clients.insert(conn);
                    relay.machine.client_up(conn, process);
                }
            }
            Happening::Down { conn } if relay.clients.remove(&conn) => {
                relay.machine.client_down(conn, now);
                self.close(me, conn, Close::Finish);
            }
            Happening::Heard { conn, item: Item::FromClient(frame) } => {
                let (number, renews) =
                    (frame.number, matches!(frame.question, Question::Renew { .. }));
                relay.machine.asked(conn, *frame, now);
                if renews && mutant == Some(Mutant::RelayRenewsAlone) {
                    let answer = NodeFrame::Answer { number, reply: Reply::Renewed };
                    self.transmit(me, conn, Item::ToClient(Box::new(answer)));
                }
            }
            Happening::Heard { item: Item::ToClient(frame), .. } => {
                if let NodeFrame::Answer { number, reply } = &*frame
                    && let Some(latest) = relay.asked.remove(number)
                    && matches!(reply, Reply::Alive { .. } | Reply::Renewed | Reply::Confirmed)
                {
                    relay.sure = relay.sure.max(Revision::new(latest));
                }
                relay.machine.heard(*frame, now);
            }
            Happening::Died { process, .. } => {
                self.counts.add(Kind::DeathRelayed);
                relay.machine.died(process, observed, now);
            }
            _ => {}
        }
    }

    /// Lets time pass and does what the relay asks for.
    pub(crate) fn relay_follow(&mut self, at: usize) {
        let (me, now) = (Actor::Process(at), self.moment(at));
        let Some(relay) = &mut self.processes[at].relay else { return };
        relay.machine.flush(now);
        let (sure, mut posts, mut is_late) = (relay.sure, Vec::new(), None);
        while let Some(effect) = relay.machine.poll() {
            match effect {
                Effect::Post(frame) => {
                    relay.asked.insert(frame.number, self.law.latest());
                    posts.push(frame);
                }
                Effect::Late(late) => is_late = Some(late),
                Effect::Voters(_) | Effect::Role(_) => {}
            }
        }
        posts.into_iter().for_each(|frame| self.post(at, frame));
        for (conn, mut frame) in self.collect(me) {
            match &mut frame {
                NodeFrame::Contests(contests) if self.mutated(Mutant::RelayWithholds) => {
                    contests.retain(|(_, seen)| !seen.revoked);
                }
                NodeFrame::Answer { reply: Reply::Renewed, .. } => self.counts.add(Kind::Relayed),
                _ => {}
            }
            self.send_to_client(me, conn, frame, sure);
        }
        match is_late {
            Some(true) => self.on_late(at),
            Some(false) => _ = self.processes[at].link.finder.answered(),
            None => {}
        }
        self.advance_finder(at);
        let next = self.processes[at].relay.as_ref().and_then(|it| it.machine.next_deadline());
        if let Some(next) = next {
            self.alarm(me, self.process_when(at, next.max(now)));
        }
    }
}
