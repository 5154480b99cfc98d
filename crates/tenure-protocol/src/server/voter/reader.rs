//! Read-only queries of a node's ledger.

use core::{cmp::Reverse, time::Duration};
use tenure_core::{
    ElectionName, Moment, Observation, View,
    candidate::HolderStatus,
    ledger::{Election, Ledger},
    work::Work,
};

use crate::{
    server::{
        LocalReplica,
        client_registry::{ElectionViews, Urgency},
    },
    wire::{ElectionDetail, ElectionSummary, JobQuery, Push, Reply, WaitingCandidate},
};

/// Limits on one response, so that it fits in a frame: the number of entries, and the total size of
/// their values and reasons.
const MAX_LIST_LEN: usize = 4096;
const MAX_PAYLOAD_BYTES: usize = 1 << 20;
/// Maximum encoded size of a candidate, excluding its name and value.
const CANDIDATE_OVERHEAD_BYTES: usize = 100;
/// Maximum encoded size of a run, and of the rest of a work record, in bytes.
const RUN_BYTES: usize = 256;

/// The ledger of a replica at one moment, as clients may see it.
#[derive(Clone, Copy)]
pub(super) struct LedgerReader<'a> {
    replica: &'a dyn LocalReplica,
    now: Moment,
    /// Time since the last quorum contact.
    age: Option<Duration>,
    is_fresh: bool,
}

impl ElectionViews for LedgerReader<'_> {
    fn push(&self, election: &ElectionName) -> Option<Push> {
        let state = self.ledger().election(election);
        let tenure = state.and_then(Election::tenure);
        Some(Push {
            holder: tenure.map(|tenure| tenure.session),
            next: state.and_then(Election::next_in_line),
            handover: tenure.is_some_and(|tenure| tenure.handover.is_some()),
            revoked: tenure.is_some_and(|tenure| tenure.revoked.is_some()),
            candidates: state.map_or(0, |state| saturating_u32(state.candidates())),
            ..Push::of(election.clone(), self.observation(election))
        })
    }

    fn count(&self) -> usize {
        self.ledger().all_elections().len()
    }

    fn nth(&self, nth: usize) -> Option<&ElectionName> {
        self.ledger().all_elections().iter().nth(nth).map(|(name, _)| name)
    }
}

impl<'a> LedgerReader<'a> {
    /// The view is stale when the last quorum contact is older than `max_staleness`.
    pub(super) fn new(replica: &'a dyn LocalReplica, max_staleness: Duration, now: Moment) -> Self {
        let age = replica.contact_age(now);
        Self { replica, now, age, is_fresh: age.is_some_and(|age| age <= max_staleness) }
    }

