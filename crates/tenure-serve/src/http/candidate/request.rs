//! Parses and validates the `PUT` request with which a client contends.

use std::time::Duration;

use hyper::StatusCode;
use serde_json::{Value as Json, json};
use tenure::Ticket;
use tenure_core::{CandidateId, ElectionName, Moment, Value, WallTime, timing::Ttl};
use tenure_quorum::clock;
use tokio::time::{Instant, timeout_at};

use crate::http::{
    access::auth::Caller,
    access::process::{ClaimedProcess, Process},
    api::state::ServerState,
    candidate::admission::start_limit::Admitted,
    candidate::run_result::JobOptions,
    store::reader::ElectionSource,
    wire::problem::Problem,
    wire::target::RequestTarget,
};
use crate::json::millis;

/// A lease must last this many election timeouts, to outlive a change of the quorum leader.
const MIN_ELECTION_TIMEOUTS: u32 = 3;
/// Upper limit of `hang_ms`, `wait_ms` and `timeout_ms`.
const MAX_DURATION: Duration = Duration::from_secs(24 * 60 * 60);
/// How long a request waits for the store, unless it has `timeout_ms`.
pub(crate) const STORE_TIMEOUT: Duration = Duration::from_secs(5);

const PARAMETERS: [&str; 24] = [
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
    "slot_since_ms",
    "skip_if_taken",
    "expect_every_ms",
    "next_run_ms",
    "create_job",
    "service",
];

/// One client's request to lead.
#[derive(Debug)]
pub(crate) struct CandidateRequest {
    pub(crate) election: ElectionName,
    pub(crate) id: CandidateId,
    pub(crate) value: String,
    pub(crate) ttl: Ttl,
    pub(crate) priority: i32,
    pub(crate) rank: u64,
    /// The client's work ends with this process.
    pub(crate) process: Option<Process>,
    /// Set if the client sends checks (requests for its remaining lease time). The client counts as
    /// gone after this long without a check.
    pub(crate) hang_timeout: Option<Duration>,
    /// If set, the response starts only when the client leads, and the request fails after this
    /// long.
    pub(crate) wait_timeout: Option<Duration>,
    /// The client leads only if this slot is not taken.
    pub(crate) slot: Option<Value>,
    /// Set if the client does not know the exact slot of its work, which then lies between this
    /// slot and `slot`, inclusive.
    pub(crate) earliest_slot: Option<Value>,
    /// The work's tick came after this time, so a slot that was taken earlier was not for it.
    pub(crate) tick_after: Option<WallTime>,
    /// The wait ends as soon as another candidate has taken the slot.
    pub(crate) skips_if_taken: bool,
    pub(crate) job: JobOptions,
    /// Whether check responses include a ticket, with which the client can resume its tenure on
    /// another port.
    pub(crate) wants_ticket: bool,
    /// The ticket for a tenure that the client had on another port.
    pub(crate) ticket: Option<Ticket>,
    /// With `grant=true`: when the request arrived. The validity in the first response line counts
    /// from this time.
    pub(crate) validity_start: Option<Moment>,
    /// The client will report the result of its work.
    pub(crate) reports_run: bool,
    /// The work is a service. A release with a result says that it has finished or failed.
    pub(crate) is_service: bool,
    /// The client sent `timeout_ms`, so it tries other ports when this port has no quorum.
    pub(crate) fails_over: bool,
    /// The request fails unless the store has responded by this time.
    pub(crate) store_deadline: Instant,
}

/// Fails with 503 if the store has not responded by the deadline.
pub(crate) async fn with_store_deadline<T>(
    deadline: Instant,
    response: impl Future<Output = T>,
) -> Result<T, Problem> {
    timeout_at(deadline, response).await.map_err(|_| store_timed_out())
}

pub(crate) fn store_timed_out() -> Problem {
    Problem::no_quorum("the store did not respond to this port in time")
}

