//! The registry of this port's candidates, through which checks and releases find them.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hyper::{
    Response, StatusCode,
    header::{CONNECTION, HeaderValue},
};
use serde_json::{Value, json};
use tenure::{Lead, Ticket};
use tenure_core::{
    CandidateId, ElectionName, Moment, Token,
    timing::{Drift, Ttl, holder_deadline},
    work::RunResult,
};
use tenure_quorum::clock;
use tokio::sync::Notify;

use super::{
    body::Body, leads::OwnTenure, problem::Problem, process::Process, target::RequestTarget,
};
use crate::json::millis;

/// How often to poll for the store's first response, or for a free id.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long to wait for the store to confirm a withdrawal.
pub(super) const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

/// The most common duplicate is the candidate's own registration from before a crash of its port.
pub(super) const DUPLICATE_ADVICE: &str = "if this candidate lost its connection or its port \
    restarted, retry: the id is free again within one lease. Otherwise two candidates share the id";

/// Identifies this process among the ports behind one address.
pub(super) static PORT_ID: LazyLock<String> =
    LazyLock::new(|| format!("{:016x}", RandomState::new().hash_one(std::process::id())));

/// The 421 response if the request is meant for another port. The client retries, and closing the
/// connection makes a load balancer that routes by connection choose again.
pub(super) fn misdirected(target: &RequestTarget) -> Option<Response<Body>> {
    target.text("port").filter(|port| *port != *PORT_ID)?;
    let problem = Problem::new(
        StatusCode::MISDIRECTED_REQUEST,
        "wrong_port",
        "the request reached another port than the one that holds the candidate",
        "a load balancer spreads this address over several ports, or the port has restarted",
        "retry on a new connection. If retries never reach the right port, balance by round robin \
         or by source address, or give the client the ports' own addresses",
    );
    let mut response = Problem { retryable: true, ..problem }.response();
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    Some(response)
}

/// The state that a candidate's connection shares with other requests.
#[derive(Debug, Default)]
pub(super) struct Registration {
    status: Mutex<CandidateState>,
    /// The client said that its work has stopped.
    stop: Notify,
    /// The client has reconnected with the ticket of this tenure.
    pub(super) replace: Notify,
}

#[derive(Debug, Default)]
pub(super) struct CandidateState {
    pub(super) lead: Option<Lead>,
    /// The latest deadline that the client was given.
    pub(super) promised_until: Moment,
    /// When the client last sent a check.
    pub(super) last_check: Moment,
    /// The tenure is ending at this port: checks grant no more time.
    pub(super) closing: bool,
    /// The work under any tenure has stopped.
    pub(super) stopped: bool,
    /// The slot is being recorded. A shutdown waits for that, so that the work can still start.
    pub(super) is_taking_slot: bool,
    /// Checks give the client a ticket.
    pub(super) wants_ticket: bool,
    /// The ticket that the client may have.
    pub(super) ticket: Option<Ticket>,
    /// What the client reported with its release.
    pub(super) result: Option<RunResult>,
}

/// A deadline that is given to a client.
#[derive(Debug)]
pub(super) struct Promise {
    pub(super) token: Token,
    pub(super) until: Moment,
    ttl: Duration,
    ticket: Option<Ticket>,
}

impl Promise {
    /// Adds the token, the validity and the resume key to a response.
    ///
    /// The client counts the validity from when it sent its request, so `from` may be any moment
    /// after that request arrived.
    pub(super) fn add_to(&self, response: &mut Value, from: Moment, drift: Drift) {
        response["token"] = json!(self.token);
        response["valid_ms"] = json!(millis(adjust_for_drift(self.until.since(from), drift)));
        if let Some(ticket) = self.ticket {
            response["resume"] = json!(ticket.to_string());
        }
    }
}

/// Candidates of this port, by election and id.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    all: Mutex<BTreeMap<(ElectionName, CandidateId), Arc<Registration>>>,
    /// This process is about to end.
    is_closed: AtomicBool,
}

impl Registration {
    pub(super) fn lock(&self) -> MutexGuard<'_, CandidateState> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when the client releases, or when the process that does its work dies.
    pub(super) async fn stopped(&self, process: Option<&Process>) {
        match process {
            Some(process) => tokio::select! {
                () = process.exited() => {}
                () = self.stop.notified() => {}
            },
            None => self.stop.notified().await,
        }
    }

