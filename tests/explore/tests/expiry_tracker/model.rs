//! Two candidates, the network and the operator. A request can wait for any time before it is
//! served, and a watch can skip any version. Everything else that goes wrong counts as a fault.

use std::time::Duration;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, SessionId, Token, Value,
    backend::{
        AcquireRequest, HeldLease,
        expiry_tracker::{
            CasAction, CasOperation, CasResponse, ExpiryTracker, Holder, Lease, LeaseRequest,
        },
    },
    timing::Ttl,
};
use tenure_explore::{Model, Shared, fingerprint_hash};

use crate::server::{Document, Server};

pub(crate) const TWO_LEADERS: &str = "two candidates lead";
pub(crate) const TOKEN_FALLS: &str = "a new leader's token is not higher";
pub(crate) const NO_RECOVERY: &str = "the surviving candidate does not lead";

#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// Each candidate's ttl, in ticks of one second.
    pub(crate) ttls: [u64; 2],
    /// How many operations each candidate starts. One operation can take many requests.
    pub(crate) operations: [u8; 2],
    pub(crate) ticks: u64,
    pub(crate) faults: u8,
    /// The Lease is never erased during a gap, except during this one.
    pub(crate) allowed_gap: Option<Gap>,
    pub(crate) bug: Option<Bug>,
}

/// A situation in which, according to the manual, erasing the Lease is unsafe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gap {
    /// A candidate has never seen the Lease.
    Newcomer,
    /// A candidate has missed the holder's grant, and its own ttl is shorter.
    MissedLongerLease,
    /// A candidate last saw the Lease empty, and it is replaced by an empty one.
    MissedFirstGrant,
}

/// A bug in the code around the machines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A write has no precondition.
    UnconditionalWrite,
    /// A renewal leaves `renewTime` unchanged.
    RenewalKeepsStamp,
    /// The Lease understates the holder's ttl.
    ShorterTtlStored,
    /// The holder counts its ttl from the response, as client-go does.
    HolderCountsFromResponse,
    /// Versions count from the start after a deletion.
    VersionsRestart,
    /// Every read looks like a renewal.
    ReadChangesStamp,
}

/// The first field is the candidate, and the second the index of its operation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    Tick,
    /// Starts an acquisition, or a renewal if the candidate holds a tenure.
    Contend(usize),
    /// Stops leading, and starts a release.
    Release(usize),
    /// Like `Release`, but names the other candidate as the successor.
    HandOver(usize),
    /// The server executes a request, and the response arrives at once.
    Serve(usize, usize),
    /// The server executes a request, and the response stays in the network.
    DelayResponse(usize, usize),
    DeliverResponse(usize, usize),
    /// The candidate abandons an operation. Its request stays in the network.
    TimeOut(usize, usize),
    ServeAbandoned(usize),
    /// The watch delivers the current version.
    Watch(usize),
    DelayEvent(usize),
    DeliverEvent(usize),
    /// `tenure resign` annotates the Lease. The holder obeys with `Release`, which it may take at
    /// any time.
    RequestResign,
    Delete,
    Replace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Acquire,
    Renew(Token),
    Release,
}

#[derive(Debug, Clone)]
enum Message {
    Request(CasAction<Document>),
    Response(CasResponse<Document>),
}

#[derive(Debug, Clone)]
struct Operation {
    machine: CasOperation,
    purpose: Purpose,
    started_at: u64,
}

#[derive(Debug, Clone)]
struct Candidate {
    tracker: ExpiryTracker<Document>,
    in_flight: Vec<(Operation, Message)>,
    abandoned_request: Option<CasAction<Document>>,
    delayed_event: Option<Lease<Document>>,
    operations_left: u8,
    /// The tenure that the candidate renews.
    token: Option<Token>,
    /// The candidate acts as the leader before this tick, even after a refused renewal.
    leads_until: Option<u64>,
    /// The time within a tick, in nanoseconds. The tracker trusts "not found" only from a read that
    /// was sent after its last observation, so the clock advances after that response.
    clock_offset: u64,
}

impl Candidate {
    fn enqueue(&mut self, operation: Operation, message: Message) {
        // Spare capacity would be most of the search's memory.
        self.in_flight.reserve_exact(1);
        self.in_flight.push((operation, message));
    }
}

