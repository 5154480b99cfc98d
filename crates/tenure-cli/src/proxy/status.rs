//! Probes and Prometheus metrics. They need their own port, because every path on the main port
//! belongs to the upstream.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use hyper::StatusCode;
use prometheus_client::{
    encoding::text::encode,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use tenure_command::http::{HttpListener, Page, TEXT};
use tenure_core::ElectionName;
use tenure_serve::metrics::to_legacy_format;
use tokio::net::TcpListener;

use super::{Proxy, rejection::Rejection};

type Label = (&'static str, String);

/// What has become of the requests so far.
#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    by_outcome: Family<[Label; 2], Counter>,
    stale: Family<[Label; 1], Counter>,
    /// Whether storing a high-water mark has failed, after which all requests are rejected.
    has_storage_failure: AtomicBool,
}

impl RequestCounters {
    pub(crate) fn on_response(&self, election: Option<&ElectionName>) {
        self.count(election, "passed");
    }

    pub(crate) fn on_rejection(&self, election: Option<&ElectionName>, rejection: &Rejection) {
        self.count(election, rejection.code());
        if matches!(rejection, Rejection::Stale { .. } | Rejection::Superseded { .. }) {
            self.stale.get_or_create(&[label(election)]).inc();
        } else if matches!(rejection, Rejection::MarkStorage { .. }) {
            self.has_storage_failure.store(true, Ordering::Relaxed);
        }
    }

    fn count(&self, election: Option<&ElectionName>, outcome: &str) {
        self.by_outcome.get_or_create(&[label(election), ("outcome", outcome.into())]).inc();
    }
}

fn label(election: Option<&ElectionName>) -> Label {
    ("election", election.map(ToString::to_string).unwrap_or_default())
}

/// Spawns the status server.
pub(crate) fn start(listener: TcpListener, proxy: Arc<Proxy>) {
    tokio::spawn(HttpListener::Tcp(listener).serve(move |path| page(path, &proxy)));
}

fn page(path: &str, proxy: &Proxy) -> Page {
    let (code, text) = match path {
        "/livez" => (StatusCode::OK, String::from("alive\n")),
        "/readyz" if proxy.counts.has_storage_failure.load(Ordering::Relaxed) => (
            StatusCode::SERVICE_UNAVAILABLE,
            String::from(
                "the proxy cannot store a mark, and rejects all requests until you restart it\n",
            ),
        ),
        "/readyz" => (StatusCode::OK, String::from("ready\n")),
        "/metrics" => (StatusCode::OK, metrics(proxy)),
        _ => (StatusCode::NOT_FOUND, String::from("/livez /readyz /metrics\n")),
    };
    Page { code, content_type: TEXT, text }
}

fn metrics(proxy: &Proxy) -> String {
    let RequestCounters { by_outcome, stale, .. } = &proxy.counts;
    let [tokens, in_flight]: [Family<[Label; 1], Gauge>; 2] = Default::default();
    for gate in &proxy.gates {
        let labels = [label(Some(gate.election()))];
        // Start at zero, so that the first rejection is an increase.
        stale.get_or_create(&labels).inc_by(0);
        tokens.get_or_create(&labels).set(gate.newest_token().get().try_into().unwrap_or(i64::MAX));
        in_flight.get_or_create(&labels).set(gate.in_flight().try_into().unwrap_or(i64::MAX));
    }
    let mut registry = Registry::with_prefix("tenure_fence");
    registry.register("requests", "Requests, by election and outcome", by_outcome.clone());
    registry.register("rejections", "Requests rejected for a stale token", stale.clone());
    registry.register("newest_token", "Highest fencing token seen", tokens);
    let help = "Admitted requests with a token that are still in progress";
    registry.register("under_way", help, in_flight);
    let mut text = String::new();
    // Writing to a string does not fail.
    let _ = encode(&mut text, &registry);
    to_legacy_format(&text)
}
