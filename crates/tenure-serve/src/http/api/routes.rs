//! Routes HTTP requests to their handlers.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, AUTHORIZATION, HeaderValue},
};
use serde_json::{Value, json};
use tenure_core::{CandidateId, ElectionName, View};
use tenure_quorum::{
    client::Client,
    clock,
    transport::descriptors::has_room_for,
    wire::{ClientRequest, ElectionDetail, Reply},
};
use tokio::{sync::Semaphore, time::timeout};

use crate::http::{
    access::auth::{self, Caller},
    access::token_file::TokenFile,
    api::conditions,
    api::dashboard,
    api::jobs,
    api::metrics as scrape,
    api::operator as operate,
    api::runs as reports,
    api::state::ServerState,
    candidate::admission::start_limit::DESCRIPTORS_PER_CANDIDATE,
    candidate::registry as candidates,
    candidate::request::{self as candidate_request, CandidateRequest},
    candidate::task as candidate,
    events::hub::EventFilter,
    store::reader::ElectionSource,
    wire::body::{Body, full_response, streaming_response},
    wire::problem::Problem,
    wire::render,
    wire::target::{RequestTarget, parse},
};
use crate::{
    etcd::Certificates,
    health::{self, Assessment},
    json,
    local_node::{self, PROBE_TIMEOUT},
};

const JSON: &str = "application/json";
/// Server-sent events.
const EVENT_STREAM: &str = "text/event-stream";
/// Maximum number of elections in one response.
const MAX_PAGE_SIZE: usize = 1000;
/// How long a leader waits for the store's view of its tenure. Load balancers that probe five times
/// a second treat a slower response as a failure.
const LEADER_VIEW_TIMEOUT: Duration = Duration::from_millis(50);
/// The reason reported until the server has its setup.
const STARTING: &str = "this process is still starting";

type HttpResult = Result<Response<Body>, Problem>;

fn json_response(value: &Value) -> Response<Body> {
    full_response(StatusCode::OK, JSON, format!("{value}\n"))
}

/// State shared by all connections of a listener.
#[derive(Debug)]
pub(crate) struct ListenerState {
    pub(crate) token: Option<Arc<TokenFile>>,
    pub(crate) certificates: Option<Arc<Certificates>>,
    pub(crate) only_probes: bool,
    /// Other users need the token even to read.
    pub(crate) is_private: bool,
    /// Set once the server has received its setup.
    pub(crate) state: Arc<OnceLock<Arc<ServerState>>>,
}

/// Handles a request.
pub(crate) async fn handle(
    listener: &ListenerState,
    caller: Caller,
    request: Request<Incoming>,
) -> Response<Body> {
    let state = listener.state.get().map(Arc::clone);
    let result = if listener.only_probes {
        probe(state.as_deref(), &request).await
    } else {
        respond(listener, state, caller, request).await
    };
    result.unwrap_or_else(|problem| problem.response())
}

/// Handles a request on the probe port, which has no access control.
async fn probe(state: Option<&ServerState>, request: &Request<Incoming>) -> HttpResult {
    let target = RequestTarget::from_uri(request.uri())?;
    let segments: Vec<_> = target.path.iter().map(String::as_str).collect();
    match (request.method(), &segments[..]) {
        (&Method::GET | &Method::HEAD | &Method::OPTIONS, [segment]) => {
            route_probe(state, segment, &target).await.unwrap_or_else(|| Err(Problem::not_found()))
        }
        _ => Err(Problem::not_found()),
    }
}

/// Handles the probe paths for load balancers, kubelets and monitoring. `None` for any other path.
async fn route_probe(
    state: Option<&ServerState>,
    segment: &str,
    target: &RequestTarget,
) -> Option<HttpResult> {
    Some(match (segment, state) {
        ("livez" | "healthz", Some(state)) => Ok(handle_liveness(state).await),
        ("livez" | "healthz", None) => Ok(probe_response(true, &json!({ "alive": true }))),
        ("readyz", Some(state)) => Ok(handle_readiness(state).await),
        ("leader", Some(state)) => handle_leader_probe(state, target).await,
        ("readyz", None) => {
            Ok(probe_response(false, &json!({ "ready": false, "reason": STARTING })))
        }
        ("leader", None) => {
            let election = target.text("election");
            Ok(probe_response(
                false,
                &json!({ "election": election, "leads": false, "leader": null }),
            ))
        }
        _ => return None,
    })
}

fn probe_response(is_ok: bool, value: &Value) -> Response<Body> {
    let status = if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    full_response(status, JSON, format!("{value}\n"))
}

