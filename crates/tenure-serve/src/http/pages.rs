//! Which path shows what.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, HeaderValue},
};
use serde_json::{Value, json};
use tenure_core::{CandidateId, ElectionName, Token, View};
use tenure_quorum::{
    client::Client,
    wire::{ElectionDetail, Question, Reply},
};
use tokio::{sync::Semaphore, time::timeout};

use super::{
    application::{self, Application},
    asked::{Target, parse},
    body::{Body, streamed, whole},
    candidate, candidates, dashboard,
    events::Filter,
    guard::{self, Caller},
    jobs, operate,
    problem::Problem,
    runs, scrape, shape,
    source::{self, Source},
    state::State,
};
use crate::{
    etcd::Certificates,
    json,
    near::{self, PROBE},
};

const JSON: &str = "application/json";
/// Server-sent events.
const EVENTS: &str = "text/event-stream";
/// Lines of one answer, at most.
const LINES: usize = 1000;
/// A leader waits no longer than this to hear how others describe it: load balancers that ask five
/// times a second take a later answer for none.
const GLIMPSE: Duration = Duration::from_millis(50);
/// Until this process knows where the elections are.
const STARTING: &str = "this process is still starting";

type Answer = Result<Response<Body>, Problem>;

fn data(value: &Value) -> Response<Body> {
    whole(StatusCode::OK, JSON, format!("{value}\n"))
}

/// What all connections of a listener share.
#[derive(Debug)]
pub(super) struct Door {
    pub(super) token: Option<guard::Token>,
    pub(super) certificates: Option<Arc<Certificates>>,
    pub(super) only_probes: bool,
    /// What is known, once it is said how to find out.
    pub(super) state: Arc<OnceLock<Arc<State>>>,
}

/// Answers a request.
pub(super) async fn at(door: &Door, caller: Caller, request: Request<Incoming>) -> Response<Body> {
    let state = door.state.get().map(Arc::clone);
    let answer = match door.only_probes {
        true => probe(state.as_deref(), &request).await,
        false => respond(door, state, caller, request).await,
    };
    answer.unwrap_or_else(|problem| problem.response())
}

/// Answers anybody on the port for probes.
async fn probe(state: Option<&State>, request: &Request<Incoming>) -> Answer {
    let asked = Target::of(request.uri())?;
    let pieces: Vec<_> = asked.path.iter().map(String::as_str).collect();
    match (request.method(), &pieces[..]) {
        (&Method::GET | &Method::HEAD | &Method::OPTIONS, [word]) => {
            probed(state, word, &asked).await.unwrap_or_else(|| Err(Problem::no_page()))
        }
        _ => Err(Problem::no_page()),
    }
}

/// What load balancers, kubelets and monitoring ask; none when it is none of their paths.
async fn probed(state: Option<&State>, word: &str, asked: &Target) -> Option<Answer> {
    Some(match (word, state) {
        ("livez" | "healthz", Some(state)) => Ok(alive(state).await),
        ("livez" | "healthz", None) => Ok(verdict(true, &json!({ "alive": true }))),
        ("readyz", Some(state)) => Ok(ready(state).await),
        ("leader", Some(state)) => leader(state, asked).await,
        ("readyz", None) => Ok(verdict(false, &json!({ "ready": false, "reason": STARTING }))),
        ("leader", None) => {
            let election = asked.text("election");
            Ok(verdict(false, &json!({ "election": election, "leads": false, "leader": null })))
        }
        _ => return None,
    })
}

fn verdict(yes: bool, value: &Value) -> Response<Body> {
    let status = if yes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    whole(status, JSON, format!("{value}\n"))
}

/// Whether this process works: if not, it helps to start it again. That others do not answer it is
/// no reason, and neither is a node that it starts again by itself.
async fn alive(state: &State) -> Response<Body> {
    let alive = match state.way.quorum() {
        Ok(client) if state.is_node => near::is_alive(client).await,
        _ => true,
    };
    verdict(alive, &json!({ "alive": alive }))
}

