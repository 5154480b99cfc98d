//! `tenure history`: the past tenures of an election.

mod timing;

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    store,
    targets::Target,
};
use tenure_core::{
    ElectionName, WallTime,
    backend::{StoreProfile, StoreUrl},
};
use tenure_quorum::{clock, wire::ElectionDetail};
use tenure_serve::history::{downtime_before, endings};

use crate::reader::{self, Reader};

/// List an election's former leaders, and why each one ended
///
/// If a leader stopped responding, its tenure is counted until it was last seen. The fault that
/// ended a tenure is in brackets: a quorum outage, a crash loop, or a failed check or hook.
/// `unknown` marks time without a quorum, and is part of the next gap. `idle` marks time in which
/// no candidate was ready to lead, for no known fault; this does not count as failover.
///
/// PostgreSQL and Redis keep the last 8 tenures of a service. They do not know when a leader that
/// died was last seen.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure history billing", "the latest first"),
        ("tenure history billing --json", "one JSON object per tenure, the latest last"),
        ("tenure history billing --timing", "a timing breakdown of recent leader changes"),
    ],
    &client_exits(&[
        (Exit::Success, "listed, even if there are none"),
        (Exit::NotFound, "no such election"),
    ]),
))]
pub(crate) struct HistoryArgs {
    /// Name of the election
    election: ElectionName,
    /// Read from one node, without checking with a quorum
    #[arg(long)]
    local: bool,
    /// Show when each node noticed a failover, granted the election and notified the new leader
    #[arg(long, conflicts_with = "local")]
    timing: bool,
}

pub(crate) async fn run(args: &HistoryArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let target = reader::resolve(&args.election, global).await?;
    match &target {
        Target::Store(url) if !StoreProfile::of(url).has_controls => {
            return Err(no_history(url, &args.election, global).await);
        }
        Target::Store(_) if args.timing => {
            let reason = "only Tenure's nodes time the steps of a failover";
            return Err(Failure::usage("this store has no timings", reason, "omit --timing"));
        }
        Target::Cluster(cluster) if args.timing => {
            return timing::run(&args.election, cluster, global, output).await;
        }
        _ => {}
    }
    let reader = Reader::open(&target, args.local, global).await?;
    let name = &args.election;
    let detail = reader.find(name).await?;
    if output.json {
        for past in json::history(&detail) {
            output.data(&json::text(&past))?;
        }
    } else if reader.client().is_none()
        && detail.line.work.as_ref().is_none_or(|it| it.service.is_none())
    {
        output.info(&format!(
            "on this store only services have a history, such as tenure run --forever; for the \
             runs of a job: tenure jobs {name}"
        ));
    } else if detail.history.is_empty() {
        output.info(&format!("{} has no history yet", args.election));
    } else {
        output.data(&table(&detail, clock::wall_time(), output.styler()))?;
    }
    Ok(Exit::Success)
}

fn table(detail: &ElectionDetail, now: WallTime, styler: Styler) -> String {
    let rows: Vec<_> = endings(detail)
        .iter()
        .rev()
        .map(|ending| {
            let past = ending.tenure;
            let unknown =
                ending.unknown.map(|length| format!(", then {} unknown", time::span(length)));
            let length = match ending.unknown.map(time::span) {
                Some(length) if past.has_unknown_end() => format!("at most {length}"),
                None if past.has_unknown_end() => String::from("unknown"),
                _ => {
                    time::span(ending.led_until.since(past.started)) + &unknown.unwrap_or_default()
                }
            };
            let idle = detail.idle_before(past.token).filter(|idle| !idle.is_zero());
            vec![
                past.token.to_string(),
                past.candidate.to_string(),
                time::format_utc(past.started, now),
                length,
                match (downtime_before(detail, past.token), idle) {
                    (Some((_, gap)), _) => time::span(gap),
                    (None, Some(idle)) => format!("idle {}", time::span(idle)),
                    (None, None) => past.gap.map_or_else(|| String::from("-"), time::span),
                },
                ending.describe(),
            ]
        })
        .collect();
    human::table(&["token", "leader", "from", "for", "gap before", "ended"], &rows, styler)
}

