//! Parses and validates the `PUT` request with which a client contends.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tenure::Ticket;
use tenure_core::{CandidateId, ElectionName, Moment, Value, timing::Ttl};
use tenure_quorum::clock;
use tokio::time::{Instant, timeout_at};

use super::{
    auth::Caller,
    problem::Problem,
    process::{ClaimedProcess, Process},
    source::ElectionSource,
    state::ServerState,
    target::RequestTarget,
};
use crate::json::millis;

/// A lease must last this many election timeouts, to outlive a change of the quorum leader.
const MIN_ELECTION_TIMEOUTS: u32 = 3;
/// Upper limit of `hang_ms`, `wait_ms` and `timeout_ms`.
const MAX_DURATION: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a request waits for the store, unless it has `timeout_ms`.
pub(super) const STORE_TIMEOUT: Duration = Duration::from_secs(5);

const PARAMETERS: [&str; 18] = [
    "ttl_ms",
    "value",
    "priority",
    "rank",
    "ends",
    "checks",
    "pid",
    "pid_started",
    "pid_host",
    "hang_ms",
    "wait_ms",
    "slot",
    "slot_since",
    "resumable",
    "resume",
    "grant",
    "run",
    "timeout_ms",
];

/// One client's request to lead.
#[derive(Debug)]
pub(super) struct CandidateRequest {
    pub(super) election: ElectionName,
    pub(super) id: CandidateId,
    pub(super) value: String,
    pub(super) ttl: Ttl,
    pub(super) priority: i32,
    pub(super) rank: u64,
    /// The client's work ends with this process.
    pub(super) process: Option<Process>,
    /// Set if the client sends checks: it counts as gone after this long without one.
    pub(super) hang_timeout: Option<Duration>,
    /// The response starts only when the client leads, or fails after this long.
    pub(super) wait: Option<Duration>,
    /// The client leads only if this slot is not taken.
    pub(super) slot: Option<Value>,
    /// The client does not know the exact slot of its work: it is this one, `slot`, or one between.
    pub(super) slot_since: Option<Value>,
    /// Checks give the client a ticket.
    pub(super) wants_ticket: bool,
    /// The tenure that the client had at another port.
    pub(super) ticket: Option<Ticket>,
    /// With `grant=true`: when the request arrived. The validity in the first line counts from here.
    pub(super) grant_from: Option<Moment>,
    /// The client will report the result of its work.
    pub(super) reports_run: bool,
    /// The client sent `timeout_ms`, so it tries other ports when this one has no quorum.
    pub(super) fails_over: bool,
    /// When the request fails unless the store has responded.
    pub(super) store_deadline: Instant,
}

/// Fails with 503 if the store has not responded by the deadline.
pub(super) async fn by_deadline<T>(
    deadline: Instant,
    response: impl Future<Output = T>,
) -> Result<T, Problem> {
    timeout_at(deadline, response).await.map_err(|_| store_timed_out())
}

pub(super) fn store_timed_out() -> Problem {
    Problem::no_quorum("the store did not respond to this port in time")
}

/// `GET /v1`: a client sends only what is listed, since other parameters are refused.
pub(super) fn capabilities(state: &ServerState) -> Json {
    let mut can = Vec::new();
    if state.takes_candidates().is_ok() {
        can.extend(["candidates", "pid", "hang_ms", "wait_ms", "slot"]);
        can.extend(["grant", "port", "timeout_ms", "result", "slot_since"]);
    }
    if state.uses_quorum() {
        can.extend(["resume", "late_result"]);
    }
    json!({ "version": env!("CARGO_PKG_VERSION"), "store": state.store(), "can": can })
}

