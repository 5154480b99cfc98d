//! Elections on the Leases of Kubernetes. `docs/stores/kubernetes.md` says what holds, and
//! `internals/stores.md` what a Lease keeps.
//!
//! The API server ends no lease: [`tenure_core::backend::judge`] decides every read and write, and
//! this crate carries them out. Its client is our own, because the usual one makes every program
//! that links it choose a version of Kubernetes.

mod api;
mod clock;
mod config;
mod dial;
mod leases;
mod login;
mod names;
mod object;
mod service;
mod store;
mod tls;
mod url;
mod watch;

use core::time::Duration;
use std::sync::Arc;

use hyper::StatusCode;
use tenure_core::backend::{Backend, Capabilities, Connect, ConnectError, Guarantee, StoreError};
use tokio::time::{Instant, sleep};

use api::{Api, RESTART};
use config::Surroundings;
use leases::Leases;
use service::Service;
use store::Kubernetes;
use url::Target;

/// Between two attempts to reach an API server.
const PAUSE: Duration = Duration::from_millis(200);

/// Connects to the API server of this pod, or of a kubeconfig.
///
/// # Errors
/// [`ConnectError`], with what to do about it: a URL or a kubeconfig that cannot be used, nobody
/// there, a login that is not accepted.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    let target = Target::parse(&connect.url)?;
    let unusable = |why| ConnectError::Unusable { store: String::from("Kubernetes"), why };
    let access = config::find(&target, &Surroundings::of_this_process()).map_err(unusable)?;
    let namespace = target.namespace.unwrap_or_else(|| access.namespace.clone());
    names::label("the namespace", &namespace).map_err(unusable)?;
    // A little less than what the caller waits, so that the reason is heard and not only that
    // there was no answer.
    let limit = connect.timeout.min(connect.ttl.get()) * 9 / 10;
    let api = Api::new(access, limit, connect.ttl.get() * 9 / 10).await.map_err(unusable)?;
    greet(&api, connect.timeout).await?;
    let leases = Arc::new(Leases::new(api, namespace, target.prefix, connect.ttl));
    let service = target.service.map(|route| Service::new(route, Arc::clone(&leases)));
    let service = service.transpose().map_err(unusable)?;
    Ok(Arc::new(Kubernetes::new(leases, service, capabilities())))
}

/// Asks what every user may ask who has logged in. Rights can be limited to single Leases, so
/// nothing tells about them before an election is named.
async fn greet(api: &Api, timeout: Duration) -> Result<(), ConnectError> {
    let (store, begun) = (format!("Kubernetes at {}", api.server()), Instant::now());
    loop {
        let (why, is_refusal) = match api.get("/apis/coordination.k8s.io/v1").await {
            Ok(answer) if answer.body["kind"] == "APIResourceList" => return Ok(()),
            Ok(answer)
                if matches!(answer.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) =>
            {
                (api.not_logged_in(&answer), true)
            }
            Ok(answer) => {
                let status = answer.status;
                let why = format!("it has no Leases ({status}): is that an API server's address?");
                return Err(ConnectError::Unusable { store, why });
            }
            Err(StoreError::Refused { why }) => return Err(ConnectError::Unusable { store, why }),
            Err(StoreError::Unavailable { why }) => (why, false),
            Err(other) => (other.to_string(), false),
        };
        match is_refusal {
            true if begun.elapsed() + PAUSE >= RESTART.min(timeout / 2) => {
                return Err(ConnectError::Unusable { store, why });
            }
            false if begun.elapsed() + PAUSE >= timeout / 2 => {
                return Err(ConnectError::Unavailable { store, why });
            }
            _ => sleep(PAUSE).await,
        }
    }
}

fn capabilities() -> Capabilities {
    Capabilities {
        store: String::from("kubernetes"),
        shortest_ttl: Duration::from_secs(2),
        ttl_step: Duration::from_secs(1),
        expired_by: String::from("the CLOCK_BOOTTIME of each waiting candidate"),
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
        // The successor reads, and then writes.
        expiry_delay: Duration::from_millis(100),
    }
}
