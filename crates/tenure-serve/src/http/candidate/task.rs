//! The task that serves a candidate from the first line of its response to the last.

use std::{pin::pin, time::Duration};

use serde_json::{Value, json};
use tenure::{Campaign, Leadership};
use tenure_core::{Moment, backend::Guarantee};
use tenure_quorum::transport::this_host;
use tokio::time::{Instant, interval, sleep, timeout};

use super::{
    client,
    leading::{self, NextStep},
    port_id,
    state::Candidate,
    timing::WITHDRAW_TIMEOUT,
};
use crate::{
    http::wire::{JsonLinesWriter, KEEPALIVE_INTERVAL},
    json::millis,
    local_node::PROBE_TIMEOUT,
};

/// How often to ask the store whether a standby has taken over. Each time costs a read, and only delays
/// the former leader's return to the queue.
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A standby polls twice in each lease, so it has had its chance within this share of one.
const SUCCESSOR_WAIT_SHARE: f64 = 3.0 / 4.0;
/// A waiting client is sent to another port after this many failed pings in a row, a lease apart. A
/// single one can fail while the quorum changes its leader.
const MAX_FAILED_PINGS: u32 = 2;

/// `leadership` is set if the candidate has already been elected. `received_at` is when its request arrived.
pub(super) async fn run(
    candidate: Candidate,
    mut campaign: Campaign,
    mut leadership: Option<Leadership>,
    mut lines: JsonLinesWriter,
    received_at: Moment,
) {
    let Candidate { elector, request, .. } = &candidate;
    lines.send(&first_line(&candidate, &campaign, received_at));
    let mut ended_by_operator = false;
    // The loop also returns when the last tenure began, unless the candidate leaves while it waits.
    let (next_step, held_since) = loop {
        if leadership.is_none() {
            leadership = wait_for_election(&candidate, &mut campaign, &mut lines).await;
        }
        let Some(leadership) = leadership.take() else { break (NextStep::Leave, None) };
        let held_since = Instant::now();
        let (next_step, by_operator) = leading::lead(&candidate, leadership, &mut lines).await;
        ended_by_operator = by_operator;
        if next_step != NextStep::Contend || request.is_single_attempt() {
            break (next_step, Some(held_since));
        }
    };

    // A client that reconnects from now on waits for the withdrawal, instead of being a duplicate.
    candidate.registration().lock().has_stopped = true;
    if next_step != NextStep::Abandon {
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        if let Some(since) = held_since
            && elector.has_controls()
            && elector.capabilities().pushed != Guarantee::Yes
        {
            candidate.shared.admission.on_release(&request.key.election, since.elapsed());
        }
        lines.send(&json!({ "event": "left" }));
    }
    if ended_by_operator && elector.has_controls() {
        let limit = candidate.terms.ttl.get().mul_f64(SUCCESSOR_WAIT_SHARE);
        let _ = timeout(limit, wait_for_successor(&candidate)).await;
    }
    drop(candidate);
    let _ = timeout(WITHDRAW_TIMEOUT, lines.finish()).await;
}

fn first_line(candidate: &Candidate, campaign: &Campaign, received_at: Moment) -> Value {
    let Candidate { elector, request, terms, .. } = candidate;
    let ends = if terms.process.is_some() { "process" } else { "lease" };
    let mut line = json!({ "event": "contends", "election": request.key.election, "id": request.key.id,
        "ttl_ms": millis(terms.ttl.get()), "hang_ms": terms.hang_timeout.map(millis), "ends": ends,
        "position": campaign.position(), "boot": this_host().boot, "port": port_id::get() });
    if request.checks.is_some_and(|checks| checks.wants_grant)
        && let Some(promise) = candidate.registration().promise()
    {
        promise.add_to(&mut line, received_at, candidate.shared.store.drift);
    }
    if elector.client().is_none() && (request.priority, request.rank) != (0, 0) {
        let store = elector.capabilities().store;
        line["warning"] = json!(format!("{store} ignores priority and rank"));
    }
    line
}

/// `Waiting`: returns `None` if the candidate has to leave instead.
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
                return elected.ok();
            }
            _ = client::wait_for_exit(candidate, lines) => return None,
            // This port cannot get the candidate elected, but another one may.
            () = &mut outage, if candidate.request.fails_over() => return None,
            _ = keepalive.tick() => {}
        }
        lines.send(&json!({ "event": "waits", "position": campaign.position() }));
    }
}

async fn wait_for_outage(candidate: &Candidate) {
    let mut failures = 0;
    while failures < MAX_FAILED_PINGS {
        sleep(candidate.terms.ttl.get()).await;
        let ping = candidate.shared.store.reader.ping(&candidate.request.key.election);
        failures = if timeout(PROBE_TIMEOUT, ping).await == Ok(Ok(())) { 0 } else { failures + 1 };
    }
}

/// A client contends again as soon as its id is free. It would then beat a standby that has to poll, and
/// undo the operator's command. So the id stays in use while the election is vacant and has a standby.
async fn wait_for_successor(candidate: &Candidate) {
    let election = &candidate.request.key.election;
    while let Ok([marks]) = candidate.elector.marks(vec![election.clone()]).await.as_deref()
        && marks.holder.is_none()
        && marks.standbys().next().is_some()
    {
        sleep(SUCCESSOR_POLL_INTERVAL).await;
    }
}
