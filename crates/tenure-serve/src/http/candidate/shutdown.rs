//! Gets the candidates out of their elections before this process exits. Their sessions would outlive
//! it, so a waiting one could be elected with no client left to do the work.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    registry::Registry,
    timing::{POLL_INTERVAL, WITHDRAW_TIMEOUT},
};

/// Leaders get one lease to stop, but a lock's lease can last for hours. This limit equals the default
/// shutdown timeout of Kubernetes.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(30);
/// The response to the last release is written just after its candidate has left, so the exit waits
/// this much longer.
const RESPONSE_GRACE: Duration = Duration::from_millis(100);

/// Refuses newcomers, withdraws the waiting candidates, and waits for the store to confirm that.
pub(crate) async fn withdraw_waiting(registry: &Registry) {
    registry.close();
    while tell_waiting_to_leave(registry) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Also asks the leaders to hand over, and waits until they have left, for the longest of their leases
/// at most. Leaders that can resume at another port are asked only if `stops_resumable`.
pub(crate) async fn drain(registry: &Registry, stops_resumable: bool) {
    registry.close();
    let (started_at, mut limit, mut had_leaders) = (Instant::now(), WITHDRAW_TIMEOUT, false);
    while started_at.elapsed() < limit {
        let longest_lease = ask_leaders_to_hand_over(registry, stops_resumable);
        if let Some(lease) = longest_lease {
            (limit, had_leaders) = (limit.max(lease.min(MAX_DRAIN_TIME)), true);
        }
        if !tell_waiting_to_leave(registry) && longest_lease.is_none() {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    if had_leaders {
        sleep(RESPONSE_GRACE).await;
    }
}

/// Returns the longest of their leases, or `None` if there is no such leader.
fn ask_leaders_to_hand_over(registry: &Registry, stops_resumable: bool) -> Option<Duration> {
    let mut longest_lease = None;
    for registration in registry.all() {
        let state = registration.lock();
        let is_resumable = state.wants_ticket || state.ticket.is_some();
        if let Some(lead) = state.lead.as_ref().filter(|_| stops_resumable || !is_resumable) {
            registration.drain_notify.notify_one();
            longest_lease = longest_lease.max(Some(lead.ttl()));
        }
    }
    longest_lease
}

/// Returns whether any candidate is still leaving, or taking its slot.
fn tell_waiting_to_leave(registry: &Registry) -> bool {
    let mut is_any_pending = false;
    for registration in registry.all() {
        let mut state = registration.lock();
        if state.lead.is_none() && state.ticket.is_none() && !state.is_taking_slot {
            state.has_stopped = true;
            registration.stop_notify.notify_one();
        }
        is_any_pending |= state.has_stopped || state.is_taking_slot;
    }
    is_any_pending
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::http::candidate::CandidateKey;

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_for_a_slot_that_is_being_taken_and_allows_no_new_one() {
        let registry = Arc::<Registry>::default();
        let key = |id| CandidateKey::parse("jobs", id).unwrap();
        let taking = registry.register(&key("a"), None).await.unwrap();
        let waiting = registry.register(&key("b"), None).await.unwrap();
        assert!(taking.registration.start_taking_slot());
        assert!(tokio::time::timeout(Duration::ZERO, withdraw_waiting(&registry)).await.is_err());
        assert!(!taking.registration.lock().has_stopped);
        assert!(!waiting.registration.start_taking_slot());
    }
}