/// Liveness: fails only if restarting the process would help. So it does not fail for unreachable
/// peers, or for a stopped node that this process restarts by itself.
async fn handle_liveness(state: &ServerState) -> Response<Body> {
    let alive = match state.source.quorum() {
        Ok(client) if state.is_node => local_node::is_alive(client).await,
        _ => true,
    };
    probe_response(alive, &json!({ "alive": alive }))
}

/// Readiness: whether this process has a current view from its quorum or store.
async fn handle_readiness(state: &ServerState) -> Response<Body> {
    let (ready, reason) = readiness(state).await;
    probe_response(ready, &json!({ "ready": ready, "reason": reason }))
}

pub(crate) async fn readiness(state: &ServerState) -> (bool, Option<String>) {
    // The view of any election shows whether the node has a quorum.
    let first_election = state.own_candidates.first().map(|(election, _)| election.clone());
    let view = async {
        let election = first_election.map_or_else(|| parse("election", "any"), Ok)?;
        state.source.view(&election).await
    };
    match timeout(PROBE_TIMEOUT, view).await {
        Ok(Ok(observation)) => (observation.view != View::Unknown, observation.reason),
        Ok(Err(problem)) => (false, Some(problem.detail)),
        Err(_) => (false, Some(String::from("the request timed out"))),
    }
}

/// Responds with 200 if a candidate of this process, or the candidate named in the query, leads,
/// and otherwise with 503. For a local candidate, its lease alone decides, even if the store is
/// unresponsive.
async fn handle_leader_probe(state: &ServerState, target: &RequestTarget) -> HttpResult {
    target.allow_only(&["election", "id"])?;
    let elections_to_check: Vec<ElectionName> = match target.value("election")? {
        Some(election) => vec![election],
        None => state.own_candidates.iter().map(|(election, _)| election.clone()).collect(),
    };
    let id: Option<CandidateId> = target.value("id")?;
    let own_tenure = || {
        let held = state.leads.held_tenures().into_iter().chain(state.candidates.held_tenures());
        held.filter(|held| elections_to_check.contains(&held.election))
            .find(|held| id.as_ref().is_none_or(|id| *id.as_str() == held.candidate))
    };
    let held = own_tenure();
    let view_timeout = if held.is_some() { LEADER_VIEW_TIMEOUT } else { PROBE_TIMEOUT };
    let delegated = state.leads.delegated();
    let delegated = elections_to_check.iter().find(|it| id.is_none() && delegated.contains(it));
    let Some(election) = held
        .map(|held| held.election)
        .or_else(|| delegated.or(elections_to_check.first()).cloned())
    else {
        let reason = "this process contends for no election itself";
        return Err(Problem::bad_request(
            "the request names no election",
            reason,
            "/leader?election=NAME",
        ));
    };
    let observation = timeout(view_timeout, state.source.view(&election)).await;
    let observed_leader = observation.ok().and_then(Result::ok);
    let observed_leader =
        observed_leader.as_ref().and_then(|observation| observation.view.leader());
    // Check again: the lease may have expired during the request.
    let held = own_tenure();
    let leads = held.is_some()
        || delegated.is_some()
        || id.as_ref().is_some_and(|id| observed_leader.is_some_and(|leader| leader.id == *id));
    let leader = match (&held, observed_leader) {
        (Some(held), Some(observed_leader)) if observed_leader.token == held.token => {
            Some(json::leader(observed_leader))
        }
        (Some(held), _) => Some(render::held(held)),
        (None, observed_leader) => observed_leader.map(json::leader),
    };
    let is_serving = leads && !held.is_some_and(|held| state.leads.is_down(held.token));
    Ok(probe_response(
        is_serving,
        &json!({ "election": election, "leads": leads, "leader": leader }),
    ))
}

