//! A store that only swaps objects on condition, and the shell that runs the real judges against
//! it, a request at a time, as the adapter for Kubernetes does.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::{
    ElectionName, Leader, Moment, Token, WallTime,
    backend::{
        Change, Report, Step,
        judge::{Edit, Errand, Estate, Holder, Judge, Lease, Move, Reply, Verdict, Wish},
    },
};

use super::{
    StoreMutant,
    world::{Event, Mail, Request, World},
};

/// What a write rests on: the object, and its version.
type Base = (u32, u64);

#[derive(Debug, Clone)]
pub(super) struct Question {
    election: ElectionName,
    asked: Moment,
    request: Move<Base>,
}

#[derive(Debug)]
pub(super) enum Tidings {
    Reply(u64, Question, Reply<Base>),
    /// From a watch; none when the lease was deleted.
    Event(ElectionName, Option<Lease<Base>>),
}

#[derive(Debug, Default)]
pub(super) struct Objects {
    leases: BTreeMap<ElectionName, Lease<Base>>,
    /// How many objects each election has had, and its latest tenure.
    past: BTreeMap<ElectionName, (u32, Option<Token>)>,
    version: u64,
    deleted_at: u64,
}

impl Objects {
    pub(super) fn held(&self, election: &ElectionName) -> Option<Token> {
        let lease = self.leases.get(election)?;
        matches!(lease.holder, Holder::Candidate(..)).then_some(lease.token)
    }
}

/// The judges of one process, and its steps that are under way.
#[derive(Debug, Default)]
pub(super) struct Court {
    judges: BTreeMap<ElectionName, Judge<Base>>,
    /// The objects that they have known.
    known: BTreeSet<(ElectionName, u32)>,
    steps: BTreeMap<u64, Docket>,
}

#[derive(Debug)]
struct Docket {
    step: Step,
    errands: BTreeMap<ElectionName, Errand>,
    verdicts: BTreeMap<ElectionName, Verdict>,
}

impl Court {
    pub(super) fn give_up(&mut self, number: u64) {
        self.steps.remove(&number);
    }
}

impl Docket {
    fn report(&self) -> Report {
        let stands = |election| self.verdicts[election].holding.clone();
        match &self.step {
            Step::Acquire(bid) => Report::Stood(vec![stands(&bid.election)]),
            Step::Look(elections) => Report::Stood(elections.iter().map(stands).collect()),
            Step::Renew { holds, .. } => {
                let elections = holds.iter().map(|hold| hold.election.clone());
                Report::Lapsed(elections.filter(|it| !self.verdicts[it].written).collect())
            }
            Step::Release { hold, .. } => Report::Released(self.verdicts[&hold.election].written),
            Step::Open { .. } | Step::Close { .. } | Step::Withdraw { .. } => Report::Done,
        }
    }
}

// The shell
impl World {
    pub(super) fn begin_errands(&mut self, at: usize, number: u64, step: Step) {
        let is_careless = self.mutated(StoreMutant::RidesOnOlderWrite);
        let asked =
            if is_careless { self.moment(at) - self.ttl.get() / 2 } else { self.moment(at) };
        let leave = |session, election: &ElectionName| {
            (election.clone(), Wish::Release(session, None, None))
        };
        let wishes = match step.clone() {
            Step::Open { .. } => Vec::new(),
            Step::Close { session } => self.elections.iter().map(|it| leave(session, it)).collect(),
            Step::Withdraw { session, election } => vec![leave(session, &election)],
            Step::Acquire(bid) => vec![(bid.election.clone(), Wish::Acquire(bid))],
            Step::Renew { holds, .. } if holds.is_empty() => {
                vec![(self.elections[0].clone(), Wish::Look)]
            }
            Step::Renew { holds, .. } => {
                holds.into_iter().map(|it| (it.election.clone(), Wish::Renew(it, asked))).collect()
            }
            Step::Release { hold, successor } => {
                vec![(hold.election, Wish::Release(hold.session, Some(hold.token), successor))]
            }
            Step::Look(elections) => elections.into_iter().map(|it| (it, Wish::Look)).collect(),
        };
        let errands: BTreeMap<_, _> =
            wishes.into_iter().map(|(it, wish)| (it, wish.into())).collect();
        let elections: Vec<_> = errands.keys().cloned().collect();
        let docket = Docket { step, errands, verdicts: BTreeMap::new() };
        self.processes[at].court.steps.insert(number, docket);
        elections.into_iter().for_each(|election| self.advance(at, number, election));
        self.conclude(at, number);
    }

    fn advance(&mut self, at: usize, number: u64, election: ElectionName) {
        let (asked, life) = (self.moment(at), self.processes[at].life);
        let Court { judges, steps, .. } = &mut self.processes[at].court;
        let Some(docket) = steps.get_mut(&number) else { return };
        let Some(errand) = docket.errands.get_mut(&election) else { return };
        match errand.next(judges.entry(election.clone()).or_insert(Judge::new(self.ttl)), asked) {
            Move::End(Ok(verdict)) => {
                docket.errands.remove(&election);
                docket.verdicts.insert(election, verdict);
            }
            Move::End(Err(error)) => {
                steps.remove(&number);
                self.after(0, Event::Mail { to: at, life, mail: Mail::Answer(number, Err(error)) });
            }
            request => self.send(at, number, Request::Swap(Question { election, asked, request })),
        }
    }

    fn conclude(&mut self, at: usize, number: u64) {
        let process = &mut self.processes[at];
        if let Some(docket) = process.court.steps.get(&number).filter(|it| it.errands.is_empty()) {
            let (mail, life) = (Mail::Answer(number, Ok(docket.report())), process.life);
            process.court.give_up(number);
            self.after(0, Event::Mail { to: at, life, mail });
        }
    }

