//! The lease API. A lease is a session without a known process, so it ends only by expiry or
//! revocation.

// `LeaseTimeToLive`, and the order of `LeaseLeases`, reflect only the renewals that passed through
// the node you ask.

use std::{sync::Arc, time::Duration};

use tenure_core::{
    SessionId,
    ledger::{Command, SessionEnd},
    timing::Ttl,
};
use tenure_quorum::{
    client::RenewalOutcome,
    clock,
    wire::{RecordsRequest, RecordsResult},
};
use tokio::task::JoinSet;

use super::{
    call::ResponseStream,
    keys::{RESERVED_PREFIX, lease_of, session_of, to_i64},
    messages::{
        HeaderOnlyResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse,
        LeaseLeasesResponse, LeaseRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    },
    port::{CachedLease, Port},
    status::{Code, Status},
    stream::RequestStream,
};

/// Minimum TTL, as in etcd: a quorum needs this long to resume renewals after its leader dies.
const MIN_TTL: Duration = Duration::from_secs(2);
/// A session lasts this much longer than the TTL reported to its client. The quorum counts from
/// when it receives a renewal, but clients count from when they receive the response. One second of
/// the margin covers the Go and Java clients, which check for expiry only once a second; the other
/// second covers the response's latency.
const TTL_MARGIN: Duration = Duration::from_secs(2);
/// How long after its TTL a session may still be open, because of drift and the time to commit.
const EXPIRY_DELAY: Duration = Duration::from_secs(1);
/// How often a winner's lease is checked while it appears to have expired.
const EXPIRY_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of in-flight renewals per stream.
const MAX_CONCURRENT_RENEWALS: usize = 1024;
/// The maximum TTL that etcd accepts.
const MAX_TTL_SECS: i64 = 9_000_000_000;

impl Port {
    pub(super) async fn grant(
        &self,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        if request.ttl > MAX_TTL_SECS {
            return Err(Status::new(Code::OutOfRange, "etcdserver: too large lease TTL"));
        }
        let requested = Duration::from_secs(u64::try_from(request.ttl).unwrap_or(0));
        let ttl = session_ttl(requested)?;
        let id = match request.id {
            0 => random_lease_id()?,
            id => id,
        };
        let session = session_of(id);
        let sent_at = clock::moment();
        let open = Command::OpenSession { session, ttl, supersedes: None };
        self.submit(open).await.map_err(|status| match status.code {
            Code::FailedPrecondition => {
                Status::new(Code::FailedPrecondition, "etcdserver: lease already exists")
            }
            _ => status,
        })?;
        self.record_renewal(session, ttl.get(), sent_at);
        let header = Some(self.current_header());
        Ok(LeaseGrantResponse { header, id, ttl: reported_ttl(ttl.get()) })
    }

    pub(super) async fn revoke(&self, request: LeaseRequest) -> Result<HeaderOnlyResponse, Status> {
        let session = session_of(request.id);
        let read_session =
            || self.request_records(RecordsRequest::Session { session, without_keys: true });
        let reply_before_close = read_session().await?;
        if !matches!(reply_before_close.answer, RecordsResult::Session { ttl: Some(_), .. }) {
            self.forget_lease(session);
            return Err(Status::no_lease());
        }
        self.close_lease(session).await?;
        // Report the revision at which the lease's keys were deleted; the session ends at a later
        // one.
        let revision = read_session().await?.changed.max(reply_before_close.revision);
        Ok(HeaderOnlyResponse { header: Some(self.header(revision)) })
    }

