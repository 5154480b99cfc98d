//! Serves connections with another node: reads from accepted ones and writes to dialled ones.

use std::{future::ready, sync::Arc, time::Duration};

use tenure_core::{Incarnation, WallTime};
use tenure_replica::PeerFrame;
use tokio::time::timeout;

use super::{
    conn::Stream,
    event::{FlowControl, TransportEvent},
    framing::{FrameError, FrameReader},
    outbox::Outbox,
    proof::PeerPidfd,
    refusals::Reason,
    shared::{PeerGuard, TransportShared},
};
use crate::clock;

/// Maximum unprocessed frames of one node, in KiB.
const PEER_FLOW_KIB: u32 = 4 << 10;
/// How long a pidfd is watched after its connection closes. A process that dumps core closes its
/// sockets long before it exits.
const PIDFD_LINGER: Duration = Duration::from_secs(5);
/// How long a close waits for proof of death, which usually follows about 20 us later. A takeover
/// that starts from the proof need not ask the other nodes whether they have lost the quorum
/// leader.
const PROOF_GRACE: Duration = Duration::from_millis(1);
/// How long the remaining frames of a dead process are read.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads a node's frames until its connection closes.
pub(crate) async fn serve(
    shared: &Arc<TransportShared>,
    mut reader: FrameReader<Stream>,
    guard: PeerGuard,
    pidfd: Option<PeerPidfd>,
) {
    let flow = FlowControl::new(PEER_FLOW_KIB);
    let died_at = tokio::select! {
        biased;
        () = read_frames(shared, &guard, &mut reader, &flow) => None,
        observed_at = wait_for_death(pidfd.as_ref()) => Some(observed_at),
        () = shared.closed() => return,
    };
    if let Some(observed_at) = died_at {
        guard.report_death(observed_at).await;
        // The connection is shut down, but frames that had already arrived can still be read.
        let _ = timeout(DRAIN_TIMEOUT, read_frames(shared, &guard, &mut reader, &flow)).await;
        return;
    }
    on_closed(shared, guard, pidfd).await;
}

/// Sends on a dialled connection until it closes. The peer must not send on it.
pub(crate) async fn send(
    shared: &Arc<TransportShared>,
    outbox: &Outbox,
    mut reader: FrameReader<Stream>,
    guard: PeerGuard,
    pidfd: Option<PeerPidfd>,
) {
    let died_at = tokio::select! {
        biased;
        result = reader.next::<PeerFrame>() => {
            if let Ok(Some(_)) = result {
                record_refusal(shared, &guard, Reason::Garbage, &"it sent a frame on a receive-only connection");
            }
            None
        }
        observed_at = wait_for_death(pidfd.as_ref()) => Some(observed_at),
        () = outbox.drive() => None,
        () = shared.closed() => return,
    };
    outbox.detach();
    match died_at {
        Some(observed_at) => guard.report_death(observed_at).await,
        None => on_closed(shared, guard, pidfd).await,
    }
}

async fn read_frames(
    shared: &Arc<TransportShared>,
    guard: &PeerGuard,
    reader: &mut FrameReader<Stream>,
    flow: &FlowControl,
) {
    loop {
        let (frame, bytes) = match reader.next::<PeerFrame>().await {
            Ok(Some(message)) => message,
            Ok(None) => return,
            // TCP keepalives still detect a lost peer on an idle connection.
            Err(FrameError::Slow(_)) if reader.is_at_boundary() && shared.may_be_idle(guard.id) => {
                continue;
            }
            Err(error) => return report_read_error(shared, guard, &error),
        };
        guard.record_frame();
        let permit = flow.acquire(bytes).await;
        shared.emit(TransportEvent::PeerFrame { link: guard.id, frame, permit });
    }
}

fn report_read_error(shared: &Arc<TransportShared>, guard: &PeerGuard, error: &FrameError) {
    match Reason::from_frame_error(error) {
        Some(reason) => record_refusal(shared, guard, reason, error),
        None => tracing::debug!(peer = %guard.id, "the connection ended: {error}"),
    }
}

fn record_refusal(
    shared: &Arc<TransportShared>,
    guard: &PeerGuard,
    reason: Reason,
    detail: &dyn std::fmt::Display,
) {
    let name = shared.registry().members.members.get(&guard.id).map(|node| node.0.to_string());
    shared.refusals.record(reason, &name.unwrap_or_else(|| format!("node {}", guard.id)), detail);
}

/// Waits for the process to die and returns the time. Never returns without a pidfd. Cancel safe.
pub(crate) async fn wait_for_death(pidfd: Option<&PeerPidfd>) -> WallTime {
    match pidfd {
        Some(pidfd) => pidfd.wait_for_exit().await,
        None => std::future::pending().await,
    }
    clock::wall_time()
}

/// Handles a closed connection, which is only a hint of death. With a pidfd, waits briefly so that
/// the death is reported first; a later death is still reported.
async fn on_closed(shared: &Arc<TransportShared>, guard: PeerGuard, pidfd: Option<PeerPidfd>) {
    if pidfd.is_some()
        && let Ok(observed_at) = timeout(PROOF_GRACE, wait_for_death(pidfd.as_ref())).await
    {
        return guard.report_death(observed_at).await;
    }
    let process = guard.incarnation;
    drop(guard);
    // No need to wait: the driver processes peer frames before deaths.
    tokio::spawn(watch_pidfd_after_close(shared.clone(), process, pidfd, ready(())));
}

/// Watches a pidfd for a while after its connection closed. A death is reported once `drained`
/// completes.
pub(crate) async fn watch_pidfd_after_close(
    shared: Arc<TransportShared>,
    process: Incarnation,
    pidfd: Option<PeerPidfd>,
    drained: impl Future<Output = ()>,
) {
    if let Some(observed_at) = wait_for_late_death(&shared, pidfd).await {
        drained.await;
        shared.emit(TransportEvent::Died { process, observed: observed_at });
    }
}

/// Returns the time of death if the process dies soon after its connection closed. Closes the
/// pidfd.
async fn wait_for_late_death(
    shared: &TransportShared,
    pidfd: Option<PeerPidfd>,
) -> Option<WallTime> {
    let pidfd = pidfd?;
    // If too many pidfds are lingering, fall back to lease expiry.
    let _permit = shared.linger_permits.try_acquire().ok()?;
    tokio::select! {
        observed_at = wait_for_death(Some(&pidfd)) => Some(observed_at),
        () = tokio::time::sleep(PIDFD_LINGER) => None,
        () = shared.closed() => None,
    }
}
