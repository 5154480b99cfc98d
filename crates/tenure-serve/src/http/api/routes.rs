//! Authorizes a request, and passes it to the handler of its route.

use std::sync::{Arc, OnceLock};

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, AUTHORIZATION, HeaderValue, WWW_AUTHENTICATE},
    http::request::Parts,
};

use super::{
    candidates, conditions, dashboard, elections, jobs, metrics, operator, probes, runs,
    state::ServerState,
};
use crate::{
    certificates::Certificates,
    http::{
        access::{Caller, ConnectionAccess, TokenFile, authorize},
        wire::{Body, ErrorCode, Problem, RequestTarget, json_response, read_body},
    },
};

type HttpResult = Result<Response<Body>, Problem>;

/// State shared by all connections of a listener.
#[derive(Debug)]
pub(crate) struct ListenerState {
    pub(crate) token: Option<Arc<TokenFile>>,
    pub(crate) certificates: Option<Arc<Certificates>>,
    /// The listener serves only the probes, and those without access control.
    pub(crate) only_probes: bool,
    /// Other users need the token even to read.
    pub(crate) is_private: bool,
    /// Set once the server has received its setup.
    pub(crate) state: Arc<OnceLock<Arc<ServerState>>>,
}

pub(crate) async fn handle(
    listener: &ListenerState,
    caller: Caller,
    access: &Arc<ConnectionAccess>,
    request: Request<Incoming>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let result = if listener.only_probes {
        handle_probe(listener, &head).await
    } else {
        handle_any(listener, caller, access, &head, body).await
    };
    let mut response = result.unwrap_or_else(|problem| problem.response());
    // A browser holds a challenged request until its user has answered, so the dashboard could not
    // say that its access token has ended.
    if head.headers.contains_key("x-requested-with") && head.headers.contains_key(AUTHORIZATION) {
        response.headers_mut().remove(WWW_AUTHENTICATE);
    }
    response
}

async fn handle_probe(listener: &ListenerState, head: &Parts) -> HttpResult {
    let target = RequestTarget::from_uri(&head.uri)?;
    if !is_read(&head.method) {
        return Err(Problem::not_found());
    }
    let state = listener.state.get().map(Arc::as_ref);
    probes::handle(state, &target).await.unwrap_or_else(|| Err(Problem::not_found()))
}

async fn handle_any(
    listener: &ListenerState,
    caller: Caller,
    access: &Arc<ConnectionAccess>,
    head: &Parts,
    body: Incoming,
) -> HttpResult {
    let state = listener.state.get();
    // The token file is read again for each request, but only for one that presents a token.
    let has_token = head.headers.contains_key(AUTHORIZATION);
    let token = listener.token.as_deref().filter(|_| has_token).map(TokenFile::current);
    authorize(head, &caller, token.as_deref())?;
    let body = read_body(body).await?;
    let target = RequestTarget::from_uri(&head.uri)?;
    match state {
        Some(state) => route(state, caller, access, head, &target, &body).await,
        None => probes::handle(None, &target)
            .await
            .unwrap_or_else(|| Err(Problem::no_quorum(probes::STARTING))),
    }
}

