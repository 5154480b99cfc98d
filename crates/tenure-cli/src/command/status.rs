//! `tenure status`: details of one election, or a summary of all.

mod external;
mod holders;

use clap::Args;
use serde_json::json;
use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    targets::{self, Target},
};
use tenure_core::{
    CandidateId, ElectionName, View, WallTime, ledger::Ban, partitions::partition_name,
};
use tenure_quorum::{clock, wire::ElectionDetail};
use tenure_serve::{
    history::{Ending, endings},
    work::WorkView,
};

use super::{history, ls};
use crate::work::status_lines;
use holders::Holders;

/// The number of past tenures that fit on one line.
const MAX_RECENT_TENURES: usize = 3;

/// Show an election's leader, waiting candidates and latest tenures
///
/// For the name of a semaphore (--slots) or of partitions, shows their holders.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure status billing", "leader, candidates in their order, last tenures"),
        ("tenure status", "all elections, one line each"),
        ("tenure status billing --json", ""),
    ],
    &client_exits(&[
        (Exit::Success, "the election has a leader or holders; without an election: listed"),
        (Exit::Negative, "the election has no leader"),
        (Exit::NotFound, "no such election"),
    ]),
))]
pub(crate) struct StatusArgs {
    /// Name of the election [default: list all]
    election: Option<ElectionName>,
    /// Read from one node, without checking with a quorum
    #[arg(long)]
    local: bool,
}

/// Runs the command.
pub(crate) async fn run(args: &StatusArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let Some(election) = &args.election else {
        return ls::list_all_targets("", false, args.local, global, output).await;
    };
    let target = resolve(election, global).await?;
    let cluster = match &target {
        Target::Store(url) => return external::status(url, election, global).await,
        Target::Cluster(cluster) => cluster,
    };
    let client = ClusterClient::connect(cluster, global.request_timeout()).await?;
    if !args.local {
        client.confirm_with_quorum().await?;
    }
    let detail = client.detail(election).await;
    let is_vacant = match &detail {
        Ok(detail) => detail.line.sighting.view == View::Vacant,
        Err(failure) => failure.exit == Exit::NotFound,
    };
    let listed = if is_vacant { client.list(&format!("{election}/")).await? } else { Vec::new() };
    let listed = listed.into_iter().chain(detail.iter().map(|detail| detail.line.clone()));
    let holders = Holders::find(election, listed.map(|line| (line.election, line.sighting)));
    if let Some(holders) = holders.as_ref().filter(|holders| !holders.has_own_election) {
        return holders.print(election, &target, global);
    }
    let detail = detail?;
    let text = if output.json {
        let mut line = to_json(&detail);
        if let Some(holders) = &holders {
            line = holders.add_to_json(line);
        }
        json::insert_target(&mut line, target.json_label(global).as_deref());
        json::text(&line)
    } else {
        to_text(&detail, clock::wall_time(), output.styler())
    };
    output.data(&text)?;
    if let Some(holders) = holders.filter(|_| !output.json) {
        output.data(&holders.to_text(election, output.styler()))?;
    }
    Ok(match detail.line.sighting.view {
        View::Led(_) => Exit::Success,
        View::Vacant => Exit::Negative,
        View::Unknown => Exit::Unavailable,
    })
}

/// Finds the target that has the election, or else its first slot or partition.
pub(super) async fn resolve(election: &ElectionName, global: &GlobalArgs) -> CliResult<Target> {
    if targets::find(election, global).await?.is_none()
        && let Ok(first) = partition_name(election.as_str(), 0)
        && targets::find(&first, global).await?.is_some()
    {
        return targets::resolve(&first, global).await;
    }
    targets::resolve(election, global).await
}

fn to_json(detail: &ElectionDetail) -> serde_json::Value {
    let history = json!({ "history": history::to_json(detail) });
    json::with(json::with(ls::to_json(&detail.line), json::succession(detail)), history)
}