#[derive(Clone)]
pub(crate) struct System {
    bounds: Bounds,
    candidates: [Shared<Candidate>; 2],
    server: Shared<Server>,
    now: u64,
    faults: u8,
    is_erased: bool,
    /// The token and the index of the latest leader.
    last_leader: Option<(Token, usize)>,
}

fn ttl(ticks: u64) -> Ttl {
    Ttl::new(Duration::from_secs(ticks)).expect("a valid ttl")
}

fn session(index: usize) -> SessionId {
    SessionId { process: Incarnation::from_random(index as u64 + 1), number: 1 }
}

fn candidate_id(index: usize) -> CandidateId {
    CandidateId::new(["a", "b"][index]).expect("a valid id")
}

impl System {
    pub(crate) fn new(bounds: Bounds) -> Self {
        let candidates = [0, 1].map(|index| {
            Shared::new(Candidate {
                tracker: ExpiryTracker::new(ttl(bounds.ttls[index])),
                in_flight: Vec::new(),
                abandoned_request: None,
                delayed_event: None,
                operations_left: bounds.operations[index],
                token: None,
                leads_until: None,
                clock_offset: 0,
            })
        });
        let server = Shared::new(Server::new(bounds.bug));
        Self { bounds, candidates, server, now: 0, faults: 0, is_erased: false, last_leader: None }
    }

    fn clock(&self, index: usize) -> Moment {
        Moment::from_nanos(self.candidates[index].clock_offset) + Duration::from_secs(self.now + 1)
    }

    fn start(
        &mut self,
        index: usize,
        purpose: Purpose,
        request: LeaseRequest,
    ) -> Result<(), String> {
        let candidate = self.candidates[index].make_mut();
        candidate.operations_left = candidate.operations_left.saturating_sub(1);
        self.faults += u8::from(!candidate.in_flight.is_empty());
        self.advance(index, Operation { machine: request.into(), purpose, started_at: self.now })
    }

    fn contend(&mut self, index: usize) -> Result<(), String> {
        let session = session(index);
        let election = ElectionName::new("e").expect("a valid name");
        let ttl = ttl(self.bounds.ttls[index]);
        if let Some(token) = self.candidates[index].token {
            let hold = HeldLease { session, election, token, ttl };
            let request = LeaseRequest::Renew(hold, self.clock(index));
            return self.start(index, Purpose::Renew(token), request);
        }
        let candidate = candidate_id(index);
        let acquire = AcquireRequest { session, election, candidate, value: Value::default(), ttl };
        self.start(index, Purpose::Acquire, LeaseRequest::Acquire(acquire))
    }

    fn release(&mut self, index: usize, successor: Option<CandidateId>) -> Result<(), String> {
        let candidate = self.candidates[index].make_mut();
        candidate.leads_until = None;
        let request = LeaseRequest::Release(session(index), candidate.token.take(), successor);
        self.start(index, Purpose::Release, request)
    }

    /// Sends the operation's next request, or acts on its outcome.
    fn advance(&mut self, index: usize, mut operation: Operation) -> Result<(), String> {
        let clock = self.clock(index);
        let candidate = self.candidates[index].make_mut();
        let outcome = match operation.machine.next(&candidate.tracker, clock) {
            CasAction::End(Ok(outcome)) => outcome,
            CasAction::End(Err(_)) => return Ok(()),
            request => {
                candidate.enqueue(operation, Message::Request(request));
                return Ok(());
            }
        };
        candidate.token = match operation.purpose {
            Purpose::Acquire => outcome.state.token_of(session(index)),
            Purpose::Renew(token) if candidate.token == Some(token) => {
                outcome.written.then_some(token)
            }
            Purpose::Renew(_) | Purpose::Release => return Ok(()),
        };
        let counts_from_response = self.bounds.bug == Some(Bug::HolderCountsFromResponse);
        let valid_from = if counts_from_response { self.now } else { operation.started_at };
        let Some(token) = candidate.token else { return Ok(()) };
        candidate.leads_until =
            candidate.leads_until.max(Some(valid_from + self.bounds.ttls[index]));
        self.expire_leases();
        self.check_leader(index, token)
    }

