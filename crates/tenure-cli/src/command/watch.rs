//! `tenure watch`: prints election changes as they happen.

use clap::Args;
use serde::Serialize;
use serde_json::Value;
use tenure_command::{
    cluster::Cluster,
    cluster_client::{self, ClusterClient},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{
        Output,
        human::{self, Styler},
        json, time,
    },
    store,
    targets::{self, Target},
};
use tenure_core::{
    ElectionName, Observation, View,
    backend::StoreUrl,
    ledger::{Event, EventKind},
};
use tenure_quorum::{clock, wire::Push};

use crate::events::{ElectionView, ViewKind};

/// Follow elections: one line per change
///
/// The first line of each election shows its current state. If the connected node loses its quorum,
/// a line says so at once. The next line follows when that node, or another one, knows the leader
/// again.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure watch", "every election"),
        ("tenure watch billing mailer", "two of them"),
        ("tenure watch --prefix eu/ --json", "one JSON object per change"),
    ],
    &client_exits(&[(Exit::Interrupted, "interrupted")]),
))]
pub(crate) struct WatchArgs {
    /// Elections to follow [default: all, where the store can]
    elections: Vec<ElectionName>,
    /// Follow every election whose name starts with this, including future ones
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
}

pub(crate) async fn run(args: WatchArgs, global: &GlobalArgs, output: Output) -> CliResult {
    if args.elections.is_empty() || args.prefix.is_some() {
        if targets::store_url(global).is_some() {
            return Err(Failure::usage(
                "cannot watch all elections on this store",
                "only a quorum of Tenure nodes reports changes of all elections, or of those with \
                 a prefix",
                "name the elections: tenure watch ELECTION... --url URL",
            ));
        }
        let prefix = match args.prefix {
            None => Some(String::new()),
            prefix => prefix,
        };
        let cluster = targets::cluster(global)?;
        return watch_quorum(&cluster, args.elections, prefix, global, output).await;
    }
    // Without --url, some elections may be in local files and others in `tenure dev`. Watch both at once.
    let WatchTargets { store: files, cluster } = locate_elections(args.elections, global).await?;
    let on_store = async {
        match files {
            Some((url, elections)) => watch_store(&url, elections, global, output).await,
            None => std::future::pending().await,
        }
    };
    let on_quorum = async {
        match cluster {
            Some((cluster, elections)) => {
                watch_quorum(&cluster, elections, None, global, output).await
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        outcome = on_store => outcome,
        outcome = on_quorum => outcome,
    }
}

/// The elections to watch on each target.
#[derive(Debug, Default)]
struct WatchTargets {
    store: Option<(StoreUrl, Vec<ElectionName>)>,
    cluster: Option<(Cluster, Vec<ElectionName>)>,
}

/// Finds the target of each election. One that does not exist yet may appear on any of them.
async fn locate_elections(
    elections: Vec<ElectionName>,
    global: &GlobalArgs,
) -> CliResult<WatchTargets> {
    let mut targets = WatchTargets::default();
    for election in elections {
        let found = match targets::find(&election, global).await? {
            Some(target) => vec![target],
            None => targets::all_creating_dir(global)?,
        };
        for target in found {
            let is_new = match &target {
                Target::Store(_) => targets.store.is_none(),
                Target::Cluster(_) => targets.cluster.is_none(),
            };
            if is_new {
                target.announce(global);
            }
            let watched = match target {
                Target::Store(url) => &mut targets.store.get_or_insert((url, Vec::new())).1,
                Target::Cluster(cluster) => {
                    &mut targets.cluster.get_or_insert((cluster, Vec::new())).1
                }
            };
            watched.push(election.clone());
        }
    }
    Ok(targets)
}

/// Watches elections on a quorum, which reports every event.
async fn watch_quorum(
    cluster: &Cluster,
    elections: Vec<ElectionName>,
    prefix: Option<String>,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    let client = ClusterClient::connect(cluster, global.request_timeout()).await?;
    let mut watch = client.watch_events(elections, prefix).await?;
    let mut last_seen = std::collections::BTreeMap::new();
    loop {
        let push = cluster_client::next_push(&mut watch).await?;
        let previous = last_seen.insert(push.election.clone(), push.observation.clone());
        for change in changes(&push, previous.as_ref()) {
            let line = if output.json { change.to_json() } else { change.to_text(output.styler()) };
            output.data(&line)?;
        }
    }
}

/// Watches elections on a store that reports only the leader.
async fn watch_store(
    url: &StoreUrl,
    elections: Vec<ElectionName>,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    let mut watched = tokio::task::JoinSet::new();
    for election in elections {
        let (elector, mut observer) = store::observe(url, &election, global).await?;
        watched.spawn(async move {
            let _elector = elector;
            let mut previous = None;
            while let Some(observation) = observer.changed().await {
                let view = ElectionView::from(&observation).view;
                let change = from_observation(&election, &observation, previous.replace(view));
                let line =
                    if output.json { change.to_json() } else { change.to_text(output.styler()) };
                output.data(&line)?;
            }
            Err(cluster_client::no_quorum_failure("the store was closed"))
        });
    }
    watched.join_next().await.and_then(Result::ok).unwrap_or(Ok(Exit::Internal))
}

/// Derives an event from the observed state of an election and its previous state.
fn from_observation(
    election: &ElectionName,
    observation: &Observation,
    previous: Option<ViewKind>,
) -> WatchEvent {
    // An external store sends no pushes. Make one up, so that its lines are built like those of a quorum.
    let push = Push {
        election: election.clone(),
        observation: observation.clone(),
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: 0,
        events: Vec::new(),
        mono_ns: clock::monotonic_nanos(),
    };
    let was_known = !matches!(previous, None | Some(ViewKind::Unknown));
    let event = match &observation.view {
        View::Led(_) if was_known => "elected",
        View::Vacant if was_known => "ended",
        _ => return state_event(&push, previous),
    };
    // Leave out the leader's age: on etcd, `since` is when it joined the queue, not when it was elected.
    let text = observation.view.leader().map_or("no leader".into(), describe_grant);
    WatchEvent { text, ..base_event(&push, event) }
}

/// One line of output.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct WatchEvent {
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
    /// The description for text output. JSON has only the other fields.
    #[serde(skip)]
    text: String,
}

/// Returns the output lines for one update from the node, given the election's previous state.
fn changes(push: &Push, previous: Option<&Observation>) -> Vec<WatchEvent> {
    if push.events.is_empty() {
        return vec![state_event(push, previous.map(|previous| ElectionView::from(previous).view))];
    }
    let change = |(index, event)| {
        let view =
            tenure_serve::json::view_after(push, index, previous.map(|previous| &previous.view));
        from_ledger_event(push, event, &Observation { view, ..push.observation.clone() })
    };
    push.events.iter().enumerate().map(change).collect()
}

/// An event with only the common fields set.
fn base_event(push: &Push, event: &str) -> WatchEvent {
    WatchEvent {
        v: json::VERSION,
        event: event.to_owned(),
        at: time::rfc3339(clock::wall_time()),
        election: push.election.clone(),
        revision: push.observation.revision.get(),
        view: ElectionView::from(&push.observation).view,
        leader: push.observation.view.leader().map(json::leader),
        previous: None,
        reason: push.observation.reason.clone(),
        gap_ms: None,
        candidates: push.candidates,
        text: String::new(),
    }
}

/// Reports the current state: at the first update, or when the node loses or regains its quorum.
fn state_event(push: &Push, previous: Option<ViewKind>) -> WatchEvent {
    let event = match (previous, &push.observation.view) {
        (None, _) => "now",
        (_, View::Unknown) => "quorum_lost",
        (Some(ViewKind::Unknown), _) => "quorum_restored",
        (Some(_), _) => "now",
    };
    let text = human::observation(&push.observation, clock::wall_time(), Styler::default());
    WatchEvent { text, ..base_event(push, event) }
}

/// The line for an event, with the state right after it.
fn from_ledger_event(push: &Push, event: &Event, state_after: &Observation) -> WatchEvent {
    let kind = serde_json::to_value(&event.kind).unwrap_or_default();
    let name = kind.get("event").and_then(Value::as_str).unwrap_or_default();
    let line = WatchEvent {
        at: time::rfc3339(event.at),
        revision: event.revision.get(),
        view: ElectionView::from(state_after).view,
        leader: state_after.view.leader().map(json::leader),
        reason: None,
        text: describe(&event.kind),
        ..base_event(push, name)
    };
    match &event.kind {
        EventKind::Elected { leader, previous, reason, gap, candidates, .. } => WatchEvent {
            view: ViewKind::Led,
            leader: Some(json::leader(leader)),
            previous: previous.as_ref().map(|id| serde_json::json!({ "id": id })),
            reason: reason.map(|reason| reason.as_str().to_owned()),
            gap_ms: gap.map(time::millis),
            candidates: *candidates,
            ..line
        },
        EventKind::Ended { candidate, token, reason, .. } => WatchEvent {
            previous: Some(serde_json::json!({ "id": candidate, "token": token })),
            reason: Some(reason.as_str().to_owned()),
            ..line
        },
        _ => line,
    }
}

fn describe_grant(leader: &tenure_core::Leader) -> String {
    format!("{} acquired leadership with token {}", human::leader_name(leader), leader.token)
}

fn describe(kind: &EventKind) -> String {
    match kind {
        EventKind::Elected { leader, reason, gap, .. } => {
            let mut text = describe_grant(leader);
            if let Some(reason) = reason {
                text.push_str(&format!(", previous leader {}", reason.as_str()));
            }
            if let Some(gap) = gap {
                text.push_str(&format!(", gap {}", time::span(*gap)));
            }
            text
        }
        EventKind::Ended { candidate, token, reason, .. } => {
            format!("{candidate} is no longer the leader (token {token}, {})", reason.as_str())
        }
        EventKind::CandidateJoined { candidate, .. } => format!("{candidate} joined the election"),
        EventKind::CandidateLeft { candidate, .. } => format!("{candidate} left the election"),
        EventKind::Requeued { candidate, .. } => format!("{candidate} changed its queue position"),
        EventKind::HandoverAsked { token, to, .. } => match to {
            Some(to) => format!("handover to {to} requested (token {token})"),
            None => format!("handover requested (token {token})"),
        },
        EventKind::HandoverCancelled { token, .. } => {
            format!("handover cancelled (token {token})")
        }
        EventKind::Revoked { candidate, token, .. } => {
            format!("{candidate} was evicted (token {token})")
        }
        EventKind::BanLifted { candidate, .. } => format!("{candidate} was unbanned"),
        EventKind::Proclaimed { value, .. } => format!("the leader set its value to {value}"),
        EventKind::Paused { .. } => String::from("paused: no new leader will be elected"),
        EventKind::Resumed { .. } => String::from("resumed"),
        other => format!("{other:?}"),
    }
}

impl WatchEvent {
    fn to_json(&self) -> String {
        json::text(self)
    }

    fn to_text(&self, styler: Styler) -> String {
        let clock = time::time_of_day(&self.at);
        let text = match self.event.as_str() {
            "elected" | "quorum_restored" => styler.good(&self.text),
            "ended" | "revoked" | "quorum_lost" => styler.warning(&self.text),
            _ => self.text.clone(),
        };
        format!("{}  {}  {text}", styler.dim(clock), styler.strong(&self.election))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tenure_core::{
        CandidateId, Leader, Observation, Revision, SessionId, Token, WallTime, ledger::EndReason,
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
            observation: Observation {
                view,
                revision: Revision::new(918),
                age: Duration::ZERO,
                reason,
            },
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
    fn elected_event_has_all_fields() {
        let line = changes(&elected(), None).pop().unwrap();
        insta::assert_snapshot!(line.to_json(), @r#"{"v":1,"event":"elected","at":"2026-11-21T06:03:10.214Z","election":"billing","revision":918,"view":"led","leader":{"id":"b","since":"2026-11-21T06:03:10.214Z","token":42,"ttl_ms":5000,"value":"10.0.0.2:8080"},"previous":{"id":"a"},"reason":"expired","gap_ms":5218,"candidates":3}"#);
        insta::assert_snapshot!(line.to_text(Styler::default()), @"06:03:10.214  billing  b (10.0.0.2:8080) acquired leadership with token 42, previous leader expired, gap 5.2 s");
    }

    #[test]
    fn losing_and_regaining_the_quorum_are_events() {
        let event = |view, previous: Option<View>| {
            let previous = previous.map(|view| push(view, Vec::new()).observation);
            changes(&push(view, Vec::new()), previous.as_ref()).pop().unwrap().event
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
            let outcome = EventKind::Ended {
                election: election.clone(),
                candidate: leader.id.clone(),
                token,
                reason: EndReason::Transferred,
            };
            [asked, outcome, elected.kind.clone()].map(|kind| Event { kind, ..elected.clone() })
        };
        let batch = push(View::Led(with_token(76)), [handover(64, 70), handover(70, 76)].concat());
        let tokens = |previous: Option<&Observation>| -> Vec<_> {
            let lines = changes(&batch, previous).into_iter();
            lines.map(|line| line.leader.unwrap()["token"].as_u64().unwrap()).collect()
        };
        let previous = push(View::Led(with_token(64)), Vec::new()).observation;
        assert_eq!(tokens(Some(&previous)), [64, 70, 70, 70, 76, 76]);
        assert_eq!(tokens(None), [70, 70, 70, 70, 76, 76]);
    }
}
