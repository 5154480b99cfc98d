//! A process beside the quorum: a real contender with the shell that keeps it, an observer, an
//! operator or a relay.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, Revision, Token, View,
    candidate::{Action, Contender, Phase},
    ledger::{Command, Outcome},
    timing::{Drift, Ttl, holder_deadline},
};
use tenure_protocol::{
    line::{Line, Verdict},
    wire::{NodeFrame, Push},
};
use tenure_replica::Wish;

use super::{MS, World, link::Link, net::Close, relay::RelayNode, retime::Early};
use crate::{
    event::{Act, Actor, Event, Happening, Item},
    mutant::Mutant,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Candidate,
    Observer,
    Operator,
    Relay,
}

/// How the application stands with a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    Leading,
    /// Asked to hand over, or lost: its work must stop.
    Stopping,
}

pub(crate) struct Process {
    pub(crate) role: Role,
    pub(crate) candidate: CandidateId,
    pub(crate) host: usize,
    pub(crate) life: u32,
    pub(crate) up: bool,
    pub(crate) incarnation: Incarnation,
    pub(crate) contender: Contender,
    pub(crate) line: Line,
    pub(crate) link: Link,
    /// Set while a relay is up.
    pub(crate) relay: Option<RelayNode>,
    /// Elections that the application was granted and has not let go of.
    pub(crate) holds: BTreeMap<ElectionName, (Token, Hold)>,
    /// Elections whose work runs, with the token it runs under.
    pub(crate) working: BTreeMap<ElectionName, Token>,
    pub(crate) paused_until: u64,
    pub(crate) inbox: VecDeque<Happening>,
    pub(crate) wakes_at: u64,
    /// What an observer knew last: revision and token, and whether it still knows.
    pub(crate) views: BTreeMap<ElectionName, (Revision, Option<Token>, bool)>,
    /// What a shell that counts its lease from the acknowledgement takes for its deadline.
    pub(crate) careless_until: Moment,
    /// The tenure that it took to another contender, and what the one before had promised.
    pub(crate) moved: Option<(Token, Moment)>,
    /// Requests of an operator.
    pub(crate) requests: u64,
    pub(crate) closing: bool,
    /// Changes of its lease that a shell with a bug adds to those of its contender.
    pub(crate) early: Early,
    last_session: Option<tenure_core::SessionId>,
    /// How long this life's machine had slept when it began.
    slept_before: u64,
}

impl Process {
    pub(crate) fn new(at: usize, role: Role, host: usize, ttl: Ttl, drift: Drift) -> Self {
        let incarnation = Incarnation::from_random(0);
        Self {
            role,
            candidate: candidate(at),
            host,
            life: 0,
            up: false,
            incarnation,
            contender: Contender::new(incarnation, ttl, drift).asking_on(),
            line: Line::default(),
            link: Link::default(),
            relay: None,
            holds: BTreeMap::new(),
            working: BTreeMap::new(),
            paused_until: 0,
            inbox: VecDeque::new(),
            wakes_at: u64::MAX,
            views: BTreeMap::new(),
            careless_until: Moment::default(),
            moved: None,
            requests: 0,
            closing: false,
            early: Early::default(),
            last_session: None,
            slept_before: 0,
        }
    }
}

pub(crate) fn candidate(at: usize) -> CandidateId {
    CandidateId::new(format!("p{at}")).expect("a name of letters")
}

impl World {
    pub(crate) fn moment(&self, at: usize) -> Moment {
        let moment = self.net.hosts[self.processes[at].host].clock.at(self.now);
        moment - self.missed(at)
    }

    pub(crate) fn process_when(&self, at: usize, moment: Moment) -> u64 {
        self.net.hosts[self.processes[at].host].clock.when(moment + self.missed(at))
    }

