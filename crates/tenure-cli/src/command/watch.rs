//! `tenure watch`: what changes, as it changes.

use clap::Args;
use serde::Serialize;
use serde_json::Value;
use tenure_command::{
    ask::{self, Asker},
    cluster::Cluster,
    error::{Exit, Failure, Outcome},
    global::Global,
    help::{asking, epilogue},
    output::{
        Output,
        human::{self, Paint},
        json, time,
    },
    place::{self, Place},
    store,
};
use tenure_core::{
    ElectionName, Sighting, View,
    backend::StoreUrl,
    ledger::{Event, EventKind},
};
use tenure_quorum::{clock, wire::Push};

use crate::events::{Belief, ViewKind};

/// Follow elections: one line per change
///
/// The first line of each election shows its current state. If the answering node loses its quorum,
/// a line says so at once. The next line follows when that node, or another one, knows the leader
/// again.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure watch", "every election"),
        ("tenure watch billing mailer", "two of them"),
        ("tenure watch --prefix eu/ --json", "one JSON object per change"),
    ],
    &asking(&[(Exit::Interrupted, "interrupted")]),
))]
pub(crate) struct WatchArgs {
    /// Elections to follow [default: all]
    elections: Vec<ElectionName>,
    /// Follow every election whose name starts with this, including future ones
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
}

