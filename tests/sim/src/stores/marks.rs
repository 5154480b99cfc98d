//! An operator's marks in the modelled store, and the operator who writes them.

use core::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, Token,
    backend::{
        AcquireRequest, Announcement, AnnouncementKind, Attempt, Change as Hint, ElectionState,
        HeldLease, LeaderRequest, MarkWrite, Marks, Obstacle, StoreOperation, StoreResponse,
    },
    candidate::Phase,
    ledger::Command,
};

use super::{
    Store, StoreMutant,
    model::LeaseStore,
    world::{Event, MS, ProcessInput, World},
};
use crate::{faults::Kind, invariants::Violation};

/// An entry in the list of standbys. Only a place expires, because no run lasts as long as the others.
#[derive(Debug, Clone)]
struct Standby {
    request: AcquireRequest,
    is_place: bool,
    since: Moment,
    expires_at: Moment,
}

/// The marks of one election.
#[derive(Debug, Clone, Default)]
pub(super) struct RowMarks {
    pub(super) is_paused: bool,
    /// The request for the current tenure.
    pub(super) request: Option<LeaderRequest>,
    /// The successor that a release named, and until when it goes first.
    pub(super) reserved: Option<(CandidateId, Moment)>,
    standbys: Vec<Standby>,
}

impl RowMarks {
    pub(super) fn admits(&self, candidate: &CandidateId, now: Moment) -> bool {
        let reserved = self.reserved.as_ref().filter(|(_, until)| *until > now);
        !self.is_paused && reserved.is_none_or(|(successor, _)| successor == candidate)
    }

    pub(super) fn remove_standbys(&mut self) {
        self.standbys.clear();
    }

    pub(super) fn is_reserved_for(&self, candidate: &CandidateId, now: Moment) -> bool {
        self.reserved
            .as_ref()
            .is_some_and(|(successor, until)| successor == candidate && *until > now)
    }
}

impl LeaseStore {
    /// The requests that the response to this operation carries.
    pub(super) fn requests_for(
        &mut self,
        operation: &StoreOperation,
        now: Moment,
    ) -> Vec<(HeldLease, LeaderRequest)> {
        let StoreOperation::Renew { leases, .. } = operation else { return Vec::new() };
        let request = |lease: &HeldLease| {
            let marks = self.read_marks(&lease.election, now);
            let request =
                marks.request.filter(|_| marks.holder == Some((lease.session, lease.token)));
            Some((lease.clone(), request?))
        };
        leases.iter().filter_map(request).collect()
    }

    /// The position of a process among the places, as in `ahead.sql`.
    pub(super) fn position(
        &self,
        election: &ElectionName,
        process: Incarnation,
        now: Moment,
    ) -> u32 {
        let outlasts_waiter = self.has_mutant(StoreMutant::PlaceOutlastsWaiter);
        let is_live = |it: &&Standby| {
            let grace = if outlasts_waiter { Announcement::PLACE_LIFETIME } else { Duration::ZERO };
            it.is_place
                && it.expires_at + grace > now
                && it.expires_at <= now + Announcement::PLACE_LIFETIME * 3 / 2
        };
        let places =
            self.marks(election).into_iter().flat_map(|marks| &marks.standbys).filter(is_live);
        let own = places
            .clone()
            .filter(|it| it.request.session.process == process)
            .map(|it| it.since)
            .min();
        1 + places.map(|it| u32::from(own.is_none_or(|own| it.since < own))).sum::<u32>()
    }

    /// Adds the positions to the response to a waiter for a lock.
    pub(super) fn add_positions(
        &self,
        operation: &StoreOperation,
        waiter: Incarnation,
        mut states: Vec<ElectionState>,
        now: Moment,
    ) -> StoreResponse {
        let elections = match operation {
            StoreOperation::Acquire(request)
                if self.marks(&request.election).is_some_and(|it| it.is_paused) =>
            {
                return Attempt { state: states.remove(0), blocked_by: Some(Obstacle::Paused) }
                    .into();
            }
            StoreOperation::Acquire(request) => std::slice::from_ref(&request.election),
            StoreOperation::Look(elections) => elections.as_slice(),
            _ => &[],
        };
        for (election, state) in elections.iter().zip(&mut states) {
            state.position = self.position(election, waiter, now);
        }
        StoreResponse::States(states)
    }

