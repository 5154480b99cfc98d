//! The etcd backend. See `docs/stores/etcd.md` for its guarantees and `internals/stores.md` for the
//! data layout.
//!
//! It uses a small client of its own. The messages are hand-written to avoid a dependency on
//! `protoc`, and every call has a deadline and fails over to the next member.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

mod claims;
mod client;
mod grpc_proxy;
mod keys;
mod login;
mod path;
mod store;
mod url;
mod watch;
mod watch_filter;

use core::time::Duration;
use std::sync::Arc;

use tenure_core::{
    SessionId,
    backend::{Backend, Capabilities, Connect, ConnectError, Guarantee, tls_error_hint},
};

use tenure_etcd_api::{
    Empty, LeaseGrantRequest, LeaseGrantResponse, LeaseRequest, PutRequest, RangeRequest,
    StatusResponse,
};
pub use tonic::transport::Channel;

use client::{CallError, Client, is_out_of_space, with_hint};
use keys::{Keys, lease_of};
use store::{Etcd, StoreState};
use url::EtcdConfig;

/// Maximum delay between the expiry of a lease and the deletion of its keys. etcd checks for
/// expired leases every 500 ms.
const EXPIRY_DELAY: Duration = Duration::from_secs(1);

/// Connects to etcd and probes its minimum lease TTL.
///
/// # Errors
/// [`ConnectError`], with a suggested fix, if the URL is invalid, no member responds, the password
/// is wrong, a permission is missing, or the server is not etcd.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    open(connect, None).await
}

/// Like [`connect`], but uses a channel that is already configured with endpoints and certificates.
/// Only the credentials and settings of the URL apply; its host names the store in messages.
///
/// # Errors
/// As [`connect`].
pub async fn connect_by(
    channel: Channel,
    connect: &Connect,
) -> Result<Arc<dyn Backend>, ConnectError> {
    open(connect, Some(channel)).await
}

async fn open(
    connect: &Connect,
    channel: Option<Channel>,
) -> Result<Arc<dyn Backend>, ConnectError> {
    let config = EtcdConfig::parse(&connect.url)?;
    // Slightly below the caller's timeout, so that the caller sees the cause instead of a bare
    // timeout.
    let call_timeout = connect.timeout.min(connect.ttl.get()) * 9 / 10;
    let client = Client::new(&config, channel.as_ref(), call_timeout)?;
    if channel.is_none() {
        let resolved = tenure_tls::dns::prefetch(config.members.clone(), connect.timeout).await;
        resolved.map_err(|why| ConnectError::Unavailable { store: config.label(), why })?;
    }
    let shared = Arc::new(StoreState::new(client, Keys::new(config.prefix.clone())));
    let started_at = tokio::time::Instant::now();
    let min_ttl = loop {
        match probe(&shared, connect).await {
            Ok(min_ttl) => break min_ttl,
            // On a slow etcd the probe's short lease can expire before it is used.
            Err(error) if error.is_unknown_lease() || error.is_duplicate_lease() => {
                let reason =
                    String::from("it is so slow that a short lease expired before its first use");
                return Err(ConnectError::Unavailable { store: config.label(), why: reason });
            }
            Err(CallError::Rejected(status)) => {
                let (store, why) = (config.label(), with_hint(&status));
                return Err(if is_out_of_space(&status) {
                    ConnectError::Unavailable { store, why }
                } else {
                    ConnectError::Unusable { store, why }
                });
            }
            Err(CallError::Untrusted(reason)) => {
                let reason = format!("{reason}; {}", tls_error_hint(&reason).unwrap_or_default());
                return Err(ConnectError::Unusable { store: config.label(), why: reason });
            }
            Err(CallError::NoResponse(reason))
                if started_at.elapsed() + call_timeout > connect.timeout =>
            {
                return Err(ConnectError::Unavailable {
                    store: config.label(),
                    why: with_unreachable_hint(&reason),
                });
            }
            Err(CallError::NoResponse(_)) => {}
        }
    };
    let idle_timeout = (connect.ttl.get() / 4).max(shared.client.attempt_timeout);
    let watch = tokio::spawn(watch::watch(Arc::clone(&shared), idle_timeout));
    let capabilities = capabilities(
        min_ttl,
        Duration::from_secs(grpc_proxy::extra_ttl_secs(&shared.client).into()),
    );
    Ok(Arc::new(Etcd::new(shared, capabilities, watch)))
}

