//! An etcd client that fails over between members.
//!
//! Every call that Tenure makes is safe to retry, so a call that fails or hangs is retried on the
//! next member until its deadline. After a timeout the member's connection is replaced, because a
//! connection whose peer vanished silently would hang for minutes. The earlier attempt keeps
//! running, since the member may only be slow: the first response wins, and its connection is kept.

use core::{
    error::Error as _,
    fmt,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    time::Duration,
};
use std::sync::Arc;

use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{Uri, uri::PathAndQuery};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use prost::Message;
use tenure_core::{
    Backoff, Span,
    backend::{ConnectError, StoreError, tls_error_hint},
};
use tenure_etcd_api::{Empty, LeaseRequest};
use tenure_tls::{TlsClient, connect_tcp};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_stream::{Stream, wrappers::ReceiverStream};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    metadata::MetadataValue,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::{
    login::{AuthToken, Login},
    path,
    url::EtcdConfig,
};

/// etcd closes connections that are pinged more often than every 5 s.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(6);
/// Initial backoff after every member has been tried once.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
/// The limit of etcd's own client. One watch response has all events of a revision, however many.
const MAX_RESPONSE_LEN: usize = (1 << 31) - 1;

/// A member, and the connection to it.
struct Member {
    name: String,
    /// `None` if the application supplied the channel, which reconnects by itself.
    endpoint: Option<Endpoint>,
    channel: Mutex<Channel>,
}

impl Member {
    fn channel(&self) -> Channel {
        self.channel.lock().clone()
    }
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(MAX_RESPONSE_LEN);
    grpc.ready().await.map_err(|error| Status::unavailable(error_chain(&error)))?;
    Ok(grpc)
}

async fn call_once<Req, Resp>(
    channel: Channel,
    path: &'static str,
    message: Req,
    token: Option<&AuthToken>,
    is_proxied: bool,
) -> Result<Resp, Status>
where
    Req: Message + 'static,
    Resp: Message + Default + 'static,
{
    let mut grpc = ready(channel).await?;
    let codec: ProstCodec<Req, Resp> = ProstCodec::default();
    let path_and_query = PathAndQuery::from_static(path);
    if path == path::KEEP_ALIVE {
        // KeepAlive is a streaming RPC. Use one stream per request, so that the call's deadline
        // detects a hung stream.
        let (request_tx, request_rx) = mpsc::channel(1);
        // Cannot fail: the channel is still empty.
        let _ = request_tx.try_send(message);
        // etcd's gRPC proxy cancels a call whose requests have ended.
        let open_until_response = is_proxied.then_some(request_tx);
        let requests = request(ReceiverStream::new(request_rx), token);
        let responses = grpc.streaming(requests, path_and_query, codec).await?;
        let response = responses.into_inner().message().await?;
        drop(open_until_response);
        return response.ok_or_else(|| Status::unavailable("the stream ended without a response"));
    }
    Ok(grpc.unary(request(message, token), path_and_query, codec).await?.into_inner())
}

/// Connections to the members of one etcd cluster.
pub(crate) struct Client {
    members: Vec<Member>,
    tls: Option<Arc<TlsClient>>,
    /// A call has succeeded since the last certificate error.
    was_trusted: AtomicBool,
    /// See [`Self::detect_proxy`].
    is_proxied: AtomicBool,
    current: AtomicUsize,
    login: Option<Login>,
    /// How long a call waits for one member before it also tries the next.
    pub(crate) attempt_timeout: Duration,
    /// Timeout for a call, including retries.
    call_timeout: Duration,
    /// How long the last successful attempt took.
    latency: Mutex<Duration>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = self.members.iter().map(|member| &member.name).collect();
        f.debug_struct("Client").field("members", &members).finish_non_exhaustive()
    }
}

/// How to proceed after a failed attempt.
enum RetryAction {
    /// Retry on another member, or on the same one later.
    Failover(String),
    /// Log in again.
    Reauthenticate,
    /// etcd rejected the request; do not retry.
    Fail(Status),
}