impl CandidateRequest {
    pub(super) async fn read(
        state: &ServerState,
        (election, id): (ElectionName, CandidateId),
        target: &RequestTarget,
        caller: Caller,
    ) -> Result<Self, Problem> {
        let received = clock::moment();
        target.allow_only(&PARAMETERS)?;
        let timeout = duration(target, "timeout_ms")?;
        let store_deadline = Instant::now() + timeout.unwrap_or(STORE_TIMEOUT);
        let ticket: Option<Ticket> = target.value("resume")?;
        if ticket.is_some() && !state.uses_quorum() {
            return Err(Problem::only_leases("a tenure there ends with the port that holds it"));
        }
        let ttl = match ticket {
            Some(ticket) => ticket.ttl,
            None => by_deadline(store_deadline, lease(state, target)).await??,
        };
        let process = process(target, caller).await?;
        let checks = target.value("checks")?.unwrap_or(false);
        let hang_timeout = duration(target, "hang_ms")?;
        let wants_ticket = ticket.is_some() || target.value("resumable")?.unwrap_or(false);
        let wants_grant = target.value("grant")?.unwrap_or(false);
        if !checks && (hang_timeout.is_some() || wants_ticket || wants_grant) {
            let reason =
                "hang_ms, grant, resumable and resume are for a client that checks its lease";
            return Err(Problem::bad("the request lacks checks=true", reason, "add it"));
        }
        // Without a watched process, only missing checks show that the client is gone.
        let hang_timeout =
            hang_timeout.filter(|_| process.is_some()).unwrap_or_default().max(ttl.get());
        // A client that moves may repeat its whole request: it has waited, and has its slot.
        let slot_since = slot(target, "slot_since")?;
        let slot = slot(target, "slot")?.filter(|_| ticket.is_none());
        let wait = duration(target, "wait_ms")?.filter(|_| ticket.is_none());
        let is_single = wait.is_some() || slot.is_some();
        Ok(Self {
            value: target.text("value").unwrap_or(id.as_str()).to_owned(),
            election,
            id,
            ttl,
            priority: target.value("priority")?.unwrap_or(0),
            rank: target.value("rank")?.unwrap_or(0),
            process,
            hang_timeout: checks.then_some(hang_timeout),
            wait: wait.or(slot.as_ref().map(|_| Duration::ZERO)),
            slot_since: slot_since
                .filter(|since| slot.as_ref().is_some_and(|slot| since.as_str() < slot.as_str())),
            slot,
            wants_ticket: wants_ticket && state.uses_quorum(),
            ticket,
            grant_from: wants_grant.then_some(received),
            reports_run: target.value("run")?.unwrap_or(false) && (is_single || ticket.is_some()),
            fails_over: timeout.is_some(),
            store_deadline,
        })
    }
}

fn duration(target: &RequestTarget, name: &str) -> Result<Option<Duration>, Problem> {
    match target.value(name)?.map(Duration::from_millis) {
        Some(length) if length > MAX_DURATION => {
            let next = format!("{name}={} or less", millis(MAX_DURATION));
            Err(Problem::bad(format!("{name} is too long"), "the maximum is one day", next))
        }
        length => Ok(length),
    }
}

fn slot(target: &RequestTarget, name: &str) -> Result<Option<Value>, Problem> {
    let invalid =
        |reason: String| Problem::bad("the slot is not valid", reason, "slot=2026-11-21T05:00");
    match target.text(name) {
        Some("") => Err(invalid(String::from("it is empty"))),
        text => text.map(Value::new).transpose().map_err(|error| invalid(error.to_string())),
    }
}

async fn lease(state: &ServerState, target: &RequestTarget) -> Result<Ttl, Problem> {
    let next = "leave ttl_ms out to get the default lease";
    let ttl = target.value("ttl_ms")?.map(|ms| Ttl::new(Duration::from_millis(ms))).transpose();
    let ttl = ttl.map_err(|error| Problem::bad("the lease is not valid", error, next))?;
    let min_ttl = match state.source.source()? {
        ElectionSource::Quorum(client) => {
            let status = client.cluster().await?.status;
            // The timeout adapts. A lease that fits only its current value would be refused later.
            status.longest_election_timeout.or(status.election_timeout)
        }
        // Connecting fails if the store cannot support this TTL.
        ElectionSource::Leases(..) => None,
    };
    let min_ttl = min_ttl.unwrap_or_default() * MIN_ELECTION_TIMEOUTS;
    let default_ttl = || Ttl::new(min_ttl).unwrap_or(Ttl::USUAL).max(Ttl::USUAL);
    let ttl = ttl.unwrap_or_else(default_ttl);
    if ttl.get() < min_ttl {
        let reason = "the quorum may need longer to replace a leader that went silent";
        let next = format!("ttl_ms={} or more", millis(min_ttl));
        return Err(Problem::bad(format!("a lease of {ttl} is too short here"), reason, next));
    }
    Ok(ttl)
}

/// The process with which the client's work ends, if this port can watch it.
async fn process(target: &RequestTarget, caller: Caller) -> Result<Option<Process>, Problem> {
    let started = target.value("pid_started")?;
    let host = target.text("pid_host").map(str::to_owned);
    let claim = target.value("pid")?.map(|pid| ClaimedProcess { pid, started, host });
    let find = || Process::of(caller.peer, caller.local, claim.clone());
    match target.text("ends") {
        None if claim.is_some() => Ok(find().await.ok()),
        None | Some("lease") => Ok(None),
        Some("process") => find().await.map(Some).map_err(|reason| {
            let what = "this server cannot watch your process";
            Problem::bad(what, reason, "leave ends out: then the lease runs out")
        }),
        Some(other) => {
            let what = format!("ends cannot be {other:?}");
            let next = "ends=process or ends=lease";
            Err(Problem::bad(what, "work ends with your process, or with the lease", next))
        }
    }
}