    pub(super) fn hear_of_swap(&mut self, at: usize, tidings: Tidings) {
        let (now, mutant) = (self.moment(at), self.mutant);
        let process = &mut self.processes[at];
        let Court { judges, steps, known } = &mut process.court;
        let (Tidings::Reply(_, Question { election, .. }, _) | Tidings::Event(election, _)) =
            &tidings;
        let election = election.clone();
        let judge = judges.entry(election.clone()).or_insert(Judge::new(self.ttl));
        let mut goes_on = None;
        match tidings {
            Tidings::Reply(number, question, reply) => {
                let errand = steps.get_mut(&number).and_then(|it| it.errands.get_mut(&election));
                let Some(errand) = errand else { return };
                if mutant == Some(StoreMutant::ForgetsDeleted) && reply == Reply::Read(None) {
                    *judge = Judge::new(self.ttl);
                }
                let is_hasty = mutant == Some(StoreMutant::JudgesFromAsking);
                errand.heard(judge, reply, if is_hasty { question.asked } else { now });
                goes_on = Some(number);
            }
            Tidings::Event(_, lease) => {
                if lease.is_none_or(|lease| judge.told(lease, now)) {
                    process.registrar.changed(Change::Elections(vec![election.clone()]), now);
                }
            }
        }
        known.extend(judge.lease().map(|lease| (election.clone(), lease.document.0)));
        if let Some(number) = goes_on {
            self.advance(at, number, election);
            self.conclude(at, number);
        }
    }
}

// The store
impl World {
    pub(super) fn swap(&mut self, from: usize, number: u64, question: Question) -> Tidings {
        let (election, found) =
            (&question.election, self.objects.leases.get(&question.election).cloned());
        let is_blind = self.mutated(StoreMutant::WritesBlindly);
        let reply = match (&question.request, found) {
            (Move::Read, found) => Reply::Read(found),
            (Move::Create(estate), None) => Reply::Written(self.create(election, estate)),
            (Move::Write(base, edit), Some(lease)) if *base == lease.document || is_blind => {
                Reply::Written(self.edit(from, election, lease, edit))
            }
            _ => Reply::Conflict,
        };
        Tidings::Reply(number, question, reply)
    }

    fn create(&mut self, election: &ElectionName, estate: &Estate) -> Lease<Base> {
        let (count, _) = self.objects.past.entry(election.clone()).or_default();
        *count += 1;
        let lease = Lease {
            object: count.to_string(),
            version: 0,
            stamp: String::new(),
            holder: estate.held_for.map_or(Holder::Nobody(None), Holder::Nameless),
            token: estate.token,
            slot: None,
            looks_abandoned: false,
            document: (*count, 0),
        };
        if self.mutated(StoreMutant::VersionsRestart) {
            self.objects.version = 0;
        }
        self.keep(election, lease)
    }

    fn edit(
        &mut self,
        from: usize,
        election: &ElectionName,
        mut lease: Lease<Base>,
        edit: &Edit,
    ) -> Lease<Base> {
        if *edit != Edit::Renew || !self.mutated(StoreMutant::SameStamp) {
            lease.stamp = self.objects.version.to_string();
        }
        match edit {
            Edit::Grant(bid, token) => {
                // What is promised: who has never known the deleted lease cannot wait for its holder.
                let deleted = (election.clone(), lease.document.0 - 1);
                if deleted.1 > 0 && !self.processes[from].court.known.contains(&deleted) {
                    self.forgot_at = Some(self.objects.deleted_at);
                }
                self.law.granted(self.now, election, *token, bid.session);
                let (_, latest) = self.objects.past.entry(election.clone()).or_default();
                if let Some(before) = latest.replace(*token) {
                    self.ended(election, before, false);
                }
                let (id, value, since) =
                    (bid.candidate.clone(), bid.value.clone(), WallTime::default());
                let leader = Leader { id, value, token: *token, ttl: bid.ttl, since };
                (lease.holder, lease.token) = (Holder::Candidate(bid.session, leader), *token);
            }
            Edit::Release(successor) => {
                self.ended(election, lease.token, true);
                lease.holder = Holder::Nobody(successor.clone());
            }
            Edit::Restore(estate) => {
                lease.holder = estate.held_for.map_or(Holder::Blank, Holder::Nameless);
                lease.token = estate.token;
            }
            Edit::Renew | Edit::Slot(_) => {}
        }
        self.keep(election, lease)
    }

    fn keep(&mut self, election: &ElectionName, mut lease: Lease<Base>) -> Lease<Base> {
        self.objects.version += 1;
        (lease.version, lease.document.1) = (self.objects.version, self.objects.version);
        self.trace.line(self.now, || format!("the store has for {election}: {lease:?}"));
        self.objects.leases.insert(election.clone(), lease.clone());
        self.hint(election, || {
            Mail::Swap(Tidings::Event(election.clone(), Some(lease.clone())).into())
        });
        lease
    }

    /// Somebody annotates a lease, or deletes it.
    pub(super) fn meddle(&mut self) {
        let election = self.elections[self.chance.index(self.elections.len())].clone();
        let Some(lease) = self.objects.leases.get(&election).cloned() else { return };
        // One deletion at a time, so that it is clear what each one excuses.
        if self.chance.percent(50) || self.now < self.objects.deleted_at + 3 * self.ttl_ns() {
            self.keep(&election, lease);
            return;
        }
        self.trace.line(self.now, || format!("the lease of {election} is deleted"));
        self.objects.leases.remove(&election);
        self.objects.deleted_at = self.now;
        self.hint(&election, || Mail::Swap(Tidings::Event(election.clone(), None).into()));
    }
}
