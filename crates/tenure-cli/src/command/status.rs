//! `tenure status`: details of one election, or a summary of all.

mod holders;

use clap::Args;
use serde_json::json;
use tenure_command::{
    cluster_client::no_election_failure,
    error::{CliResult, Exit},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
};
use tenure_core::{
    CandidateId, ElectionName, Revision, View, WallTime, backend::StoreKind, ledger::Ban,
};
use tenure_quorum::{clock, wire::ElectionDetail};
use tenure_serve::{
    health::Assessment,
    history::{Ending, endings},
};

use super::ls;
use crate::{
    reader::{self, Named, Reader},
    work::status_lines,
};
use holders::Holders;

/// The number of past tenures that fit on one line.
const MAX_RECENT_TENURES: usize = 3;

/// The JSON keys that not every store can fill.
const DETAIL_KEYS: [&str; 8] =
    ["handover", "waiting", "banned", "bans", "gap_ms", "gap_cause", "idle_ms", "history"];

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

pub(crate) async fn run(args: &StatusArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let Some(election) = &args.election else {
        return ls::list_all_targets("", false, args.local, global, output).await;
    };
    let target = reader::resolve(election, global).await?;
    let reader = Reader::open(&target, args.local, global).await?;
    let Named { entry, detail, numbered, list_failure } = reader.read(election).await?;
    if let Some(failure) = list_failure {
        output.info(&format!("slots and partitions are not shown: {}", failure.reason));
    }
    let holders = Holders::find(&entry, numbered);
    // Set if the slots or partitions are shown instead of the name's own election, and decide the exit code.
    let standalone = holders.as_ref().filter(|holders| holders.replace_own_election);
    // A name is unknown if it is vacant, has no records, and is at revision 0. PostgreSQL reports a
    // store-wide revision for unknown names once any name has been removed, so ignore the revision there. It
    // has a detail for every name that it knows.
    let is_postgres = matches!(&reader, Reader::Store { profile, .. } if profile.kind == Some(StoreKind::Postgres));
    let is_unknown_name = *entry.view() == View::Vacant
        && (is_postgres || entry.summary.observation.revision == Revision::default())
        && (detail.is_none() && entry.summary.work.is_none() && entry.job().is_none());
    if standalone.is_none() && is_unknown_name {
        return Err(no_election_failure(election));
    }
    let (now, styler) = (clock::wall_time(), output.styler());
    if output.json {
        let mut line = to_json(&entry, detail.as_ref());
        line = json::with(line, holders.as_ref().map(Holders::to_json).unwrap_or_default());
        json::insert_target(&mut line, target.json_label(global).as_deref());
        output.data(&json::text(&line))?;
    } else {
        let own = standalone.is_none().then(|| to_text(&entry, detail.as_ref(), now, styler));
        let holders = holders.as_ref().map(|holders| holders.to_text(now, styler));
        own.into_iter().chain(holders).try_for_each(|text| output.data(&text))?;
        if *entry.view() == View::Vacant
            && let Some((_, left)) = reader.grace_periods(vec![entry.name().clone()]).await.pop()
        {
            let left = time::span(left);
            let note = format!(
                "the store elects nobody for another {left}: this election is in its grace period"
            );
            output.data(&format!("  {} (tenure explain grace)", styler.warning(note)))?;
        }
    }
    Ok(match standalone.map_or(entry.view(), Holders::view) {
        View::Led(_) => Exit::Success,
        View::Vacant => Exit::Negative,
        View::Unknown => Exit::Unavailable,
    })
}

fn to_json(entry: &Assessment, detail: Option<&ElectionDetail>) -> serde_json::Value {
    let mut line = json::with(ls::to_json(entry), json!({ "revoked": false }));
    for key in DETAIL_KEYS {
        line[key] = serde_json::Value::Null;
    }
    let Some(detail) = detail else { return line };
    let history = json!({ "history": json::history(detail).collect::<Vec<_>>() });
    json::with(json::with(line, json::succession(detail)), history)
}

/// One election as text. Not every store has a `detail`.
pub(crate) fn to_text(
    entry: &Assessment,
    detail: Option<&ElectionDetail>,
    now: WallTime,
    styler: Styler,
) -> String {
    let election = &entry.summary;
    let mut headline = format!(
        "{}   {}",
        styler.strong(&election.election),
        human::observation(&election.observation, now, styler)
    );
    if let Some(leader) = election.observation.view.leader() {
        headline.push_str(&format!("   lease {}", time::span(leader.ttl.get())));
    }
    let mut lines = vec![headline];
    lines.extend(status_lines(entry, now, styler));
    lines.extend(entry.job().and_then(Result::err).map(|error| format!("  {}", styler.bad(error))));
    let Some(detail) = detail else {
        if entry.job().is_none() && entry.candidates().is_none() {
            lines.push(format!("  {}", styler.dim("this store reports no standbys or history")));
        }
        return lines.join("\n");
    };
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
    if detail.more {
        lines.push(format!("  {:<8}  and perhaps more", ""));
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
        "token {} ({}) {} {}, {}",
        ending.tenure.token,
        ending.tenure.candidate,
        if ending.tenure.has_unknown_end() { "from" } else { "until" },
        time::format_utc(ending.led_until, now),
        ending.describe()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{
        Leader, Observation, Revision, Token, Value,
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
        let observation = Observation {
            view: View::Led(leader),
            revision: Revision::new(44),
            age: Duration::ZERO,
            reason: None,
        };
        let election = ElectionName::new("billing").unwrap();
        ElectionDetail {
            line: ElectionSummary {
                election,
                observation,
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
        let entry = Assessment::new(detail().line, None, now);
        let line = tenure_serve::health::lease_only_summary(
            entry.name().clone(),
            detail().line.observation,
        );
        insta::assert_snapshot!(to_text(&Assessment::new(line, None, now), None, now, Styler::default()), @r"
        billing   led by b (10.0.0.2:8080)   token 42   for 3 s   lease 5 s
          this store reports no standbys or history
        ");
        insta::assert_snapshot!(to_text(&entry, Some(&detail()), now, Styler::default()), @r"
        billing   led by b (10.0.0.2:8080)   token 42   for 3 s   lease 5 s
          waiting   c   priority 0   rank 0
          banned    d for 1h 0m since 06:03:05Z
          previous  token 41 (a) until 06:03:06Z, expired
        ");
    }

    #[test]
    fn json_has_all_fields() {
        let entry = Assessment::new(detail().line, None, WallTime::from_micros(NOW));
        let (value, without_detail) = (to_json(&entry, Some(&detail())), to_json(&entry, None));
        for key in ["election", "view", "leader", "waiting", "history", "handover", "gap_ms"] {
            assert!(value.get(key).and(without_detail.get(key)).is_some(), "{key}");
        }
        assert_eq!(value["history"][0]["token"], 41);
    }
}
