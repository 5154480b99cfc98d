//! Tenures that go on in another contender, as those of programs that lead over HTTP do.
//!
//! The program keeps what its first port has promised, while a new contender with a new line takes the
//! session over. Tickets are for one election and a fixed lease, so only such runs have moves; what is
//! drawn for them comes from a stream of its own.

use tenure_core::{
    RequestId, Value,
    candidate::{Contender, Phase, Ticket},
    ledger::{Command, Standing},
    timing::holder_deadline,
};
use tenure_protocol::{line::Line, wire::Interest};
use tenure_replica::Wish;
use tenure_world::Chance;

use super::{World, net::Close, process::Hold};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    mutant::Mutant,
};

/// Apart from every other stream of the same seed.
const STREAM: u64 = 0x71c4_e700_0000_0000;
/// Share of the runs that could have moves and do, in percent.
const SHARE: u32 = 70;

impl World {
    pub(crate) fn begin_moves(&mut self, seed: u64) {
        let mut chance = Chance::new(seed ^ STREAM);
        if self.setup.elections.len() == 1 && self.retimer.is_none() && chance.percent(SHARE) {
            self.mover = Some(chance);
            self.after(self.setup.ttl_ns(), Event::Move);
        }
    }

    pub(crate) fn move_tenure(&mut self) {
        let Some(chance) = self.mover.as_mut().filter(|_| !self.calm) else { return };
        let wait = chance.below(self.setup.ttl_ns() * 2);
        let how = if chance.percent(50) { Close::Silent } else { Close::Finish };
        let delay = if chance.percent(25) { chance.below(self.setup.ttl_ns() * 2) } else { 0 };
        let random = chance.below(u64::MAX);
        self.after(wait, Event::Move);
        let election = self.setup.elections[0].clone();
        let leads = self.candidates().find_map(|at| {
            let process = &self.processes[at];
            let (token, Hold::Leading) = *process.holds.get(&election)? else { return None };
            let (session, until) = process.contender.validity()?;
            let is_awake = !self.is_paused(Actor::Process(at));
            let leads = process.contender.phase(&election) == Phase::Leading;
            (is_awake && leads).then_some((at, session, token, until))
        });
        let Some((at, session, token, until)) = leads else { return };
        self.counts.add(Kind::Moved);
        self.trace.line(self.now, || format!("p{at} takes token {token} to another port"));
        let (now, ttl, drift) = (self.moment(at), self.setup.ttl, self.setup.drift());
        let promised = match self.mutated(Mutant::ResumesWithoutRenewal) {
            true => holder_deadline(now, ttl, drift),
            false => until,
        };
        self.link_down(at, how, delay);
        let process = &mut self.processes[at];
        process.moved = Some((token, promised));
        process.line = Line::default();
        process.line.follow(&election, Interest::Contends);
        process.contender = Contender::new(session.process, ttl, drift).asking_on();
        let names = (election.clone(), process.candidate.clone());
        let how = (Value::default(), Standing::default());
        process.contender.resume(Ticket { session, token, ttl }, names, how, random, now);
        if self.mutated(Mutant::FormerPortResigns) {
            let request = RequestId { process: session.process, number: random | 1 << 63 };
            let resign = Command::Resign { session, election, token };
            self.ask(at, request, Wish::Command(resign), until.since(now));
        }
        self.process_follow(at);
    }
}
