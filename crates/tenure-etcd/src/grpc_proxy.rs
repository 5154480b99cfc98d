//! Leases behind `etcd grpc-proxy`, which does not pass renewals on one by one.
//!
//! The proxy runs etcd's own client, and answers every waiting request with that client's next response.
//! That may belong to an earlier renewal, so it does not prove how long the lease lasts. The time to live,
//! read afterwards, does. etcd rounds it down to seconds, so such a lease is one second longer.

use tenure_etcd_api::{
    LeaseKeepAliveResponse, LeaseRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use tokio::sync::Mutex;

use crate::{
    client::{CallError, Client},
    path,
};

/// How much longer than its ttl a lease must be, in seconds.
pub(crate) fn extra_ttl_secs(client: &Client) -> u8 {
    client.is_proxied().into()
}

/// Renews leases through the proxy.
#[derive(Debug, Default)]
pub(crate) struct ProxyRenewals {
    /// Held during a keepalive. The proxy would answer one that overlaps it only after a third of the lease.
    in_flight: Mutex<()>,
}

impl ProxyRenewals {
    /// Returns whether the lease still exists. If so, it lasts for its ttl from the start of this call.
    pub(crate) async fn keep_alive(&self, client: &Client, id: i64) -> Result<bool, CallError> {
        if let Ok(_guard) = self.in_flight.try_lock() {
            let _: LeaseKeepAliveResponse =
                client.call(path::KEEP_ALIVE, LeaseRequest { id }).await?;
        } else {
            drop(self.in_flight.lock().await);
        }
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let lease: LeaseTimeToLiveResponse = client.call(path::TIME_TO_LIVE, request).await?;
        if lease.ttl < 0 {
            return Ok(false);
        }
        if lease.ttl + i64::from(extra_ttl_secs(client)) < lease.granted_ttl {
            let reason = String::from("the gRPC proxy did not renew the lease in time");
            return Err(CallError::NoResponse(reason));
        }
        Ok(true)
    }
}