/// Requests a one-second lease and writes a key with it. etcd rounds the TTL up to its minimum, and
/// the write verifies that the user has the permissions needed for elections. A read-only
/// client only checks that it may read, and so does not learn the minimum.
async fn probe(shared: &StoreState, connect: &Connect) -> Result<Duration, CallError> {
    let status: Result<StatusResponse, _> = shared.client.call(path::STATUS, Empty {}).await;
    match status {
        Ok(status) if is_too_old(&status.version) => {
            let reason = format!("it is etcd {}", status.version);
            return Err(CallError::Rejected(tonic::Status::unimplemented(reason)));
        }
        Ok(_) => {}
        // In 3.6.0 to 3.6.11, only root may read the version.
        Err(CallError::Rejected(status)) if status.code() == tonic::Code::PermissionDenied => {}
        Err(error) => return Err(error),
    }
    if connect.only_looks {
        let (key, range_end) = shared.keys.full_range();
        let read = RangeRequest { key, range_end, limit: 1, ..RangeRequest::default() };
        return shared.txn(vec![read.into()]).await.map(|_| Duration::from_secs(1));
    }
    // No session has the number 0.
    let id = lease_of(SessionId { process: connect.process, number: 0 });
    let granted: Result<LeaseGrantResponse, _> =
        shared.client.call(path::GRANT, LeaseGrantRequest { ttl: 1, id }).await;
    let ttl = match granted {
        Ok(granted) => granted.ttl,
        // Left over from an earlier attempt.
        Err(error) if error.is_duplicate_lease() => {
            revoke(shared, id).await?;
            let request = LeaseGrantRequest { ttl: 1, id };
            let granted: LeaseGrantResponse = shared.client.call(path::GRANT, request).await?;
            granted.ttl
        }
        Err(error) => return Err(error),
    };
    // This key does not parse as a candidacy, so other clients ignore it.
    let mut key = shared.keys.full_range().0;
    key.extend(format!("#probe-{id:016x}").into_bytes());
    let put = PutRequest::new(key, Vec::new(), id);
    let put_result = shared.txn(vec![put.into()]).await;
    let (revoked, ()) = tokio::join!(revoke(shared, id), shared.client.detect_proxy(id));
    revoked?;
    put_result?;
    Ok(Duration::from_secs(u64::try_from(ttl).unwrap_or(0).max(1)))
}

async fn revoke(shared: &StoreState, id: i64) -> Result<(), CallError> {
    let result: Result<Empty, _> = shared.client.call(path::REVOKE, LeaseRequest { id }).await;
    match result {
        Err(error) if !error.is_unknown_lease() => Err(error),
        _ => Ok(()),
    }
}

/// etcd before 3.4 does not support watch progress requests.
fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < (3, 4)
}

fn with_unreachable_hint(reason: &str) -> String {
    let hint = if reason.contains("for learner") {
        "list voting members: a learner cannot serve elections"
    } else if reason.contains("refused") {
        "is it running, and is the port right?"
    } else if ["http2", "frame", "broken pipe", "connection reset"]
        .iter()
        .any(|text| reason.contains(text))
    {
        "another service may be listening there, or etcd with TLS (then write etcds://). http:// \
         selects etcd; for Tenure nodes write tenure://HOST:7400"
    } else if reason.contains("tls handshake") || reason.contains("corrupt message") {
        "it may not use TLS (then write etcd://)"
    } else {
        "is it running, and does it have a quorum?"
    };
    format!("{reason}; {hint}")
}

fn capabilities(min_ttl: Duration, extra_ttl: Duration) -> Capabilities {
    Capabilities {
        store: String::from("etcd"),
        shortest_ttl: min_ttl,
        ttl_step: Duration::from_secs(1),
        expired_by: String::from("the monotonic clock of etcd's leader"),
        one_holder: Guarantee::If(String::from(
            "no leader of etcd stalls for more than an election timeout and then acts as if it \
             were still the leader (etcd issue 15247), and no other client writes under the \
             prefix",
        )),
        monotonic_token: Guarantee::If(String::from(
            "etcd is not restored from a backup, and no majority of its members loses its disks",
        )),
        pushed: Guarantee::Yes,
        queue: true,
        transfer: false,
        pads_leases: false,
        expiry_delay: EXPIRY_DELAY + extra_ttl,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(is_too_old("3.3.27") && is_too_old("2.9.1") && is_too_old(""));
        assert!(!is_too_old("3.4.23") && !is_too_old("3.10.0") && !is_too_old("4.0.0"));
    }

    #[test]
    fn tls_mismatch_suggests_the_other_scheme() {
        assert!(
            with_unreachable_hint("transport error: tls handshake eof").contains("write etcd://")
        );
        assert!(with_unreachable_hint("http2 error").contains("write etcds://"));
    }
}