    /// Returns false if the candidate has been released or dismissed, and must not take its slot.
    pub(super) fn start_taking_slot(&self) -> bool {
        let mut status = self.lock();
        status.is_taking_slot = !status.stopped;
        status.is_taking_slot
    }

    /// The current tenure and its deadline, which is recorded as promised to the client.
    pub(super) fn promise(&self) -> Option<Promise> {
        let mut status = self.lock();
        if status.closing || status.stopped {
            return None;
        }
        let lead = status.lead.as_ref()?;
        let now = clock::moment();
        let token = lead.check().ok()?;
        let remaining = lead.remaining()?;
        let ttl = lead.ttl();
        if status.wants_ticket {
            status.ticket = Some(lead.ticket()?);
        }
        status.promised_until = status.promised_until.max(now + remaining);
        Some(Promise { token, until: now + remaining, ttl, ticket: status.ticket })
    }
}

impl Candidates {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(ElectionName, CandidateId), Arc<Registration>>> {
        self.all.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find(
        &self,
        election: &ElectionName,
        id: &CandidateId,
    ) -> Result<Arc<Registration>, Problem> {
        let found = self.lock().get(&(election.clone(), id.clone())).cloned();
        found.ok_or_else(|| {
            Problem::new(
                StatusCode::NOT_FOUND,
                "no_candidate",
                format!("{id} does not contend for {election} through this port"),
                "its connection is gone, or a load balancer sent this request to another port",
                "contend: PUT this path, and keep the connection open",
            )
        })
    }

