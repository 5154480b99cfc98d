//! `/livez`, `/readyz` and `/leader`, for load balancers, kubelets and monitoring. Each gives its verdict
//! as 200 or 503, within the time that such callers allow.

use std::time::Duration;

use hyper::{Response, StatusCode};
use serde_json::{Value, json};
use tenure_core::{CandidateId, ElectionName, Leader, View};
use tokio::time::timeout;

use super::state::ServerState;
use crate::{
    http::wire::{Body, Problem, RequestTarget, json_response, render},
    json,
    local_node::{self, PROBE_TIMEOUT},
    own_tenure::OwnTenure,
};

/// How long a leader waits for the store's view of its tenure. Load balancers that probe five times
/// a second treat a slower response as a failure.
const LEADER_VIEW_TIMEOUT: Duration = Duration::from_millis(50);
/// The reason that is reported until the server has its setup.
pub(super) const STARTING: &str = "this process is still starting";

/// Returns `None` if the path is no probe. `state` is `None` while the process starts.
pub(super) async fn handle(
    state: Option<&ServerState>,
    target: &RequestTarget,
) -> Option<Result<Response<Body>, Problem>> {
    let [name] = &target.path[..] else { return None };
    Some(match name.as_str() {
        "livez" | "healthz" => Ok(liveness(state).await),
        "readyz" => {
            let (ready, reason) = readiness(state).await;
            Ok(response(ready, &json!({ "ready": ready, "reason": reason })))
        }
        "leader" => match state {
            Some(state) => leader(state, target).await,
            None => {
                let election = target.text("election");
                Ok(response(
                    false,
                    &json!({ "election": election, "leads": false, "leader": null }),
                ))
            }
        },
        _ => return None,
    })
}

fn response(is_ok: bool, value: &Value) -> Response<Body> {
    json_response(if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, value)
}

/// Fails only if restarting the process would help. So it does not fail for unreachable peers, or for a
/// stopped node that this process restarts by itself.
async fn liveness(state: Option<&ServerState>) -> Response<Body> {
    let node = state
        .filter(|state| state.liveness_needs_node)
        .and_then(|state| state.store.reader.quorum().ok());
    let alive = match node {
        Some(client) => local_node::is_alive(client).await,
        None => true,
    };
    response(alive, &json!({ "alive": alive }))
}

/// Whether this process has a current view from its quorum or store, and the reason if it knows one.
pub(crate) async fn readiness(state: Option<&ServerState>) -> (bool, Option<String>) {
    let Some(state) = state else { return (false, Some(String::from(STARTING))) };
    let view = async { state.store.reader.view(&state.election_to_probe(None)?).await };
    match timeout(PROBE_TIMEOUT, view).await {
        Ok(Ok(observation)) => (observation.view != View::Unknown, observation.reason),
        Ok(Err(problem)) => (false, Some(problem.detail)),
        Err(_) => (false, Some(String::from("the request timed out"))),
    }
}

/// `/leader`: tells a load balancer whether to send traffic here. It succeeds in any of these cases:
///
/// | who leads | how this port knows |
/// |---|---|
/// | a candidate of this process or an HTTP client, unless the command of `tenure run` is not serving | its own valid lease |
/// | a child process, as for a partition, if the query names no id | its parent's latest view of the store |
/// | the candidate whose id the query names, wherever it runs | the store's view |
///
/// The first case needs no response from the store, so a slow store does not take such a leader out of service.
async fn leader(state: &ServerState, target: &RequestTarget) -> Result<Response<Body>, Problem> {
    target.allow_only(&["election", "id"])?;
    let elections: Vec<ElectionName> =
        target.value("election")?.map_or_else(|| state.own_elections(), |election| vec![election]);
    let id: Option<CandidateId> = target.value("id")?;
    let delegated = state.leads.delegated();
    let led_by_child = elections.iter().find(|it| id.is_none() && delegated.contains(it));

    // A process can contend for several elections. The response describes one that it leads, if there is any.
    let (election, view_timeout) = match own_tenure(state, &elections, id.as_ref()) {
        Some(held) => (held.election, LEADER_VIEW_TIMEOUT),
        None => (
            led_by_child.or(elections.first()).ok_or_else(no_election_named)?.clone(),
            PROBE_TIMEOUT,
        ),
    };
    let observation = timeout(view_timeout, state.store.reader.view(&election)).await;
    let observation = observation.ok().and_then(Result::ok);
    let observed = observation.as_ref().and_then(|observation| observation.view.leader());

    // The lease may have expired during that read, so the verdict goes by the tenures that are valid now.
    let held = own_tenure(state, &elections, id.as_ref());
    let is_named_leader = observed.is_some_and(|leader| id.as_ref() == Some(&leader.id));
    let leads = held.is_some() || led_by_child.is_some() || is_named_leader;
    let is_command_down = held.as_ref().is_some_and(|held| state.leads.is_down(held.token));
    let leader = describe_leader(held.as_ref(), observed);
    let body = json!({ "election": election, "leads": leads, "leader": leader });
    Ok(response(leads && !is_command_down, &body))
}

/// A valid tenure of this process in one of these elections, and with this id if one is given.
fn own_tenure(
    state: &ServerState,
    elections: &[ElectionName],
    id: Option<&CandidateId>,
) -> Option<OwnTenure> {
    let mut held = state.held_tenures().into_iter().filter(|it| elections.contains(&it.election));
    held.find(|held| id.is_none_or(|id| *id.as_str() == held.candidate))
}

/// The store's view has more fields than a local lease, so it is preferred unless it is missing or behind.
fn describe_leader(held: Option<&OwnTenure>, observed: Option<&Leader>) -> Option<Value> {
    match held {
        Some(held) if observed.is_none_or(|leader| leader.token != held.token) => {
            Some(render::held(held))
        }
        _ => observed.map(json::leader),
    }
}

fn no_election_named() -> Problem {
    let reason = "this process contends for no election itself";
    Problem::bad_request("the request names no election", reason, "/leader?election=NAME")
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
            let (head, body) = leader(&state, &target).await.unwrap().into_parts();
            let text = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
            (head.status, serde_json::from_slice::<Value>(&text).unwrap())
        };
        let (status, body) = probe_leader().await;
        assert_eq!((status, &body["leads"]), (StatusCode::OK, &json!(true)));
        assert_eq!(body["leader"]["token"], json!(leadership.token()), "{body}");
        leadership.resign();
        assert_eq!(probe_leader().await.0, StatusCode::SERVICE_UNAVAILABLE);
    }
}
