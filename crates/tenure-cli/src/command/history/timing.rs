//! `tenure history --timing`: a breakdown of each failover, as seen by each node.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use tenure_command::{
    cluster::Cluster,
    cluster_client,
    error::{CliResult, Exit},
    global::GlobalArgs,
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
};
use tenure_core::{ElectionName, NodeName, Token, ledger::EndReason, work::EndCause};
use tenure_quorum::wire::{ElectionDetail, FailoverTiming};
use tenure_serve::history::downtime_before;

use crate::command::each_node;

/// Maximum number of leader changes in text output.
const MAX_SHOWN_CHANGES: usize = 10;

/// One leader change, with each node's timing of it.
#[derive(Debug)]
struct LeaderChange<'a> {
    token: Token,
    leader: &'a str,
    /// The previous leader; `reason` is why its tenure ended.
    previous_leader: &'a str,
    reason: &'static str,
    /// How long no candidate was ready to take over; zero in a failover.
    idle_time: Duration,
    /// The fault that left the election without a leader, and for how long.
    downtime: Option<(EndCause, Duration)>,
    /// `None` for a node that was not running at the time.
    by_node: BTreeMap<NodeName, Option<FailoverTiming>>,
}

pub(super) async fn run(
    election: &ElectionName,
    cluster: &Cluster,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    let name = election.clone();
    let responses = each_node::query_all(cluster, global, move |client| {
        let election = name.clone();
        async move { client.summary(&election).await }
    });
    let mut reports = Vec::new();
    let mut last_failure = None;
    for (node, response) in responses.await? {
        match response {
            Ok(detail) => reports.push((node, detail)),
            Err(failure) => last_failure = Some(failure),
        }
    }
    if reports.is_empty() {
        return Err(last_failure.unwrap_or_else(|| cluster_client::no_election_failure(election)));
    }
    let changes = collect_changes(&reports);
    if output.json {
        for line in changes.iter().flat_map(to_json) {
            output.data(&json::text(&line))?;
        }
    } else if changes.is_empty() {
        let message = "no running node has seen a leader change";
        output.info(&format!("{election}: {message}"));
    } else {
        let latest = changes.iter().rev().take(MAX_SHOWN_CHANGES);
        let texts: Vec<_> = latest.map(|change| format_change(change, output.styler())).collect();
        output.data(&texts.join("\n\n"))?;
    }
    Ok(Exit::Success)
}

/// All observed leader changes, oldest first.
fn collect_changes(reports: &[(NodeName, ElectionDetail)]) -> Vec<LeaderChange<'_>> {
    let details = || reports.iter().map(|(_, detail)| detail);
    // Take the leaders from the node with the highest revision.
    let Some(latest) = details().max_by_key(|detail| detail.line.observation.revision) else {
        return Vec::new();
    };
    let current = latest.line.observation.view.leader();
    let current = current.map(|leader| (leader.token, leader.id.as_str(), ""));
    let past = latest.history.iter();
    let past = past.map(|past| (past.token, past.candidate.as_str(), past.reason.as_str()));
    let tenures: Vec<_> = past.chain(current).collect();
    let timings = reports.iter().map(|(node, detail)| (node, detail.timings()));
    let timings: Vec<_> = timings.collect();
    let mut changes = Vec::new();
    for pair in tenures.windows(2) {
        let [(_, previous_leader, reason), (token, leader, _)] = *pair else { continue };
        let timing_of = |(node, node_timings): &(&NodeName, Vec<FailoverTiming>)| {
            ((*node).clone(), node_timings.iter().find(|timing| timing.token == token).copied())
        };
        let by_node: BTreeMap<_, _> = timings.iter().map(timing_of).collect();
        if by_node.values().any(Option::is_some) {
            let idle_time = latest.idle_before(token).unwrap_or_default();
            changes.push(LeaderChange {
                token,
                leader,
                previous_leader,
                reason,
                idle_time,
                downtime: downtime_before(latest, token),
                by_node,
            });
        }
    }
    changes
}

/// The steps of a change: JSON key, column heading and elapsed time.
fn steps(timing: &FailoverTiming) -> [(&'static str, &'static str, Option<Duration>); 4] {
    [
        ("noticed_ms", "saw the death", timing.noticed),
        ("quorum_led_ms", "new quorum leader", timing.quorum_led),
        ("granted_ms", "granted", Some(timing.granted)),
        ("told_ms", "told the new leader", timing.told),
    ]
}

fn to_json<'a>(change: &'a LeaderChange<'a>) -> impl Iterator<Item = Value> + 'a {
    change.by_node.iter().filter_map(move |(node, timing)| {
        let timing = timing.as_ref()?;
        let mut line = json!({
            "token": change.token,
            "id": change.leader,
            "previous": change.previous_leader,
            "reason": change.reason,
            "gap_ms": time::precise_millis(timing.gap),
            "gap_cause": change.downtime.map(|(cause, _)| cause),
            "idle_ms": time::precise_millis(change.idle_time),
            "node": node,
        });
        for (key, _, length) in steps(timing) {
            line[key] = length.map(time::precise_millis).into();
        }
        Some(line)
    })
}

