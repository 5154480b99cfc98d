//! The application-facing state of each campaign.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Moment, SessionId, Token,
    backend::Obstacle,
    candidate::{HolderStatus, Loss, Notice},
};
use tokio::sync::mpsc::UnboundedSender;

use super::{CampaignRequest, CampaignUpdate, ElectorState};
use crate::{
    Event, EventKind, WallTime, system,
    tenure::{Tenure, TenureState, TenureStatus},
};

#[derive(Debug)]
struct CampaignState {
    id: u64,
    candidate: CandidateId,
    stall_after: Option<Duration>,
    /// When the campaign began, or was last granted. Each grant resets it, so that a process which loses one
    /// tenure after another counts as failing, although it has never restarted.
    joined_at: WallTime,
    updates: UnboundedSender<Box<CampaignUpdate>>,
    tenure: Option<Arc<Tenure>>,
    /// The time of this campaign's entry in [`CampaignTable::stall_checks`].
    next_stall_check: Option<Moment>,
    /// The application has ended the campaign, but the store has not confirmed that yet.
    is_abandoned: bool,
    /// On a quorum: it has queued the candidate, and has not granted it the election since.
    is_queued: bool,
    /// On a quorum: its last notification showed no holder.
    is_vacant: bool,
}

impl CampaignState {
    /// Updates the current tenure if it has this token. Returns whether its status changed.
    fn set_status(&self, token: Token, status: TenureStatus) -> bool {
        self.tenure
            .as_ref()
            .is_some_and(|tenure| tenure.token == token && tenure.set_status(status))
    }

    fn event(&self, election: &ElectionName, kind: EventKind) -> Event {
        let token = self.tenure.as_ref().map(|tenure| tenure.token);
        Event { kind, election: election.clone(), candidate: self.candidate.clone(), token }
    }
}

/// An elector's campaigns, by election.
#[derive(Debug)]
pub(super) struct CampaignTable {
    by_election: BTreeMap<ElectionName, CampaignState>,
    shared: Arc<ElectorState>,
    /// When to check whether a tenure's work has stalled, or whether a stalled tenure can be
    /// released.
    stall_checks: BTreeSet<(Moment, ElectionName)>,
    /// Whether, after the store has ended a tenure, the successor waits until that tenure's lease
    /// expires.
    pub(super) successor_awaits_lease_expiry: bool,
}

impl CampaignTable {
    pub(super) fn new(shared: Arc<ElectorState>) -> Self {
        Self {
            by_election: BTreeMap::new(),
            shared,
            stall_checks: BTreeSet::new(),
            successor_awaits_lease_expiry: false,
        }
    }

    pub(super) fn add(&mut self, request: CampaignRequest) {
        let CampaignRequest { id, election, candidate, stall_after, updates, .. } = request;
        let tenure = None;
        let next_stall_check = None;
        let is_abandoned = false;
        let campaign = CampaignState {
            id,
            candidate,
            stall_after,
            joined_at: system::wall_time(),
            updates,
            tenure,
            next_stall_check,
            is_abandoned,
            is_queued: false,
            is_vacant: false,
        };
        self.by_election.insert(election, campaign);
    }

    pub(super) fn is_current(&self, election: &ElectionName, id: u64) -> bool {
        self.by_election.get(election).is_some_and(|campaign| campaign.id == id)
    }

    pub(super) fn contains(&self, election: &ElectionName) -> bool {
        self.by_election.contains_key(election)
    }

    pub(super) fn set_obstacle(&self, election: &ElectionName, obstacle: Obstacle) {
        if self.contains(election) {
            self.shared.obstacles.set(election, obstacle);
        }
    }

    /// A quorum keeps the queue itself, so the obstacle of a queued candidate follows from who leads.
    pub(super) fn on_queued_at_quorum(&mut self, election: &ElectionName) {
        let Some(campaign) = self.by_election.get_mut(election) else { return };
        campaign.is_queued = true;
        let obstacle = if campaign.is_vacant { Obstacle::Vacant } else { Obstacle::Held };
        self.set_obstacle(election, obstacle);
    }

    pub(super) fn on_quorum_update(&mut self, election: &ElectionName, status: &HolderStatus) {
        let Some(campaign) = self.by_election.get_mut(election) else { return };
        campaign.is_vacant = status.holder.is_none();
        if campaign.is_queued {
            self.on_queued_at_quorum(election);
        }
    }