/// `GET /v1`: lists the supported features. A client sends only listed parameters, since others are
/// refused.
pub(crate) fn capabilities(state: &ServerState) -> Json {
    let mut features = Vec::new();
    if state.ensure_candidates_supported().is_ok() {
        features.extend(["candidates", "pid", "hang_ms", "wait_ms", "slot"]);
        features.extend(["grant", "port", "timeout_ms", "result", "slot_since", "jobs", "service"]);
        features.push("crashed");
    }
    if state.uses_quorum() {
        features.extend(["resume", "late_result", "release"]);
    }
    json!({ "version": env!("CARGO_PKG_VERSION"), "store": state.store_kind(), "can": features })
}

impl CandidateRequest {
    /// Waits for admission, because parsing already asks the node and opens the client's pidfd.
    pub(crate) async fn parse(
        state: &ServerState,
        (election, id): (ElectionName, CandidateId),
        target: &RequestTarget,
        caller: Caller,
    ) -> Result<(Self, Admitted), Problem> {
        let received_at = clock::moment();
        target.allow_only(&PARAMETERS)?;
        let tick_after = target.value("slot_since_ms")?;
        let tick_after = tick_after.map(|ms| clock::wall_time().before(Duration::from_millis(ms)));
        let timeout = parse_duration(target, "timeout_ms")?;
        let store_deadline = Instant::now() + timeout.unwrap_or(STORE_TIMEOUT);
        let ticket: Option<Ticket> = target.value("resume")?;
        if ticket.is_some() && !state.uses_quorum() {
            return Err(Problem::unsupported_by_store(
                "a tenure there ends with the port that holds it",
            ));
        }
        let admitted = state.admission.admit(ticket.is_some(), store_deadline).await?;
        let ttl = match ticket {
            Some(ticket) => ticket.ttl,
            None => with_store_deadline(store_deadline, resolve_ttl(state, target)).await??,
        };
        let process = find_client_process(target, caller).await?;
        let sends_checks = target.value("checks")?.unwrap_or(false);
        let hang_timeout = parse_duration(target, "hang_ms")?;
        let wants_ticket = ticket.is_some() || target.value("resumable")?.unwrap_or(false);
        let wants_grant = target.value("grant")?.unwrap_or(false);
        if !sends_checks && (hang_timeout.is_some() || wants_ticket || wants_grant) {
            let reason =
                "hang_ms, grant, resumable and resume are for a client that checks its lease";
            return Err(Problem::bad_request("the request lacks checks=true", reason, "add it"));
        }
        // Without a watched process, only missing checks show that the client is gone.
        let hang_timeout =
            hang_timeout.filter(|_| process.is_some()).unwrap_or_default().max(ttl.get());
        // A client that resumes its tenure here may repeat its whole original request. It has
        // already waited and taken its slot, so those parameters are ignored.
        let earliest_slot = parse_slot(target, "slot_since")?;
        let slot = parse_slot(target, "slot")?.filter(|_| ticket.is_none());
        let wait_timeout = parse_duration(target, "wait_ms")?.filter(|_| ticket.is_none());
        let is_single_attempt = wait_timeout.is_some() || slot.is_some();
        let request = Self {
            value: target.text("value").unwrap_or(id.as_str()).to_owned(),
            election,
            id,
            ttl,
            priority: target.value("priority")?.unwrap_or(0),
            rank: target.value("rank")?.unwrap_or(0),
            process,
            hang_timeout: sends_checks.then_some(hang_timeout),
            wait_timeout: wait_timeout.or(slot.as_ref().map(|_| Duration::ZERO)),
            earliest_slot: earliest_slot
                .filter(|since| slot.as_ref().is_some_and(|slot| since.as_str() < slot.as_str())),
            slot,
            tick_after,
            skips_if_taken: target.value("skip_if_taken")?.unwrap_or(false),
            job: JobOptions::parse(target)?,
            wants_ticket: wants_ticket && state.uses_quorum(),
            ticket,
            validity_start: wants_grant.then_some(received_at),
            reports_run: target.value("run")?.unwrap_or(false)
                && (is_single_attempt || ticket.is_some()),
            is_service: target.value("service")?.unwrap_or(false) && !is_single_attempt,
            fails_over: timeout.is_some(),
            store_deadline,
        };
        Ok((request, admitted))
    }