/// The table of routes. Most yield JSON, and the others return their own response.
async fn route(
    state: &ServerState,
    caller: Caller,
    access: &Arc<ConnectionAccess>,
    head: &Parts,
    target: &RequestTarget,
    body: &[u8],
) -> HttpResult {
    let (reader, headers) = (&state.store.reader, &head.headers);
    let path: Vec<_> = target.path.iter().map(String::as_str).collect();
    let path = match path[..] {
        ["v1", ref rest @ ..] if !rest.is_empty() => rest,
        [] | [_] if is_read(&head.method) => return route_page(state, &path, target, head).await,
        [] | [_] => return Ok(not_allowed(&head.method, "GET, HEAD")),
        _ => return Err(Problem::not_found()),
    };
    reader.wait_for_first_attempt().await;
    let method = if head.method == Method::HEAD { "GET" } else { head.method.as_str() };
    let json = match (method, path) {
        ("GET", ["elections"]) => elections::list(state, target).await?,
        ("GET", ["elections", name]) => elections::get(state, name, target).await?,
        ("GET", ["elections", name, "history"]) => elections::history(state, name, target).await?,
        ("GET", ["elections", name, "events"]) => {
            return elections::events(state, Some(name), target, headers);
        }
        ("GET", ["events"]) => return elections::events(state, None, target, headers),
        ("GET", ["jobs"]) => jobs::list(reader, target).await?,
        ("GET", ["jobs", name]) => jobs::get(reader, name, target).await?,
        ("GET", ["services"]) => jobs::services(reader, target).await?,
        ("GET", ["conditions"]) => conditions::list(reader, target).await?,
        ("GET", ["cluster"]) => operator::cluster(reader, target).await?,
        ("GET", ["operators"]) => operator::past_actions(state, target)?,
        ("POST", ["elections", name, action]) => {
            operator::apply(reader, name, action, body, &caller.describe(head)).await?
        }
        ("POST", ["cluster", "transfer"]) => {
            operator::transfer_quorum(reader, body, &caller.describe(head)).await?
        }
        (_, ["elections", name, "candidates", id, rest @ ..]) => {
            let names = (*name, *id);
            match (method, rest) {
                ("PUT", []) => {
                    return candidates::contend(state, names, target, caller, access).await;
                }
                ("POST", ["check"]) => candidates::check(state, names, target, access)?,
                ("DELETE", []) => candidates::release(state, names, target).await?,
                ("POST", ["result"]) => runs::report_late(reader, names, target).await?,
                ("PUT", ["result"]) => return runs::watch_for_loss(state, names, target, access),
                ("POST", ["runs"]) => runs::add(state, names, target).await?,
                _ => return unmatched(&head.method, path),
            }
        }
        _ => return unmatched(&head.method, path),
    };
    Ok(json_response(StatusCode::OK, &json))
}

/// The paths that are not below `/v1`.
async fn route_page(
    state: &ServerState,
    path: &[&str],
    target: &RequestTarget,
    head: &Parts,
) -> HttpResult {
    if let Some(result) = probes::handle(Some(state), target).await {
        return result;
    }
    match path.first().copied().unwrap_or("index.html") {
        "v1" => Ok(json_response(StatusCode::OK, &candidates::capabilities(state))),
        "metrics" => metrics::handle(state, target, &head.headers).await,
        file => dashboard::file(file).ok_or_else(Problem::not_found),
    }
}

/// Some load balancers probe with `OPTIONS`.
fn is_read(method: &Method) -> bool {
    matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

/// Responds with 405 if this path below `/v1` exists for other methods, and otherwise with 404.
fn unmatched(method: &Method, path: &[&str]) -> HttpResult {
    let allowed = match path {
        ["elections" | "events" | "jobs" | "services" | "conditions" | "cluster" | "operators"]
        | ["elections" | "jobs", _]
        | ["elections", _, "history" | "events"] => "GET, HEAD",
        ["elections", _, action] if operator::ACTIONS.contains(action) => "POST",
        ["elections", _, "candidates", _] => "PUT, DELETE",
        ["elections", _, "candidates", _, "result"] => "PUT, POST",
        ["elections", _, "candidates", _, "check" | "runs"] | ["cluster", "transfer"] => "POST",
        _ => return Err(Problem::not_found()),
    };
    Ok(not_allowed(method, allowed))
}

fn not_allowed(method: &Method, methods: &'static str) -> Response<Body> {
    let problem = Problem::new(
        ErrorCode::Method,
        format!("{method} is not allowed on this path"),
        format!("this path accepts {methods}"),
        "GET /openapi.json lists what each path accepts",
    );
    let mut response = problem.response();
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}