/// Handles a request on the main port.
async fn respond(
    listener: &ListenerState,
    state: Option<Arc<ServerState>>,
    caller: Caller,
    request: Request<Incoming>,
) -> HttpResult {
    let (head, body) = request.into_parts();
    let has_token = head.headers.contains_key(AUTHORIZATION);
    let token = listener.token.as_deref().filter(|_| has_token).map(TokenFile::current);
    auth::check(&head, &caller, token.as_deref())?;
    let body = operate::body(body).await?;
    let target = RequestTarget::from_uri(&head.uri)?;
    let segments: Vec<_> = target.path.iter().map(String::as_str).collect();
    let last_event_id =
        head.headers.get("last-event-id").and_then(|last_event_id| last_event_id.to_str().ok());
    let last_event_id = last_event_id.map(str::to_owned);
    let Some(state) = state else {
        let probe_result = match &segments[..] {
            [segment] => route_probe(None, segment, &target).await,
            _ => None,
        };
        return probe_result.unwrap_or_else(|| Err(Problem::no_quorum(STARTING)));
    };
    if let ["v1", _, ..] = segments[..] {
        state.source.wait_for_first_attempt().await;
    }
    match (&head.method, &segments[..]) {
        (&Method::GET | &Method::HEAD | &Method::OPTIONS, [segment]) => {
            match (route_probe(Some(&state), segment, &target).await, *segment) {
                (Some(result), _) => result,
                (None, "v1") => Ok(json_response(&candidate_request::capabilities(&state))),
                (None, "metrics") => scrape::handle(&state, &target, &head.headers).await,
                (None, file) => dashboard::file(file).ok_or_else(Problem::not_found),
            }
        }
        (&Method::GET | &Method::HEAD | &Method::OPTIONS, []) => {
            dashboard::file("index.html").ok_or_else(Problem::not_found)
        }
        (&Method::GET | &Method::HEAD, ["v1", ..]) => {
            route_read(&state, &head.method, &segments, &target, last_event_id).await
        }
        (&Method::POST, ["v1", "elections", name, "candidates", id, "check"]) => {
            if let Some(response) = candidates::reject_if_misdirected(&target) {
                return Ok(response);
            }
            let (election, id) = parse_names(name, id)?;
            if target.value("crashed")?.unwrap_or(false) {
                state.candidates.mark_crashed(&election, &id)?;
            }
            Ok(json_response(&state.candidates.check(&election, &id, state.drift)?))
        }
        (&Method::POST, ["v1", "elections", name, "candidates", id, "result"]) => {
            Ok(json_response(&reports::report_late(&state, parse_names(name, id)?, &target).await?))
        }
        (&Method::PUT, ["v1", "elections", name, "candidates", id, "result"]) => {
            let permit = acquire_permit(&state.candidate_permits, "candidates")?;
            reports::await_result(state, parse_names(name, id)?, &target, permit)
        }
        (&Method::POST, ["v1", "elections", name, "candidates", id, "runs"]) => {
            state.ensure_candidates_supported()?;
            let permit = acquire_permit(&state.candidate_permits, "candidates")?;
            let names = parse_names(name, id)?;
            Ok(json_response(&reports::add_run(&state, names, &target, permit).await?))
        }
        (&Method::POST, ["v1", "elections", name, action]) => {
            let election = parse("election", name)?;
            let args = operate::parse_body(&body)?;
            let caller = operate::describe_caller(&head, caller);
            Ok(json_response(
                &operate::apply_action(&state, election, action, args, &caller).await?,
            ))
        }
        (&Method::POST, ["v1", "cluster", "transfer"]) => {
            let node = operate::parse_body(&body)?;
            let caller = operate::describe_caller(&head, caller);
            Ok(json_response(&operate::transfer_quorum(&state, node, &caller).await?))
        }
        (&Method::PUT, ["v1", "elections", name, "candidates", id]) => {
            state.ensure_candidates_supported()?;
            let permit = acquire_permit(&state.candidate_permits, "candidates")?;
            let names = parse_names(name, id)?;
            let (request, admitted) =
                CandidateRequest::parse(&state, names, &target, caller).await?;
            candidate::contend(state, request, permit, admitted).await
        }
        (&Method::DELETE, ["v1", "elections", name, "candidates", id]) => {
            if let Some(response) = candidates::reject_if_misdirected(&target) {
                return Ok(response);
            }
            Ok(json_response(&reports::release(&state, parse_names(name, id)?, &target).await?))
        }
        (method, segments) => unmatched(method, segments),
    }
}

