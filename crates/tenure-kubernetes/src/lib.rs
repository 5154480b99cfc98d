//! Leader election on Kubernetes Leases. `docs/stores/kubernetes.md` has the guarantees, and
//! `internals/stores.md` the stored format.
//!
//! The API server does not expire leases: [`tenure_core::backend::expiry_tracker`] decides every read and
//! write, and this crate executes them. It has its own client, because kube-rs makes every program
//! that links it choose a Kubernetes version.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

mod api;
mod clock;
mod config;
mod dial;
mod label;
mod leases;
mod login;
mod names;
mod object;
mod plugin;
mod publisher;
mod service;
mod store;
mod tls;
mod url;
mod watch;

use core::time::Duration;
use std::sync::Arc;

use hyper::StatusCode;
use tenure_core::backend::{
    Backend, Capabilities, Connect, ConnectError, Guarantee, StoreError, StoreUrl,
};
use tokio::time::{Instant, sleep};

use api::{Api, STARTUP_GRACE};
use config::Environment;
use label::PodLabel;
use leases::Leases;
use publisher::{LeaderResource, Publisher};
use service::EndpointSlice;
use store::Kubernetes;
use url::KubernetesUrl;

/// Delay between attempts to reach the API server.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Connects to the API server of this pod, or of a kubeconfig.
///
/// # Errors
/// [`ConnectError`], with a remedy: the URL or kubeconfig is invalid, the server is unreachable, the
/// credential plugin fails, or the server rejects the credentials.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    let target = KubernetesUrl::parse(&connect.url)?;
    let unusable =
        |reason| ConnectError::Unusable { store: String::from("Kubernetes"), why: reason };
    let cluster = config::find_pinned(&target, &Environment::current()).map_err(unusable)?;
    let pod_namespace = cluster.namespace.clone();
    let namespace = target.namespace.clone().unwrap_or_else(|| pod_namespace.clone());
    names::validate_label("the namespace", &namespace).map_err(unusable)?;
    // Slightly shorter than the caller's timeout, so that it gets the cause of a failure.
    let read_timeout = connect.timeout.min(connect.ttl.get()) * 9 / 10;
    let api = Api::new(cluster, target.clone(), read_timeout, connect.ttl.get() * 9 / 10)
        .await
        .map_err(|error| match error {
            StoreError::Unavailable { why } => {
                ConnectError::Unavailable { store: String::from("Kubernetes"), why }
            }
            StoreError::Refused { why } => unusable(why),
            other => unusable(other.to_string()),
        })?;
    probe(&api, connect.timeout).await?;
    let leases = Arc::new(Leases::new(api, namespace, target.prefix, connect.ttl));
    let slice = target.service.map(|route| {
        EndpointSlice::new(route, &pod_namespace, Arc::clone(&leases)).map(LeaderResource::Slice)
    });
    let label = target.label.map(|label| {
        PodLabel::new(label, &pod_namespace, Arc::clone(&leases)).map(LeaderResource::Label)
    });
    let mut publishers = Vec::new();
    for resource in slice.into_iter().chain(label) {
        publishers.push(Publisher::new(resource.map_err(unusable)?, connect.ttl.get()));
    }
    Ok(Arc::new(Kubernetes::new(leases, publishers, capabilities())))
}

/// Fixes the context, server and namespace that the URL means in this process. Errors are left to
/// [`connect`].
pub fn pin(url: &StoreUrl) {
    let (Ok(target), environment) = (KubernetesUrl::parse(url), Environment::current()) else {
        return;
    };
    // A pipe can be read only once, and the connection needs its content.
    let mut paths = target.kubeconfig.iter().chain(&environment.kubeconfigs);
    if paths.all(|path| path.is_file() || !path.exists()) {
        drop(config::find_pinned(&target, &environment));
    }
}

/// Sends a discovery request, which every authenticated user is allowed to do. Permissions can be
/// limited to single Leases, so they cannot be checked before an election is named.
async fn probe(api: &Api, timeout: Duration) -> Result<(), ConnectError> {
    let store = format!("Kubernetes at {}", api.server());
    if let Err(why) = tenure_tls::dns::prefetch(vec![api.dialer.first_hop()], timeout).await {
        return Err(ConnectError::Unavailable { store, why });
    }
    let started_at = Instant::now();
    loop {
        let (reason, is_refusal) = match api.get("/apis/coordination.k8s.io/v1").await {
            Ok(response) if response.body["kind"] == "APIResourceList" => return Ok(()),
            Ok(response)
                if matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) =>
            {
                (api.auth_error(&response), true)
            }
            Ok(response) => {
                let status = response.status;
                let reason =
                    format!("it has no Leases ({status}): is that an API server's address?");
                return Err(ConnectError::Unusable { store, why: reason });
            }
            Err(StoreError::Refused { why: reason }) => {
                return Err(ConnectError::Unusable { store, why: reason });
            }
            Err(StoreError::Unavailable { why: reason }) => (reason, false),
            Err(other) => (other.to_string(), false),
        };
        // Retry for half of the timeout. Rejected credentials are retried too, but only for as long as the
        // server may be starting.
        let elapsed_at_retry = started_at.elapsed() + RETRY_DELAY;
        if is_refusal && elapsed_at_retry >= STARTUP_GRACE.min(timeout / 2) {
            return Err(ConnectError::Unusable { store, why: reason });
        }
        if elapsed_at_retry >= timeout / 2 {
            return Err(ConnectError::Unavailable { store, why: reason });
        }
        sleep(RETRY_DELAY).await;
    }
}

fn capabilities() -> Capabilities {
    Capabilities {
        store: String::from("kubernetes"),
        shortest_ttl: Duration::from_secs(2),
        ttl_step: Duration::from_secs(1),
        expired_by: format!("the {} of each waiting candidate", tenure_clock::NAME),
        one_holder: Guarantee::If(String::from(
            "nobody deletes or replaces the Lease while it is held, and every other elector on it is client-go's",
        )),
        monotonic_token: Guarantee::If(String::from(
            "the cluster's etcd is not restored from a backup without --bump-revision",
        )),
        pushed: Guarantee::Yes,
        queue: false,
        transfer: true,
        pads_leases: false,
        // After a lease expires, the successor needs one read and one write.
        expiry_delay: Duration::from_millis(100),
    }
}
