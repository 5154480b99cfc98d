//! What a node shows of its ledger.

use core::time::Duration;
use tenure_core::{
    ElectionName, Moment, Sighting, View,
    candidate::Seen,
    ledger::{Election, Ledger},
    work::Work,
};
use tenure_replica::Replica;

use crate::{
    server::audience::{Urgency, Views},
    wire::{ElectionDetail, ElectionLine, JobQuery, Push, Reply, WaitingCandidate},
};

/// Longest list in one answer, and how long all values and reasons in it may be together, in bytes:
/// a frame to a client must hold it.
const LINES: usize = 4096;
const VALUES: usize = 1 << 20;
/// What a candidate takes beside its name and value, at most.
const BESIDE: usize = 100;
/// Maximum encoded size of a run, and of the rest of a work record, in bytes.
const RUN_BYTES: usize = 256;

/// The ledger of a replica at one moment, as clients may see it.
#[derive(Clone, Copy)]
pub(super) struct Reads<'a> {
    replica: &'a Replica,
    now: Moment,
    /// The age of the quorum's last word.
    age: Option<Duration>,
    knows: bool,
}

impl Views for Reads<'_> {
    fn push(&self, election: &ElectionName) -> Option<Push> {
        let state = self.ledger().election(election);
        let tenure = state.and_then(Election::tenure);
        Some(Push {
            holder: tenure.map(|tenure| tenure.session),
            next: state.and_then(Election::next_in_line),
            handover: tenure.is_some_and(|tenure| tenure.handover.is_some()),
            revoked: tenure.is_some_and(|tenure| tenure.revoked.is_some()),
            candidates: state.map_or(0, |state| count(state.candidates())),
            ..Push::of(election.clone(), self.sighting(election))
        })
    }

    fn count(&self) -> usize {
        self.ledger().all_elections().len()
    }

    fn nth(&self, nth: usize) -> Option<&ElectionName> {
        self.ledger().all_elections().iter().nth(nth).map(|(name, _)| name)
    }
}

impl<'a> Reads<'a> {
    /// The node does not know who leads when the quorum's last word is older than `limit`.
    pub(super) fn new(replica: &'a Replica, limit: Duration, now: Moment) -> Self {
        let age = replica.contact_age(now);
        Self { replica, now, age, knows: age.is_some_and(|age| age <= limit) }
    }