/// Handles a request that only reads, below `/v1`.
async fn route_read(
    state: &Arc<ServerState>,
    method: &Method,
    segments: &[&str],
    target: &RequestTarget,
    last_event_id: Option<String>,
) -> HttpResult {
    match &segments[1..] {
        ["elections"] => list_elections(state, target).await,
        ["jobs"] => Ok(json_response(&jobs::list(&state.source, target).await?)),
        ["jobs", name] => {
            target.allow_only(&[])?;
            Ok(json_response(&jobs::get(state.source.source()?, &parse("job", name)?).await?))
        }
        ["services"] => {
            target.allow_only(&[])?;
            Ok(json_response(&jobs::services(&state.source).await?))
        }
        ["conditions"] => {
            target.allow_only(&[])?;
            Ok(json_response(&conditions::list(&state.source).await?))
        }
        ["cluster"] => {
            target.allow_only(&[])?;
            Ok(json_response(&render::cluster(&state.source.quorum()?.cluster().await?)))
        }
        ["operators"] => {
            target.allow_only(&[])?;
            state.source.quorum()?;
            Ok(json_response(&state.event_hub.operator_actions()))
        }
        ["events"] => {
            target.allow_only(&["past"])?;
            stream_events(
                state,
                EventFilter {
                    election_filter: None,
                    last_event_id,
                    replay: target.text("past").is_some(),
                },
            )
        }
        ["elections", name] => get_election(state, target, parse("election", name)?).await,
        ["elections", name, "history"] => {
            target.allow_only(&[])?;
            let detail = state.source.brief(&parse("election", name)?).await?;
            let history: Vec<_> = json::history(&detail).collect();
            Ok(json_response(&json!({ "election": detail.line.election, "history": history })))
        }
        ["elections", name, "events"] => {
            target.allow_only(&["past"])?;
            let only = Some(parse("election", name)?);
            let replay = target.text("past").is_some();
            stream_events(state, EventFilter { election_filter: only, last_event_id, replay })
        }
        _ => unmatched(method, segments),
    }
}

fn parse_names(election: &str, id: &str) -> Result<(ElectionName, CandidateId), Problem> {
    Ok((parse("election", election)?, parse("id", id)?))
}

/// Responds with 404, or with 405 if the path exists for other methods.
fn unmatched(method: &Method, segments: &[&str]) -> HttpResult {
    let methods = allowed_methods(segments).ok_or_else(Problem::not_found)?;
    Ok(not_allowed(method, methods))
}

/// The methods that a path allows, or `None` if it does not exist.
fn allowed_methods(segments: &[&str]) -> Option<&'static str> {
    match segments {
        [] | [_] | ["v1", "elections" | "cluster" | "events" | "operators"] => Some("GET, HEAD"),
        ["v1", "elections", _] | ["v1", "elections", _, "history" | "events"] => Some("GET, HEAD"),
        ["v1", "jobs" | "services" | "conditions"] | ["v1", "jobs", _] => Some("GET, HEAD"),
        ["v1", "elections", _, "candidates", _] => Some("PUT, DELETE"),
        ["v1", "elections", _, action] if operate::ACTIONS.contains(action) => Some("POST"),
        ["v1", "elections", _, "candidates", _, "result"] => Some("PUT, POST"),
        ["v1", "elections", _, "candidates", _, "check" | "runs"]
        | ["v1", "cluster", "transfer"] => Some("POST"),
        _ => None,
    }
}

fn not_allowed(method: &Method, methods: &'static str) -> Response<Body> {
    let problem = Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method",
        format!("{method} is not allowed on this path"),
        format!("this path accepts {methods}"),
        "GET /openapi.json lists what each path accepts",
    );
    let mut response = problem.response();
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}

fn acquire_permit(
    permits: &Arc<Semaphore>,
    kind: &str,
) -> Result<tokio::sync::OwnedSemaphorePermit, Problem> {
    let permit = Arc::clone(permits).try_acquire_owned().ok();
    permit.filter(|_| has_room_for(DESCRIPTORS_PER_CANDIDATE)).ok_or_else(|| {
        let detail =
            "each of them keeps a connection open, and the server reserves some for other requests";
        Problem::full(kind, detail)
    })
}

fn stream_events(state: &Arc<ServerState>, filter: EventFilter) -> HttpResult {
    state.source.source()?;
    let permit = acquire_permit(&state.stream_permits, "event subscribers")?;
    let (sender, response) = streaming_response(EVENT_STREAM);
    tokio::spawn(Arc::clone(&state.event_hub).follow(filter, sender, permit));
    Ok(response)
}