impl Client {
    /// Creates a client without connecting. `call_timeout` bounds each call, including retries.
    ///
    /// # Errors
    /// If the TLS files cannot be used.
    pub(crate) fn new(
        config: &EtcdConfig,
        app_channel: Option<&Channel>,
        call_timeout: Duration,
    ) -> Result<Self, ConnectError> {
        // Leave time to try every member once and the first one twice.
        let attempt_timeout =
            call_timeout / u32::try_from(config.members.len() + 1).unwrap_or(u32::MAX);
        let tls = config.tls.clone().map(|files| TlsClient::new(files).map(Arc::new)).transpose();
        let tls = tls.map_err(|why| ConnectError::Unusable { store: config.label(), why })?;
        let build_member = |name: &String| {
            if let Some(channel) = app_channel {
                let channel = Mutex::new(channel.clone());
                return Ok(Member { name: name.clone(), endpoint: None, channel });
            }
            let invalid_url = |error: tonic::transport::Error| ConnectError::Url {
                what: name.clone(),
                why: error_chain(&error),
            };
            // With https:// here, tonic would do the handshake itself, with fixed certificates.
            let mut endpoint = Endpoint::from_shared(format!("http://{name}"))
                .map_err(invalid_url)?
                .connect_timeout(call_timeout)
                .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
                .keep_alive_timeout(call_timeout);
            if tls.is_some() {
                let origin =
                    Endpoint::from_shared(format!("https://{name}")).map_err(invalid_url)?;
                endpoint = endpoint.origin(origin.uri().clone());
            }
            let channel = Mutex::new(open_channel(&endpoint, tls.clone()));
            Ok(Member { name: name.clone(), endpoint: Some(endpoint), channel })
        };
        Ok(Self {
            members: config.members.iter().map(build_member).collect::<Result<_, _>>()?,
            tls,
            was_trusted: AtomicBool::new(false),
            is_proxied: AtomicBool::new(false),
            current: AtomicUsize::new(0),
            login: config.credentials.clone().map(Login::new),
            attempt_timeout,
            call_timeout,
            latency: Mutex::default(),
        })
    }

    fn current(&self) -> (usize, &Member) {
        let index = self.current.load(Ordering::Relaxed) % self.members.len();
        (index, &self.members[index])
    }

