//! Parses and validates the `PUT` request with which a client contends.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tenure::Ticket;
use tenure_core::{CandidateId, ElectionName, Moment, Value, timing::Ttl};
use tenure_quorum::clock;
use tokio::time::{Instant, timeout_at};

use super::{
    asked::Target,
    guard::Caller,
    problem::Problem,
    process::{Claim, Process},
    source::Source,
    state::State,
};
use crate::json::millis;

/// A lease must outlive a change of the quorum leader.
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
pub(super) struct Application {
    pub(super) election: ElectionName,
    pub(super) id: CandidateId,
    pub(super) value: String,
    pub(super) ttl: Ttl,
    pub(super) priority: i32,
    pub(super) rank: u64,
    /// The client's work ends with this process.
    pub(super) process: Option<Process>,
    /// The client checks its lease, and counts as gone when it is silent for so long.
    pub(super) hang: Option<Duration>,
    /// The client wants an answer only when it leads, or after this long.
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
pub(super) fn abilities(state: &State) -> Json {
    let mut can = Vec::new();
    if state.takes_candidates().is_ok() {
        can.extend(["candidates", "pid", "hang_ms", "wait_ms", "slot"]);
        can.extend(["grant", "port", "timeout_ms", "result", "slot_since"]);
    }
    if state.is_at_quorum() {
        can.extend(["resume", "late_result"]);
    }
    json!({ "version": env!("CARGO_PKG_VERSION"), "store": state.store(), "can": can })
}

impl Application {
    pub(super) async fn read(
        state: &State,
        (election, id): (ElectionName, CandidateId),
        asked: &Target,
        caller: Caller,
    ) -> Result<Self, Problem> {
        let received = clock::moment();
        asked.knows(&PARAMETERS)?;
        let timeout = duration(asked, "timeout_ms")?;
        let store_deadline = Instant::now() + timeout.unwrap_or(STORE_TIMEOUT);
        let ticket: Option<Ticket> = asked.value("resume")?;
        if ticket.is_some() && !state.is_at_quorum() {
            return Err(Problem::only_leases("a tenure there ends with the port that holds it"));
        }
        let ttl = match ticket {
            Some(ticket) => ticket.ttl,
            None => by_deadline(store_deadline, lease(state, asked)).await??,
        };
        let process = process(asked, caller).await?;
        let checks = asked.value("checks")?.unwrap_or(false);
        let hang = duration(asked, "hang_ms")?;
        let wants_ticket = ticket.is_some() || asked.value("resumable")?.unwrap_or(false);
        let wants_grant = asked.value("grant")?.unwrap_or(false);
        if !checks && (hang.is_some() || wants_ticket || wants_grant) {
            let why = "hang_ms, grant, resumable and resume are for a client that checks its lease";
            return Err(Problem::bad("the request lacks checks=true", why, "add it"));
        }
        // Only silence tells that another machine has vanished.
        let hang = hang.filter(|_| process.is_some()).unwrap_or_default().max(ttl.get());
        // A client that moves may repeat its whole request: it has waited, and has its slot.
        let slot_since = slot(asked, "slot_since")?;
        let slot = slot(asked, "slot")?.filter(|_| ticket.is_none());
        let wait = duration(asked, "wait_ms")?.filter(|_| ticket.is_none());
        let is_single = wait.is_some() || slot.is_some();
        Ok(Self {
            value: asked.text("value").unwrap_or(id.as_str()).to_owned(),
            election,
            id,
            ttl,
            priority: asked.value("priority")?.unwrap_or(0),
            rank: asked.value("rank")?.unwrap_or(0),
            process,
            hang: checks.then_some(hang),
            wait: wait.or(slot.as_ref().map(|_| Duration::ZERO)),
            slot_since: slot_since
                .filter(|since| slot.as_ref().is_some_and(|slot| since.as_str() < slot.as_str())),
            slot,
            wants_ticket: wants_ticket && state.is_at_quorum(),
            ticket,
            grant_from: wants_grant.then_some(received),
            reports_run: asked.value("run")?.unwrap_or(false) && (is_single || ticket.is_some()),
            fails_over: timeout.is_some(),
            store_deadline,
        })
    }
}

fn duration(asked: &Target, name: &str) -> Result<Option<Duration>, Problem> {
    match asked.value(name)?.map(Duration::from_millis) {
        Some(length) if length > MAX_DURATION => {
            let next = format!("{name}={} or less", millis(MAX_DURATION));
            Err(Problem::bad(format!("{name} is too long"), "a day is the longest", next))
        }
        length => Ok(length),
    }
}

fn slot(asked: &Target, name: &str) -> Result<Option<Value>, Problem> {
    let refuse = |why: String| Problem::bad("that is no slot", why, "slot=2026-11-21T05:00");
    match asked.text(name) {
        Some("") => Err(refuse(String::from("it is empty"))),
        text => text.map(Value::new).transpose().map_err(|error| refuse(error.to_string())),
    }
}

async fn lease(state: &State, asked: &Target) -> Result<Ttl, Problem> {
    let next = "leave ttl_ms out to get the default lease";
    let ttl = asked.value("ttl_ms")?.map(|ms| Ttl::new(Duration::from_millis(ms))).transpose();
    let ttl = ttl.map_err(|error| Problem::bad("that is no lease", error, next))?;
    let least = match state.way.source()? {
        Source::Quorum(client) => {
            let status = client.cluster().await?.status;
            // In calm it is shorter for a while: what suits only that would be refused later.
            status.longest_election_timeout.or(status.election_timeout)
        }
        // Connecting says whether the store can keep it.
        Source::Leases(..) => None,
    };
    let least = least.unwrap_or_default() * MIN_ELECTION_TIMEOUTS;
    let usual = || Ttl::new(least).unwrap_or(Ttl::USUAL).max(Ttl::USUAL);
    let ttl = ttl.unwrap_or_else(usual);
    if ttl.get() < least {
        let why = "the quorum may need longer to replace a leader that went silent";
        let next = format!("ttl_ms={} or more", millis(least));
        return Err(Problem::bad(format!("a lease of {ttl} is too short here"), why, next));
    }
    Ok(ttl)
}

/// The process with which the client's work ends, if this port can watch it.
async fn process(asked: &Target, caller: Caller) -> Result<Option<Process>, Problem> {
    let started = asked.value("pid_started")?;
    let host = asked.text("pid_host").map(str::to_owned);
    let claim = asked.value("pid")?.map(|pid| Claim { pid, started, host });
    let find = || Process::of(caller.other, caller.own, claim.clone());
    match asked.text("ends") {
        None if claim.is_some() => Ok(find().await.ok()),
        None | Some("lease") => Ok(None),
        Some("process") => find().await.map(Some).map_err(|why| {
            let what = "this server cannot watch your process";
            Problem::bad(what, why, "leave ends out: then the lease runs out")
        }),
        Some(other) => {
            let what = format!("ends cannot be {other:?}");
            let next = "ends=process or ends=lease";
            Err(Problem::bad(what, "work ends with your process, or with the lease", next))
        }
    }
}
