//! The task that serves a candidate from the first line of its response to the last: the states `Waiting`
//! and `Leaving`, and the tenures between them.

use std::{pin::pin, time::Duration};

use serde_json::{Value, json};
use tenure::{Campaign, Leadership, internal::ElectorExt};
use tenure_core::Moment;
use tenure_quorum::{clock, transport::this_host};
use tokio::time::{interval, sleep, timeout};

use super::{
    client, ending::NextStep, error::CandidateError, leading, port_id, registration::Phase,
    state::Candidate, timing::WITHDRAW_TIMEOUT,
};
use crate::{
    http::wire::{JsonLinesWriter, KEEPALIVE_INTERVAL, Problem},
    json::millis,
    local_node::PROBE_TIMEOUT,
};

/// How often to ask the store whether a standby has taken over. Each time costs a read, and the standby
/// does not wait for it, so this need not be fast.
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A standby polls twice in each lease, so it has had its chance within this share of one.
const SUCCESSOR_WAIT_SHARE: f64 = 3.0 / 4.0;
/// A waiting client is sent to another port after this many failed pings in a row, a lease apart. A
/// single one can fail while the quorum changes its leader.
const MAX_FAILED_PINGS: u32 = 2;
/// How long after its last check a waiting client may take to show a new credential. It chooses its own
/// hang timeout, which may be a day.
const MAX_WAIT_WITHOUT_CREDENTIAL: Duration = Duration::from_secs(30);
/// How long a slow client gets to read its last lines. The candidate holds nothing else by then.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How a candidate has stopped contending.
struct Departure {
    /// The tenure goes on elsewhere or expires, so the store must not be told.
    is_abandoned: bool,
    /// Its last tenure was ended by an operator.
    by_operator: bool,
}

/// A candidate that the store has elected or queued.
pub(super) struct Started {
    pub(super) candidate: Candidate,
    pub(super) campaign: Campaign,
    /// Set if it has already been elected.
    pub(super) leadership: Option<Leadership>,
}

/// `promise_from` is when the candidate's request arrived, or `None` if its first line may promise nothing.
pub(super) async fn run(
    Started { candidate, mut campaign, leadership }: Started,
    mut lines: JsonLinesWriter,
    promise_from: Option<Moment>,
) {
    lines.send(&first_line(&candidate, &campaign, promise_from));
    let departure = wait_and_lead(&candidate, &mut campaign, leadership, &mut lines).await;

    // A client that contends again from now on waits for the id, instead of being refused as a duplicate.
    candidate.registration().set_phase(Phase::Leaving);
    if !departure.is_abandoned {
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        lines.send(&json!({ "event": "left" }));
    }
    // The client contends again as soon as its id is free. On PostgreSQL and Redis it could then beat a
    // standby, and undo the operator's command. So the id stays in use until a standby has had its chance.
    if departure.by_operator && candidate.elector.has_controls() {
        let limit = candidate.terms.ttl.get().mul_f64(SUCCESSOR_WAIT_SHARE);
        let _ = timeout(limit, wait_for_successor(&candidate)).await;
    }
    // The client takes the end of the response to mean that its id is free, so free that first.
    drop(candidate);
    let _ = timeout(FLUSH_TIMEOUT, lines.finish()).await;
}

/// Like [`run`], for a lock that still waits for its id. Until it has that, its client hears only that it
/// waits.
///
/// Such a client gives up by closing its connection, and may do so just as it is elected. If the first line
/// promised it time, the lock would then stay unused for a lease. So it is promised none before its first
/// check.
pub(super) async fn run_when_started(
    mut start: impl Future<Output = Result<Started, CandidateError>> + Unpin,
    mut lines: JsonLinesWriter,
) {
    let mut keepalive = interval(KEEPALIVE_INTERVAL);
    let error = loop {
        tokio::select! {
            biased;
            () = lines.wait_for_disconnect() => return,
            started = &mut start => match started {
                Ok(started) => return run(started, lines, None).await,
                Err(error) => break Problem::from(error),
            },
            _ = keepalive.tick() => lines.send(&json!({ "event": "waits" })),
        }
    };
    lines.send(&json!({ "event": "refused", "why": format!("{}: {}", error.title, error.detail) }));
    let _ = timeout(FLUSH_TIMEOUT, lines.finish()).await;
}

