//! `tenure status` on a store that reports only the leader.

use tenure::Sighting;
use tenure_command::{
    error::{CliResult, Exit},
    global::GlobalArgs,
    output::{
        human::{self, Styler},
        json, time,
    },
    store,
    targets::Target,
};
use tenure_core::{ElectionName, Revision, View, WallTime, backend::StoreUrl};
use tenure_quorum::clock;

use super::holders::Holders;
use crate::{
    command::external_store::status_json,
    work::{Records, status_lines},
};

/// Tells the user what an external store does not report.
const LEADER_ONLY_NOTE: &str = "this store reports no standbys or history";

/// One election, as `tenure status` shows it.
pub(super) async fn status(
    url: &StoreUrl,
    election: &ElectionName,
    global: &GlobalArgs,
) -> CliResult {
    let sighting = store::read_election(url, election, None, global).await?;
    let record = Records::read(url, election, global).await?;
    let may_have_holders = sighting.view == View::Vacant && record.is_none();
    let holders = if may_have_holders { find_holders(url, election, global).await } else { None };
    if let Some(holders) = holders.as_ref().filter(|holders| !holders.has_own_election) {
        return holders.print(election, &Target::Store(url.clone()), global);
    }
    // Some stores keep nothing for an election without candidates. They report a store-wide
    // revision instead.
    if sighting.view == View::Vacant && sighting.revision == Revision::default() && record.is_none()
    {
        return Err(tenure_command::cluster_client::no_election_failure(election));
    }
    let output = global.output();
    if output.json {
        let mut line = status_json(election, &sighting, record.as_ref());
        if let Some(holders) = &holders {
            line = holders.add_to_json(line);
        }
        json::insert_target(&mut line, Target::Store(url.clone()).json_label(global).as_deref());
        output.data(&json::text(&line))?;
    } else {
        let text =
            to_text(election, &sighting, record.as_ref(), clock::wall_time(), output.styler());
        output.data(&text)?;
    }
    if let Some(holders) = holders.filter(|_| !output.json) {
        output.data(&holders.to_text(election, output.styler()))?;
    }
    Ok(match sighting.view {
        View::Led(_) => Exit::Success,
        View::Vacant => Exit::Negative,
        View::Unknown => Exit::Unavailable,
    })
}

/// A reader may have permission for its own election only, so a failure is not fatal.
async fn find_holders(
    url: &StoreUrl,
    election: &ElectionName,
    global: &GlobalArgs,
) -> Option<Holders> {
    let listed = store::list(url, election.as_str(), global).await.inspect_err(|failure| {
        global.output().info(&format!("slots and partitions are not shown: {}", failure.reason));
    });
    Holders::find(election, listed.ok()?)
}

fn to_text(
    election: &ElectionName,
    sighting: &Sighting,
    record: Option<&Records>,
    now: WallTime,
    styler: Styler,
) -> String {
    let lease = sighting.view.leader().map(|leader| time::span(leader.ttl.get()));
    let mut lines = vec![format!(
        "{}   {}{}",
        styler.strong(election),
        human::sighting(sighting, now, styler),
        lease.map(|lease| format!("   lease {lease}")).unwrap_or_default(),
    )];
    let work = record.and_then(|record| record.view(&sighting.view, now));
    lines.extend(status_lines(work, now, styler));
    match record.and_then(|record| record.job.as_ref()) {
        Some(Ok(_)) => {}
        Some(Err(error)) => lines.push(format!("  {}", styler.bad(error))),
        None => lines.push(format!("  {}", styler.dim(LEADER_ONLY_NOTE))),
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::external_store::to_json;
    use std::time::Duration;
    use tenure_core::{CandidateId, Leader, Revision, Token, Value, timing::Ttl};

    fn sighting_of(view: View) -> Sighting {
        Sighting { view, revision: Revision::new(7), age: Duration::ZERO, reason: None }
    }

    #[test]
    fn status_notes_that_the_store_reports_only_the_leader() {
        let leader = Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(7),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(0),
        };
        let now = WallTime::from_micros(3_000_000);
        let name = ElectionName::new("nightly").unwrap();
        let led = sighting_of(View::Led(leader));
        insta::assert_snapshot!(to_text(&name, &led, None, now, Styler::default()), @r"
        nightly   led by b   token 7   for 3 s   lease 5 s
          this store reports no standbys or history
        ");
        assert_eq!(to_json(&name, &led, None)["candidates"], serde_json::Value::Null);
    }
}