    pub(super) fn leads_any(&self) -> bool {
        self.by_election.values().any(|campaign| campaign.tenure.is_some())
    }

    /// Records that the application no longer wants this campaign, and releases a grant that it has
    /// not claimed.
    pub(super) fn abandon(&mut self, election: &ElectionName) {
        if let Some(campaign) = self.by_election.get_mut(election) {
            campaign.is_abandoned = true;
            if let Some(tenure) = &campaign.tenure {
                self.shared.release_unclaimed(tenure);
            }
        }
    }

    pub(super) fn is_abandoned(&self, election: &ElectionName) -> bool {
        self.by_election.get(election).is_some_and(|campaign| campaign.is_abandoned)
    }

    /// Reports that a later campaign replaces the current campaign, unless the current campaign was
    /// already abandoned.
    pub(super) fn report_replaced(&self, election: &ElectionName, by: CandidateId) {
        if let Some(campaign) =
            self.by_election.get(election).filter(|campaign| !campaign.is_abandoned)
        {
            self.shared.events.emit(campaign.event(election, EventKind::Replaced { by }));
        }
    }

    /// Emits an event for every campaign, but logs it once. Returns false if there are no
    /// campaigns.
    pub(super) fn emit_to_all(&self, kind: &EventKind) -> bool {
        let mut events =
            self.by_election.iter().map(|(name, campaign)| campaign.event(name, kind.clone()));
        let Some(first) = events.next() else { return false };
        self.shared.events.emit(first);
        events.for_each(|event| self.shared.events.notify_subscribers(&event));
        true
    }

    /// Records that a tenure's work has stopped, and returns the tenure's final state.
    pub(super) fn on_work_stopped(
        &mut self,
        election: &ElectionName,
        token: Token,
        successor: Option<&CandidateId>,
    ) -> Option<TenureState> {
        let campaign = self.by_election.get_mut(election)?;
        let state = campaign.tenure.as_ref().filter(|tenure| tenure.token == token)?.state();
        let kind = match (state.status, successor) {
            (TenureStatus::Leading, None) => Some(EventKind::Resigned),
            (TenureStatus::Leading, successor) => {
                Some(EventKind::HandedOver { to: successor.cloned() })
            }
            (TenureStatus::HandoverRequested, _) => Some(EventKind::HandedOver { to: None }),
            (TenureStatus::Lost(..), _) => None,
        };
        if let Some(kind) = kind {
            self.shared.events.emit(campaign.event(election, kind));
        }
        campaign.tenure = None;
        self.schedule_stall_check(election, None);
        Some(state)
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.stall_checks.first().map(|(deadline, _)| *deadline)
    }

    /// Returns a stalled tenure that can be released although its work has not stopped:
    /// `Lead::check` has failed since the tenure stalled, and the last deadline that the work could
    /// have seen has passed.
    ///
    /// So a stall takes two checks. The first marks the tenure as stalled, and schedules the second for the
    /// lease's deadline. The second returns the tenure.
    pub(super) fn next_stalled(&mut self, now: Moment) -> Option<(ElectionName, Token)> {
        while self.next_deadline()? <= now {
            let (_, election) = self.stall_checks.pop_first()?;
            let Some(campaign) = self.by_election.get(&election) else { continue };
            let Some(tenure) = &campaign.tenure else { continue };
            if tenure.state().is_stalled() {
                return Some((election, tenure.token));
            }
            let lease_deadline = self.shared.lease.deadline();
            let next_check_at = match tenure.stalls_at() {
                Some(deadline) if deadline > now => Some(deadline),
                _ if tenure.mark_stalled(lease_deadline) => {
                    self.shared.events.emit(campaign.event(&election, EventKind::Stalled));
                    Some(lease_deadline)
                }
                _ => None,
            };
            self.schedule_stall_check(&election, next_check_at);
        }
        None
    }

    fn schedule_stall_check(&mut self, election: &ElectionName, deadline: Option<Moment>) {
        let Some(campaign) = self.by_election.get_mut(election) else { return };
        if let Some(previous) = core::mem::replace(&mut campaign.next_stall_check, deadline) {
            self.stall_checks.remove(&(previous, election.clone()));
        }
        self.stall_checks.extend(deadline.map(|deadline| (deadline, election.clone())));
    }