/// One election as text.
pub(crate) fn to_text(detail: &ElectionDetail, now: WallTime, styler: Styler) -> String {
    let election = &detail.line;
    let mut headline = format!(
        "{}   {}",
        styler.strong(&election.election),
        human::sighting(&election.sighting, now, styler)
    );
    if let Some(leader) = election.sighting.view.leader() {
        headline.push_str(&format!("   lease {}", time::span(leader.ttl.get())));
    }
    let mut lines = vec![headline];
    lines.extend(status_lines(WorkView::of(election, now), now, styler));
    if election.paused {
        lines.push(format!("  {}", styler.warning("paused: no new leader will be elected")));
    }
    if let Some(to) = &detail.handover {
        let to = to.as_ref().map(|to| format!(" to {to}")).unwrap_or_default();
        lines.push(format!("  {}", styler.warning(format!("handover requested{to}"))));
    }
    if detail.revoked {
        lines.push(format!("  {}", styler.bad("evicted; waiting for it to stop")));
    }
    for (index, candidate) in detail.waiting.iter().enumerate() {
        let head = if index == 0 { "waiting" } else { "" };
        let eligibility = if candidate.eligible { "" } else { "   not eligible" };
        lines.push(format!(
            "  {head:<8}  {}   priority {}   rank {}{eligibility}",
            candidate.id, candidate.priority, candidate.rank
        ));
    }
    if !detail.banned.is_empty() {
        let names = detail.banned.iter().map(|id| {
            let ban = detail.bans.iter().find(|ban| ban.candidate == *id);
            format_ban(id, ban, now)
        });
        lines.push(format!("  banned    {}", names.collect::<Vec<_>>().join(", ")));
    }
    let recent_tenures: Vec<_> = endings(detail)
        .iter()
        .rev()
        .take(MAX_RECENT_TENURES)
        .map(|ending| format_past_tenure(ending, now))
        .collect();
    if !recent_tenures.is_empty() {
        lines.push(format!(
            "  {}  {}",
            styler.dim("previous"),
            recent_tenures.join(&styler.dim("  |  "))
        ));
    }
    lines.join("\n")
}

fn format_ban(id: &CandidateId, ban: Option<&Ban>, now: WallTime) -> String {
    let length = ban.map(|ban| format!(" for {}", time::span(ban.length)));
    let since =
        ban.and_then(|ban| ban.since).map(|at| format!(" since {}", time::format_utc(at, now)));
    format!("{id}{}{}", length.unwrap_or_default(), since.unwrap_or_default())
}

fn format_past_tenure(ending: &Ending<'_>, now: WallTime) -> String {
    format!(
        "token {} ({}) until {}, {}",
        ending.tenure.token,
        ending.tenure.candidate,
        time::format_utc(ending.led_until, now),
        ending.describe()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{
        Leader, Revision, Sighting, Token, Value,
        ledger::{EndReason, PastTenure},
        timing::Ttl,
    };
    use tenure_quorum::wire::{ElectionSummary, WaitingCandidate};

    const NOW: u64 = 1_795_240_990_000_000;

    fn detail() -> ElectionDetail {
        let id = |name: &str| CandidateId::new(name).unwrap();
        let leader = Leader {
            id: id("b"),
            value: Value::new("10.0.0.2:8080").unwrap(),
            token: Token::new(42),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(NOW - 3_000_000),
        };
        let sighting = Sighting {
            view: View::Led(leader),
            revision: Revision::new(44),
            age: Duration::ZERO,
            reason: None,
        };
        let election = ElectionName::new("billing").unwrap();
        ElectionDetail {
            line: ElectionSummary {
                election,
                sighting,
                candidates: 2,
                paused: false,
                left: None,
                work: None,
            },
            handover: None,
            revoked: false,
            waiting: vec![WaitingCandidate {
                id: id("c"),
                value: Value::default(),
                eligible: true,
                priority: 0,
                rank: 0,
            }],
            more: false,
            banned: vec![id("d")],
            bans: vec![Ban {
                candidate: id("d"),
                length: Duration::from_secs(3600),
                since: Some(WallTime::from_micros(NOW - 5_000_000)),
            }],
            gap: Some(Duration::from_millis(12)),
            slot: None,
            history: vec![PastTenure {
                candidate: id("a"),
                token: Token::new(41),
                started: WallTime::from_micros(NOW - 9_000_000),
                ended: WallTime::from_micros(NOW - 3_000_000),
                reason: EndReason::Expired,
                gap: None,
            }],
            traces: Vec::new(),
            outages: Vec::new(),
        }
    }

    #[test]
    fn an_election_fits_on_a_few_lines() {
        let now = WallTime::from_micros(NOW);
        insta::assert_snapshot!(to_text(&detail(), now, Styler::default()), @r"
        billing   led by b (10.0.0.2:8080)   token 42   for 3 s   lease 5 s
          waiting   c   priority 0   rank 0
          banned    d for 1h 0m since 06:03:05Z
          previous  token 41 (a) until 06:03:06Z, expired
        ");
    }

    #[test]
    fn json_has_all_fields() {
        let value = to_json(&detail());
        for key in ["election", "view", "leader", "waiting", "history", "handover", "gap_ms"] {
            assert!(value.get(key).is_some(), "{key}");
        }
        assert_eq!(value["history"][0]["token"], 41);
    }
}
