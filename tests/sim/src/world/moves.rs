//! Moves tenures to another contender, as happens when an HTTP client switches ports.
//!
//! The client keeps the deadline from its first port while a new contender takes over the session
//! on a new connection. The ticket for resuming a tenure covers one election and a fixed TTL, so
//! only runs with one election and a fixed TTL have moves. Moves use their own RNG stream.

use tenure_core::{
    RequestId, Value,
    candidate::{Contender, Phase, Ticket},
    ledger::{Command, Precedence},
    timing::holder_deadline,
};
use tenure_protocol::{client_connection::ClientConnection, wire::Interest};
use tenure_replica::WriteRequest;
use tenure_world::Rng;

use super::{World, net::CloseMode, process::TenureState};
use crate::{
    event::{Actor, Event},
    faults::Kind,
    mutant::Mutant,
};

/// Separates this RNG stream from the others of the same seed.
const RNG_STREAM: u64 = 0x71c4_e700_0000_0000;
/// Percentage of eligible runs that have moves.
const RUN_PERCENT: u32 = 70;

impl World {
    pub(crate) fn init_moves(&mut self, seed: u64) {
        let mut rng = Rng::new(seed ^ RNG_STREAM);
        if self.setup.elections.len() == 1 && self.ttl_rng.is_none() && rng.percent(RUN_PERCENT) {
            self.move_rng = Some(rng);
            self.schedule(self.setup.ttl_ns(), Event::MoveTenure);
        }
    }

    pub(crate) fn move_tenure(&mut self) {
        let Some(rng) = self.move_rng.as_mut().filter(|_| !self.faults_stopped) else { return };
        let interval = rng.below(self.setup.ttl_ns() * 2);
        let close_mode = if rng.percent(50) { CloseMode::Silent } else { CloseMode::Graceful };
        let delay = if rng.percent(25) { rng.below(self.setup.ttl_ns() * 2) } else { 0 };
        let random = rng.below(u64::MAX);
        self.schedule(interval, Event::MoveTenure);
        let election = self.setup.elections[0].clone();
        let leader = self.candidates().find_map(|index| {
            let process = &self.processes[index];
            let (token, TenureState::Leading) = *process.held_tenures.get(&election)? else {
                return None;
            };
            let (session, valid_until) = process.contender.validity()?;
            let is_awake = !self.is_paused(Actor::Process(index));
            let is_leading = process.contender.phase(&election) == Phase::Leading;
            (is_awake && is_leading).then_some((index, session, token, valid_until))
        });
        let Some((index, session, token, valid_until)) = leader else { return };
        self.fault_counts.add(Kind::TenureMoved);
        self.trace.line(self.now, || format!("p{index} moves token {token} to another port"));
        let now = self.moment(index);
        let ttl = self.setup.ttl;
        let drift = self.setup.drift();
        let promised_until = if self.has_mutant(Mutant::ResumesWithoutRenewal) {
            holder_deadline(now, ttl, drift)
        } else {
            valid_until
        };
        self.link_down(index, close_mode, delay);
        let process = &mut self.processes[index];
        process.moved_tenure = Some((token, promised_until));
        process.client = ClientConnection::default();
        process.client.follow(&election, Interest::Contends);
        process.contender =
            Contender::new(session.process, ttl, drift).keep_session_while_waiting();
        let names = (election.clone(), process.candidate.clone());
        let campaign = (Value::default(), Precedence::default());
        process.contender.resume(Ticket { session, token, ttl }, names, campaign, random, now);
        if self.has_mutant(Mutant::FormerPortResigns) {
            let request = RequestId { process: session.process, number: random | 1 << 63 };
            let resign = Command::Resign { session, election, token };
            self.submit_write(
                index,
                request,
                WriteRequest::Command(resign),
                valid_until.since(now),
            );
        }
        self.drive_process(index);
    }
}
