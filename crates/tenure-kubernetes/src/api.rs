//! The HTTP client for the API server, and the error handling common to all resources.
//!
//! Each request has its own connection, so one that hangs blocks no other. Requests may be retried
//! here, because every update is conditional.

use core::time::Duration;
use std::{collections::HashMap, sync::Arc};

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HOST, HeaderMap, RETRY_AFTER, USER_AGENT},
};
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use parking_lot::Mutex;
use serde_json::Value as Json;
use tenure_core::{Span, backend::StoreError};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::{
    config::ClusterConfig,
    dial::{Connection, Dialer, unavailable},
    login::Login,
    url::KubernetesUrl,
};

/// For this long after its start, an API server may deny valid requests: it listens before it has
/// loaded the roles.
pub(crate) const STARTUP_GRACE: Duration = Duration::from_secs(3);
/// Maximum size of a response or a watch event, in bytes.
pub(crate) const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// Upper bound on `Retry-After`. A proxy that asks for an hour must not stop the elections for that
/// long.
const MAX_RETRY_AFTER_SECS: u64 = 60;
const MAX_IDLE_CONNECTIONS: usize = 32;
/// If a response takes longer, the idle connections may have died silently too.
const SLOW_RESPONSE_THRESHOLD: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct ApiResponse {
    pub(crate) status: StatusCode,
    pub(crate) body: Json,
    /// The server's wall-clock time.
    pub(crate) date: Option<Timestamp>,
    retry_after: Duration,
}