    /// Marks the member with this index as unresponsive, so that the next call goes to another one.
    pub(crate) fn fail_over(&self, index: usize) {
        let member = &self.members[index];
        if let Some(endpoint) = &member.endpoint {
            *member.channel.lock() = open_channel(endpoint, self.tls.clone());
        }
        let next = (index + 1) % self.members.len();
        // If this fails, a concurrent call has already failed over.
        let _ = self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Makes a unary call, retrying until it gets a response or times out.
    ///
    /// Each round of the loop starts an attempt at the current member, and waits for any attempt to end, or
    /// for `attempt_timeout`. If the latest attempt fails or times out, the next goes to the next member,
    /// with a backoff once all were tried. The first rejected auth token instead causes a new login at the
    /// same member. Attempts that timed out keep running, and may still win.
    pub(crate) async fn call<Req, Resp>(
        &self,
        path: &'static str,
        message: Req,
    ) -> Result<Resp, CallError>
    where
        Req: Message + Clone + 'static,
        Resp: Message + Default + 'static,
    {
        let call_deadline = Instant::now() + self.call_timeout;
        let mut backoff = Backoff::new(INITIAL_BACKOFF, self.attempt_timeout / 2);
        let mut in_flight = FuturesUnordered::new();
        // Also numbers the attempts: one whose number is lower than this has already timed out.
        let mut failures = 0;
        // Whether this call has already used its one retry after a rejected auth token.
        let mut logged_in = false;
        // The member of the latest attempt, or `None` between attempts.
        let mut awaited_member = None;
        // During an attempt, its timeout. Between attempts, the end of the backoff.
        let mut wake_at = Instant::now();
        let mut reason = String::new();
        loop {
            if awaited_member.is_none() && wake_at <= Instant::now() {
                let (index, _) = self.current();
                let attempt = self.attempt(index, path, message.clone());
                in_flight.push(async move { (failures, attempt.await) });
                awaited_member = Some(index);
                wake_at = Instant::now() + self.attempt_timeout;
            }
            let action = tokio::select! {
                biased;
                Some((number, result)) = in_flight.next() => match result {
                    Ok(response) => return Ok(response),
                    Err(RetryAction::Fail(status)) => return Err(CallError::Rejected(status)),
                    Err(action) if number == failures => Some(action),
                    // That attempt has already counted as a failure.
                    Err(_) => continue,
                },
                () = sleep_until(wake_at.min(call_deadline)) => None,
            };
            if let Some(index) = awaited_member.take() {
                let member = &self.members[index];
                wake_at = Instant::now();
                reason = match &action {
                    Some(RetryAction::Failover(cause)) => format!("{}: {cause}", member.name),
                    Some(_) if self.login.is_some() && !logged_in => {
                        logged_in = true;
                        continue;
                    }
                    Some(_) => format!("{} does not accept the login", member.name),
                    None => {
                        format!("{}: {}", member.name, self.describe_timeout(self.attempt_timeout))
                    }
                };
                self.fail_over(index);
                // A timeout may be caused by the auth token, so log in again. The token contains a log
                // index, and an etcd that was restored from a backup waits for that index instead of
                // rejecting the token.
                if action.is_none()
                    && let Some(login) = &self.login
                    && login.has_token()
                {
                    login.refresh(index, member.channel());
                }
                failures += 1;
                // Every member has been tried, and retrying does not fix a certificate error.
                if failures >= self.members.len() && tls_error_hint(&reason).is_some() {
                    if self.was_trusted.swap(false, Ordering::Relaxed) {
                        tracing::warn!(why = %reason, "cannot reconnect to etcd");
                    }
                    return Err(CallError::Untrusted(reason));
                }
                if failures % self.members.len() == 0 {
                    wake_at += backoff.next_delay();
                }
            }
            if Instant::now() + INITIAL_BACKOFF >= call_deadline {
                return Err(CallError::NoResponse(reason));
            }
        }
    }

    /// Sends a request to the member with this index, without a timeout.
    async fn attempt<Req, Resp>(
        &self,
        index: usize,
        path: &'static str,
        message: Req,
    ) -> Result<Resp, RetryAction>
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        let started_at = Instant::now();
        let member = &self.members[index];
        let channel = member.channel();
        let token = self.token(index).await.map_err(classify)?;
        let result =
            call_once(channel.clone(), path, message, token.as_ref(), self.is_proxied()).await;
        let result = result.map_err(|status| self.classify_response(status, token.as_ref()));
        match &result {
            Ok(_) => {
                self.was_trusted.store(true, Ordering::Relaxed);
                *self.latency.lock() = started_at.elapsed();
                // This attempt timed out, so the client has failed over. But it still won, so return to
                // this member and its connection.
                if started_at.elapsed() >= self.attempt_timeout {
                    *member.channel.lock() = channel;
                    self.current.store(index, Ordering::Relaxed);
                }
            }
            Err(RetryAction::Reauthenticate) => self.discard_token(token.as_ref()),
            Err(_) => {}
        }
        result
    }