    pub(super) fn ledger(self) -> &'a Ledger {
        self.replica.ledger()
    }

    pub(super) fn knows(self) -> bool {
        self.knows
    }

    /// When contenders hear of a change. A node that catches up would lead them through its past.
    pub(super) fn urgency(self) -> Urgency {
        if self.knows { Urgency::Now } else { Urgency::Later }
    }

    /// Who leads an election, with its age; unknown, with the reason, when the quorum's last word
    /// is too old.
    pub(super) fn sighting(self, election: &ElectionName) -> Sighting {
        let (view, revision) = self.ledger().view(election);
        let age = self.age.unwrap_or(Duration::MAX);
        if self.knows {
            return Sighting { view, revision, age, reason: None };
        }
        let reason = Some(self.replica.why_unknown(self.now));
        Sighting { view: View::Unknown, revision, age, reason }
    }

    pub(super) fn list(self, prefix: &str, after: Option<&ElectionName>) -> Reply {
        let all = self.ledger().all_elections().iter();
        let wanted = |name: &ElectionName| {
            name.as_str().starts_with(prefix) && after.is_none_or(|after| name > after)
        };
        let mut found: Vec<_> = all.filter(|(name, _)| wanted(name)).collect();
        let more = found.len() > LINES;
        if more {
            // There may be very many: only those that are answered are sorted.
            found.select_nth_unstable_by_key(LINES, |(name, _)| *name);
            found.truncate(LINES);
        }
        self.lines(found, more, Work::summary)
    }

    /// So many elections: those for which it matters most that somebody leads. There are more when one is
    /// missing for which somebody contends.
    pub(super) fn watched(self, prefix: &str, most: u32) -> Reply {
        let most = usize::try_from(most).unwrap_or(LINES).min(LINES);
        let all = self.ledger().all_elections().iter();
        let all = all.filter(|(name, _)| name.as_str().starts_with(prefix));
        let mut found: Vec<_> = all
            .filter_map(|(name, election)| Some((election.matters()?, name, election)))
            .collect();
        let mut more = false;
        if found.len() > most {
            found.select_nth_unstable_by(most, |one, other| {
                other.0.cmp(&one.0).then_with(|| one.1.cmp(other.1))
            });
            more = found[most].0 == Duration::MAX;
            found.truncate(most);
        }
        let found = found.into_iter().map(|(_, name, election)| (name, election)).collect();
        self.lines(found, more, Work::summary)
    }

    pub(super) fn jobs(self, query: &JobQuery) -> Reply {
        let all = self.ledger().all_elections().iter().filter(|(name, _)| {
            name.as_str().starts_with(&query.prefix)
                && query.after.as_ref().is_none_or(|after| *name > after)
        });
        let mut found: Vec<_> = all
            .filter_map(|(name, election)| {
                let job = election.work()?.job.as_ref()?;
                let is_optional = query.limit.is_some() && !job.health(query.now).is_problem();
                Some((is_optional, name, election))
            })
            .collect();
        let limit = query.limit.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.map_or(LINES, |limit| limit.min(LINES));
        let more = found.len() > limit;
        if more {
            found.select_nth_unstable_by_key(limit, |(is_optional, name, _)| (*is_optional, *name));
            found.truncate(limit);
        }
        let found = found.into_iter().map(|(_, name, election)| (name, election)).collect();
        self.lines(found, more, if query.with_runs { Work::clone } else { Work::summary })
    }

    /// A response with these elections in the order of their names, as many as fit.
    fn lines(
        self,
        mut found: Vec<(&ElectionName, &Election)>,
        mut more: bool,
        work: fn(&Work) -> Work,
    ) -> Reply {
        found.sort_unstable_by_key(|(name, _)| *name);
        let (mut lines, mut bytes) = (Vec::new(), 0);
        for (name, election) in found {
            let line = self.line(name, election, work);
            let job = line.work.as_ref().map(|work| work.job.as_ref());
            bytes += RUN_BYTES * job.map_or(0, |job| 1 + job.map_or(0, |job| 1 + job.runs().len()));
            bytes += line.sighting.view.leader().map_or(0, |leader| leader.value.as_str().len());
            bytes += line.sighting.reason.as_ref().map_or(0, String::len);
            if bytes > VALUES {
                more = true;
                break;
            }
            lines.push(line);
        }
        Reply::List { lines, more }
    }

    fn line(
        self,
        name: &ElectionName,
        election: &Election,
        work: fn(&Work) -> Work,
    ) -> ElectionLine {
        ElectionLine {
            election: name.clone(),
            sighting: self.sighting(name),
            candidates: count(election.candidates()),
            paused: election.is_paused(),
            left: election.tenure().and_then(|it| self.replica.session_left(it.session, self.now)),
            work: election.work().map(work).map(Box::new),
        }
    }

    /// One election, and the candidates that wait behind the first `after`: as many as fit into one
    /// answer.
    pub(super) fn detail(self, name: &ElectionName, after: u32) -> Option<ElectionDetail> {
        let election = self.ledger().election(name)?;
        let tenure = election.tenure();
        let waiting = election.waiting().into_iter().map(|candidate| WaitingCandidate {
            id: candidate.id.clone(),
            value: candidate.value.clone(),
            eligible: candidate.standing.eligible,
            priority: candidate.standing.priority,
            rank: candidate.standing.rank,
        });
        let mut waiting = waiting.skip(usize::try_from(after).unwrap_or(usize::MAX)).peekable();
        let mut bytes = 0;
        let fitting = core::iter::from_fn(|| {
            let next = waiting.next_if(|_| bytes < VALUES)?;
            bytes += next.id.as_str().len() + next.value.as_str().len() + BESIDE;
            Some(next)
        });
        let fitting = fitting.collect();
        let handover = tenure.and_then(|tenure| tenure.handover.as_ref());
        Some(ElectionDetail {
            line: self.line(name, election, Work::clone),
            handover: handover.map(|handover| handover.to.clone()),
            revoked: tenure.is_some_and(|tenure| tenure.revoked.is_some()),
            waiting: fitting,
            more: waiting.peek().is_some(),
            banned: election.bans().iter().map(|ban| ban.candidate.clone()).collect(),
            bans: election.bans().to_vec(),
            gap: tenure.and_then(|tenure| tenure.gap),
            slot: election.slot().map(|(slot, token)| (slot.clone(), token)),
            history: election.history().cloned().collect(),
            traces: Vec::new(),
            outages: self.ledger().outages().to_vec(),
        })
    }
}

/// How an election stands, for its contenders.
pub(super) fn seen(ledger: &Ledger, name: &ElectionName) -> Seen {
    let election = ledger.election(name);
    let tenure = election.and_then(Election::tenure);
    Seen {
        revision: election.map_or_else(|| ledger.view(name).1, Election::revision),
        holder: tenure.map(|tenure| (tenure.session, tenure.token)),
        handover: tenure.is_some_and(|tenure| tenure.handover.is_some()),
        revoked: tenure.is_some_and(|tenure| tenure.revoked.is_some()),
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