    pub(super) fn ledger(self) -> &'a Ledger {
        self.replica.ledger()
    }

    pub(super) fn is_fresh(self) -> bool {
        self.is_fresh
    }

    /// When to notify contenders. A node that is catching up defers, or it would replay old states
    /// to them.
    pub(super) fn urgency(self) -> Urgency {
        if self.is_fresh { Urgency::Now } else { Urgency::Later }
    }

    /// The leader of an election and the age of that information. Unknown, with a reason, if the
    /// view is stale.
    pub(super) fn observation(self, election: &ElectionName) -> Observation {
        let (view, revision) = self.ledger().view(election);
        let age = self.age.unwrap_or(Duration::MAX);
        if self.is_fresh {
            return Observation { view, revision, age, reason: None };
        }
        let reason = Some(self.replica.unavailable_reason(self.now));
        Observation { view: View::Unknown, revision, age, reason }
    }

    pub(super) fn list(self, prefix: &str, after: Option<&ElectionName>) -> Reply {
        let all = self.ledger().all_elections().iter();
        let is_match = |name: &ElectionName| {
            name.as_str().starts_with(prefix) && after.is_none_or(|after| name > after)
        };
        let mut matching: Vec<_> = all.filter(|(name, _)| is_match(name)).collect();
        let has_more = matching.len() > MAX_LIST_LEN;
        if has_more {
            // There may be very many elections, so sort only those that are returned.
            matching.select_nth_unstable_by_key(MAX_LIST_LEN, |(name, _)| *name);
            matching.truncate(MAX_LIST_LEN);
        }
        matching.sort_unstable_by_key(|(name, _)| *name);
        self.list_response(matching, has_more, Work::summary)
    }

    /// Lists up to `max` elections, preferring those where a leader matters most. The reply's
    /// `more` flag is set if an election with candidates was omitted.
    pub(super) fn list_most_important(self, prefix: &str, max: u32) -> Reply {
        let max = usize::try_from(max).unwrap_or(MAX_LIST_LEN).min(MAX_LIST_LEN);
        let all = self.ledger().all_elections().iter();
        let all = all.filter(|(name, _)| name.as_str().starts_with(prefix));
        let mut matching: Vec<_> = all
            .filter_map(|(name, election)| Some((election.importance()?, name, election)))
            .collect();
        let mut has_more = false;
        if matching.len() > max {
            matching.select_nth_unstable_by(max, |a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(b.1)));
            // This is the most important election that is omitted. `Duration::MAX` means that it has
            // candidates or is paused.
            has_more = matching[max].0 == Duration::MAX;
            matching.truncate(max);
        }
        matching.sort_unstable_by_key(|(importance, name, _)| (Reverse(*importance), *name));
        let matching = matching.into_iter().map(|(_, name, election)| (name, election)).collect();
        self.list_response(matching, has_more, Work::summary)
    }

    pub(super) fn jobs(self, query: &JobQuery) -> Reply {
        // With a limit, jobs that may need an alert sort first, so that the others (`is_optional`) are the
        // ones left out.
        let all = self.ledger().all_elections().iter().filter(|(name, _)| {
            name.as_str().starts_with(&query.prefix)
                && query.after.as_ref().is_none_or(|after| *name > after)
        });
        let mut matching: Vec<_> = all
            .filter_map(|(name, election)| {
                let job = election.work()?.job.as_ref()?;
                let is_optional = query.limit.is_some() && !job.may_alert(query.now);
                Some((is_optional, name, election))
            })
            .collect();
        let limit = query.limit.and_then(|limit| usize::try_from(limit).ok());
        let limit = limit.map_or(MAX_LIST_LEN, |limit| limit.min(MAX_LIST_LEN));
        let has_more = matching.len() > limit;
        if has_more {
            matching
                .select_nth_unstable_by_key(limit, |(is_optional, name, _)| (*is_optional, *name));
            matching.truncate(limit);
        }
        matching.sort_unstable_by_key(|(is_optional, name, _)| (*is_optional, *name));
        let matching = matching.into_iter().map(|(_, name, election)| (name, election)).collect();
        self.list_response(
            matching,
            has_more,
            if query.with_runs { Work::clone } else { Work::summary },
        )
    }

    /// A response with as many of the first elections as fit, in the order of their names.
    fn list_response(
        self,
        matching: Vec<(&ElectionName, &Election)>,
        mut has_more: bool,
        project_work: fn(&Work) -> Work,
    ) -> Reply {
        let mut summaries = Vec::new();
        let mut bytes = 0;
        for (name, election) in matching {
            let summary = self.summary(name, election, project_work);
            // Estimate `RUN_BYTES` for the work record, for its job, and for each run and gap.
            let job = summary.work.as_ref().map(|work| work.job.as_ref());
            bytes += RUN_BYTES
                * job.map_or(0, |job| {
                    1 + job.map_or(0, |job| 1 + job.runs().len() + job.gaps().len())
                });
            bytes +=
                summary.observation.view.leader().map_or(0, |leader| leader.value.as_str().len());
            bytes += summary.observation.reason.as_ref().map_or(0, String::len);
            if bytes > MAX_PAYLOAD_BYTES {
                has_more = true;
                break;
            }
            summaries.push(summary);
        }
        summaries.sort_unstable_by(|a, b| a.election.cmp(&b.election));
        Reply::List { lines: summaries, more: has_more }
    }

    fn summary(
        self,
        name: &ElectionName,
        election: &Election,
        project_work: fn(&Work) -> Work,
    ) -> ElectionSummary {
        ElectionSummary {
            election: name.clone(),
            observation: self.observation(name),
            candidates: saturating_u32(election.candidates()),
            paused: election.is_paused(),
            left: election
                .tenure()
                .and_then(|tenure| self.replica.session_left(tenure.session, self.now)),
            work: election.work().map(project_work).map(Box::new),
        }
    }

    /// One election, with as many waiting candidates as fit in a response, skipping the first
    /// `after`.
    pub(super) fn detail(self, name: &ElectionName, after: u32) -> Option<ElectionDetail> {
        let election = self.ledger().election(name)?;
        let tenure = election.tenure();
        let waiting = election.waiting().into_iter().map(|candidate| WaitingCandidate {
            id: candidate.id.clone(),
            value: candidate.value.clone(),
            eligible: candidate.precedence.eligible,
            priority: candidate.precedence.priority,
            rank: candidate.precedence.rank,
        });
        let mut waiting = waiting.skip(usize::try_from(after).unwrap_or(usize::MAX)).peekable();
        let mut bytes = 0;
        let page = core::iter::from_fn(|| {
            let next = waiting.next_if(|_| bytes < MAX_PAYLOAD_BYTES)?;
            bytes += next.id.as_str().len() + next.value.as_str().len() + CANDIDATE_OVERHEAD_BYTES;
            Some(next)
        });
        let page = page.collect();
        let handover = tenure.and_then(|tenure| tenure.handover.as_ref());
        Some(ElectionDetail {
            line: self.summary(name, election, Work::clone),
            handover: handover.map(|handover| handover.to.clone()),
            revoked: tenure.is_some_and(|tenure| tenure.revoked.is_some()),
            waiting: page,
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

/// The state of an election, as sent to its contenders.
pub(super) fn contender_state(ledger: &Ledger, name: &ElectionName) -> HolderStatus {
    let election = ledger.election(name);
    let tenure = election.and_then(Election::tenure);
    HolderStatus {
        revision: election.map_or_else(|| ledger.view(name).1, Election::revision),
        holder: tenure.map(|tenure| (tenure.session, tenure.token)),
        handover: tenure.is_some_and(|tenure| tenure.handover.is_some()),
        revoked: tenure.is_some_and(|tenure| tenure.revoked.is_some()),
    }
}

fn saturating_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