    fn expire_leases(&mut self) {
        for candidate in &mut self.candidates {
            if candidate.leads_until.is_some_and(|until| until <= self.now) {
                let candidate = candidate.make_mut();
                candidate.leads_until = None;
                candidate.token = None;
            }
        }
    }

    /// Checks safety after the candidate's lease was granted or extended.
    fn check_leader(&mut self, index: usize, token: Token) -> Result<(), String> {
        if self.candidates[index].token.is_none() {
            return Ok(());
        }
        if self.candidates[1 - index].leads_until.is_some() {
            return Err(TWO_LEADERS.into());
        }
        match self.last_leader.replace((token, index)) {
            Some(last) if last != (token, index) && last.0 >= token => Err(TOKEN_FALLS.into()),
            _ => Ok(()),
        }
    }

    /// Removes an operation from the network, and returns it with its response.
    fn take_response(&mut self, index: usize, slot: usize) -> (Operation, CasResponse<Document>) {
        match self.candidates[index].make_mut().in_flight.remove(slot) {
            (operation, Message::Request(request)) => {
                (operation, self.server.make_mut().serve(request))
            }
            (operation, Message::Response(response)) => (operation, response),
        }
    }

    fn respond(&mut self, index: usize, slot: usize) -> Result<(), String> {
        let (mut operation, response) = self.take_response(index, slot);
        let clock = self.clock(index);
        let candidate = self.candidates[index].make_mut();
        let is_missing = matches!(response, CasResponse::Read(None));
        candidate.clock_offset += u64::from(is_missing && candidate.tracker.lease().is_some());
        operation.machine.on_response(&mut candidate.tracker, response, clock);
        self.advance(index, operation)
    }

    fn deliver_event(&mut self, index: usize, lease: Option<Lease<Document>>) {
        let clock = self.clock(index);
        let lease = lease.expect("an event to deliver");
        self.candidates[index].make_mut().tracker.on_watch_event(lease, clock);
    }

    /// The gap that this candidate would be in if the Lease were erased now.
    fn gap(&self, index: usize, stored: &Lease<Document>, is_replaced: bool) -> Option<Gap> {
        let Some(seen) = self.candidates[index].tracker.lease() else { return Some(Gap::Newcomer) };
        match &stored.holder {
            Holder::Candidate(..) if seen.token == stored.token => None,
            Holder::Candidate(..) if is_replaced && seen.holder == Holder::Blank => {
                Some(Gap::MissedFirstGrant)
            }
            Holder::Candidate(_, leader) if ttl(self.bounds.ttls[index]) < leader.ttl => {
                Some(Gap::MissedLongerLease)
            }
            _ => None,
        }
    }

    fn may_erase(&self, is_replaced: bool) -> bool {
        let Some(stored) = self.server.lease.as_ref().filter(|_| !self.is_erased) else {
            return false;
        };
        let mut gaps = (0..2).filter_map(|index| self.gap(index, stored, is_replaced));
        gaps.all(|gap| Some(gap) == self.bounds.allowed_gap)
    }
}