/// Runs the command.
pub(crate) async fn run(args: WatchArgs, global: &Global, output: Output) -> Outcome {
    if args.elections.is_empty() || args.prefix.is_some() {
        if place::store_url(global).is_some() {
            return Err(Failure::usage(
                "this store cannot be followed as a whole",
                "only a quorum of Tenure nodes reports changes of all elections, or of those with \
                 a prefix",
                "name the elections: tenure watch ELECTION... --url URL",
            ));
        }
        let prefix = match args.prefix {
            None => Some(String::new()),
            prefix => prefix,
        };
        let cluster = place::cluster(global)?;
        return on_quorum(&cluster, args.elections, prefix, global, output).await;
    }
    let Places { files, cluster } = places(args.elections, global).await?;
    let on_store = async {
        match files {
            Some((url, elections)) => on_store(&url, elections, global, output).await,
            None => std::future::pending().await,
        }
    };
    let on_quorum = async {
        match cluster {
            Some((cluster, elections)) => {
                on_quorum(&cluster, elections, None, global, output).await
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        ended = on_store => ended,
        ended = on_quorum => ended,
    }
}

/// What is followed where.
#[derive(Debug, Default)]
struct Places {
    files: Option<(StoreUrl, Vec<ElectionName>)>,
    cluster: Option<(Cluster, Vec<ElectionName>)>,
}

/// Finds the place of each election. What nobody has contended for yet may begin anywhere.
async fn places(elections: Vec<ElectionName>, global: &Global) -> Outcome<Places> {
    let mut places = Places::default();
    for election in elections {
        let there = match place::present(&election, global).await? {
            Some(place) => vec![place],
            None => place::all_to_come(global)?,
        };
        for place in there {
            let is_new = match &place {
                Place::Store(_) => places.files.is_none(),
                Place::Cluster(_) => places.cluster.is_none(),
            };
            if is_new {
                place.say(global);
            }
            let followed = match place {
                Place::Store(url) => &mut places.files.get_or_insert((url, Vec::new())).1,
                Place::Cluster(cluster) => {
                    &mut places.cluster.get_or_insert((cluster, Vec::new())).1
                }
            };
            followed.push(election.clone());
        }
    }
    Ok(places)
}

/// Follows elections on a quorum, which tells everything.
async fn on_quorum(
    cluster: &Cluster,
    elections: Vec<ElectionName>,
    prefix: Option<String>,
    global: &Global,
    output: Output,
) -> Outcome {
    let asker = Asker::connect(cluster, global.patience()).await?;
    let mut watch = asker.record(elections, prefix).await?;
    let mut seen = std::collections::BTreeMap::new();
    loop {
        let push = ask::next_push(&mut watch).await?;
        let before = seen.insert(push.election.clone(), push.sighting.clone());
        for change in changes(&push, before.as_ref()) {
            let line = if output.json { change.json() } else { change.human(output.paint()) };
            output.data(&line)?;
        }
    }
}

/// Follows elections on a store that says who leads, and nothing else.
async fn on_store(
    url: &StoreUrl,
    elections: Vec<ElectionName>,
    global: &Global,
    output: Output,
) -> Outcome {
    let mut followed = tokio::task::JoinSet::new();
    for election in elections {
        let (elector, mut observer) = store::observe(url, &election, global).await?;
        followed.spawn(async move {
            let _open = elector;
            let mut before = None;
            while let Some(sighting) = observer.changed().await {
                let view = Belief::from(&sighting).view;
                let change = seen(&election, &sighting, before.replace(view));
                let line = if output.json { change.json() } else { change.human(output.paint()) };
                output.data(&line)?;
            }
            Err(ask::no_quorum("the store was closed"))
        });
    }
    followed.join_next().await.and_then(Result::ok).unwrap_or(Ok(Exit::Tool))
}

/// What changed, as far as two sightings tell.
fn seen(election: &ElectionName, sighting: &Sighting, before: Option<ViewKind>) -> Change {
    let push = Push {
        election: election.clone(),
        sighting: sighting.clone(),
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: 0,
        events: Vec::new(),
        mono_ns: clock::monotonic_nanos(),
    };
    let known = !matches!(before, None | Some(ViewKind::Unknown));
    let event = match &sighting.view {
        View::Led(_) if known => "elected",
        View::Vacant if known => "ended",
        _ => return knowledge(&push, before),
    };
    let text = human::sighting(sighting, clock::wall(), Paint::default());
    Change { text, ..bare(&push, event) }
}

/// One line.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct Change {
    v: u32,
    event: String,
    at: String,
    election: ElectionName,
    revision: u64,
    view: ViewKind,
    leader: Option<Value>,
    previous: Option<Value>,
    reason: Option<String>,
    gap_ms: Option<u64>,
    candidates: u32,
    /// What a person reads; machines have the fields.
    #[serde(skip)]
    text: String,
}

/// The lines that one push makes, given what was believed before it.
fn changes(push: &Push, before: Option<&Sighting>) -> Vec<Change> {
    if push.events.is_empty() {
        return vec![knowledge(push, before.map(|before| Belief::from(before).view))];
    }
    let change = |(nth, event)| {
        let view = tenure_serve::json::view_after(push, nth, before.map(|before| &before.view));
        happened(push, event, &Sighting { view, ..push.sighting.clone() })
    };
    push.events.iter().enumerate().map(change).collect()
}

/// A line with what all have.
fn bare(push: &Push, event: &str) -> Change {
    Change {
        v: json::VERSION,
        event: event.to_owned(),
        at: time::rfc3339(clock::wall()),
        election: push.election.clone(),
        revision: push.sighting.revision.get(),
        view: Belief::from(&push.sighting).view,
        leader: push.sighting.view.leader().map(json::leader),
        previous: None,
        reason: push.sighting.reason.clone(),
        gap_ms: None,
        candidates: push.candidates,
        text: String::new(),
    }
}

/// How an election stands, when it is first seen or when a node begins or ceases to know.
fn knowledge(push: &Push, before: Option<ViewKind>) -> Change {
    let event = match (before, &push.sighting.view) {
        (None, _) => "now",
        (_, View::Unknown) => "quorum_lost",
        (Some(ViewKind::Unknown), _) => "quorum_restored",
        (Some(_), _) => "now",
    };
    let text = human::sighting(&push.sighting, clock::wall(), Paint::default());
    Change { text, ..bare(push, event) }
}

/// The line for an event, with the state right after it.
fn happened(push: &Push, event: &Event, after: &Sighting) -> Change {
    let kind = serde_json::to_value(&event.kind).unwrap_or_default();
    let name = kind.get("event").and_then(Value::as_str).unwrap_or_default();
    let line = Change {
        at: time::rfc3339(event.at),
        revision: event.revision.get(),
        view: Belief::from(after).view,
        leader: after.view.leader().map(json::leader),
        reason: None,
        text: sentence(&event.kind),
        ..bare(push, name)
    };
    match &event.kind {
        EventKind::Elected { leader, previous, reason, gap, candidates, .. } => Change {
            view: ViewKind::Led,
            leader: Some(json::leader(leader)),
            previous: previous.as_ref().map(|id| serde_json::json!({ "id": id })),
            reason: reason.map(|reason| reason.as_str().to_owned()),
            gap_ms: gap.map(time::millis),
            candidates: *candidates,
            ..line
        },
        EventKind::Ended { candidate, token, reason, .. } => Change {
            previous: Some(serde_json::json!({ "id": candidate, "token": token })),
            reason: Some(reason.as_str().to_owned()),
            ..line
        },
        _ => line,
    }
}

fn sentence(kind: &EventKind) -> String {
    match kind {
        EventKind::Elected { leader, reason, gap, .. } => {
            let mut text = format!("{} leads with token {}", human::name(leader), leader.token);
            if let Some(reason) = reason {
                text.push_str(&format!(", {} before", reason.as_str()));
            }
            if let Some(gap) = gap {
                text.push_str(&format!(", gap {}", time::span(*gap)));
            }
            text
        }
        EventKind::Ended { candidate, token, reason, .. } => {
            format!("{candidate} does not lead any more (token {token}, {})", reason.as_str())
        }
        EventKind::CandidateJoined { candidate, .. } => format!("{candidate} contends"),
        EventKind::CandidateLeft { candidate, .. } => format!("{candidate} left"),
        EventKind::Stood { candidate, .. } => format!("{candidate} changed its standing"),
        EventKind::HandoverAsked { token, to, .. } => match to {
            Some(to) => format!("the leader (token {token}) is asked to hand over to {to}"),
            None => format!("the leader (token {token}) is asked to hand over"),
        },
        EventKind::HandoverCancelled { token, .. } => {
            format!("the leader (token {token}) may stay")
        }
        EventKind::Revoked { candidate, token, .. } => {
            format!("{candidate} is evicted (token {token})")
        }
        EventKind::BanLifted { candidate, .. } => format!("{candidate} may contend again"),
        EventKind::Proclaimed { value, .. } => format!("the leader proclaims {value}"),
        EventKind::Paused { .. } => String::from("paused: elects no new leader"),
        EventKind::Resumed { .. } => String::from("resumed"),
        other => format!("{other:?}"),
    }
}

impl Change {
    fn json(&self) -> String {
        json::text(self)
    }

    fn human(&self, paint: Paint) -> String {
        let clock = time::of_day(&self.at);
        let text = match self.event.as_str() {
            "elected" | "quorum_restored" => paint.good(&self.text),
            "ended" | "revoked" | "quorum_lost" => paint.unsure(&self.text),
            _ => self.text.clone(),
        };
        format!("{}  {}  {text}", paint.dim(clock), paint.strong(&self.election))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{
        CandidateId, Leader, Revision, SessionId, Sighting, Token, WallTime, ledger::EndReason,
        timing::Ttl,
    };

    fn leader() -> Leader {
        Leader {
            id: CandidateId::new("b").unwrap(),
            value: tenure_core::Value::new("10.0.0.2:8080").unwrap(),
            token: Token::new(42),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(1_795_240_990_214_567),
        }
    }

    fn push(view: View, events: Vec<Event>) -> Push {
        let reason = (view == View::Unknown).then(|| String::from("no quorum"));
        Push {
            election: ElectionName::new("billing").unwrap(),
            sighting: Sighting { view, revision: Revision::new(918), age: Duration::ZERO, reason },
            holder: None,
            next: None,
            handover: false,
            revoked: false,
            candidates: 3,
            events,
            mono_ns: 1,
        }
    }

    fn elected() -> Push {
        let session = SessionId { process: tenure_core::Incarnation::from_random(1), number: 1 };
        let kind = EventKind::Elected {
            election: ElectionName::new("billing").unwrap(),
            leader: leader(),
            session,
            previous: Some(CandidateId::new("a").unwrap()),
            reason: Some(EndReason::Expired),
            gap: Some(Duration::from_millis(5218)),
            candidates: 3,
        };
        let event = Event { revision: Revision::new(918), at: leader().since, kind };
        push(View::Led(leader()), vec![event])
    }

    #[test]
    fn an_election_is_told_in_full() {
        let line = changes(&elected(), None).pop().unwrap();
        insta::assert_snapshot!(line.json(), @r#"{"v":1,"event":"elected","at":"2026-11-21T06:03:10.214Z","election":"billing","revision":918,"view":"led","leader":{"id":"b","since":"2026-11-21T06:03:10.214Z","token":42,"ttl_ms":5000,"value":"10.0.0.2:8080"},"previous":{"id":"a"},"reason":"expired","gap_ms":5218,"candidates":3}"#);
        insta::assert_snapshot!(line.human(Paint::default()), @"06:03:10.214  billing  b (10.0.0.2:8080) leads with token 42, expired before, gap 5.2 s");
    }

    #[test]
    fn losing_and_regaining_the_quorum_are_events() {
        let event = |view, before: Option<View>| {
            let before = before.map(|view| push(view, Vec::new()).sighting);
            changes(&push(view, Vec::new()), before.as_ref()).pop().unwrap().event
        };
        assert_eq!(event(View::Vacant, None), "now");
        assert_eq!(event(View::Unknown, Some(View::Led(leader()))), "quorum_lost");
        assert_eq!(event(View::Vacant, Some(View::Unknown)), "quorum_restored");
    }

    /// Regression: all lines but `elected` showed the last leader of the push, so tokens fell.
    #[test]
    fn each_line_of_a_batch_shows_the_leader_of_its_own_time() {
        let with_token = |token| Leader { token: Token::new(token), ..leader() };
        let handover = |old: u64, new: u64| {
            let mut elected = elected().events.remove(0);
            elected.at = WallTime::from_micros(new);
            let EventKind::Elected { election, leader, .. } = &mut elected.kind else { panic!() };
            *leader = with_token(new);
            let token = Token::new(old);
            let asked = EventKind::HandoverAsked { election: election.clone(), token, to: None };
            let ended = EventKind::Ended {
                election: election.clone(),
                candidate: leader.id.clone(),
                token,
                reason: EndReason::Transferred,
            };
            [asked, ended, elected.kind.clone()].map(|kind| Event { kind, ..elected.clone() })
        };
        let batch = push(View::Led(with_token(76)), [handover(64, 70), handover(70, 76)].concat());
        let tokens = |before: Option<&Sighting>| -> Vec<_> {
            let lines = changes(&batch, before).into_iter();
            lines.map(|line| line.leader.unwrap()["token"].as_u64().unwrap()).collect()
        };
        let before = push(View::Led(with_token(64)), Vec::new()).sighting;
        assert_eq!(tokens(Some(&before)), [64, 70, 70, 70, 76, 76]);
        assert_eq!(tokens(None), [70, 70, 70, 70, 76, 76]);
    }
}