fn format_change(change: &LeaderChange<'_>, styler: Styler) -> String {
    let LeaderChange { token, leader, previous_leader, reason, idle_time, downtime, by_node } =
        change;
    let first_timing = by_node.values().flatten().next();
    let mut gap = first_timing.map(|timing| time::span(timing.gap)).unwrap_or_default();
    if *reason == EndReason::Expired.as_str()
        && by_node.values().flatten().any(|timing| timing.quorum_led.is_some())
    {
        // A new quorum leader cannot know how long the former leader had already been silent.
        gap = format!("at least {gap}");
    }
    let title = format!(
        "{} replaced {previous_leader} ({reason}) with token {token}",
        styler.strong(leader)
    );
    let mut head = vec!["node"];
    head.extend(first_timing.iter().flat_map(|value| steps(value).map(|(_, heading, _)| heading)));
    let rows = by_node.iter().map(|(node, timing)| {
        let times =
            timing.as_ref().map_or([None; 4], |value| steps(value).map(|(.., length)| length));
        let times = times.map(|length| {
            length.map_or_else(|| String::from("-"), |value| format!("+{}", time::span(value)))
        });
        [vec![node.to_string()], times.to_vec()].concat()
    });
    let table = human::table(&head, &rows.collect::<Vec<_>>(), styler);
    let summary = match downtime {
        Some((cause, gap)) => format!("{} without a leader ({cause})", time::span(*gap)),
        None if idle_time.is_zero() => format!("{gap} without a leader"),
        None => format!("no failover, idle for {}", time::span(*idle_time)),
    };
    if idle_time.is_zero() {
        format!("{title}: {summary}\n{table}")
    } else {
        format!("{title}: {summary}; times count from when {leader} was ready\n{table}")
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        CandidateId, Leader, Observation, Revision, Value, View, WallTime, ledger::PastTenure,
        timing::Ttl,
    };
    use tenure_quorum::wire::{ElectionSummary, FailoverTrace};

    use super::*;

    /// A node's report in which `b` took over 4 ms after `a` died.
    fn node_report(
        node: &str,
        noticed: Option<u64>,
        notified: Option<u64>,
    ) -> (NodeName, ElectionDetail) {
        let at = |micros: u64| WallTime::from_micros(1_000_000 + micros);
        let leader = Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(9),
            ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
            since: at(4000),
        };
        let view = View::Led(leader);
        let revision = Revision::new(9);
        let observation = Observation { view, revision, age: Duration::ZERO, reason: None };
        let election = ElectionName::new("billing").unwrap();
        let past = PastTenure {
            candidate: CandidateId::new("a").unwrap(),
            token: Token::new(5),
            started: at(0),
            ended: at(4000),
            reason: EndReason::Died,
            gap: None,
        };
        let trace = FailoverTrace {
            token: Token::new(9),
            noticed: noticed.map(at),
            quorum_led: None,
            granted: at(5100),
            told: notified.map(at),
        };
        let detail = ElectionDetail {
            line: ElectionSummary {
                election,
                observation,
                candidates: 1,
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
            gap: Some(Duration::from_millis(4)),
            slot: None,
            history: vec![past],
            traces: vec![trace],
            outages: Vec::new(),
        };
        (NodeName::new(node).unwrap(), detail)
    }

    #[test]
    fn shows_the_timing_of_each_node() {
        let mut new_node = node_report("n3", None, None);
        new_node.1.traces.clear();
        let reports =
            [node_report("n1", Some(200), Some(5200)), node_report("n2", None, None), new_node];
        let changes = collect_changes(&reports);
        insta::assert_snapshot!(format_change(&changes[0], Styler::default()), @r"
        b replaced a (died) with token 9: 4.0 ms without a leader
        node  saw the death  new quorum leader  granted  told the new leader
        n1    +200 µs        -                  +5.1 ms  +5.2 ms
        n2    -              -                  +5.1 ms  -
        n3    -              -                  -        -
        ");
        assert_eq!(to_json(&changes[0]).count(), 2, "a node without a trace has no line");
        let line = to_json(&changes[0]).next().unwrap();
        assert_eq!((&line["noticed_ms"], &line["told_ms"]), (&0.2.into(), &5.2.into()), "{line}");
    }

    /// Regression: "new quorum leader +2m 30s" suggested that the quorum had needed minutes.
    #[test]
    fn idle_time_is_not_counted_as_failover() {
        let mut report = node_report("n1", Some(200), None);
        report.1.history[0].ended = WallTime::from_micros(1_001_000);
        report.1.traces[0].quorum_led = Some(WallTime::from_micros(1_002_000));
        let reports = [report];
        insta::assert_snapshot!(format_change(&collect_changes(&reports)[0], Styler::default()), @r"
        b replaced a (died) with token 9: no failover, idle for 3.0 ms; times count from when b was ready
        node  saw the death  new quorum leader  granted  told the new leader
        n1    -              -                  +1.1 ms  -
        ");
    }

    /// For example, when all nodes were down for a day.
    #[test]
    fn gap_is_a_lower_bound_after_a_quorum_outage() {
        let mut report = node_report("n1", None, None);
        report.1.history[0].reason = EndReason::Expired;
        let reports = [report.clone()];
        let rendered = format_change(&collect_changes(&reports)[0], Styler::default());
        assert!(rendered.contains("token 9: 4.0 ms without"), "{rendered}");
        report.1.traces[0].quorum_led = Some(WallTime::from_micros(1_000_010));
        let reports = [report];
        let rendered = format_change(&collect_changes(&reports)[0], Styler::default());
        assert!(rendered.contains("token 9: at least 4.0 ms without"), "{rendered}");
    }
}