    /// Reserves an id. If its holder is being withdrawn, waits for that.
    pub(super) async fn enter(
        &self,
        key: &(ElectionName, CandidateId),
        ticket: Option<Ticket>,
    ) -> Result<Arc<Registration>, Problem> {
        let deadline = tokio::time::Instant::now() + 2 * WITHDRAW_TIMEOUT;
        // A client that reconnects may arrive before this port has seen its old connection close.
        let grace = tokio::time::Instant::now() + 2 * POLL_INTERVAL;
        loop {
            self.is_open()?;
            match self.try_enter(key, ticket) {
                Ok(registration) => return Ok(registration),
                Err(is_leaving)
                    if tokio::time::Instant::now() < if is_leaving { deadline } else { grace } =>
                {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(_) => break,
            }
        }
        Err(Problem::new(
            StatusCode::CONFLICT,
            "duplicate",
            format!("{} contends for {} already", key.1, key.0),
            "another connection to this port has that id, or had it and its lease has not \
             expired",
            DUPLICATE_ADVICE,
        ))
    }

    /// The error says whether the id's holder is about to leave.
    fn try_enter(
        &self,
        key: &(ElectionName, CandidateId),
        ticket: Option<Ticket>,
    ) -> Result<Arc<Registration>, bool> {
        let mut all = self.lock();
        if let Some(other) = all.get(key) {
            let status = other.lock();
            let is_resume = ticket.is_some() && status.ticket == ticket;
            if is_resume {
                other.replace.notify_one();
            }
            return Err(status.stopped || is_resume);
        }
        let registration = Arc::new(Registration::default());
        registration.lock().ticket = ticket;
        all.insert(key.clone(), Arc::clone(&registration));
        Ok(registration)
    }

    /// The error sends a client to another port.
    pub(super) fn is_open(&self) -> Result<(), Problem> {
        if self.is_closed.load(Ordering::SeqCst) {
            Err(Problem::no_quorum("this port is stopping"))
        } else {
            Ok(())
        }
    }

    /// Withdraws all waiting candidates, and waits for the store to confirm.
    pub(super) async fn dismiss(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        let dismiss = |registration: &&Arc<Registration>| {
            let mut status = registration.lock();
            if status.lead.is_none() && status.ticket.is_none() && !status.is_taking_slot {
                status.stopped = true;
                registration.stop.notify_one();
            }
            status.stopped || status.is_taking_slot
        };
        while self.lock().values().filter(dismiss).count() > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Frees the id.
    pub(super) fn leave(&self, key: &(ElectionName, CandidateId)) {
        self.lock().remove(key);
    }

    /// All registered candidates.
    pub(super) fn all(&self) -> Vec<(ElectionName, String)> {
        self.lock().keys().map(|(election, id)| (election.clone(), id.to_string())).collect()
    }

    /// The tenures of connected clients.
    pub(super) fn held(&self) -> Vec<OwnTenure> {
        let all = self.lock();
        let held = all.iter().filter_map(|((_, id), registration)| {
            let status = registration.lock();
            let lead = status.lead.as_ref().filter(|_| !status.closing && !status.stopped)?;
            OwnTenure::of(id.as_str(), lead)
        });
        held.collect()
    }

    /// How long a candidate may act, counted from when it sent the request.
    pub(super) fn check(
        &self,
        election: &ElectionName,
        id: &CandidateId,
        drift: Drift,
    ) -> Result<Value, Problem> {
        let registration = self.find(election, id)?;
        registration.lock().last_check = clock::moment();
        let Some(promise) = registration.promise() else {
            return Ok(json!({ "leads": false, "token": null, "valid_ms": 0 }));
        };
        let mut response = json!({ "leads": true, "ttl_ms": millis(promise.ttl) });
        promise.add_to(&mut response, clock::moment(), drift);
        Ok(response)
    }

    /// The client says that its work has stopped.
    pub(super) fn stop(
        &self,
        election: &ElectionName,
        id: &CandidateId,
        token: Option<Token>,
        result: Option<RunResult>,
    ) -> Result<Value, Problem> {
        let registration = self.find(election, id)?;
        let mut status = registration.lock();
        // A tenure that is being resumed has no handle yet.
        let held =
            status.lead.as_ref().map(Lead::token).or(status.ticket.map(|ticket| ticket.token));
        if held != token {
            let held = held.map_or_else(|| String::from("none"), |held| held.to_string());
            return Err(Problem::new(
                StatusCode::CONFLICT,
                "token_changed",
                "nothing was changed",
                format!("the tenure of {id} has another token: {held}"),
                "stop the work of that tenure, then confirm with its token: ?token=N",
            ));
        }
        status.stopped = true;
        status.result = result;
        drop(status);
        registration.stop.notify_one();
        Ok(json!({ "election": election, "id": id, "left": true }))
    }
}

/// Shortens a duration so that it is safe on a clock with another rate.
fn adjust_for_drift(length: Duration, drift: Drift) -> Duration {
    let Ok(length) = Ttl::new(length.min(Ttl::MAX.get())) else { return Duration::ZERO };
    let begin = Moment::default();
    holder_deadline(begin, length, drift.of_both_sides()).since(begin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drift_adjustment_never_lengthens_a_lease() {
        let drift = Drift::default();
        assert_eq!(adjust_for_drift(Duration::from_millis(9), drift), Duration::ZERO);
        let promised_until = adjust_for_drift(Duration::from_secs(1), drift);
        // One clock runs 1 % too fast, the other 1 % too slow.
        assert!(promised_until.as_secs_f64() * 1.01 / 0.99 <= 1.0, "{promised_until:?}");
        assert!(promised_until > Duration::from_millis(970), "{promised_until:?}");
    }

    #[tokio::test]
    async fn shutdown_waits_for_a_slot_that_is_being_taken_and_allows_no_new_one() {
        let candidates = Candidates::default();
        let key = |id| (ElectionName::new("jobs").unwrap(), CandidateId::new(id).unwrap());
        let taking = candidates.enter(&key("a"), None).await.unwrap();
        let waiting = candidates.enter(&key("b"), None).await.unwrap();
        assert!(taking.start_taking_slot());
        assert!(tokio::time::timeout(Duration::ZERO, candidates.dismiss()).await.is_err());
        assert!(!taking.lock().stopped);
        assert!(!waiting.start_taking_slot());
    }

    #[tokio::test]
    async fn enter_waits_for_an_id_that_is_being_released() {
        let candidates = Candidates::default();
        let key = (ElectionName::new("jobs").unwrap(), CandidateId::new("a").unwrap());
        let previous = candidates.enter(&key, None).await.unwrap();
        assert_eq!(candidates.enter(&key, None).await.unwrap_err().code, "duplicate");
        candidates.stop(&key.0, &key.1, None, None).unwrap();
        let leaves = async {
            tokio::task::yield_now().await;
            candidates.leave(&key);
        };
        let (next, ()) = tokio::join!(candidates.enter(&key, None), leaves);
        assert!(!Arc::ptr_eq(&next.unwrap(), &previous));
    }
}
