//! The candidate that a node runs for `tenure node --campaign`.

use std::time::Duration;

use tenure::{Campaign, Elector, Error, Leadership};
use tenure_core::{Backoff, ElectionName, Token};
use tenure_quorum::clock;
use tenure_serve::http::Leads;
use tokio::sync::{mpsc::UnboundedSender, watch};

use super::{CandidateConfig, RESIGN_TIMEOUT, TimedEvent};
use crate::events::NodeEvent;

/// Delay before campaigning again after the candidate has left the election.
const REJOIN_DELAY: Duration = Duration::from_millis(50);
/// Delays after a rejection, for example while the session of this node's previous process is still alive.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(500));

/// Contends until asked to stop.
pub(super) async fn contend(
    elector: Elector,
    config: CandidateConfig,
    election: ElectionName,
    (events_tx, held_tenures): (UnboundedSender<TimedEvent>, Leads),
    mut stop_rx: watch::Receiver<bool>,
) {
    let mut candidate = Candidate { config, election, events_tx, held_tenures };
    let mut backoff = RETRY_BACKOFF;
    while !*stop_rx.borrow() {
        let campaign = elector
            .campaign(candidate.election.as_str(), &candidate.config.candidate)
            .value(candidate.config.value.as_str())
            .priority(candidate.config.priority)
            .start();
        let result = match campaign {
            Ok(campaign) => candidate.run_campaign(campaign, &mut stop_rx).await,
            Err(error) => Err(error),
        };
        let delay = match result {
            Ok(()) => return,
            Err(Error::Left) => {
                backoff.reset();
                REJOIN_DELAY
            }
            Err(error) => {
                tracing::info!(election = %candidate.election, %error, "campaign failed; retrying");
                backoff.next_delay()
            }
        };
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = wait_for_stop(&mut stop_rx) => {}
        }
    }
}

async fn wait_for_stop(stop_rx: &mut watch::Receiver<bool>) {
    let _ = stop_rx.wait_for(|should_stop| *should_stop).await;
}

struct Candidate {
    config: CandidateConfig,
    election: ElectionName,
    events_tx: UnboundedSender<TimedEvent>,
    held_tenures: Leads,
}

/// What to do after a tenure ends.
enum NextStep {
    Continue,
    /// The process is stopping.
    Stop,
}

impl Candidate {
    fn emit(&self, event: NodeEvent) {
        let _ = self.events_tx.send((clock::monotonic_nanos(), event));
    }

    fn emit_lost(&self, token: Token, reason: &str) {
        let reason = reason.to_owned();
        self.emit(NodeEvent::Lost { election: self.election.clone(), token, reason });
    }

    /// Runs one campaign, which may span many tenures.
    async fn run_campaign(
        &mut self,
        mut campaign: Campaign,
        stop_rx: &mut watch::Receiver<bool>,
    ) -> Result<(), Error> {
        loop {
            let leadership = tokio::select! {
                elected = campaign.elected() => elected?,
                () = wait_for_stop(stop_rx) => {
                    campaign.withdraw(RESIGN_TIMEOUT).await;
                    return Ok(());
                }
            };
            let token = leadership.token();
            self.held_tenures.add(&self.config.candidate, leadership.lead());
            self.emit(NodeEvent::Elected { election: self.election.clone(), token });
            match self.hold_leadership(leadership, stop_rx).await {
                NextStep::Continue => {}
                NextStep::Stop => {
                    // The release is in flight. The campaign returns once it has completed.
                    let _ = tokio::time::timeout(RESIGN_TIMEOUT, campaign.elected()).await;
                    return Ok(());
                }
            }
        }
    }

    /// Holds one tenure. The process does no work as leader, so it can step down immediately.
    async fn hold_leadership(
        &mut self,
        leadership: Leadership,
        stop_rx: &mut watch::Receiver<bool>,
    ) -> NextStep {
        let token = leadership.token();
        let mut renewals = tokio::time::interval(self.config.ttl.min_ttl().renew_interval());
        loop {
            tokio::select! {
                lost = leadership.lost() => {
                    self.emit_lost(token, lost.loss.as_str());
                    return NextStep::Continue;
                }
                () = leadership.handover_asked() => {
                    let election = self.election.clone();
                    self.emit(NodeEvent::HandOver { election, token });
                    // Emit this before releasing, so that it precedes the successor's event.
                    self.emit_lost(token, "handed_over");
                    leadership.hand_over();
                    return NextStep::Continue;
                }
                () = wait_for_stop(stop_rx) => {
                    self.emit_lost(token, "resigned");
                    leadership.resign();
                    return NextStep::Stop;
                }
                _ = renewals.tick(), if self.config.lease_events => {
                    // Take the timestamp first, or a pause in between would overstate the lease.
                    let mono_ns = clock::monotonic_nanos();
                    let remaining = leadership.remaining().unwrap_or_default();
                    let remaining_ms = tenure_command::output::time::millis(remaining);
                    let election = self.election.clone();
                    let event = NodeEvent::Lease { election, token, remaining_ms };
                    let _ = self.events_tx.send((mono_ns, event));
                }
            }
        }
    }
}
