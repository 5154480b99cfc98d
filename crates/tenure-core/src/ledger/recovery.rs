//! A ledger that goes on after most nodes that kept it are gone for good.

use super::{Ban, Election, EndReason, Ledger, Member, PastTenure};
use crate::{NodeId, Revision, WallTime};

impl Ledger {
    /// The latest wall time stamped into any change.
    #[must_use]
    pub fn last_change(&self) -> WallTime {
        self.now
    }

    /// Begins again with one node, which votes alone. No session is open and nobody leads any more:
    /// call it when no lease can be believed in. Each revision from here on, and so each token,
    /// lies above `above`. What operators decided, the history and the slots that were taken stay.
    pub fn begin_anew(&mut self, id: NodeId, node: Member, above: Revision, at: WallTime) {
        let known_until = self.now;
        self.now = self.now.max(at);
        self.revision = self.revision.max(above);
        // No view that anybody was shown may be newer than what comes now.
        self.forgotten = self.revision;
        for session in core::mem::take(&mut self.sessions).into_keys() {
            self.records.end_with(session, self.revision);
            self.retired.push(session);
        }
        self.records.nobody_leads(self.revision);
        for election in self.elections.values_mut() {
            election.begin_anew(known_until, self.now, self.revision);
        }
        let idle = self.elections.iter();
        self.idle = idle.filter_map(|(name, it)| Some((it.idle_since?, name.clone()))).collect();
        self.kept.clear();
        self.members = self.members.reduced_to(id, node);
        self.answered.forget_nodes();
        // A new founding: the next log entry starts another lineage.
        self.lineage = None;
    }
}

impl Election {
    fn begin_anew(&mut self, known_until: WallTime, now: WallTime, revision: Revision) {
        self.candidates.clear();
        if let Some(tenure) = self.tenure.take() {
            self.vacant_since = Some(known_until.max(tenure.since));
            if let Some(length) = tenure.revoked.and_then(|revocation| revocation.ban) {
                let candidate = tenure.candidate.clone();
                self.bans.retain(|ban| ban.candidate != candidate);
                self.bans.push(Ban { candidate, length, since: Some(now) });
            }
            self.remember(PastTenure {
                candidate: tenure.candidate,
                token: tenure.token,
                started: tenure.since,
                ended: now,
                reason: EndReason::Expired,
                gap: tenure.gap,
            });
        }
        self.revision = revision;
        self.idle_since = (!self.paused && self.bans.is_empty()).then_some(revision);
    }
}
