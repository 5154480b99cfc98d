//! Candidates that are killed, paused and resumed.

use std::time::Duration;

use rustix::process::Signal;

use super::StoreConfig;
use crate::candidate::OverlapCheck;

/// Kills three holders, each `delay` after its standby has started. Returns the fastest failover.
fn kill_holders(
    store: &StoreConfig,
    election: &str,
    options: &[&str],
    delay: Duration,
) -> Duration {
    let mut holder = store.candidate(election, "c0", options);
    holder.wait_for("elected");
    let mut fastest = Duration::MAX;
    for round in 1..=3 {
        let standby = store.candidate(election, &format!("c{round}"), options);
        let _check = OverlapCheck::new([&holder, &standby]);
        standby.wait_for("campaigning");
        std::thread::sleep(delay);
        let killed_at = holder.kill();
        let elected = standby.wait_for("elected");
        fastest = fastest.min(Duration::from_nanos(elected.mono_ns.saturating_sub(killed_at)));
        holder = standby;
    }
    fastest
}

/// A killed holder is replaced under a higher token, at about the time its lease expires.
///
/// # Panics
/// When the check fails.
pub fn killed_holder_is_replaced(store: &StoreConfig) {
    // Simulate a remote host, whose death is only detected by lease expiry.
    let fastest = kill_holders(store, "killed", &["lease-only"], Duration::ZERO);
    assert!(
        fastest < store.ttl * 2,
        "the fastest successor came after {fastest:?} of {:?}",
        store.ttl
    );
}

/// The kernel proves the death of a local holder, so its successor need not wait for the lease.
/// Kernels before 6.5 cannot do that, and get a longer limit.
///
/// # Panics
/// When the check fails.
pub fn proof_of_death_skips_lease_wait(store: &StoreConfig) {
    // Give the waiter time to learn who leads and to locate that process.
    let fastest = kill_holders(store, "proved", &[], store.ttl / 2);
    let limit = if kernel_has_peer_pidfd() { store.ttl / 2 } else { store.ttl * 2 };
    assert!(fastest < limit, "the fastest successor came after {fastest:?} of {:?}", store.ttl);
}

/// Whether `SO_PEERPIDFD` is available: Linux 6.5 or later.
fn kernel_has_peer_pidfd() -> bool {
    let name = rustix::system::uname();
    let mut numbers = name.release().to_str().unwrap_or_default().split('.');
    let mut number = || numbers.next().and_then(|number| number.parse::<u32>().ok()).unwrap_or(0);
    (number(), number()) >= (6, 5)
}

/// A candidate resigns on SIGTERM, so its successor need not wait for the lease.
///
/// # Panics
/// When the check fails.
pub fn resigns_on_sigterm(store: &StoreConfig) {
    let holder = store.candidate("asked", "c0", &[]);
    holder.wait_for("elected");
    let standby = store.candidate("asked", "c1", &[]);
    let _check = OverlapCheck::new([&holder, &standby]);
    standby.wait_for("campaigning");
    let signalled_at = holder.signal(Signal::TERM);
    let elected = standby.wait_for("elected");
    let elapsed = Duration::from_nanos(elected.mono_ns.saturating_sub(signalled_at));
    assert!(elapsed < store.ttl * 3 / 4, "the successor came after {elapsed:?} of {:?}", store.ttl);
    holder.wait_for("left");
}

/// A holder that is paused past its lease is replaced. On resume, it reports the loss before doing
/// anything else. If the store's leases do not expire, no candidate can replace it while it is
/// paused.
///
/// # Panics
/// When the check fails.
pub fn paused_holder_detects_loss_on_resume(store: &StoreConfig) {
    let holder = store.candidate("paused", "c0", &[]);
    holder.wait_for("elected");
    let standby = store.candidate("paused", "c1", &[]);
    let _check = OverlapCheck::new([&holder, &standby]);
    standby.wait_for("campaigning");
    holder.signal(Signal::STOP);
    if !store.expires {
        std::thread::sleep(store.ttl * 2);
        let next = standby.try_next().inspect(|event| holder.assert_expired_by(event.mono_ns));
        assert_eq!(next, None, "a paused holder was replaced");
        holder.signal(Signal::CONT);
        holder.wait_for("lost");
        return;
    }
    let elected = standby.wait_for("elected");
    holder.assert_expired_by(elected.mono_ns);
    holder.signal(Signal::CONT);
    holder.wait_for_loss_by(elected.mono_ns);
    // The old holder lost its lease but did not resign, so it is still a candidate.
    drop(standby);
    holder.wait_for("elected");
}