impl ApiResponse {
    fn message(&self) -> String {
        match self.body["message"].as_str() {
            Some(message) => format!("{message:.500}").replace(char::is_control, " "),
            None => format!("it responded with {}", self.status),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Api {
    cluster: Arc<ClusterConfig>,
    pub(crate) dialer: Dialer,
    login: Login,
    idle_connections: Mutex<Vec<Connection>>,
    /// When a request last failed to reach the server.
    last_failure_at: Mutex<Option<Instant>>,
    /// When the server last sent a usable response or an event.
    last_contact_at: Mutex<Option<Instant>>,
    /// The earliest retry time from `Retry-After`, per method and path: the server may accept a
    /// renewal while it throttles a list or an event.
    throttled_until: Mutex<HashMap<(Method, String), Instant>>,
    read_timeout: Duration,
    write_timeout: Duration,
}

pub(crate) fn parse_date(headers: &HeaderMap) -> Option<Timestamp> {
    DateTimeParser::new().parse_timestamp(headers.get(DATE)?.as_bytes()).ok()
}

impl Api {
    pub(crate) async fn new(
        cluster: ClusterConfig,
        url: KubernetesUrl,
        read_timeout: Duration,
        write_timeout: Duration,
    ) -> Result<Self, StoreError> {
        let dialer = Dialer::new(&cluster).map_err(|why| StoreError::Refused { why })?;
        let cluster = Arc::new(cluster);
        let login = Login::new(Arc::clone(&cluster), url).await?;
        Ok(Self {
            cluster,
            dialer,
            login,
            idle_connections: Mutex::default(),
            last_failure_at: Mutex::default(),
            last_contact_at: Mutex::default(),
            throttled_until: Mutex::default(),
            read_timeout,
            write_timeout,
        })
    }

    pub(crate) fn record_contact(&self) {
        *self.last_contact_at.lock() = Some(Instant::now());
    }

    pub(crate) fn had_contact_within(&self, period: Duration) -> bool {
        self.last_contact_at.lock().is_some_and(|at| at.elapsed() < period)
    }

    pub(crate) fn server(&self) -> String {
        self.cluster.server.to_string().trim_end_matches('/').to_owned()
    }

    pub(crate) async fn get(&self, path: &str) -> Result<ApiResponse, StoreError> {
        self.call(Method::GET, path, None).await
    }

    /// Sends a request. Transient failures, such as timeouts and 5xx, are errors; other responses
    /// are returned.
    ///
    /// It retries within the timeout: once with fresh credentials after a 401, and after each 429 when
    /// `Retry-After` has passed.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<ApiResponse, StoreError> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let request_timeout =
            if method == Method::GET { self.read_timeout } else { self.write_timeout };
        let deadline = Instant::now() + request_timeout;
        let key = (method.clone(), path.to_owned());
        let mut has_refreshed = false;
        loop {
            let retry_at = self.throttled_until.lock().get(&key).copied();
            if let Some(until) = retry_at {
                if until >= deadline {
                    let hint = "a FlowSchema can put these requests into the level leader-election";
                    return Err(unavailable(&format!("too many requests (429); {hint}")));
                }
                sleep_until(until).await;
            }
            let response = timeout_at(deadline, self.exchange(&method, path, &body)).await;
            let timed_out =
                |_| Err(unavailable(&format!("no response within {}", Span(request_timeout))));
            let response =
                response.unwrap_or_else(timed_out).inspect_err(|_| self.record_failure())?;
            // A server that was unreachable a moment ago may have restarted: see `STARTUP_GRACE`.
            let is_starting =
                self.last_failure_at.lock().is_some_and(|at| at.elapsed() < STARTUP_GRACE * 2);
            match response.status {
                StatusCode::UNAUTHORIZED if !has_refreshed => {
                    has_refreshed = true;
                    // Open connections still use the old client certificate.
                    self.idle_connections.lock().clear();
                    timeout_at(deadline, self.login.refresh()).await.map_err(|_| {
                        unavailable(
                            &"the credentials have expired, and new ones are not available yet",
                        )
                    })??;
                }
                StatusCode::TOO_MANY_REQUESTS => {
                    let now = Instant::now();
                    let mut throttled = self.throttled_until.lock();
                    throttled.retain(|_, until| *until > now);
                    throttled.insert(key.clone(), now + response.retry_after);
                }
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if is_starting => {
                    return Err(unavailable(&format!(
                        "it may be starting: {}",
                        response.message()
                    )));
                }
                status if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => {
                    return Err(unavailable(&response.message()));
                }
                _ => {
                    self.record_contact();
                    return Ok(response);
                }
            }
        }
    }

    fn record_failure(&self) {
        *self.last_failure_at.lock() = Some(Instant::now());
        self.idle_connections.lock().clear();
    }

    /// Sends the request on an idle connection, and on a new one if there is none or that fails. If the
    /// response is slow, this keeps waiting for it, but drops the other idle connections so that the next
    /// request dials.
    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<ApiResponse, StoreError> {
        let idle_connections = self.idle_connections.lock().pop();
        if let Some(connection) = idle_connections {
            let mut response = core::pin::pin!(self.round_trip(connection, method, path, body));
            let response =
                match timeout(SLOW_RESPONSE_THRESHOLD.min(self.read_timeout / 4), &mut response)
                    .await
                {
                    Ok(response) => response,
                    Err(_) => {
                        self.idle_connections.lock().clear();
                        response.await
                    }
                };
            if response.is_ok() {
                return response;
            }
            // The server closed the connection, because it was idle or for a restart.
            self.record_failure();
        }
        self.round_trip(self.dialer.dial(self.login.reload().await.tls).await?, method, path, body)
            .await
    }

    async fn round_trip(
        &self,
        mut connection: Connection,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<ApiResponse, StoreError> {
        let (head, body) = self.send(&mut connection, method, path, body).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES)
            .collect()
            .await
            .map_err(|error| unavailable(&error))?;
        let mut idle_connections = self.idle_connections.lock();
        if idle_connections.len() < MAX_IDLE_CONNECTIONS {
            idle_connections.push(connection);
        }
        let seconds =
            head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        Ok(ApiResponse {
            status: head.status,
            body: serde_json::from_slice(&body.to_bytes()).unwrap_or_default(),
            date: parse_date(&head.headers),
            retry_after: Duration::from_secs(seconds.unwrap_or(1).clamp(1, MAX_RETRY_AFTER_SECS)),
        })
    }

    /// Opens a streaming response on a dedicated connection.
    pub(crate) async fn stream(&self, path: &str) -> Result<Response<Incoming>, StoreError> {
        let opened = timeout(self.read_timeout, async {
            let mut connection = self.dialer.dial(self.login.reload().await.tls).await?;
            self.send(&mut connection, &Method::GET, path, &Bytes::new()).await
        });
        opened.await.map_err(|error| unavailable(&error))?
    }

    async fn send(
        &self,
        connection: &mut Connection,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Response<Incoming>, StoreError> {
        let server = &self.cluster.server;
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", server.path().trim_end_matches('/')))
            .header(HOST, server.authority().map_or("", |authority| authority.as_str()))
            .header(USER_AGENT, concat!("tenure/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, content_type);
        if let Some(bearer) = self.login.current().bearer {
            request = request.header(AUTHORIZATION, bearer);
        }
        let request = request.body(Full::new(body.clone())).map_err(|error| unavailable(&error))?;
        connection.ready().await.map_err(|error| unavailable(&error))?;
        connection.send_request(request).await.map_err(|error| {
            match core::error::Error::source(&error) {
                Some(cause) => unavailable(&format!("{error}: {cause}")),
                None => unavailable(&error),
            }
        })
    }

    /// Explains an authentication failure.
    pub(crate) fn auth_error(&self, response: &ApiResponse) -> String {
        let hint = self.login.refresh_error();
        let hint = hint.as_deref().unwrap_or("check whether its token or certificate has expired");
        format!("it does not accept {} ({}); {hint}", self.cluster.origin, response.message())
    }

    /// Converts an unexpected response to an error. `permissions` is what a Role must allow.
    pub(crate) fn to_store_error(&self, response: &ApiResponse, permissions: &str) -> StoreError {
        let is_terminating =
            response.body["details"]["causes"][0]["reason"] == "NamespaceTerminating";
        let reason = match response.status {
            StatusCode::UNAUTHORIZED => self.auth_error(response),
            // A quota's refusal has the same status and reason as a Role's.
            StatusCode::FORBIDDEN if response.message().contains("exceeded quota") => {
                format!(
                    "{}; raise that ResourceQuota, or delete unused objects",
                    response.message()
                )
            }
            StatusCode::FORBIDDEN if !is_terminating => {
                format!("{}; a Role must allow {permissions}", response.message())
            }
            _ => response.message(),
        };
        StoreError::Refused { why: reason }
    }
}