/// Builds the error for `tenure history` on an external store. The error names the current leader,
/// if known.
async fn no_history(url: &StoreUrl, election: &ElectionName, global: &GlobalArgs) -> Failure {
    let current = match store::read_election(url, election, None, global).await {
        Ok(observation) => {
            let observation =
                human::observation(&observation, clock::wall_time(), Styler::default());
            format!("; now {election} is {observation}")
        }
        Err(_) => String::new(),
    };
    Failure::usage(
        "this store keeps no history",
        format!("it reports only the current leader{current}"),
        format!(
            "tenure watch {election} --json prints each change from now on; PostgreSQL, Redis and \
             a quorum of Tenure nodes keep a history"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{
        CandidateId, Observation, Revision, Token, View,
        ledger::{EndReason, Outage, PastTenure},
    };
    use tenure_quorum::wire::ElectionSummary;

    #[test]
    fn history_lists_the_latest_tenure_first() {
        let past = |id: &str, token, from: u64, reason, gap| PastTenure {
            candidate: CandidateId::new(id).unwrap(),
            token: Token::new(token),
            started: WallTime::from_micros(from * 1_000_000),
            ended: WallTime::from_micros((from + 5) * 1_000_000),
            reason,
            gap,
        };
        // The lease of `a` expired 2 s after its last sign of life, and `b` took over at once. No
        // candidate was waiting when `b` died.
        let gap = Some(Duration::from_secs(2));
        let history = vec![
            past("a", 41, 10, EndReason::Expired, None),
            past("b", 42, 15, EndReason::Died, gap),
            past("c", 43, 50, EndReason::Resigned, Some(Duration::from_secs(30))),
        ];
        let view = View::Vacant;
        let observation =
            Observation { view, revision: Revision::new(7), age: Duration::ZERO, reason: None };
        let election = ElectionName::new("billing").unwrap();
        let detail = ElectionDetail {
            line: ElectionSummary {
                election,
                observation,
                candidates: 0,
                paused: false,
                left: None,
                work: None,
            },
            handover: None,
            revoked: false,
            waiting: Vec::new(),
            more: false,
            banned: Vec::new(),
            bans: Vec::new(),
            gap: None,
            slot: None,
            history,
            traces: Vec::new(),
            outages: Vec::new(),
        };
        let now = WallTime::from_micros(60_000_000);
        insta::assert_snapshot!(table(&detail, now, Styler::default()), @r"
        token  leader  from       for  gap before  ended
        43     c       00:00:50Z  5 s  idle 30 s   resigned
        42     b       00:00:15Z  5 s  2 s         died
        41     a       00:00:10Z  3 s  -           expired
        ");
        assert_eq!(json::history(&detail).next().unwrap()["led_until"], "1970-01-01T00:00:13.000Z");

        let second = |count: u64| WallTime::from_micros(count * 1_000_000);
        // Regression: a tenure that ended during an outage hid it.
        let outages = vec![Outage { since: second(51), until: second(56) }];
        let resigned = table(&ElectionDetail { outages, ..detail.clone() }, now, Styler::default());
        assert!(resigned.contains("00:00:50Z  1 s, then 5 s unknown"), "{resigned}");
        assert!(resigned.contains("resigned (quorum outage)"), "{resigned}");
        // Regression: a tenure that outlived a short outage counted as ended by it.
        let outages = vec![Outage { since: second(50), until: second(52) }];
        let survived = table(&ElectionDetail { outages, ..detail.clone() }, now, Styler::default());
        assert!(!survived.contains("unknown"), "{survived}");
        let outages = vec![Outage { since: second(11), until: second(14) }];
        let table = table(&ElectionDetail { outages, ..detail }, now, Styler::default());
        assert_eq!(table.matches("unknown").count(), 1, "{table}");
        assert!(table.contains("00:00:10Z  1 s, then 3 s unknown"), "{table}");
    }
}
