//! What stores say that know the leader and no more: Redis, etcd, files, ...

use serde_json::json;
use tenure::Sighting;
use tenure_command::{
    error::{Exit, Failure, Outcome},
    global::Global,
    output::{
        human::{self, Paint},
        json, time,
    },
    place::Place,
    store,
};
use tenure_core::{ElectionName, Revision, View, WallTime, backend::StoreUrl};
use tenure_quorum::clock;
use tenure_serve::work::{self as shared, WorkView};

use super::status::job_lines;
use crate::work::{self, Record};

/// What such a store does not tell, for people.
const UNTOLD: &str = "this store reports who leads, not who waits or who led before";

/// One election for machines: the same keys as from a quorum, null where the store knows nothing.
pub(super) fn machine(
    election: &ElectionName,
    sighting: &Sighting,
    record: Option<&Record>,
) -> serde_json::Value {
    let job = record.and_then(|record| record.as_ref().ok()).map(WorkView::Job);
    let more = json!({ "candidates": null, "paused": false });
    let more = json::with(more, shared::field(job, clock::wall()));
    json::with(json::election(election, sighting), more)
}

/// One election, as `tenure status` shows it.
pub(super) async fn status(url: &StoreUrl, election: &ElectionName, global: &Global) -> Outcome {
    let sighting = store::sighting(url, election, None, global).await?;
    let record = work::read(url, election, global).await?;
    // Some stores keep nothing of an election that nobody contends for; those count their own
    // changes.
    if sighting.view == View::Vacant && sighting.revision == Revision::default() && record.is_none()
    {
        return Err(tenure_command::ask::no_election(election));
    }
    let output = global.output();
    if output.json {
        let mut line = machine(election, &sighting, record.as_ref());
        for untold in ["handover", "waiting", "banned", "bans", "gap_ms", "idle_ms", "history"] {
            line[untold] = serde_json::Value::Null;
        }
        line["revoked"] = json!(false);
        json::put_place(&mut line, Place::Store(url.clone()).tag(global).as_deref());
        output.data(&json::text(&line))?;
    } else {
        let text = person(election, &sighting, record.as_ref(), clock::wall(), output.paint());
        output.data(&text)?;
    }
    Ok(match sighting.view {
        View::Led(_) => Exit::Yes,
        View::Vacant => Exit::No,
        View::Unknown => Exit::Unavailable,
    })
}

fn person(
    election: &ElectionName,
    sighting: &Sighting,
    record: Option<&Record>,
    now: WallTime,
    paint: Paint,
) -> String {
    let lease = sighting.view.leader().map(|leader| time::span(leader.ttl.get()));
    let mut lines = vec![format!(
        "{}   {}{}",
        paint.strong(election),
        human::sighting(sighting, now, paint),
        lease.map(|lease| format!("   lease {lease}")).unwrap_or_default(),
    )];
    match record {
        Some(Ok(job)) => lines.extend(job_lines(job, now, paint)),
        Some(Err(error)) => lines.push(format!("  {}", paint.bad(error))),
        None => lines.push(format!("  {}", paint.dim(UNTOLD))),
    }
    lines.join("\n")
}

/// The cells that every table of elections begins with.
pub(super) fn row(election: &ElectionName, sighting: &Sighting, now: WallTime) -> Vec<String> {
    let dash = || String::from("-");
    let leader = sighting.view.leader();
    vec![
        election.to_string(),
        leader.map_or_else(|| format!("({})", json::view(&sighting.view)), human::name_in_row),
        leader.map_or_else(dash, |leader| leader.token.to_string()),
        leader.map_or_else(dash, |leader| time::span(now.since(leader.since))),
    ]
}

/// Why there is no history, with what is known instead.
pub(super) async fn no_history(
    url: &StoreUrl,
    election: &ElectionName,
    global: &Global,
) -> Failure {
    let now = match store::sighting(url, election, None, global).await {
        Ok(sighting) => {
            let sighting = human::sighting(&sighting, clock::wall(), Paint::default());
            format!("; now {election} is {sighting}")
        }
        Err(_) => String::new(),
    };
    Failure::usage(
        "this store keeps no past tenures",
        format!("it reports only who leads{now}"),
        format!(
            "tenure watch {election} --json prints each change from now on; a quorum of Tenure nodes \
             remembers the last 32"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{CandidateId, Leader, Revision, Token, Value, timing::Ttl};

    fn seen(view: View) -> Sighting {
        Sighting { view, revision: Revision::new(7), age: Duration::ZERO, reason: None }
    }

    #[test]
    fn what_the_store_does_not_know_is_said() {
        let leader = Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(7),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(0),
        };
        let (now, name) = (WallTime::from_micros(3_000_000), ElectionName::new("nightly").unwrap());
        let led = seen(View::Led(leader));
        insta::assert_snapshot!(person(&name, &led, None, now, Paint::default()), @r"
        nightly   led by b   token 7   for 3 s   lease 5 s
          this store reports who leads, not who waits or who led before
        ");
        assert_eq!(machine(&name, &led, None)["candidates"], serde_json::Value::Null);
    }
}