impl Model for System {
    type Step = Step;

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        let mut offer = |step, is_possible: bool| steps.extend(is_possible.then_some(step));
        let may_fail = self.faults < self.bounds.faults;
        let stored = self.server.lease.as_ref();
        let holder = stored.and_then(|lease| match lease.holder {
            Holder::Candidate(session, _) => Some(session),
            _ => None,
        });
        for (index, candidate) in self.candidates.iter().enumerate() {
            // Only a renewal can be overtaken by another operation, which counts as a fault.
            let may_start = candidate.operations_left > 0
                && match &candidate.in_flight[..] {
                    [] => true,
                    [(operation, _)] => may_fail && matches!(operation.purpose, Purpose::Renew(_)),
                    _ => false,
                };
            let is_holder = candidate.token.is_some() || holder == Some(session(index));
            offer(Step::Contend(index), may_start);
            offer(Step::Release(index), may_start && is_holder);
            let is_idle = candidate.in_flight.is_empty();
            offer(Step::HandOver(index), may_start && may_fail && is_idle && is_holder);
            for (slot, (_, message)) in candidate.in_flight.iter().enumerate() {
                let is_request = matches!(message, Message::Request(_));
                let may_abandon = is_request && candidate.abandoned_request.is_none();
                offer(Step::Serve(index, slot), is_request);
                offer(Step::DelayResponse(index, slot), may_fail && is_request);
                offer(Step::DeliverResponse(index, slot), !is_request);
                offer(Step::TimeOut(index, slot), may_fail && may_abandon);
            }
            offer(Step::ServeAbandoned(index), candidate.abandoned_request.is_some());
            let has_event = stored.is_some() && stored != candidate.tracker.lease();
            let is_delayed = candidate.delayed_event.is_some();
            offer(Step::Watch(index), has_event && !is_delayed);
            offer(Step::DelayEvent(index), may_fail && has_event && !is_delayed);
            offer(Step::DeliverEvent(index), is_delayed);
        }
        offer(Step::Tick, self.now < self.bounds.ticks);
        offer(Step::RequestResign, may_fail && holder.is_some());
        offer(Step::Delete, may_fail && self.may_erase(false));
        offer(Step::Replace, may_fail && self.may_erase(true));
        steps
    }

    fn apply(&mut self, step: Step) -> Result<(), String> {
        use Step::*;
        let is_fault = matches!(
            step,
            HandOver(_)
                | DelayResponse(..)
                | TimeOut(..)
                | DelayEvent(_)
                | RequestResign
                | Delete
                | Replace
        );
        self.faults += u8::from(is_fault);
        self.is_erased |= matches!(step, Delete | Replace);
        match step {
            Tick => {
                self.now += 1;
                self.expire_leases();
            }
            Contend(index) => self.contend(index)?,
            Release(index) => self.release(index, None)?,
            HandOver(index) => self.release(index, Some(candidate_id(1 - index)))?,
            Serve(index, slot) | DeliverResponse(index, slot) => self.respond(index, slot)?,
            DelayResponse(index, slot) => {
                let (operation, response) = self.take_response(index, slot);
                self.candidates[index].make_mut().enqueue(operation, Message::Response(response));
            }
            TimeOut(index, slot) => {
                let candidate = self.candidates[index].make_mut();
                if let (_, Message::Request(request)) = candidate.in_flight.remove(slot) {
                    candidate.abandoned_request = (request != CasAction::Read).then_some(request);
                }
            }
            ServeAbandoned(index) => {
                let request = self.candidates[index].make_mut().abandoned_request.take();
                self.server.make_mut().serve(request.expect("an abandoned request"));
            }
            Watch(index) => self.deliver_event(index, self.server.lease.clone()),
            DelayEvent(index) => {
                self.candidates[index].make_mut().delayed_event = self.server.lease.clone();
            }
            DeliverEvent(index) => {
                let lease = self.candidates[index].make_mut().delayed_event.take();
                self.deliver_event(index, lease);
            }
            RequestResign => self.server.make_mut().annotate(),
            Delete => self.server.make_mut().delete(),
            Replace => self.server.make_mut().replace(),
        }
        Ok(())
    }

    fn fingerprint(&self) -> u64 {
        let Self { bounds: _, candidates, server, now, faults, is_erased, last_leader } = self;
        let candidates = candidates.each_ref().map(Shared::fingerprint);
        fingerprint_hash(&(candidates, server.fingerprint(), now, faults, is_erased, last_leader))
    }

    /// After the last tick, either candidate may crash. The other one contends in every tick, and
    /// must get a new or renewed lease, but not before the crashed one's has expired.
    fn check_recovery(&self) -> Result<(), String> {
        let is_idle = self.candidates.iter().all(|candidate| candidate.in_flight.is_empty());
        if self.now < self.bounds.ticks || !is_idle {
            return Ok(());
        }
        let max_wait = self.bounds.ttls[0].max(self.bounds.ttls[1]);
        'survivors: for index in 0..2 {
            let mut system = self.clone();
            for _ in 0..=max_wait {
                system.contend(index)?;
                while !system.candidates[index].in_flight.is_empty() {
                    system.respond(index, 0)?;
                }
                let full_lease = system.now + self.bounds.ttls[index];
                if system.candidates[index].leads_until == Some(full_lease) {
                    continue 'survivors;
                }
                system.apply(Step::Tick)?;
            }
            return Err(NO_RECOVERY.into());
        }
        Ok(())
    }
}
