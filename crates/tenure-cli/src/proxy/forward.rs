//! Proxies one request: admits it at its gate, sends it to the upstream, and returns the response.

use std::{
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use hyper::{
    HeaderMap, Request, Response, StatusCode, Version,
    body::{Body, Incoming},
    client::conn::http1,
    header::{CONNECTION, EXPECT, HOST, HeaderValue, VIA},
    http::request::Parts,
};
use hyper_util::rt::TokioIo;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Proxy,
    admission::Stage,
    bodies::{ConnectionGuard, RequestBody, ResponseBody, UploadError, UploadProgress},
    gate::Permit,
    rejection::{self, Rejection},
    rules::Claim,
    upstream::Stream,
};

/// Handles one request. Errors become problem responses.
pub(crate) async fn handle_request(
    proxy: &Arc<Proxy>,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    let claim = proxy.rules.claim(request.method(), request.uri(), request.headers());
    let gate = match &claim {
        Ok(Claim::Token(index, _) | Claim::Open(index)) => Some(*index),
        Err(_) => proxy.rules.route_for(request.uri().path()).ok(),
    };
    let gate = gate.map(|index| &proxy.gates[index]);
    let result = match claim {
        Ok(claim) => admit_and_forward(proxy, claim, request).await,
        Err(rejection) => Err(rejection),
    };
    let election = gate.map(|gate| gate.election());
    match result {
        Ok(response) => {
            proxy.log.lock().on_response();
            proxy.counts.on_response(election);
            response
        }
        Err(rejection) => {
            proxy.log.lock().on_rejection(election, &rejection);
            proxy.counts.on_rejection(election, &rejection);
            rejection.to_response(election).map(ResponseBody::Local)
        }
    }
}

async fn admit_and_forward(
    proxy: &Arc<Proxy>,
    claim: Claim,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Rejection> {
    let limit = proxy.limits.max_body_len;
    if request.body().size_hint().lower() > limit {
        return Err(Rejection::BodyTooLarge { limit });
    }
    // The semaphore is never closed.
    let Ok(concurrency_permit) = Arc::clone(&proxy.request_permits).acquire_owned().await else {
        return Err(Rejection::Incomplete { reason: String::from("the proxy is shutting down") });
    };
    let permit = match claim {
        Claim::Token(index, token) => Some(Arc::new(proxy.gates[index].enter(token).await?)),
        Claim::Open(_) => None,
    };
    // Use a separate task, so that the request survives a client disconnect. A request that the
    // upstream has received completely must finish before a newer leader's requests are admitted.
    let task = tokio::spawn(forward(Arc::clone(proxy), request, permit, concurrency_permit));
    task.await.unwrap_or_else(|error| Err(Rejection::Incomplete { reason: error.to_string() }))
}

/// Sends the request on a connection of its own, and returns once the response's headers have arrived. Until
/// the upstream has the whole request, a newer token aborts it. `permit` is `None` for a method that needs no
/// token.
async fn forward(
    proxy: Arc<Proxy>,
    request: Request<Incoming>,
    permit: Option<Arc<Permit>>,
    concurrency_permit: OwnedSemaphorePermit,
) -> Result<Response<ResponseBody>, Rejection> {
    let upstream = &proxy.upstream;
    let upstream_error = |reason: &dyn std::fmt::Display| Rejection::BadUpstream {
        upstream: upstream.to_string(),
        reason: reason.to_string(),
    };
    let stream = tokio::select! {
        rejection = wait_until_superseded(permit.as_deref()) => return Err(rejection),
        stream = upstream.connect() => stream.map_err(|reason| Rejection::Unreachable {
            upstream: upstream.to_string(),
            reason: reason.to_string(),
        })?,
    };
    let handshake = http1::Builder::new().handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| upstream_error(&error))?;
    let connection = tokio::spawn(drive_connection(connection, permit.clone(), concurrency_permit))
        .abort_handle();
    let connection = ConnectionGuard(connection);

    let idle_timeout = proxy.limits.idle_timeout;
    let progress = Arc::<UploadProgress>::default();
    let (parts, body) = request.into_parts();
    let body = RequestBody::new(
        body,
        proxy.limits.max_body_len,
        idle_timeout,
        permit.clone(),
        Arc::clone(&progress),
    );
    let response_future = sender.send_request(upstream_request(parts, upstream.host(), body));
    let result = tokio::select! {
        biased;
        rejection = wait_until_superseded(permit.as_deref()) => return Err(rejection),
        result = response_future => result,
        () = wait_until_idle(&progress, idle_timeout) => {
            return Err(Rejection::UpstreamTimeout { upstream: upstream.to_string(), timeout: idle_timeout });
        }
    };
    let mut response = result.map_err(|error| match progress.error.get() {
        Some(UploadError::TooLong) => Rejection::BodyTooLarge { limit: proxy.limits.max_body_len },
        Some(UploadError::Broken(reason)) => Rejection::Incomplete { reason: reason.clone() },
        None => upstream_error(&error),
    })?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Err(upstream_error(&"it switched protocols unexpectedly"));
    }
    if let Some(permit) = &permit {
        permit.advance(Stage::Responded);
    }
    let headers = response.headers_mut();
    rewrite_proxy_headers(headers);
    headers.remove(rejection::FENCE_HEADER);
    Ok(response.map(|body| ResponseBody::upstream(body, idle_timeout, connection)))
}

