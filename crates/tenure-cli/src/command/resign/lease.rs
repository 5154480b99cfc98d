//! `tenure resign` on a Kubernetes Lease: the request is an annotation that the leader obeys.

use std::time::{Duration, Instant};

use tenure_command::{
    error::{Exit, Failure, Outcome},
    global::Global,
    output::time,
    store::{self, failed},
};
use tenure_core::{ElectionName, Leader, Token, View, backend::StoreUrl};
use tokio::time::timeout;

use crate::command::succession::Succession;

/// Twice the default grace period of a pod, which bounds how long most leaders drain.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks the leader to resign, and waits for its successor.
pub(super) async fn resign(
    url: &StoreUrl,
    election: &ElectionName,
    if_token: Option<Token>,
    global: &Global,
) -> Outcome<Succession> {
    let (elector, mut observer) = store::observe(url, election, global).await?;
    let first = timeout(global.request_timeout(), observer.changed()).await.ok().flatten();
    let before = match first.map(|sighting| (sighting.view, sighting.reason)) {
        Some((View::Led(leader), _)) => leader,
        Some((View::Vacant, _)) => {
            let election = election.clone();
            return Err(failed(&tenure::Error::Refused(tenure::Refusal::Vacant { election })));
        }
        unknown => return Err(store::leader_unknown(unknown.and_then(|(_, reason)| reason))),
    };
    let started = Instant::now();
    let target = elector.election(election.as_str());
    let asked = target.ask_handover_if(if_token.unwrap_or(before.token)).await;
    let token = asked.map_err(|error| failed(&error))?;

    let limit = global.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let mut is_vacant = false;
    let after: Option<Leader> = loop {
        let left = limit.saturating_sub(started.elapsed());
        // Every waiter tries for a vacant Lease within a ttl.
        let wait = if is_vacant { left.min(before.ttl.get()) } else { left };
        let Ok(Some(sighting)) = timeout(wait, observer.changed()).await else { break None };
        is_vacant = sighting.view == View::Vacant;
        if let Some(leader) = sighting.view.leader().filter(|leader| leader.token > token) {
            break Some(leader.clone());
        }
    };
    elector.close();
    match after {
        Some(after) if after.id != before.id => {
            Ok(Succession::new(election.clone(), before, after, started.elapsed()))
        }
        None if !is_vacant => Err(Failure::new(
            Exit::Unavailable,
            format!("the leader did not stop within {}", time::span(limit)),
            "the request stays in force, but earlier releases of Tenure ignore it",
            format!("tenure watch {election}, or delete the leader's pod"),
        )),
        _ => Err(Failure::new(
            Exit::No,
            format!(
                "the leader stopped, and no successor followed within {}",
                time::span(started.elapsed())
            ),
            format!("no other candidate took the Lease, so {} may lead again", before.id),
            "start another candidate first",
        )),
    }
}