/// Whether this process knows what a quorum, or its store, says.
async fn ready(state: &State) -> Response<Body> {
    // What a node knows of its quorum shows in its view of any election.
    let usual = state.contends.first().map(|(election, _)| election.clone());
    let view = async {
        let any = usual.map_or_else(|| parse("election", "any"), Ok)?;
        state.way.view(&any).await
    };
    let (ready, why) = match timeout(PROBE, view).await {
        Ok(Ok(sighting)) => (sighting.view != View::Unknown, sighting.reason),
        Ok(Err(problem)) => (false, Some(problem.why)),
        Err(_) => (false, Some(String::from("there is no answer in time"))),
    };
    verdict(ready, &json!({ "ready": ready, "reason": why }))
}

/// Whether a candidate of this process leads, or the one that is named: 200 or 503. The lease of a
/// candidate here decides that by itself, whoever else is silent.
async fn leader(state: &State, asked: &Target) -> Answer {
    asked.knows(&["election", "id"])?;
    let meant: Vec<ElectionName> = match asked.value("election")? {
        Some(election) => vec![election],
        None => state.contends.iter().map(|(election, _)| election.clone()).collect(),
    };
    let id: Option<CandidateId> = asked.value("id")?;
    let own = || {
        let held = state.leads.held().into_iter().chain(state.candidates.held());
        held.filter(|held| meant.contains(&held.election))
            .find(|held| id.as_ref().is_none_or(|id| *id.as_str() == held.candidate))
    };
    let held = own();
    let patience = if held.is_some() { GLIMPSE } else { PROBE };
    let Some(election) = held.map(|held| held.election).or_else(|| meant.first().cloned()) else {
        let why = "this process contends for no election itself";
        return Err(Problem::bad("the request names no election", why, "/leader?election=NAME"));
    };
    let sighting = timeout(patience, state.way.view(&election)).await;
    let seen = sighting.ok().and_then(Result::ok);
    let seen = seen.as_ref().and_then(|sighting| sighting.view.leader());
    // Looked at again: a lease may have ended while others were asked.
    let held = own();
    let leads = held.is_some() || id.as_ref().is_some_and(|id| seen.is_some_and(|it| it.id == *id));
    let leader = match (&held, seen) {
        (Some(held), Some(seen)) if seen.token == held.token => Some(json::leader(seen)),
        (Some(held), _) => Some(shape::held(held)),
        (None, seen) => seen.map(json::leader),
    };
    let is_serving = leads && !held.is_some_and(|held| state.leads.is_down(held.token));
    Ok(verdict(is_serving, &json!({ "election": election, "leads": leads, "leader": leader })))
}