/// Drives the upstream connection, and holds the permit until the connection closes.
async fn drive_connection(
    connection: http1::Connection<TokioIo<Pin<Box<dyn Stream>>>, RequestBody>,
    permit: Option<Arc<Permit>>,
    _concurrency_permit: OwnedSemaphorePermit,
) {
    let drained = async {
        match &permit {
            Some(permit) => permit.wait_for_drain_timeout().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        // Errors surface through the response body.
        _ = connection => {}
        () = drained => {}
        // Only this branch aborts a request that the upstream answered before it was complete.
        _ = wait_until_superseded(permit.as_deref()) => {}
    }
}

async fn wait_until_superseded(permit: Option<&Permit>) -> Rejection {
    match permit {
        Some(permit) => permit.wait_for_abort().await,
        None => std::future::pending().await,
    }
}

/// Completes once a whole timeout period passes in which the upstream accepts no more of the
/// request body.
async fn wait_until_idle(progress: &UploadProgress, idle_timeout: Duration) {
    loop {
        let frames_before = progress.frames.load(Ordering::Relaxed);
        tokio::time::sleep(idle_timeout).await;
        if progress.frames.load(Ordering::Relaxed) == frames_before {
            return;
        }
    }
}

/// Builds the upstream request. Only connection-specific parts change.
fn upstream_request(mut parts: Parts, host: &str, body: RequestBody) -> Request<RequestBody> {
    if let Some(authority) = parts.uri.authority()
        && let Ok(value) = HeaderValue::from_str(authority.as_str())
    {
        parts.headers.insert(HOST, value);
    }
    let path = parts.uri.path_and_query().cloned();
    parts.uri = path.map_or_else(|| parts.uri.clone(), Into::into);
    parts.version = Version::HTTP_11;
    rewrite_proxy_headers(&mut parts.headers);
    // The proxy has already handled `Expect`, and the body is on its way.
    parts.headers.remove(EXPECT);
    parts.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    if !parts.headers.contains_key(HOST)
        && let Ok(value) = HeaderValue::from_str(host)
    {
        parts.headers.insert(HOST, value);
    }
    Request::from_parts(parts, body)
}

fn rewrite_proxy_headers(headers: &mut HeaderMap) {
    rejection::strip_hop_by_hop_headers(headers);
    headers.append(VIA, HeaderValue::from_static("1.1 tenure-fence"));
}
