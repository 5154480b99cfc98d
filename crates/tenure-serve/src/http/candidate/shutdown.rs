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
    while release_waiting(registry) {
        sleep(POLL_INTERVAL).await;
    }
}

/// Does all that, and asks the leaders to hand over. Waits until they have left, for the longest of their
/// leases at most. Leaders that can resume at another port are asked only if `even_if_resumable`.
pub(crate) async fn drain(registry: &Registry, even_if_resumable: bool) {
    registry.close();
    let (started_at, mut longest_lease) = (Instant::now(), None::<Duration>);
    // A job that was taking its slot becomes a leader later, so each round looks at all candidates again.
    while started_at.elapsed()
        < longest_lease.unwrap_or_default().clamp(WITHDRAW_TIMEOUT, MAX_DRAIN_TIME)
    {
        let candidates = registry.all();
        let leases = candidates.iter().filter_map(|it| it.ask_to_hand_over(even_if_resumable));
        let longest_now = leases.max();
        longest_lease = longest_lease.max(longest_now);
        if !release_waiting(registry) && longest_now.is_none() {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    if longest_lease.is_some() {
        sleep(RESPONSE_GRACE).await;
    }
}

/// Returns whether any candidate is still leaving, or taking its slot.
fn release_waiting(registry: &Registry) -> bool {
    let mut is_any_pending = false;
    for registration in registry.all() {
        is_any_pending |= registration.release_if_waiting();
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
        assert!(!taking.registration.is_released());
        assert!(!waiting.registration.start_taking_slot());
    }
}
