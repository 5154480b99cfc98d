//! The version, metrics and health endpoints, with etcd's paths and response formats.

use hyper::{
    HeaderMap, Response, StatusCode, Uri,
    header::{AUTHORIZATION, HOST, HeaderValue, WWW_AUTHENTICATE},
    http::request::Parts,
};
use tokio::time::{Instant, timeout_at};

use super::{
    cluster::VERSION,
    connection::Connection,
    port::Port,
    stream::{JSON, ResponseBody, respond},
};
use crate::{
    local_node::{PROBE_TIMEOUT, is_ip_or_localhost},
    metrics::negotiate_format,
};

/// Content type of non-JSON responses.
pub(super) const TEXT_PLAIN: &str = "text/plain; charset=utf-8";

/// etcd's message for a failed check. Within a probe's timeout, a slow quorum cannot be told from a
/// lost quorum.
const CHECK_FAILED: &str = "etcdserver: request timed out";

/// A monitoring endpoint.
#[derive(Debug, Clone, Copy)]
pub(super) enum MonitoringPage {
    Version,
    Metrics,
    Health,
    /// `/livez`, `/readyz`, and their individual checks.
    Probe(&'static [ProbeCheck]),
}

/// One check of a probe. etcd's other checks cover things that do not exist here: alarms, and nodes
/// that refuse reads.
#[derive(Debug, Clone, Copy)]
pub(super) enum ProbeCheck {
    /// The process is alive. If not, a restart helps.
    Alive,
    /// A quorum responds.
    HasQuorum,
}

impl MonitoringPage {
    pub(super) fn find(path: &str) -> Option<Self> {
        Some(match path {
            "/version" => Self::Version,
            "/metrics" => Self::Metrics,
            "/health" => Self::Health,
            "/livez" | "/livez/serializable_read" | "/readyz/serializable_read" => {
                Self::Probe(&[ProbeCheck::Alive])
            }
            "/readyz" => Self::Probe(&[ProbeCheck::Alive, ProbeCheck::HasQuorum]),
            "/readyz/linearizable_read" => Self::Probe(&[ProbeCheck::HasQuorum]),
            _ => return None,
        })
    }

    pub(super) async fn serve(
        self,
        port: &Port,
        connection: &Connection,
        request: &Parts,
    ) -> Response<ResponseBody> {
        match self {
            Self::Version => {
                let cluster = VERSION.rsplit_once('.').map_or(VERSION, |(cluster, _)| cluster);
                let text = format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"{cluster}.0"}}"#);
                respond(StatusCode::OK, JSON, ResponseBody::text(text))
            }
            // Guard against DNS rebinding: a web page could read this if its own name resolved to
            // this host.
            Self::Metrics
                if connection.caller.is_unauthenticated()
                    && !host(request).is_none_or(is_ip_or_localhost) =>
            {
                let text = "tenure: address this machine by its IP address, or as localhost\n";
                respond(StatusCode::MISDIRECTED_REQUEST, TEXT_PLAIN, ResponseBody::text(text))
            }
            Self::Metrics => serve_metrics(port, connection, &request.headers).await,
            Self::Health => serve_health(port, &request.uri).await,
            Self::Probe(checks) => serve_probe(port, &request.uri, checks).await,
        }
    }
}

impl ProbeCheck {
    /// etcd's name for the check.
    fn name(self) -> &'static str {
        match self {
            Self::Alive => "serializable_read",
            Self::HasQuorum => "linearizable_read",
        }
    }

    async fn passes(self, port: &Port, deadline: Instant) -> bool {
        let check = async {
            match self {
                Self::Alive => port.is_alive().await,
                Self::HasQuorum => port.is_healthy().await,
            }
        };
        timeout_at(deadline, check).await.unwrap_or(false)
    }
}

/// Metrics reveal the cluster's activity, so they need the same credentials as everything else.
async fn serve_metrics(
    port: &Port,
    connection: &Connection,
    headers: &HeaderMap,
) -> Response<ResponseBody> {
    let authorization =
        headers.get(AUTHORIZATION).and_then(|authorization| authorization.to_str().ok());
    if !connection.has_certificate()
        && !port.users.check_basic_auth(connection.caller, authorization).await
    {
        let text = "tenure: send a user and password from --etcd-users with basic authentication\n";
        let mut response = respond(StatusCode::UNAUTHORIZED, TEXT_PLAIN, ResponseBody::text(text));
        let challenge = HeaderValue::from_static("Basic realm=\"tenure\"");
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        return response;
    }
    match port.render_metrics().await {
        Ok(text) => {
            let (content_type, text) = negotiate_format(headers, text);
            respond(StatusCode::OK, content_type, ResponseBody::text(text))
        }
        // A failed scrape marks the node as down, like a stopped etcd.
        Err(status) => {
            let text = format!("{}\n", status.message);
            respond(StatusCode::SERVICE_UNAVAILABLE, TEXT_PLAIN, ResponseBody::text(text))
        }
    }
}

/// `/health`, etcd's older endpoint for both checks.
async fn serve_health(port: &Port, uri: &Uri) -> Response<ResponseBody> {
    let check = if query_params(uri).any(|param| param == ("serializable", "true")) {
        ProbeCheck::Alive
    } else {
        ProbeCheck::HasQuorum
    };
    let (status, text) = if check.passes(port, Instant::now() + PROBE_TIMEOUT).await {
        (StatusCode::OK, String::from(r#"{"health":"true","reason":""}"#))
    } else {
        let text = format!(r#"{{"health":"false","reason":"RANGE ERROR:{CHECK_FAILED}"}}"#);
        (StatusCode::SERVICE_UNAVAILABLE, text)
    };
    respond(status, JSON, ResponseBody::text(text))
}

async fn serve_probe(port: &Port, uri: &Uri, checks: &[ProbeCheck]) -> Response<ResponseBody> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let mut status = StatusCode::OK;
    let mut lines = Vec::new();
    for check in checks {
        let name = check.name();
        if query_params(uri).any(|param| param == ("exclude", name)) {
            continue;
        }
        if check.passes(port, deadline).await {
            lines.push(format!("[+]{name} ok\n"));
        } else {
            status = StatusCode::SERVICE_UNAVAILABLE;
            lines.push(format!("[-]{name} failed: {CHECK_FAILED}\n"));
        }
    }
    let body = match status {
        StatusCode::OK if query_params(uri).any(|(name, _)| name == "verbose") => {
            lines.concat() + "ok\n"
        }
        StatusCode::OK => String::from("ok\n"),
        _ => lines.concat() + "\n",
    };
    respond(status, TEXT_PLAIN, ResponseBody::text(body))
}

/// In HTTP/2 the host is part of the URI.
fn host(request: &Parts) -> Option<&str> {
    let header = request.headers.get(HOST).map(|host| host.to_str().unwrap_or_default());
    header.or_else(|| request.uri.host())
}

/// The query parameters, not decoded: those that matter here are never percent-encoded.
fn query_params(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    let pairs = uri.query().unwrap_or_default().split('&');
    pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}