    fn announce(&mut self, announcement: Announcement, now: Moment) {
        let lifetime = announcement.lifetime();
        let Announcement { request, kind } = announcement;
        if kind == AnnouncementKind::Withdrawal && self.has_mutant(StoreMutant::PlaceNotWithdrawn) {
            return;
        }
        let keeps_place = !self.has_mutant(StoreMutant::RenewalLosesPlace);
        let standbys = &mut self.marks_mut(&request.election).standbys;
        let own = standbys.iter().position(|listed| listed.request.session == request.session);
        let previous =
            own.map(|index| standbys.remove(index)).filter(|it| keeps_place && it.expires_at > now);
        if kind != AnnouncementKind::Withdrawal {
            let since = previous.map_or(now, |it| it.since.min(now));
            let is_place = kind == AnnouncementKind::Place;
            standbys.push(Standby { request, is_place, since, expires_at: now + lifetime });
        }
    }

    fn read_marks(&mut self, election: &ElectionName, now: Moment) -> Marks {
        let state = self.election_state(election, now);
        let row = self.marks_mut(election);
        let mut marks = Marks::default();
        marks.exists = state.revision.get() > 0;
        marks.is_paused = row.is_paused;
        marks.holder = state.holder.map(|(session, leader)| (session, leader.token));
        marks.request = Some(row.request.clone().unwrap_or(LeaderRequest::Keep));
        let standbys = row.standbys.iter().map(|listed| listed.request.clone());
        marks.announced =
            standbys.map(|acquire| (acquire.session, acquire.candidate, acquire.value)).collect();
        marks
    }
}

impl World {
    /// Only waiters for locks depend on announcements, so those of other candidates bypass the network.
    pub(super) fn send_announcement(&mut self, from: usize, announcement: Announcement) {
        let (election, now) = (announcement.request.election.clone(), self.moment(from));
        if self.store != Store::Locks {
            self.model.announce(announcement, self.clock.at(self.now));
            return self.processes[from].adapter.on_announced(&election, now);
        }
        if self.mutant == Some(StoreMutant::AnnouncementsPileUp) && self.announcement_delay > 0 {
            let process = &mut self.processes[from];
            process.adapter.on_announced(&election, now);
            let delay = process.piled_up_until.saturating_sub(self.now);
            process.piled_up_until = self.now + delay + self.announcement_delay;
            return self.schedule(delay, Event::Announce(from, announcement));
        }
        let is_lost = !self.faults_stopped && self.rng.permille(self.faults.loss_rate);
        let ends_after = if is_lost {
            self.ttl_ns()
        } else {
            let arrives_at = self.processes[from].announced_at.max(self.now + self.latency());
            self.processes[from].announced_at = arrives_at;
            self.schedule(arrives_at - self.now, Event::Announce(from, announcement));
            arrives_at - self.now + self.latency() + self.announcement_delay
        };
        let (generation, input) =
            (self.processes[from].generation, ProcessInput::Announced(election));
        self.schedule(ends_after, Event::Deliver { to: from, generation, input });
    }

    pub(super) fn receive_announcement(&mut self, from: usize, announcement: Announcement) {
        if self.store_up && self.processes[from].cut_until <= self.now {
            self.trace
                .line(self.now, || format!("the store receives from p{from}: {announcement:?}"));
            // A leader that has just handed over announces itself before it tries to acquire.
            if announcement.kind != AnnouncementKind::Withdrawal {
                let election = &announcement.request.election;
                self.invariants.lock_queue.on_reached_store(self.now, from, election);
            }
            self.model.announce(announcement, self.clock.at(self.now));
        }
    }

