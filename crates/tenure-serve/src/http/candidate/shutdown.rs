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

/// Refuses newcomers, withdraws the waiting candidates, and waits until they have left. Each waits briefly for
/// the store to confirm its withdrawal.
pub(crate) async fn withdraw_waiting(registry: &Registry) {
    registry.close();
    loop {
        release_waiting(registry);
        if !is_any_pending(registry) {
            return;
        }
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
            if let Some(lease) = candidate.ask_to_hand_over(even_if_resumable) {
                deadline = deadline.max(started_at + lease.min(MAX_DRAIN_TIME));
                has_leaders = true;
            }
        }
        had_leaders |= has_leaders;
        release_waiting(registry);
        if !has_leaders && !is_any_pending(registry) {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    if had_leaders {
        sleep(RESPONSE_GRACE).await;
    }
}

fn release_waiting(registry: &Registry) {
    registry.all().iter().for_each(|candidate| candidate.release_if_waiting());
}

/// Whether any candidate is still leaving, or taking its slot.
fn is_any_pending(registry: &Registry) -> bool {
    registry.all().iter().any(|candidate| candidate.delays_shutdown())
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