/// Answers on the port for everything.
async fn respond(
    door: &Door,
    state: Option<Arc<State>>,
    caller: Caller,
    request: Request<Incoming>,
) -> Answer {
    let (head, body) = request.into_parts();
    guard::check(&head, &caller, door.token.as_ref())?;
    let body = operate::body(body).await?;
    let asked = Target::of(&head.uri)?;
    let pieces: Vec<_> = asked.path.iter().map(String::as_str).collect();
    let last = head.headers.get("last-event-id").and_then(|last| last.to_str().ok());
    let last = last.map(str::to_owned);
    let Some(state) = state else {
        let early = match &pieces[..] {
            [word] => probed(None, word, &asked).await,
            _ => None,
        };
        return early.unwrap_or_else(|| Err(Problem::no_quorum(STARTING)));
    };
    match (&head.method, &pieces[..]) {
        (&Method::GET | &Method::HEAD | &Method::OPTIONS, [word]) => {
            match (probed(Some(&state), word, &asked).await, *word) {
                (Some(answer), _) => answer,
                (None, "v1") => Ok(data(&application::abilities(&state))),
                (None, "metrics") => scrape::answer(&state, &asked, &head.headers).await,
                (None, file) => dashboard::file(file).ok_or_else(Problem::no_page),
            }
        }
        (&Method::GET | &Method::HEAD | &Method::OPTIONS, []) => {
            dashboard::file("index.html").ok_or_else(Problem::no_page)
        }
        (&Method::GET | &Method::HEAD, ["v1", rest @ ..]) => match rest {
            ["elections"] => elections(&state, &asked).await,
            ["jobs"] => Ok(data(&jobs::list(state.way.source()?, &asked).await?)),
            ["jobs", name] => {
                asked.knows(&[])?;
                Ok(data(&jobs::one(state.way.source()?, &parse("job", name)?).await?))
            }
            ["services"] => {
                asked.knows(&[])?;
                Ok(data(&jobs::services(state.way.source()?).await?))
            }
            ["cluster"] => {
                asked.knows(&[])?;
                Ok(data(&shape::cluster(&state.way.quorum()?.cluster().await?)))
            }
            ["operators"] => {
                asked.knows(&[])?;
                state.way.quorum()?;
                Ok(data(&state.hub.operators()))
            }
            ["events"] => {
                asked.knows(&["past"])?;
                follow(&state, Filter { only: None, last, past: asked.text("past").is_some() })
            }
            ["elections", name] => one(&state, &asked, parse("election", name)?).await,
            ["elections", name, "history"] => {
                asked.knows(&[])?;
                let detail = detail(state.way.quorum()?, &parse("election", name)?).await?;
                let history: Vec<_> = json::history(&detail).collect();
                Ok(data(&json!({ "election": detail.line.election, "history": history })))
            }
            ["elections", name, "events"] => {
                asked.knows(&["past"])?;
                let (only, past) = (Some(parse("election", name)?), asked.text("past").is_some());
                follow(&state, Filter { only, last, past })
            }
            _ => in_another_way(&head.method, &pieces),
        },
        (&Method::POST, ["v1", "elections", name, "candidates", id, "check"]) => {
            if let Some(response) = candidates::misdirected(&asked) {
                return Ok(response);
            }
            let (election, id) = (parse("election", name)?, parse("id", id)?);
            Ok(data(&state.candidates.check(&election, &id, state.drift)?))
        }
        (&Method::POST, ["v1", "elections", name, "candidates", id, "result"]) => {
            let election = parse("election", name)?;
            Ok(data(&runs::report_late(&state, election, &parse("id", id)?, &asked).await?))
        }
        (&Method::POST, ["v1", "elections", name, word]) => {
            let election = parse("election", name)?;
            let told = operate::read(&body)?;
            Ok(data(&operate::election(&state, election, word, told).await?))
        }
        (&Method::POST, ["v1", "cluster", "transfer"]) => {
            let node = operate::read(&body)?;
            Ok(data(&operate::quorum(&state, node).await?))
        }
        (&Method::PUT, ["v1", "elections", name, "candidates", id]) => {
            state.takes_candidates()?;
            let place = place(&state.contests, "candidates")?;
            let names = (parse("election", name)?, parse("id", id)?);
            let wanted = Application::read(&state, names, &asked, caller).await?;
            candidate::contend(state, wanted, place).await
        }
        (&Method::DELETE, ["v1", "elections", name, "candidates", id]) => {
            asked.knows(&["token", "port", "result", "error"])?;
            if let Some(response) = candidates::misdirected(&asked) {
                return Ok(response);
            }
            let (election, id) = (parse("election", name)?, parse("id", id)?);
            let token = asked.value("token")?.map(Token::new);
            let result = runs::read_result(&asked, &election)?;
            Ok(data(&state.candidates.stop(&election, &id, token, result)?))
        }
        (method, pieces) => in_another_way(method, pieces),
    }
}

/// Nothing is there, or not for this method.
fn in_another_way(method: &Method, pieces: &[&str]) -> Answer {
    let methods = allowed(pieces).ok_or_else(Problem::no_page)?;
    Ok(not_allowed(method, methods))
}

/// With which methods a path is asked; none when there is no such path.
fn allowed(pieces: &[&str]) -> Option<&'static str> {
    match pieces {
        [] | [_] | ["v1", "elections" | "cluster" | "events" | "operators"] => Some("GET, HEAD"),
        ["v1", "elections", _] | ["v1", "elections", _, "history" | "events"] => Some("GET, HEAD"),
        ["v1", "jobs" | "services"] | ["v1", "jobs", _] => Some("GET, HEAD"),
        ["v1", "elections", _, "candidates", _] => Some("PUT, DELETE"),
        ["v1", "elections", _, word] if operate::WORDS.contains(word) => Some("POST"),
        ["v1", "elections", _, "candidates", _, "check" | "result"]
        | ["v1", "cluster", "transfer"] => Some("POST"),
        _ => None,
    }
}

fn not_allowed(method: &Method, methods: &'static str) -> Response<Body> {
    let problem = Problem::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "method",
        format!("{method} means nothing here"),
        format!("this path takes {methods}"),
        "GET /openapi.json says what each path takes",
    );
    let mut response = problem.response();
    response.headers_mut().insert(ALLOW, HeaderValue::from_static(methods));
    response
}

