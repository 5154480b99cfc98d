//! Parses the `PUT` request with which a client contends. It does no I/O and reads no clock.

use std::time::Duration;

use tenure::internal::Ticket;
use tenure_core::{CandidateId, ElectionName, Value, WallTime, timing::Ttl};

use super::run_result::JobOptions;
use crate::{
    http::{
        access::ClaimedProcess,
        wire::{Problem, RequestTarget, parse},
    },
    json::millis,
};

/// Upper limit of `hang_ms`, `wait_ms` and `timeout_ms`. Without one, a deadline could overflow.
const MAX_DURATION: Duration = Duration::from_secs(24 * 60 * 60);

const PARAMETERS: [&str; 25] = [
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
    "lock",
];

/// Identifies a candidate at this port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CandidateKey {
    pub(crate) election: ElectionName,
    pub(crate) id: CandidateId,
}

/// One client's request to lead.
#[derive(Debug)]
pub(crate) struct CandidateRequest {
    pub(super) key: CandidateKey,
    pub(super) purpose: Purpose,
    pub(super) value: String,
    pub(super) priority: i32,
    pub(super) rank: u64,
    /// `None` asks for the default.
    pub(super) ttl: Option<Ttl>,
    pub(super) process_watch: ProcessWatch,
    /// `None` if the client sends no checks, and takes its deadlines from the response's lines instead.
    pub(super) checks: Option<Checks>,
    pub(super) job_options: JobOptions,
    /// The client will report the result of its work.
    pub(super) promises_result: bool,
    /// How long to wait for the store. A client that sets this has other ports to try, so it is also sent
    /// away if an outage begins while it waits.
    pub(super) timeout: Option<Duration>,
}

/// What a client asks for. A lock or a job is a *single attempt*: its response starts only once it
/// leads, it fails after `wait`, and it has at most one tenure.
#[derive(Debug, PartialEq)]
pub(super) enum Purpose {
    /// Contends until the client leaves, through any number of tenures.
    Campaign {
        /// The work is a service, so a release with a result says that it has finished or failed.
        is_service: bool,
        /// The work is a lock without a limit on its wait, so it queues for its id and at the store.
        is_lock: bool,
        /// Resumes the tenure that the client had at another port.
        ticket: Option<Ticket>,
    },
    Lock {
        wait: Duration,
    },
    /// Leads only if it can also take its slot.
    Job {
        wait: Duration,
        slot: SlotRequest,
    },
}

/// The period, version or tick for which a job runs once. A tick is one time in a schedule, such as 09:00
/// today for `0 9 * * *`.
#[derive(Debug, PartialEq)]
pub(super) struct SlotRequest {
    pub(super) name: Value,
    /// Some schedulers do not tell a job its tick. The job then gives a range of slots, from this one to
    /// `name`, and skips if a rival has taken any of them. It comes from the parameter `slot_since`.
    pub(super) earliest: Option<Value>,
    /// A slot in that range is ignored if it was taken before this time, because it was for an earlier tick.
    /// The client's clock may differ from ours, so the parameter `slot_since_ms` gives it as an age.
    pub(super) ignores_taken_before: Option<WallTime>,
    /// The wait ends as soon as another candidate has taken the slot.
    pub(super) skips_if_taken: bool,
}

/// Whether to watch the client's process, whose death then proves that the work has stopped.
#[derive(Debug)]
pub(super) enum ProcessWatch {
    Never,
    IfPossible(ClaimedProcess),
    /// The request fails if the process cannot be watched.
    Required(Option<ClaimedProcess>),
}

/// The options of a client that sends checks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checks {
    /// The client counts as gone after this long without a check. `terms.rs` may choose another time.
    pub(super) hang_timeout: Option<Duration>,
    /// Each check returns a ticket.
    pub(super) wants_ticket: bool,
    /// The first line of the response promises a deadline, which saves the first check (`grant=true`).
    pub(super) wants_first_promise: bool,
}

impl CandidateKey {
    pub(crate) fn parse(election: &str, id: &str) -> Result<Self, Problem> {
        Ok(Self { election: parse("election", election)?, id: parse("id", id)? })
    }
}