    /// Finds out whether the current member is etcd's gRPC proxy, which cancels a renewal that a real
    /// member answers. The lease need not exist. If a proxy is missed, renewals through it fail.
    pub(crate) async fn detect_proxy(&self, id: i64) {
        let (index, _) = self.current();
        let renewal = self.attempt::<_, Empty>(index, path::KEEP_ALIVE, LeaseRequest { id });
        if let Ok(Err(RetryAction::Failover(reason))) = timeout(self.attempt_timeout, renewal).await
            && reason == "context canceled"
        {
            self.is_proxied.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_proxied(&self) -> bool {
        self.is_proxied.load(Ordering::Relaxed)
    }

    /// How long a stream waits for a response. It grows while calls are slow.
    pub(crate) fn stream_timeout(&self) -> Duration {
        self.attempt_timeout.max(*self.latency.lock() * 2)
    }

    /// Opens a stream to the current member and returns it with the member's index. The stream ends
    /// if the member loses its leader.
    pub(crate) async fn stream<Req, Resp>(
        &self,
        path: &'static str,
        requests: impl Stream<Item = Req> + Send + 'static,
    ) -> (usize, Result<Streaming<Resp>, String>)
    where
        Req: Message + 'static,
        Resp: Message + Default + 'static,
    {
        let (index, member) = self.current();
        let mut token = None;
        let open_stream = async {
            token = self.token(index).await?;
            let mut grpc = ready(member.channel()).await?;
            let mut requests = request(requests, token.as_ref());
            let require_leader = MetadataValue::from_static("true");
            requests.metadata_mut().insert("hasleader", require_leader);
            let codec: ProstCodec<Req, Resp> = ProstCodec::default();
            grpc.streaming(requests, PathAndQuery::from_static(path), codec).await
        };
        let stream_timeout = self.stream_timeout();
        let result = match timeout(stream_timeout, open_stream).await {
            Ok(Ok(responses)) => Ok(responses.into_inner()),
            Ok(Err(status)) => {
                let action = self.classify_response(status.clone(), token.as_ref());
                if matches!(action, RetryAction::Reauthenticate) {
                    self.discard_token(token.as_ref());
                }
                Err(describe_status(&status))
            }
            Err(_) => Err(self.describe_timeout(stream_timeout)),
        };
        (index, result)
    }

    /// The token for a request to the member with this index, or `None` without credentials, and
    /// while etcd's authentication is off.
    async fn token(&self, index: usize) -> Result<Option<AuthToken>, Status> {
        let Some(login) = &self.login else { return Ok(None) };
        login.token(index, self.members[index].channel()).await
    }

    /// Like [`classify`]. If a request is denied that went without a token although there are
    /// credentials, authentication has been enabled since the login.
    fn classify_response(&self, status: Status, token: Option<&AuthToken>) -> RetryAction {
        // With a client certificate, etcd takes the request for that of the certificate's user.
        let is_denied = status.message().contains("user name is empty")
            || status.code() == Code::PermissionDenied;
        if is_denied && token.is_none() && self.login.is_some() {
            return RetryAction::Reauthenticate;
        }
        classify(status)
    }

    fn discard_token(&self, rejected: Option<&AuthToken>) {
        if let Some(login) = &self.login {
            login.discard(rejected);
        }
    }

    fn describe_timeout(&self, waited: Duration) -> String {
        let is_logging_in = self.login.as_ref().is_some_and(|login| !login.is_complete());
        let stage = if is_logging_in { " to the login" } else { "" };
        format!("no response{stage} within {}", Span(waited))
    }
}

fn request<T>(message: T, token: Option<&AuthToken>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.clone());
    }
    request
}

#[derive(Debug)]
pub(crate) enum CallError {
    /// No member responded, so the outcome is unknown.
    NoResponse(String),
    /// Certificate verification failed, so the request was not sent.
    Untrusted(String),
    /// etcd rejected the request.
    Rejected(Status),
}

impl CallError {
    /// Converts to a `StoreError`, with a suggested fix.
    pub(crate) fn to_store_error(&self) -> StoreError {
        match self {
            Self::NoResponse(reason) | Self::Untrusted(reason) => {
                StoreError::Unavailable { why: reason.clone() }
            }
            Self::Rejected(status) => StoreError::Refused { why: with_hint(status) },
        }
    }