fn place(
    places: &Arc<Semaphore>,
    what: &str,
) -> Result<tokio::sync::OwnedSemaphorePermit, Problem> {
    Arc::clone(places).try_acquire_owned().map_err(|_| {
        Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "full",
            format!("too many {what} are connected here"),
            "each of them keeps a connection open, and the server reserves some for other requests",
            "ask another node",
        )
    })
}

fn follow(state: &Arc<State>, wanted: Filter) -> Answer {
    state.way.source()?;
    let place = place(&state.streams, "readers of events")?;
    let (sender, response) = streamed(EVENTS);
    tokio::spawn(Arc::clone(&state.hub).follow(wanted, sender, place));
    Ok(response)
}

async fn elections(state: &State, asked: &Target) -> Answer {
    asked.knows(&["prefix", "after", "limit", "from"])?;
    let prefix = asked.text("prefix").unwrap_or_default();
    let limit = asked.value_if_any::<usize>("limit")?.unwrap_or(LINES).clamp(1, LINES);
    let after = asked.value_if_any("after")?;
    let (mut lines, more) = match asks_leader(asked)? {
        true => state.at_leader.page(state.way.quorum()?, prefix, after).await?,
        false => state.way.page(prefix, after).await?,
    };
    let more = more || lines.len() > limit;
    lines.truncate(limit);
    // The next page begins behind this one.
    let after = lines.last().filter(|_| more).map(|line| &line.election);
    let all: Vec<_> = lines.iter().map(shape::line).collect();
    Ok(data(&json!({ "elections": all, "after": after })))
}

async fn one(state: &State, asked: &Target, election: ElectionName) -> Answer {
    asked.knows(&["confirm", "from"])?;
    let client = match state.way.source()? {
        Source::Quorum(client) if asks_leader(asked)? => state.at_leader.reach(client).await?,
        Source::Quorum(client) => client.clone(),
        Source::Leases(..) => {
            let sighting = state.way.view(&election).await?;
            return Ok(data(&shape::line(&source::line(election, sighting))));
        }
    };
    if asked.text("confirm").is_some() {
        match client.ask(Question::Confirm).await? {
            Reply::Confirmed => {}
            other => return Err(Problem::unexpected(&other)),
        }
    }
    Ok(data(&shape::detail(&detail(&client, &election).await?)))
}

/// Whether the quorum leader is to answer: it alone knows how long each lease lasts.
fn asks_leader(asked: &Target) -> Result<bool, Problem> {
    match asked.text("from") {
        None => Ok(false),
        Some("leader") => Ok(true),
        Some(other) => {
            let what = format!("{other:?} cannot be asked");
            let why = "a node answers by itself, or has the quorum leader answer";
            Err(Problem::bad(what, why, "from=leader, or leave it out"))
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
    use crate::http::{Leads, Reach, Setup};

    /// HAProxy cut a healthy leader off, because the node behind this port was silent.
    #[tokio::test]
    async fn a_leader_says_so_by_its_lease_while_its_node_is_silent() {
        let elector = Elector::builder().connect("mem://silent-node").await.unwrap();
        let mut campaign = elector.campaign("e", "a").start().unwrap();
        let leadership = campaign.elected().await.unwrap();
        let leads = Leads::default();
        leads.add("a", leadership.lead());
        let (end, _silent) = local_pair(Incarnation::from_random(1));
        let reach = Reach::Node {
            end,
            endpoint: Endpoint::Tcp(String::from("127.0.0.1:1")),
            certificates: None,
            cluster: ClusterId::new(1),
            is_kept: true,
        };
        let contends = vec![("e".parse().unwrap(), String::from("a"))];
        let state = State::begin(Setup { reach, drift: Drift::default(), leads, contends });
        let ask = || async {
            let asked = Target::of(&"/leader".parse().unwrap()).unwrap();
            let (head, body) = leader(&state, &asked).await.unwrap().into_parts();
            let Body::Whole(Some(text)) = body else { panic!("no text") };
            (head.status, serde_json::from_slice::<Value>(&text).unwrap())
        };
        let (status, said) = ask().await;
        assert_eq!((status, &said["leads"]), (StatusCode::OK, &json!(true)));
        assert_eq!(said["leader"]["token"], json!(leadership.token()), "{said}");
        leadership.resign();
        assert_eq!(ask().await.0, StatusCode::SERVICE_UNAVAILABLE);
    }
}