    /// The operator reads the marks and decides. Its write arrives later, and perhaps twice.
    pub(super) fn operate(&mut self) {
        if self.faults_stopped {
            return;
        }
        let delay = MS + self.rng.below(2 * self.faults.fault_interval);
        self.schedule(delay, Event::Operate);
        let election = self.elections[self.rng.index(self.elections.len())].clone();
        let successor = self.processes[self.rng.index(self.processes.len())].candidate.clone();
        let marks = self.model.read_marks(&election, self.clock.at(self.now));
        let (name, if_token) = (election.clone(), None);
        let (kind, command) = match self.rng.below(8) {
            _ if marks.is_paused => (Kind::StoreResumed, Command::Resume { election }),
            0 => (Kind::StorePaused, Command::Pause { election }),
            1 => (Kind::StoreHandoverCancelled, Command::CancelReserve { election }),
            2..=4 => (Kind::StoreEvicted, Command::Evict { election, if_token, ban: None }),
            choice => {
                let to = (choice > 5).then_some(successor);
                (Kind::StoreHandoverRequested, Command::Reserve { election, to, if_token })
            }
        };
        let Ok(write) = marks.plan(&command) else { return };
        self.fault_counts.add(kind);
        self.trace.line(self.now, || format!("the operator writes to {name}: {write:?}"));
        if let MarkWrite::Request(token, _) = write {
            self.invariants.named_tenure.on_request(token);
        }
        for _ in 0..self.rng.pick(&[1, 1, 2]) {
            let max_delay = self.rng.pick(&[MS, MS, 2 * self.ttl_ns()]);
            let delay = self.rng.below(max_delay);
            self.schedule(delay, Event::WriteMark(name.clone(), write.clone()));
        }
    }

    pub(super) fn write_mark(&mut self, election: &ElectionName, write: MarkWrite) {
        if self.faults_stopped || !self.store_up {
            return;
        }
        match write {
            MarkWrite::Paused(is_paused) => {
                self.model.marks_mut(election).is_paused = is_paused;
                let hint = || ProcessInput::Hint(Hint::Elections(vec![election.clone()]));
                self.send_hints(election, hint);
            }
            MarkWrite::Request(token, request) => self.write_request(election, token, request),
            MarkWrite::Nothing => {}
        }
    }

    fn write_request(&mut self, election: &ElectionName, token: Token, request: LeaderRequest) {
        if self.held_token(election) != Some(token)
            && !self.has_mutant(StoreMutant::RequestIgnoresToken)
        {
            return;
        }
        if request == LeaderRequest::Evict && self.has_mutant(StoreMutant::EvictionShortensLease) {
            self.model.expire(election, self.clock.at(self.now));
        }
        let stored = &mut self.model.marks_mut(election).request;
        if *stored != Some(LeaderRequest::Evict) {
            *stored = Some(request);
        }
    }

    /// A failover drill without faults: the leader resigns, and the election is at once transferred
    /// back and forth. Each transfer must elect the candidate that it names.
    pub(super) fn check_transfers(&mut self) -> Result<(), Violation> {
        let election = self.elections[0].clone();
        let has_standby =
            self.processes.iter().any(|it| it.contender.phase(&election) == Phase::Waiting);
        // The margin of a reservation must cover a few round trips.
        if !self.has_controls || !has_standby || self.ttl_ns() < 1000 * MS {
            return Ok(());
        }
        let mut target = None::<usize>;
        for _ in 0..3 {
            let Some((leader, token)) = self.leaders().remove(&election) else { break };
            let to = target.map(|index| self.processes[index].candidate.clone());
            self.invariants.named_tenure.on_request(token);
            self.write_request(&election, token, LeaderRequest::Handover(to));
            let deadline = self.now + self.recovery_bound();
            let successor = loop {
                self.run_until(self.now + 20 * MS)?;
                let next = self.leaders().remove(&election).filter(|(_, next)| *next != token);
                if next.is_some() || self.now > deadline {
                    break next.map(|(index, _)| index);
                }
            };
            if target.is_some() && successor != target {
                let message = format!("the transfer to {target:?} elected {successor:?}");
                self.invariants.liveness.record(self.now, message);
            }
            target = (successor != Some(leader)).then_some(leader);
        }
        Ok(())
    }

    pub(super) fn resume_elections(&mut self) {
        for election in &self.elections {
            self.model.marks_mut(election).is_paused = false;
        }
    }

    /// Why the list of standbys is wrong for a running process, unless the store has lost data.
    pub(super) fn standby_mismatch(&self, election: &ElectionName) -> Option<String> {
        if !self.has_controls
            || self.is_restored
            || matches!(self.store, Store::RollsBack | Store::Locks)
        {
            return None;
        }
        let standbys = self.model.marks(election).map_or(&[][..], |marks| &marks.standbys);
        self.processes.iter().enumerate().find_map(|(index, process)| {
            let is_own = |listed: &&Standby| listed.request.session.process == process.incarnation;
            let (count, phase) =
                (standbys.iter().filter(is_own).count(), process.contender.phase(election));
            (count != usize::from(phase == Phase::Waiting))
                .then(|| format!("p{index} is {phase:?}, and listed {count} times for {election}"))
        })
    }
}