    /// Whether etcd does not know the lease.
    pub(crate) fn is_unknown_lease(&self) -> bool {
        let Self::Rejected(status) = self else { return false };
        status.code() == Code::NotFound && status.message().contains("lease not found")
    }

    pub(crate) fn is_duplicate_lease(&self) -> bool {
        let Self::Rejected(status) = self else { return false };
        status.code() == Code::FailedPrecondition && status.message().contains("lease already")
    }
}

fn classify(status: Status) -> RetryAction {
    let message = status.message();
    let is_auth_error = status.code() == Code::Unauthenticated
        || message.contains("invalid auth token")
        || message.contains("revision of auth store is old");
    match status.code() {
        _ if is_auth_error => RetryAction::Reauthenticate,
        // Learners do not serve requests for elections.
        _ if message.contains("for learner") => RetryAction::Failover(describe_status(&status)),
        Code::ResourceExhausted if message.contains("too many requests") => {
            RetryAction::Failover(describe_status(&status))
        }
        Code::Unavailable
        | Code::DeadlineExceeded
        | Code::Cancelled
        | Code::Unknown
        | Code::Internal
        | Code::Aborted
        | Code::DataLoss => RetryAction::Failover(describe_status(&status)),
        _ => RetryAction::Fail(status),
    }
}

/// Whether etcd refuses writes until an operator has made room.
pub(crate) fn is_out_of_space(status: &Status) -> bool {
    status.message().contains("space exceeded")
}

/// Returns etcd's error message followed by a suggested fix.
pub(crate) fn with_hint(status: &Status) -> String {
    let message = status.message();
    let hint = if message.contains("user name is empty") {
        "it requires authentication: write etcd://user:password@host:port"
    } else if message.contains("authentication failed") {
        "check the user and the password in the URL, where % is written as %25"
    } else if status.code() == Code::PermissionDenied {
        "give the user's role readwrite permission on the prefix (etcdctl role \
         grant-permission ROLE readwrite --prefix=true tenure/, or whatever prefix= in the URL says); \
         commands that only read need read"
    } else if is_out_of_space(status) {
        "its disk quota is exceeded: compact, defragment and disarm the alarm (etcdctl alarm disarm)"
    } else if status.code() == Code::Unimplemented {
        "it needs etcd 3.4 or later with the v3 interface"
    } else {
        "see etcd's own log for more"
    };
    format!("{message}; {hint}")
}

fn describe_status(status: &Status) -> String {
    match status.source() {
        // `Status` would print its cause in `Debug` format.
        Some(cause) => error_chain(cause),
        None => status.message().to_owned(),
    }
}

/// Formats an error with its chain of causes.
fn error_chain(error: &dyn core::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let cause_text = error.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        cause = error.source();
    }
    text
}

/// Creates a channel that connects on demand.
fn open_channel(endpoint: &Endpoint, tls: Option<Arc<TlsClient>>) -> Channel {
    let Some(tls) = tls else {
        return endpoint.connect_with_connector_lazy(tower::service_fn(|uri: Uri| async move {
            connect_tcp(host_and_port(&uri)).await.map(TokioIo::new)
        }));
    };
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
        let tls = Arc::clone(&tls);
        async move {
            let (host, port) = host_and_port(&uri);
            tls.connect(host, port, Some("h2")).await.map(TokioIo::new)
        }
    }))
}

fn host_and_port(uri: &Uri) -> (&str, u16) {
    (uri.host().unwrap_or_default().trim_matches(['[', ']']), uri.port_u16().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transport_error_is_described_by_its_cause() {
        let cause = std::io::Error::other("the cable is cut");
        assert_eq!(describe_status(&Status::from_error(Box::new(cause))), "the cable is cut");
        assert_eq!(
            describe_status(&Status::unavailable("etcdserver: no leader")),
            "etcdserver: no leader"
        );
    }
}