/// Alternates between waiting and leading, until the candidate has to leave.
async fn wait_and_lead(
    candidate: &Candidate,
    campaign: &mut Campaign,
    mut elected: Option<Leadership>,
    lines: &mut JsonLinesWriter,
) -> Departure {
    let mut by_operator = false;
    loop {
        if elected.is_none() {
            elected = wait_for_election(candidate, campaign, lines).await;
        }
        let Some(leadership) = elected.take() else {
            return Departure { is_abandoned: false, by_operator };
        };
        let (end, next_step) = leading::lead(candidate, leadership, lines).await;
        by_operator = end.by_operator;
        if next_step != NextStep::Contend || candidate.request.is_single_attempt() {
            return Departure { is_abandoned: next_step == NextStep::Abandon, by_operator };
        }
    }
}

fn first_line(candidate: &Candidate, campaign: &Campaign, promise_from: Option<Moment>) -> Value {
    let Candidate { elector, request, terms, .. } = candidate;
    let ends = if terms.process.is_some() { "process" } else { "lease" };
    let mut line = json!({ "event": "contends", "election": request.key.election, "id": request.key.id,
        "ttl_ms": millis(terms.ttl.get()), "hang_ms": terms.hang_timeout.map(millis), "ends": ends,
        "position": campaign.position(), "boot": this_host().boot, "port": port_id::get() });
    if request.checks.is_some_and(|checks| checks.wants_first_promise)
        && let Some(received_at) = promise_from
        && let Some(promise) = candidate.registration().issue_promise()
    {
        promise.add_to(&mut line, received_at, candidate.shared.store.drift);
    }
    if !candidate.shared.store.is_quorum() && (request.priority, request.rank) != (0, 0) {
        let store = elector.capabilities().store;
        line["warning"] = json!(format!("{store} ignores priority and rank"));
    }
    line
}

/// `Waiting`: returns `None` if the candidate has to leave instead.
///
/// A tenure begins only while the credential of the client's last check is valid. A client that is in the
/// middle of a rotation has no work to lose yet, and contends again with its new credential.
async fn wait_for_election(
    candidate: &Candidate,
    campaign: &mut Campaign,
    lines: &mut JsonLinesWriter,
) -> Option<Leadership> {
    let mut keepalive = interval(KEEPALIVE_INTERVAL);
    keepalive.tick().await;
    let mut outage = pin!(wait_for_outage(candidate));
    loop {
        tokio::select! {
            elected = campaign.elected() => {
                if let Err(error) = &elected {
                    lines.send(&json!({ "event": "refused", "why": error.to_string() }));
                }
                let has_credential = candidate.registration().status().credential.is_valid_now();
                return elected.ok().filter(|_| has_credential);
            }
            _ = client::wait_for_exit(candidate, lines) => return None,
            // This port cannot get the candidate elected, but another one may.
            () = &mut outage, if candidate.request.fails_over() => return None,
            _ = keepalive.tick() => {}
        }
        if has_outstayed_credential(candidate) {
            return None;
        }
        lines.send(&json!({ "event": "waits", "position": campaign.position() }));
    }
}

fn has_outstayed_credential(candidate: &Candidate) -> bool {
    let status = candidate.registration().status();
    clock::moment().since(status.last_check_at) > MAX_WAIT_WITHOUT_CREDENTIAL
        && status.credential.has_ended()
}

async fn wait_for_outage(candidate: &Candidate) {
    let mut failures = 0;
    while failures < MAX_FAILED_PINGS {
        sleep(candidate.terms.ttl.get()).await;
        let ping = candidate.shared.store.reader.ping(&candidate.request.key.election);
        failures = if timeout(PROBE_TIMEOUT, ping).await == Ok(Ok(())) { 0 } else { failures + 1 };
    }
}

/// Waits while the election is vacant and has a standby. The store lists both in its `marks`.
async fn wait_for_successor(candidate: &Candidate) {
    let election = &candidate.request.key.election;
    while let Ok([marks]) = candidate.elector.marks(vec![election.clone()]).await.as_deref()
        && marks.holder.is_none()
        && marks.standbys().next().is_some()
    {
        sleep(SUCCESSOR_POLL_INTERVAL).await;
    }
}