    /// Keeps a lease from winning an election after it has expired for its client, while only [`TTL_MARGIN`]
    /// keeps its session open. This port may have missed a renewal through another node, so it cannot refuse
    /// at once. It waits until the session has ended, has been renewed here, or has outlasted the margin.
    pub(super) async fn wait_out_margin(&self, session: SessionId) -> Result<(), Status> {
        while self.cached_lease(session).is_some_and(is_in_margin) {
            if !self.lease_is_open(session).await? {
                return Err(Status::no_lease());
            }
            tokio::time::sleep(EXPIRY_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Ends a lease at its holder's request.
    pub(super) async fn close_lease(&self, session: SessionId) -> Result<(), Status> {
        self.submit(Command::CloseSession { session, reason: SessionEnd::Closed }).await?;
        self.forget_lease(session);
        Ok(())
    }

    /// Serves a keep-alive stream. Renewals run concurrently, because each waits for the quorum and
    /// Go clients renew all their leases on one stream.
    pub(super) async fn serve_keep_alive_stream(
        self: Arc<Self>,
        mut requests: RequestStream,
        responses: &ResponseStream,
    ) -> Result<(), Status> {
        let mut renewals = JoinSet::new();
        let mut is_open = true;
        loop {
            tokio::select! {
                request = requests.next(), if is_open && renewals.len() < MAX_CONCURRENT_RENEWALS => match request? {
                    Some(request) => {
                        let port = Arc::clone(&self);
                        renewals.spawn(async move { port.keep_alive(request).await });
                    }
                    None => is_open = false,
                },
                Some(result) = renewals.join_next() => {
                    let panicked = |error| Status::new(Code::Unknown, format!("tenure: {error}"));
                    responses.send(&result.map_err(panicked)??).await;
                }
                else => return Ok(()),
            }
        }
    }

    /// Handles the first request of a keep-alive stream, if there is one.
    pub(super) async fn first_keep_alive(
        &self,
        requests: &mut RequestStream,
    ) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        match requests.next().await? {
            Some(request) => self.keep_alive(request).await.map(Some),
            None => Ok(None),
        }
    }

    /// Responds with a TTL of 0 if the lease does not exist.
    async fn keep_alive(&self, request: LeaseRequest) -> Result<LeaseKeepAliveResponse, Status> {
        let session = session_of(request.id);
        // Take the header first: the renewal does not prove that the lease was alive at a later
        // revision.
        let header = Some(self.current_header());
        let sent_at = clock::moment();
        // If the lease may have expired, it may have been granted again elsewhere with a different
        // TTL.
        let cached = self.cached_lease(session);
        let duration =
            match cached.filter(|lease| clock::moment().since(lease.renewed_at) < lease.ttl) {
                Some(lease) => Some(lease.ttl),
                None => self.fetch_lease(session, false).await?.map(|(lease, _)| lease.ttl),
            };
        let renewed_ttl = match duration {
            Some(duration) => match self.client.renew(session).await? {
                RenewalOutcome::Renewed => {
                    self.record_renewal(session, duration, sent_at);
                    Some(duration)
                }
                RenewalOutcome::Gone => {
                    self.forget_lease(session);
                    None
                }
            },
            None => None,
        };
        let ttl = renewed_ttl.map_or(0, reported_ttl);
        Ok(LeaseKeepAliveResponse { header, id: request.id, ttl })
    }

    pub(super) async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Status> {
        let id = request.id;
        let session = session_of(request.id);
        let lease_with_keys = self.fetch_lease(session, request.keys).await?;
        let header = Some(self.current_header());
        let Some((lease, keys)) = lease_with_keys else {
            return Ok(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
        };
        // The lease exists, so if it should have ended by now, it was renewed through another node.
        let remaining =
            lease.ttl.checked_sub(clock::moment().since(lease.renewed_at)).unwrap_or(lease.ttl);
        let keys = keys.iter().filter(|key| request.keys && key.first() != Some(&RESERVED_PREFIX));
        let keys = keys.map(|key| key.to_vec()).collect();
        let ttl = if is_in_margin(lease) { 0 } else { reported_ttl(remaining) };
        let granted_ttl = reported_ttl(lease.ttl);
        Ok(LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys })
    }

    pub(super) async fn all_leases(&self) -> Result<LeaseLeasesResponse, Status> {
        let reply = self.request_records(RecordsRequest::Leases).await?;
        let header = Some(self.header(reply.revision));
        let RecordsResult::Leases(mut sessions) = reply.answer else {
            return Err(Status::new(Code::Unknown, "tenure: unexpected response"));
        };
        // Sort by expiry, as etcd does. Leases renewed through other ports come last.
        sessions.sort_by_cached_key(|session| {
            let expires_at = self.cached_lease(*session).map(|lease| lease.renewed_at + lease.ttl);
            (expires_at.is_none(), expires_at)
        });
        let leases =
            sessions.into_iter().map(|session| LeaseRequest { id: lease_of(Some(session)) });
        Ok(LeaseLeasesResponse { header, leases: leases.collect() })
    }
}

/// Whether, by the renewals through this port, a lease has expired for its client while its session may still
/// be open. A lease of 10 s has a session of 12 s, and is in the margin from 10 s to 13 s after its last
/// renewal.
fn is_in_margin(lease: CachedLease) -> bool {
    let margin = lease.ttl.saturating_sub(TTL_MARGIN)..lease.ttl + EXPIRY_DELAY;
    margin.contains(&clock::moment().since(lease.acked_at))
}

/// Generates a random positive lease id.
pub(super) fn random_lease_id() -> Result<i64, Status> {
    let number = getrandom::u64();
    let number = number.map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
    Ok((number >> 1).max(1).cast_signed())
}

/// The session TTL for a requested lease TTL: clamped to the allowed range, with the margin added.
pub(super) fn session_ttl(requested: Duration) -> Result<Ttl, Status> {
    let duration = (requested.max(MIN_TTL) + TTL_MARGIN).min(Ttl::MAX.get());
    Ttl::new(duration).map_err(|error| Status::invalid(error.to_string()))
}

/// Converts a session's total or remaining TTL to the seconds reported to the client.
fn reported_ttl(duration: Duration) -> i64 {
    to_i64(duration.saturating_sub(TTL_MARGIN).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_outlasts_the_clients_view_of_its_lease() {
        // Counted from the response's arrival to the client's next expiry check.
        let client_validity = |reported: i64| Duration::from_secs(reported.cast_unsigned() + 1);
        let reported = [0, 2, 10, 86_400, MAX_TTL_SECS.cast_unsigned()].map(|requested| {
            let duration = session_ttl(Duration::from_secs(requested)).unwrap().get();
            assert!(duration > client_validity(reported_ttl(duration)), "{requested}");
            reported_ttl(duration)
        });
        assert_eq!(reported, [2, 2, 10, 86_398, 86_398]);
    }
}