    /// When the client expects a response at the latest.
    pub(crate) fn final_deadline(&self) -> Instant {
        self.store_deadline + self.wait_timeout.unwrap_or_default()
    }

    /// Whether this is a single attempt that may wait.
    pub(crate) fn may_wait(&self) -> bool {
        self.wait_timeout > Some(Duration::ZERO)
    }

    pub(crate) fn not_elected(&self) -> Problem {
        Problem::new(
            StatusCode::CONFLICT,
            "not_elected",
            format!("{} is not the leader of {}", self.id, self.election),
            "another candidate leads, or no candidate may lead at the moment",
            "skip the work, or try again later",
        )
    }
}

fn parse_duration(target: &RequestTarget, name: &str) -> Result<Option<Duration>, Problem> {
    match target.value(name)?.map(Duration::from_millis) {
        Some(duration) if duration > MAX_DURATION => {
            let hint = format!("{name}={} or less", millis(MAX_DURATION));
            Err(Problem::bad_request(format!("{name} is too long"), "the maximum is one day", hint))
        }
        duration => Ok(duration),
    }
}

fn parse_slot(target: &RequestTarget, name: &str) -> Result<Option<Value>, Problem> {
    let invalid =
        |reason: String| Problem::bad_request("invalid slot", reason, "slot=2026-11-21T05:00");
    match target.text(name) {
        Some("") => Err(invalid(String::from("it is empty"))),
        text => text.map(Value::new).transpose().map_err(|error| invalid(error.to_string())),
    }
}

pub(crate) async fn resolve_ttl(
    state: &ServerState,
    target: &RequestTarget,
) -> Result<Ttl, Problem> {
    let hint = "omit ttl_ms to get the default lease";
    let ttl = target.value("ttl_ms")?.map(|ms| Ttl::new(Duration::from_millis(ms))).transpose();
    let ttl = ttl.map_err(|error| Problem::bad_request("invalid lease", error, hint))?;
    let min_ttl = match state.source.source()? {
        ElectionSource::Quorum(client) => {
            let status = client.cluster().await?.status;
            // The election timeout is adaptive. A lease that fits only its current value would be
            // refused later.
            status.longest_election_timeout.or(status.election_timeout)
        }
        // Connecting fails if the store cannot support this TTL.
        ElectionSource::External(..) => None,
    };
    let min_ttl = min_ttl.unwrap_or_default() * MIN_ELECTION_TIMEOUTS;
    let default_ttl = || Ttl::new(min_ttl).unwrap_or(Ttl::DEFAULT).max(Ttl::DEFAULT);
    let ttl = ttl.unwrap_or_else(default_ttl);
    if ttl.get() < min_ttl {
        let reason = "the quorum may need longer to replace a leader that went silent";
        let hint = format!("ttl_ms={} or more", millis(min_ttl));
        return Err(Problem::bad_request(
            format!("a lease of {ttl} is too short here"),
            reason,
            hint,
        ));
    }
    Ok(ttl)
}

/// The process with which the client's work ends, if this port can watch it.
async fn find_client_process(
    target: &RequestTarget,
    caller: Caller,
) -> Result<Option<Process>, Problem> {
    let start_ticks = target.value("pid_started")?;
    let host = target.text("pid_host").map(str::to_owned);
    let claim = target.value("pid")?.map(|pid| ClaimedProcess { pid, start_ticks, host });
    let find = || Process::from_connection(caller.peer, caller.local, claim.clone());
    match target.text("ends") {
        None if claim.is_some() => Ok(find().await.ok()),
        None | Some("lease") => Ok(None),
        Some("process") => find().await.map(Some).map_err(|reason| {
            let title = "this server cannot watch your process";
            Problem::bad_request(title, reason, "omit ends: then the lease expires")
        }),
        Some(other) => {
            let title = format!("invalid value {other:?} for ends");
            let hint = "ends=process or ends=lease";
            Err(Problem::bad_request(title, "work ends with your process, or with the lease", hint))
        }
    }
}