impl CandidateRequest {
    /// Only a quorum supports tickets.
    pub(crate) fn parse(
        key: CandidateKey,
        target: &RequestTarget,
        is_quorum: bool,
        now: WallTime,
    ) -> Result<Self, Problem> {
        target.allow_only(&PARAMETERS)?;
        let ticket: Option<Ticket> = target.value("resume")?;
        if ticket.is_some() && !is_quorum {
            let reason = "a tenure there ends with the port that holds it";
            return Err(Problem::unsupported_by_store(reason));
        }
        Ok(Self {
            timeout: parse_duration(target, "timeout_ms")?,
            ttl: ticket.map_or_else(|| parse_ttl(target), |ticket| Ok(Some(ticket.ttl)))?,
            process_watch: parse_process_watch(target)?,
            checks: parse_checks(target, ticket.is_some(), is_quorum)?,
            purpose: parse_purpose(target, ticket, now)?,
            value: target.text("value").unwrap_or(key.id.as_str()).to_owned(),
            key,
            priority: target.value("priority")?.unwrap_or(0),
            rank: target.value("rank")?.unwrap_or(0),
            job_options: JobOptions::parse(target)?,
            promises_result: target.flag("run")?,
        })
    }

    /// How long a single attempt may wait. `None` for a campaign.
    pub(super) fn wait(&self) -> Option<Duration> {
        match self.purpose {
            Purpose::Campaign { .. } => None,
            Purpose::Lock { wait } | Purpose::Job { wait, .. } => Some(wait),
        }
    }

    pub(super) fn is_single_attempt(&self) -> bool {
        self.wait().is_some()
    }

    pub(super) fn is_lock_without_limit(&self) -> bool {
        matches!(self.purpose, Purpose::Campaign { is_lock: true, .. })
    }

    pub(super) fn ticket(&self) -> Option<Ticket> {
        if let Purpose::Campaign { ticket, .. } = self.purpose { ticket } else { None }
    }

    pub(super) fn slot(&self) -> Option<&SlotRequest> {
        if let Purpose::Job { slot, .. } = &self.purpose { Some(slot) } else { None }
    }

    /// Whether the client has other ports to try when this one cannot reach its store.
    pub(super) fn fails_over(&self) -> bool {
        self.timeout.is_some()
    }

    /// A lock or job that does not wait finds its id in use because another thread of its client holds the
    /// lock. But with other ports to try, that may be the client's own earlier request, which does no work.
    pub(super) fn skips_if_id_is_in_use(&self) -> bool {
        self.wait() == Some(Duration::ZERO) && !self.fails_over()
    }
}

fn parse_purpose(
    target: &RequestTarget,
    ticket: Option<Ticket>,
    now: WallTime,
) -> Result<Purpose, Problem> {
    let tick_age = target.value("slot_since_ms")?.map(Duration::from_millis);
    let earliest = parse_slot(target, "slot_since")?;
    let (slot, wait) = (parse_slot(target, "slot")?, parse_duration(target, "wait_ms")?);
    let (skips_if_taken, is_service) = (target.flag("skip_if_taken")?, target.flag("service")?);
    let is_lock = target.flag("lock")? && !is_service && ticket.is_none();
    // A client that resumes its tenure may repeat its whole original request. It has already waited and
    // taken its slot, so it continues as a campaign.
    Ok(match (ticket, slot, wait) {
        (Some(_), ..) | (None, None, None) => Purpose::Campaign { is_service, is_lock, ticket },
        (None, None, Some(wait)) => Purpose::Lock { wait },
        (None, Some(name), wait) => {
            let earliest = earliest.filter(|earliest| earliest.as_str() < name.as_str());
            let ignores_taken_before = tick_age.map(|age| now.before(age));
            let slot = SlotRequest { name, earliest, ignores_taken_before, skips_if_taken };
            Purpose::Job { wait: wait.unwrap_or_default(), slot }
        }
    })
}

fn parse_checks(
    target: &RequestTarget,
    has_ticket: bool,
    is_quorum: bool,
) -> Result<Option<Checks>, Problem> {
    let sends_checks = target.flag("checks")?;
    let hang_timeout = parse_duration(target, "hang_ms")?;
    let wants_ticket = has_ticket || target.flag("resumable")?;
    let wants_first_promise = target.flag("grant")?;
    if !sends_checks && (hang_timeout.is_some() || wants_ticket || wants_first_promise) {
        let reason = "hang_ms, grant, resumable and resume are for a client that checks its lease";
        return Err(Problem::bad_request("the request lacks checks=true", reason, "add it"));
    }
    let wants_ticket = wants_ticket && is_quorum;
    Ok(sends_checks.then_some(Checks { hang_timeout, wants_ticket, wants_first_promise }))
}

