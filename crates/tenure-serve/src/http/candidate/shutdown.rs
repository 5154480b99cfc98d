//! Gets the candidates out of their elections before this process exits. Their sessions would outlive
//! it, so a waiting one could be elected with no client left to do the work.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    registration::Status,
    registry::Registry,
    timing::{POLL_INTERVAL, WITHDRAW_TIMEOUT},
};

/// Leaders get one lease to stop, but a lock's lease can last for hours. This limit equals the default
/// shutdown timeout of Kubernetes.
const MAX_DRAIN_TIME: Duration = Duration::from_secs(30);
/// The response to the last release is written just after its candidate has left, so the exit waits
/// this much longer.
const RESPONSE_GRACE: Duration = Duration::from_millis(100);

/// Refuses newcomers, withdraws the waiting candidates, and waits until they have left. Each waits briefly for
/// the store to confirm its withdrawal.
pub(crate) async fn withdraw_waiting(registry: &Registry) {
    registry.close();
    while release_waiting(registry) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Like [`withdraw_waiting`], and also asks the leaders to hand over. Waits until they have left, for the longest
/// of their leases at most. Leaders that can resume at another port are asked only if `even_if_resumable`.
pub(crate) async fn drain(registry: &Registry, even_if_resumable: bool) {
    registry.close();
    let started_at = Instant::now();
    let (mut deadline, mut had_leaders) = (started_at + WITHDRAW_TIMEOUT, false);
    // A job that was taking its slot becomes a leader later, so each round looks at all candidates again.
    while Instant::now() < deadline {
        let mut has_leaders = false;
        for candidate in registry.all() {
            if let Some(lease) =
                candidate.update(|status| ask_to_hand_over(status, even_if_resumable))
            {
                deadline = deadline.max(started_at + lease.min(MAX_DRAIN_TIME));
                has_leaders = true;
            }
        }
        had_leaders |= has_leaders;
        let is_any_pending = release_waiting(registry);
        if !has_leaders && !is_any_pending {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    if had_leaders {
        sleep(RESPONSE_GRACE).await;
    }
}

/// Returns the length of the lease, or `None` if this candidate is not asked.
fn ask_to_hand_over(status: &mut Status, even_if_resumable: bool) -> Option<Duration> {
    let is_resumable = status.wants_ticket || status.ticket.is_some();
    let lease = status.lead().filter(|_| even_if_resumable || !is_resumable)?.ttl();
    status.flags.should_hand_over = true;
    Some(lease)
}

/// Releases the candidates that only wait. Returns whether any candidate is still leaving, or taking its slot.
fn release_waiting(registry: &Registry) -> bool {
    let mut is_any_pending = false;
    for candidate in registry.all() {
        is_any_pending |= candidate.update(|status| {
            // One that has a ticket is resuming a tenure, so its work is running.
            if status.lead().is_none() && status.ticket.is_none() && !status.is_taking_slot() {
                status.flags.is_released = true;
            }
            status.is_released_or_leaving() || status.is_taking_slot()
        });
    }
    is_any_pending
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::http::candidate::{CandidateKey, slot};

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_for_a_slot_that_is_being_taken_and_allows_no_new_one() {
        let registry = Arc::<Registry>::default();
        let key = |id| CandidateKey::parse("jobs", id).unwrap();
        let taking = registry.register(&key("a"), None).await.unwrap();
        let waiting = registry.register(&key("b"), None).await.unwrap();
        assert!(slot::enter_taking_slot(&taking.registration));
        assert!(tokio::time::timeout(Duration::ZERO, withdraw_waiting(&registry)).await.is_err());
        assert!(!taking.registration.flags().is_released);
        assert!(!slot::enter_taking_slot(&waiting.registration));
    }
}