    /// Ends all tenures because the elector is closing its session.
    pub(super) fn close(&self) {
        self.expire_all((!self.shared.is_ticket_issued()).then_some(&EventKind::Resigned));
    }

    /// Marks all tenures as expired, and emits the event for each that had not ended yet.
    pub(super) fn expire_all(&self, kind: Option<&EventKind>) {
        for (election, campaign) in &self.by_election {
            let expired = TenureStatus::Lost(Loss::Expired, Moment::default());
            let has_ended =
                campaign.tenure.as_ref().is_some_and(|tenure| tenure.set_status(expired));
            if has_ended && let Some(kind) = kind {
                self.shared.events.emit(campaign.event(election, kind.clone()));
            }
        }
    }

    /// Forwards any notice other than a grant.
    pub(super) fn notify(&mut self, notice: Notice) {
        let election = match &notice {
            Notice::Elected { election, .. }
            | Notice::Waiting { election, .. }
            | Notice::HandoverAsked { election, .. }
            | Notice::Lost { election, .. }
            | Notice::Left { election }
            | Notice::Refused { election, .. } => election.clone(),
        };
        let Some(campaign) = self.by_election.get(&election) else { return };
        let kind = match &notice {
            Notice::HandoverAsked { token, .. } => campaign
                .set_status(*token, TenureStatus::HandoverRequested)
                .then_some(EventKind::HandoverAsked),
            Notice::Lost { token, loss, .. } => {
                // When a successor may start. `Moment::default()` is in the past, and so means at once.
                let stop_deadline = match loss {
                    // The successor waits out the renewals that preceded the eviction. The
                    // published deadline reflects exactly those renewals.
                    Loss::Evicted => self.shared.lease.deadline(),
                    Loss::Ended if self.successor_awaits_lease_expiry => {
                        self.shared.lease.deadline()
                    }
                    _ => Moment::default(),
                };
                campaign
                    .set_status(*token, TenureStatus::Lost(*loss, stop_deadline))
                    .then_some(EventKind::Lost(*loss))
            }
            Notice::Waiting { .. } => (!campaign.is_abandoned).then_some(EventKind::Waiting),
            Notice::Left { .. } => Some(EventKind::Left),
            Notice::Refused { refusal, .. } => Some(EventKind::Refused(refusal.clone())),
            Notice::Elected { .. } => None,
        };
        if let Some(kind) = kind {
            self.shared.events.emit(campaign.event(&election, kind));
        }
        let has_ended = matches!(notice, Notice::Left { .. } | Notice::Refused { .. });
        // The campaign may have been dropped.
        let _ = campaign.updates.send(CampaignUpdate::Notice(notice).into());
        if has_ended {
            self.by_election.remove(&election);
            self.shared.obstacles.clear(&election);
        }
    }

    /// Delivers a grant, or releases it if the campaign was dropped, withdrawn or replaced.
    pub(super) fn grant(
        &mut self,
        election: &ElectionName,
        session_and_token: (SessionId, Token),
        predecessor: Option<Token>,
    ) {
        let Some(campaign) = self.by_election.get_mut(election) else { return };
        debug_assert!(
            campaign.tenure.is_none(),
            "the previous tenure's work stops before the next grant"
        );
        campaign.is_queued = false;
        self.shared.obstacles.clear(election);
        let candidate = campaign.candidate.clone();
        let tenure = Arc::new(Tenure::new(
            election.clone(),
            candidate,
            session_and_token,
            predecessor,
            core::mem::replace(&mut campaign.joined_at, system::wall_time()),
            campaign.stall_after,
        ));
        let stalls_at = tenure.stalls_at();
        campaign.tenure = Some(Arc::clone(&tenure));
        let event = campaign.event(election, EventKind::Elected);
        self.shared.events.notify_subscribers(&event);
        if campaign.is_abandoned {
            self.shared.release_unclaimed(&tenure);
        } else {
            // If the campaign was just dropped, its withdrawal follows.
            let _ = campaign.updates.send(CampaignUpdate::Elected(tenure).into());
        }
        // Log last: logging may spawn a thread, which should not delay a failover.
        self.shared.events.log_event(event);
        self.schedule_stall_check(election, stalls_at);
    }
}

impl Drop for CampaignTable {
    fn drop(&mut self) {
        self.shared.events.close();
    }
}
