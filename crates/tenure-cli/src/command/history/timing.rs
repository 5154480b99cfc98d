//! `tenure history --timing`: where the time between two leaders went, as each node saw it.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};
use tenure_command::{
    ask,
    cluster::Cluster,
    error::{Exit, Outcome},
    global::Global,
    output::{
        Output,
        human::{self, Paint},
        json, time,
    },
};
use tenure_core::{ElectionName, NodeName, Token};
use tenure_quorum::wire::{ElectionDetail, Timing};

use crate::command::each_node;

/// Changes that are shown to people.
const SHOWN: usize = 10;

/// One change of leaders, and what each node says of it.
#[derive(Debug)]
struct Change<'a> {
    token: Token,
    leader: &'a str,
    /// Who led before, and why that ended.
    former: &'a str,
    reason: &'static str,
    /// For how long no candidate was ready to follow; zero in a failover.
    idle: Duration,
    /// Nothing from a node that was not there yet.
    seen: BTreeMap<NodeName, Option<Timing>>,
}

pub(super) async fn run(
    election: &ElectionName,
    cluster: &Cluster,
    global: &Global,
    output: Output,
) -> Outcome {
    let asked = election.clone();
    let answers = each_node::ask(cluster, global, move |asker| {
        let election = asked.clone();
        async move { asker.brief(&election).await }
    });
    let (mut words, mut failed) = (Vec::new(), None);
    for (node, answer) in answers.await? {
        match answer {
            Ok(detail) => words.push((node, detail)),
            Err(failure) => failed = Some(failure),
        }
    }
    if words.is_empty() {
        return Err(failed.unwrap_or_else(|| ask::no_election(election)));
    }
    let changes = changes(&words);
    if output.json {
        for line in changes.iter().flat_map(machines) {
            output.data(&json::text(&line))?;
        }
    } else if changes.is_empty() {
        let what = "no running node has seen its leader change";
        output.talk(&format!("{election}: {what}"));
    } else {
        let latest = changes.iter().rev().take(SHOWN);
        let texts: Vec<_> = latest.map(|change| text(change, output.paint())).collect();
        output.data(&texts.join("\n\n"))?;
    }
    Ok(Exit::Yes)
}

/// Everything that was seen, oldest first.
fn changes(words: &[(NodeName, ElectionDetail)]) -> Vec<Change<'_>> {
    let details = || words.iter().map(|(_, detail)| detail);
    // The node that knows most names the leaders.
    let Some(latest) = details().max_by_key(|detail| detail.line.sighting.revision) else {
        return Vec::new();
    };
    let present = latest.line.sighting.view.leader();
    let present = present.map(|leader| (leader.token, leader.id.as_str(), ""));
    let past = latest.history.iter();
    let past = past.map(|past| (past.token, past.candidate.as_str(), past.reason.as_str()));
    let tenures: Vec<_> = past.chain(present).collect();
    let timings = words.iter().map(|(node, detail)| (node, detail.timings()));
    let timings: Vec<_> = timings.collect();
    let mut changes = Vec::new();
    for pair in tenures.windows(2) {
        let [(_, former, reason), (token, leader, _)] = *pair else { continue };
        let of = |(node, all): &(&NodeName, Vec<Timing>)| {
            ((*node).clone(), all.iter().find(|timing| timing.token == token).copied())
        };
        let seen: BTreeMap<_, _> = timings.iter().map(of).collect();
        if seen.values().any(Option::is_some) {
            let idle = latest.idle_before(token).unwrap_or_default();
            changes.push(Change { token, leader, former, reason, idle, seen });
        }
    }
    changes
}

/// The steps of a change: a word for machines, one for people, and the time.
fn steps(timing: &Timing) -> [(&'static str, &'static str, Option<Duration>); 4] {
    [
        ("noticed_ms", "saw the death", timing.noticed),
        ("quorum_led_ms", "new quorum leader", timing.quorum_led),
        ("granted_ms", "granted", Some(timing.granted)),
        ("told_ms", "told the new leader", timing.told),
    ]
}

fn machines<'a>(change: &'a Change<'a>) -> impl Iterator<Item = Value> + 'a {
    change.seen.iter().filter_map(move |(node, timing)| {
        let timing = timing.as_ref()?;
        let mut line = json!({
            "token": change.token,
            "id": change.leader,
            "previous": change.former,
            "reason": change.reason,
            "gap_ms": time::precise_millis(timing.gap),
            "idle_ms": time::precise_millis(change.idle),
            "node": node,
        });
        for (word, _, length) in steps(timing) {
            line[word] = length.map(time::precise_millis).into();
        }
        Some(line)
    })
}