    /// What a clock that stands still in a suspended machine has missed.
    fn missed(&self, at: usize) -> Duration {
        let process = &self.processes[at];
        let host = &self.net.hosts[process.host];
        let asleep = host.suspended_until.saturating_sub(self.now);
        let slept = host.slept.saturating_sub(process.slept_before).saturating_sub(asleep);
        match self.mutant {
            Some(Mutant::ClockStandsStill) => Duration::from_nanos(slept),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn start_process(&mut self, at: usize) {
        let fresh = self.new_incarnation();
        let again = self.mutated(Mutant::SameIncarnation) && self.processes[at].life > 0;
        let incarnation = if again { self.processes[at].incarnation } else { fresh };
        let drift = match self.mutant {
            Some(Mutant::NoDrift) => Drift::from_ppm(0),
            _ => self.setup.drift(),
        };
        let ttl = self.setup.ttl;
        let slept = self.net.hosts[self.processes[at].host].slept;
        let relay = (self.processes[at].role == Role::Relay).then(|| self.new_relay());
        let process = &mut self.processes[at];
        let (role, host, life) = (process.role, process.host, process.life + 1);
        *process = Process {
            life,
            up: true,
            incarnation,
            contender: Contender::new(incarnation, ttl, drift).asking_on(),
            relay,
            slept_before: slept,
            ..Process::new(at, role, host, ttl, drift)
        };
        self.trace.line(self.now, || format!("p{at} starts as {incarnation}"));
        self.start_link(at);
        self.begin_application(at);
        self.process_follow(at);
    }

    /// The process ends without a word of its own.
    pub(crate) fn process_dies(&mut self, at: usize, power: bool) {
        let how = if power { Close::Silent } else { Close::Finish };
        let process = &mut self.processes[at];
        if !process.up {
            return;
        }
        let held: Vec<ElectionName> = self.processes[at].holds.keys().cloned().collect();
        for election in held {
            if self.believes(at, &election) {
                self.vacated.insert(election, self.now);
            }
        }
        let process = &mut self.processes[at];
        (process.up, process.relay) = (false, None);
        process.life += 1;
        process.paused_until = 0;
        process.inbox.clear();
        process.holds.clear();
        process.working.clear();
        let incarnation = process.incarnation;
        self.trace.line(self.now, || format!("p{at} dies (power lost: {power})"));
        self.leave_conns(Actor::Process(at), how);
        if !power {
            self.report_death(Actor::Process(at), incarnation, None);
        }
    }

    pub(crate) fn at_process(&mut self, at: usize, what: Happening) {
        let Some(what) = self.at_link(at, what) else { return };
        match what {
            _ if self.processes[at].role == Role::Relay => self.at_relay(at, what),
            Happening::Heard { item: Item::ToClient(frame), .. } => self.process_hears(at, *frame),
            Happening::Act(act) => self.act(at, act),
            _ => {}
        }
    }

    fn process_hears(&mut self, at: usize, frame: NodeFrame) {
        let now = self.moment(at);
        let contests = match frame {
            NodeFrame::Answer { number, reply } => {
                let process = &mut self.processes[at];
                let awaited = process.line.awaits_quorum();
                let verdict = process.line.answered(number, reply, now);
                if awaited && !process.line.awaits_quorum() {
                    process.link.finder.answered();
                }
                return verdict.into_iter().for_each(|verdict| self.on_verdict(at, verdict));
            }
            NodeFrame::Push(push) if self.processes[at].role == Role::Observer => {
                return self.observer_sees(at, &push);
            }
            NodeFrame::Push(push) => Vec::from_iter(push.seen().map(|seen| (push.election, seen))),
            NodeFrame::Contests(contests) => contests,
            NodeFrame::Board { .. } => return,
        };
        for (election, mut seen) in contests {
            if let Some((_, token)) = &mut seen.holder {
                *token = self.altered_token(at, *token);
            }
            self.processes[at].contender.seen(&election, &seen, now);
        }
    }

    fn on_verdict(&mut self, at: usize, verdict: Verdict) {
        let now = self.moment(at);
        let process = &mut self.processes[at];
        match verdict {
            Verdict::Outcome(request, wish, mut outcome) => {
                self.trace.line(self.now, || format!("p{at} is told {outcome:?} on {request}"));
                self.law.acknowledged.outcome(self.now, request, &wish, &outcome);
                if self.processes[at].role == Role::Operator {
                    return self.operator_told(at, &wish, &outcome);
                }
                if let Outcome::Leading { token } = &mut outcome {
                    *token = self.altered_token(at, *token);
                }
                self.processes[at].contender.answered(request, &outcome, now);
            }
            Verdict::Renewed(session, renewal) => {
                process.contender.renewed(session, renewal, now);
                if self.mutant == Some(Mutant::CountsFromReceipt) {
                    let ttl = process.contender.ttl();
                    process.careless_until = holder_deadline(now, ttl, self.setup.drift());
                }
            }
            Verdict::Gone(session) => process.contender.session_gone(session, now),
        }
    }

    fn observer_sees(&mut self, at: usize, push: &Push) {
        let view = self.processes[at].views.entry(push.election.clone()).or_default();
        let (seen, token, known) = view;
        // A node that lags behind one heard before may say that it does not know, but not what
        // was true earlier, unless it still is.
        if push.sighting.view == View::Unknown {
            *known = false;
        } else if push.sighting.revision >= *seen {
            *view = (push.sighting.revision, push.token(), true);
        } else if push.token() == *token {
            *known = true;
        }
    }

    fn altered_token(&mut self, at: usize, token: Token) -> Token {
        match self.mutated(Mutant::TokensCountFromStart) {
            true => self.law.tokens.recount(at, self.processes[at].life, token),
            false => token,
        }
    }

    /// Lets time pass and does what the contender asks for.
    pub(crate) fn process_follow(&mut self, at: usize) {
        if !self.processes[at].up {
            return;
        }
        if self.processes[at].role == Role::Relay {
            return self.relay_follow(at);
        }
        let now = self.moment(at);
        let careless = self.processes[at].careless_until;
        let expired =
            self.processes[at].contender.validity().is_some_and(|(_, until)| until <= now);
        if !expired || now >= careless {
            self.processes[at].contender.tick(now);
        }
        while let Some(action) = self.processes[at].contender.poll() {
            match action {
                Action::Ask { request, command } => {
                    let wait = self.believed_early(at, request, &command);
                    let command = self.altered_command(at, command);
                    self.ask(at, request, Wish::Command(command), wait);
                }
                Action::Renew { session, renewal } => {
                    self.processes[at].line.renew(session, renewal, now);
                }
                Action::Tell(notice) => self.told(at, notice),
            }
        }
        self.send_due(at);
        self.advance_finder(at);
        self.check_one_holder();
        self.arm_process(at);
        self.leave_if_done(at);
    }

    fn altered_command(&mut self, at: usize, command: Command) -> Command {
        let command = self.processes[at].early.after_all(command);
        let Command::OpenSession { session, ttl, supersedes } = command else { return command };
        let old = self.processes[at].last_session.replace(session);
        let careless = self.mutated(Mutant::SupersedesWhileWorking);
        Command::OpenSession { session, ttl, supersedes: if careless { old } else { supersedes } }
    }

    fn arm_process(&mut self, at: usize) {
        let process = &self.processes[at];
        let deadlines = process.contender.next_deadline().into_iter();
        let deadlines = deadlines.chain(process.line.next_deadline());
        let Some(next) = deadlines.min() else { return };
        let next = next.max(self.moment(at));
        let expired = process.contender.validity().is_some_and(|(_, until)| until <= next);
        let next = if expired { next.max(process.careless_until) } else { next };
        let due = self.process_when(at, next);
        self.alarm(Actor::Process(at), due);
    }

    /// A process that has said farewell ends, and comes back later.
    fn leave_if_done(&mut self, at: usize) {
        let process = &self.processes[at];
        if process.up && process.closing && process.line.open_requests() == 0 {
            self.process_dies(at, false);
            let wait = self.chance.below(3000 * MS);
            self.after(wait, Event::Start(Actor::Process(at)));
        }
    }

    pub(super) fn check_one_holder(&mut self) {
        let mut believers = self.believers();
        believers.extend(self.believer_by_key().map(|(name, key)| (name, usize::MAX, key)));
        if believers.len() > 1 {
            let believers: Vec<_> =
                believers.into_iter().map(|(e, at, token)| (e.clone(), at, token)).collect();
            self.law.holder.check(self.now, &believers);
        }
    }

    /// The processes that may act as leaders now, by true time and their own deadlines.
    pub(crate) fn believers(&self) -> Vec<(&ElectionName, usize, Token)> {
        let mut believers = Vec::new();
        for at in self.candidates() {
            for (election, (token, _)) in &self.processes[at].holds {
                if self.believes(at, election) {
                    believers.push((election, at, *token));
                }
            }
        }
        believers
    }

    pub(crate) fn believes(&self, at: usize, election: &ElectionName) -> bool {
        let process = &self.processes[at];
        let validity = process.contender.validity();
        let until = validity.map_or(Moment::default(), |(_, until)| until);
        let leads = process.contender.phase(election) == Phase::Leading
            && self.moment(at) < until.max(process.careless_until);
        let was_promised = process.moved.is_some_and(|(token, until)| {
            process.holds.get(election) == Some(&(token, Hold::Leading)) && self.moment(at) < until
        });
        process.up && (leads || was_promised)
    }

    pub(crate) fn plan_act(&mut self, at: usize, wait: u64, act: Act) {
        let (who, life) = (Actor::Process(at), self.processes[at].life);
        self.after(wait, Event::at(who, life, Happening::Act(act)));
    }

    pub(crate) fn token_shown(&self, node: usize, election: &ElectionName) -> Option<Token> {
        let replica = self.nodes[node].replica.as_ref()?;
        match replica.ledger().view(election).0 {
            View::Led(leader) if self.knows(node) => Some(leader.token),
            _ => None,
        }
    }
}