async fn list_elections(state: &ServerState, target: &RequestTarget) -> HttpResult {
    target.allow_only(&["prefix", "after", "limit", "from"])?;
    let prefix = target.text("prefix").unwrap_or_default();
    let limit =
        target.non_empty_value::<usize>("limit")?.unwrap_or(MAX_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
    let after = target.non_empty_value("after")?;
    let (mut summaries, has_more) = if reads_from_leader(target)? {
        let (page, has_more) =
            state.leader_reader.page(state.source.quorum()?, prefix, after).await?;
        (health::assess(page, false, clock::wall_time()), has_more)
    } else {
        state.source.assess_page(prefix, after).await?
    };
    summaries.retain(|entry| entry.is_listed);
    let has_more = has_more || summaries.len() > limit;
    summaries.truncate(limit);
    // The cursor for the next page.
    let next_cursor = summaries.last().filter(|_| has_more).map(Assessment::name);
    let entries: Vec<_> = summaries.iter().map(render::summary).collect();
    Ok(json_response(&json!({ "elections": entries, "after": next_cursor })))
}

async fn get_election(
    state: &ServerState,
    target: &RequestTarget,
    election: ElectionName,
) -> HttpResult {
    target.allow_only(&["confirm", "from"])?;
    let last_leaders = &state.event_hub.last_leaders;
    let client = match state.source.source()? {
        ElectionSource::Quorum(client) if reads_from_leader(target)? => {
            state.leader_reader.connect(client).await?
        }
        ElectionSource::Quorum(client) => client.clone(),
        ElectionSource::External(..) => {
            let (entry, detail) = state.source.assess(election).await?;
            let detail = detail.as_ref().map_or_else(|| json!({}), render::detail);
            let detail = json::with(detail, last_leaders.to_json(entry.name(), None));
            return Ok(json_response(&json::with(detail, render::summary(&entry))));
        }
    };
    if target.text("confirm").is_some() {
        match client.ask(ClientRequest::Confirm).await? {
            Reply::Confirmed => {}
            other => return Err(Problem::unexpected(&other)),
        }
    }
    let detail = detail(&client, &election).await?;
    let confirmed_at = clock::wall_time().before(detail.line.sighting.age);
    let last_leader = last_leaders.to_json(&election, Some(confirmed_at));
    Ok(json_response(&json::with(render::detail(&detail), last_leader)))
}

/// Whether to read from the quorum leader, the only node that knows each lease's remaining time.
fn reads_from_leader(target: &RequestTarget) -> Result<bool, Problem> {
    match target.text("from") {
        None => Ok(false),
        Some("leader") => Ok(true),
        Some(other) => {
            let title = format!("invalid value {other:?} for from");
            let reason = "a node responds from its own state, or forwards the request to the quorum \
                 leader";
            Err(Problem::bad_request(title, reason, "from=leader, or omit it"))
        }
    }
}

async fn detail(client: &Client, election: &ElectionName) -> Result<ElectionDetail, Problem> {
    let detail = client.detail(election).await?;
    detail.ok_or_else(|| Problem::no_election(election))
}

#[cfg(test)]
mod tests {
    use tenure::Elector;
    use tenure_core::{ClusterId, Incarnation, timing::Drift};
    use tenure_quorum::{client::Endpoint, transport::local_pair};

    use super::*;
    use crate::http::{Leads, ServerSetup, StoreAccess};

    /// Regression: HAProxy removed a healthy leader, because the node behind this port was
    /// unresponsive.
    #[tokio::test]
    async fn leader_probe_uses_the_local_lease_when_the_node_is_unresponsive() {
        let elector = Elector::builder().connect("mem://silent-node").await.unwrap();
        let mut campaign = elector.campaign("e", "a").start().unwrap();
        let leadership = campaign.elected().await.unwrap();
        let leads = Leads::default();
        leads.add("a", leadership.lead());
        let (end, _silent) = local_pair(Incarnation::from_random(1));
        let reach = StoreAccess::Node {
            end,
            endpoint: Endpoint::Tcp(String::from("127.0.0.1:1")),
            certificates: None,
            cluster: ClusterId::new(1),
            is_kept: true,
        };
        let contends = vec![("e".parse().unwrap(), String::from("a"))];
        let state =
            ServerState::start(ServerSetup { reach, drift: Drift::default(), leads, contends });
        let probe_leader = || async {
            let target = RequestTarget::from_uri(&"/leader".parse().unwrap()).unwrap();
            let (head, body) = handle_leader_probe(&state, &target).await.unwrap().into_parts();
            let Body::Full(Some(text)) = body else { panic!("no text") };
            (head.status, serde_json::from_slice::<Value>(&text).unwrap())
        };
        let (status, body) = probe_leader().await;
        assert_eq!((status, &body["leads"]), (StatusCode::OK, &json!(true)));
        assert_eq!(body["leader"]["token"], json!(leadership.token()), "{body}");
        leadership.resign();
        assert_eq!(probe_leader().await.0, StatusCode::SERVICE_UNAVAILABLE);
    }
}
