//! How past tenures ended. Every view takes the times and causes from here.

use std::time::Duration;

use tenure_core::{
    Token, WallTime,
    ledger::{EndReason, Outage, PastTenure},
    work::{EndCause, Work},
};
use tenure_quorum::wire::ElectionDetail;

/// The end of a past tenure.
#[derive(Debug, Clone, Copy)]
pub struct Ending<'a> {
    /// The tenure.
    pub tenure: &'a PastTenure,
    /// The last time at which its holder is known to have led. The quorum ends a tenure later, once
    /// its lease has certainly expired.
    pub led_until: WallTime,
    /// How long no node observed the election after that time.
    pub unknown: Option<Duration>,
    /// The fault that ended the tenure.
    pub cause: Option<EndCause>,
    /// The token and the start of the next tenure.
    next: Option<(Token, WallTime)>,
}

impl Ending<'_> {
    /// When the tenure ended. If that is unknown, the start of the next one.
    #[must_use]
    pub fn ended_by(&self) -> Option<WallTime> {
        if self.tenure.has_unknown_end() {
            return self.next.map(|(_, started)| started);
        }
        Some(self.tenure.ended)
    }

    /// The reason and the cause, for people.
    #[must_use]
    pub fn describe(&self) -> String {
        let reason = self.tenure.reason.as_str();
        match self.cause {
            None => reason.to_owned(),
            // The agent resigned for a program that had vanished. "resigned" would suggest a deploy.
            Some(cause @ EndCause::Vanished) => cause.to_string(),
            Some(cause) => format!("{reason} ({cause})"),
        }
    }
}

/// The ends of the past tenures, oldest first.
#[must_use]
pub fn endings(detail: &ElectionDetail) -> Vec<Ending<'_>> {
    let current = detail.line.observation.view.leader();
    let current = current.map(|leader| (leader.token, leader.since, detail.gap));
    let successors = detail.history.iter().skip(1).map(|next| (next.token, next.started, next.gap));
    let successors = successors.chain(current).map(Some).chain(std::iter::repeat(None));
    let endings = detail.history.iter().zip(successors).map(|(tenure, successor)| {
        // The successor's gap counts from this leader's last sign of life.
        let last_alive_at = match successor {
            Some((_, started, Some(gap))) => started.before(gap),
            _ => tenure.ended,
        };
        let last_alive_at = last_alive_at.clamp(tenure.started, tenure.ended.max(tenure.started));
        let recorded = detail.line.work.as_ref().and_then(|work| recorded_cause(work, tenure));
        let is_within = |outage: &&Outage| (tenure.started..tenure.ended).contains(&outage.since);
        let last_outage = detail.outages.iter().rfind(is_within);
        // Find the outage that ended the tenure. Infer it from the times, because a cluster below version 6
        // records no causes. Without a successor the times may not show it, so fall back to the recorded
        // cause.
        let first_outage =
            detail.outages.iter().find(|outage| outage.has_ended(tenure, last_alive_at));
        let outage =
            first_outage.or(last_outage.filter(|_| recorded == Some(EndCause::QuorumOutage)));
        let led_until = outage.map_or(last_alive_at, |outage| outage.since.min(last_alive_at));
        let unknown =
            outage.and(last_outage).map(|last| last_alive_at.max(last.until).since(led_until));
        let cause = outage.map(|_| EndCause::QuorumOutage).or(recorded);
        let next = successor.map(|(token, started, _)| (token, started));
        let unseen = next.filter(|_| tenure.has_unknown_end()).map(|(_, at)| at.since(led_until));
        let unknown = unknown.or(unseen);
        Ending { tenure, led_until, unknown, cause, next }
    });
    endings.collect()
}

/// The ledger records no cause when a node resigns for a program that has vanished. So on a quorum, that is known
/// only while it is among the latest failures.
fn recorded_cause(work: &Work, tenure: &PastTenure) -> Option<EndCause> {
    let has_vanished = tenure.reason == EndReason::Resigned && work.has_vanished(tenure.token);
    work.downtime.cause_of(tenure.token).or(has_vanished.then_some(EndCause::Vanished))
}

/// The cause and the length of the gap before this tenure, if a fault caused it. A job or a lock
/// has no downtime, because it is normally vacant.
#[must_use]
pub fn downtime_before(detail: &ElectionDetail, token: Token) -> Option<(EndCause, Duration)> {
    if detail.line.work.as_ref().is_some_and(|work| work.is_intermittent()) {
        return None;
    }
    endings(detail).into_iter().find_map(|ending| {
        let (_, started) = ending.next.filter(|(next, _)| *next == token)?;
        Some((ending.cause?, started.since(ending.led_until)))
    })
}