fn parse_process_watch(target: &RequestTarget) -> Result<ProcessWatch, Problem> {
    let start_ticks = target.value("pid_started")?;
    let host = target.text("pid_host").map(str::to_owned);
    let claim = target.value("pid")?.map(|pid| ClaimedProcess { pid, start_ticks, host });
    match target.text("ends") {
        None => Ok(claim.map_or(ProcessWatch::Never, ProcessWatch::IfPossible)),
        Some("lease") => Ok(ProcessWatch::Never),
        Some("process") => Ok(ProcessWatch::Required(claim)),
        Some(other) => {
            let title = format!("invalid value {other:?} for ends");
            let hint = "ends=process or ends=lease";
            Err(Problem::bad_request(title, "work ends with your process, or with the lease", hint))
        }
    }
}

fn parse_ttl(target: &RequestTarget) -> Result<Option<Ttl>, Problem> {
    let hint = "omit ttl_ms to get the default lease";
    let ttl = target.value("ttl_ms")?.map(|ms| Ttl::new(Duration::from_millis(ms))).transpose();
    ttl.map_err(|error| Problem::bad_request("invalid lease", error, hint))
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

#[cfg(test)]
impl CandidateRequest {
    /// The request of a candidate in the election `e`.
    pub(super) fn for_test(id: &str, query: &str) -> Result<Self, Problem> {
        let target = RequestTarget::from_uri(&format!("/?{query}").parse().unwrap())?;
        Self::parse(CandidateKey::parse("e", id)?, &target, true, WallTime::from_micros(9_000_000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_select_the_purpose() {
        let ms = Duration::from_millis;
        const TICKET: &str = "a-1-7-1388";
        let ticket: Ticket = TICKET.parse().unwrap();
        let campaign =
            |is_service, ticket| Purpose::Campaign { is_service, is_lock: false, ticket };
        let job = |wait, earliest: Option<&str>, ignores_taken_before| {
            let (name, earliest) =
                (Value::new("5").unwrap(), earliest.map(|it| Value::new(it).unwrap()));
            Purpose::Job {
                wait,
                slot: SlotRequest { name, earliest, ignores_taken_before, skips_if_taken: false },
            }
        };
        for (query, expected) in [
            ("", campaign(false, None)),
            ("service=true&run=true&slot_since=4", campaign(true, None)),
            ("lock=true", Purpose::Campaign { is_service: false, is_lock: true, ticket: None }),
            ("lock=true&service=true", campaign(true, None)),
            (&format!("lock=true&checks=true&resume={TICKET}"), campaign(false, Some(ticket))),
            ("lock=true&wait_ms=0", Purpose::Lock { wait: ms(0) }),
            ("wait_ms=0", Purpose::Lock { wait: ms(0) }),
            ("wait_ms=70&service=true", Purpose::Lock { wait: ms(70) }),
            ("slot=5", job(ms(0), None, None)),
            ("slot=5&wait_ms=70&slot_since=4", job(ms(70), Some("4"), None)),
            (
                "slot=5&slot_since=5&slot_since_ms=2000",
                job(ms(0), None, Some(WallTime::from_micros(7_000_000))),
            ),
            (
                &format!("slot=5&wait_ms=70&checks=true&resume={TICKET}"),
                campaign(false, Some(ticket)),
            ),
        ] {
            assert_eq!(
                CandidateRequest::for_test("a", query).unwrap().purpose,
                expected,
                "{query}"
            );
        }
    }

    #[test]
    fn invalid_request_names_its_fault() {
        for (query, title) in [
            ("wait=5", "unknown parameter \"wait\""),
            ("wait_ms=86400001", "wait_ms is too long"),
            ("slot=", "invalid slot"),
            ("ttl_ms=0", "invalid lease"),
            ("grant=true", "the request lacks checks=true"),
            ("ends=never", "invalid value \"never\" for ends"),
        ] {
            assert_eq!(CandidateRequest::for_test("a", query).unwrap_err().title, title);
        }
    }
}