fn text(change: &Change<'_>, paint: Paint) -> String {
    let Change { token, leader, former, reason, idle, seen } = change;
    let first = seen.values().flatten().next();
    let mut gap = first.map(|timing| time::span(timing.gap)).unwrap_or_default();
    if *reason == "expired" && seen.values().flatten().any(|timing| timing.quorum_led.is_some()) {
        // A new quorum leader cannot know for how long the former leader was silent before.
        gap = format!("at least {gap}");
    }
    let title = format!("{} follows {former} ({reason}) with token {token}", paint.strong(leader));
    let mut head = vec!["node"];
    head.extend(first.iter().flat_map(|it| steps(it).map(|(_, word, _)| word)));
    let rows = seen.iter().map(|(node, timing)| {
        let times = timing.as_ref().map_or([None; 4], |it| steps(it).map(|(.., length)| length));
        let times = times.map(|length| {
            length.map_or_else(|| String::from("-"), |it| format!("+{}", time::span(it)))
        });
        [vec![node.to_string()], times.to_vec()].concat()
    });
    let table = human::table(&head, &rows.collect::<Vec<_>>(), paint);
    match idle.is_zero() {
        true => format!("{title}: {gap} without a leader\n{table}"),
        false => format!(
            "{title}: no failover, idle for {}; times count from when {leader} was ready\n{table}",
            time::span(*idle)
        ),
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        CandidateId, Leader, Revision, Sighting, Value, View, WallTime,
        ledger::{EndReason, PastTenure},
        timing::Ttl,
    };
    use tenure_quorum::wire::{ElectionLine, Trace};

    use super::*;

    /// What a node says of `b`, who followed `a` 4 ms after its death.
    fn word(node: &str, noticed: Option<u64>, told: Option<u64>) -> (NodeName, ElectionDetail) {
        let at = |micros: u64| WallTime::from_micros(1_000_000 + micros);
        let leader = Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::default(),
            token: Token::new(9),
            ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
            since: at(4000),
        };
        let (view, revision) = (View::Led(leader), Revision::new(9));
        let sighting = Sighting { view, revision, age: Duration::ZERO, reason: None };
        let election = ElectionName::new("billing").unwrap();
        let past = PastTenure {
            candidate: CandidateId::new("a").unwrap(),
            token: Token::new(5),
            started: at(0),
            ended: at(4000),
            reason: EndReason::Died,
            gap: None,
        };
        let trace = Trace {
            token: Token::new(9),
            noticed: noticed.map(at),
            quorum_led: None,
            granted: at(5100),
            told: told.map(at),
        };
        let detail = ElectionDetail {
            line: ElectionLine {
                election,
                sighting,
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
    fn each_node_says_when_it_saw_what() {
        let mut late = word("n3", None, None);
        late.1.traces.clear();
        let words = [word("n1", Some(200), Some(5200)), word("n2", None, None), late];
        let changes = changes(&words);
        insta::assert_snapshot!(text(&changes[0], Paint::default()), @r"
        b follows a (died) with token 9: 4.0 ms without a leader
        node  saw the death  new quorum leader  granted  told the new leader
        n1    +200 µs        -                  +5.1 ms  +5.2 ms
        n2    -              -                  +5.1 ms  -
        n3    -              -                  -        -
        ");
        assert_eq!(machines(&changes[0]).count(), 2, "a node that was not there says nothing");
        let line = machines(&changes[0]).next().unwrap();
        assert_eq!((&line["noticed_ms"], &line["told_ms"]), (&0.2.into(), &5.2.into()), "{line}");
    }

    /// "new quorum leader +2m 30s" read as if the quorum had needed minutes.
    #[test]
    fn time_without_a_candidate_is_not_blamed_on_the_quorum() {
        let mut word = word("n1", Some(200), None);
        word.1.history[0].ended = WallTime::from_micros(1_001_000);
        word.1.traces[0].quorum_led = Some(WallTime::from_micros(1_002_000));
        let words = [word];
        insta::assert_snapshot!(text(&changes(&words)[0], Paint::default()), @r"
        b follows a (died) with token 9: no failover, idle for 3.0 ms; times count from when b was ready
        node  saw the death  new quorum leader  granted  told the new leader
        n1    -              -                  +1.1 ms  -
        ");
    }

    /// As when all nodes were off for a day.
    #[test]
    fn what_was_before_the_quorum_came_back_is_not_claimed_to_be_known() {
        let mut word = word("n1", None, None);
        word.1.history[0].reason = EndReason::Expired;
        let words = [word.clone()];
        let told = text(&changes(&words)[0], Paint::default());
        assert!(told.contains("token 9: 4.0 ms without"), "{told}");
        word.1.traces[0].quorum_led = Some(WallTime::from_micros(1_000_010));
        let words = [word];
        let told = text(&changes(&words)[0], Paint::default());
        assert!(told.contains("token 9: at least 4.0 ms without"), "{told}");
    }
}
