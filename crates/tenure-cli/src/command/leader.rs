//! `tenure leader`: who leads, as one node knows it or as every node believes.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use serde_json::json;
use tenure_command::{
    args,
    ask::{self, Asker},
    error::{Exit, Failure, Outcome},
    global::Global,
    help::{asking, epilogue},
    output::{Output, human, json, time},
    place::{self, Place},
    store,
};
use tenure_core::{ElectionName, NodeName, Sighting, View};
use tenure_quorum::clock;

use super::each_node;
use crate::events::{Belief, ViewKind};

/// Print who leads an election
///
/// Asks one node, which answers only after a quorum has confirmed its view. Without a quorum no
/// node can say who leads, and the exit code is 3. Without --url and --dir, the command looks where
/// `tenure run` elects on this machine, then in a running `tenure dev`, and prints where it looked.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure leader billing", "n2  token 42  for 3m 12s"),
        ("tenure leader billing -q", "n2"),
        ("tenure leader billing --wait 30s", "wait for a leader"),
        ("tenure leader billing --all", "what every live node believes"),
    ],
    &asking(&[
        (Exit::Yes, "the election has a leader; with --all, all live nodes agree"),
        (Exit::No, "the election has no leader"),
        (Exit::Unavailable, "not known: no quorum, no answer, or with --all nodes that disagree"),
        (Exit::Interrupted, "interrupted"),
    ]),
))]
pub(crate) struct LeaderArgs {
    /// Name of the election
    election: ElectionName,
    /// Wait for a leader, at most this long if you give a time
    #[arg(long, value_name = "DUR", value_parser = args::some_time, conflicts_with = "all")]
    wait: Option<Option<Duration>>,
    /// Ask every live node what it believes; needs no quorum
    #[arg(long)]
    all: bool,
    /// Trust one node's answer, without asking a quorum
    #[arg(long, conflicts_with = "all")]
    local: bool,
}

/// Runs the command.
pub(crate) async fn run(args: &LeaderArgs, global: &Global, output: Output) -> Outcome {
    if (args.all || args.local) && place::store_url(global).is_some() {
        return Err(Failure::usage(
            "this store has no nodes to ask one by one",
            "--all and --local are for a quorum of Tenure nodes",
            "tenure leader ELECTION --url URL",
        ));
    }
    if args.all {
        return everybody(&args.election, global, output).await;
    }
    if args.local {
        let sighting = place::ask(global).await?.view(&args.election).await?;
        return show(&args.election, &sighting, None, output);
    }
    let (place, sighting) = match args.wait {
        Some(limit) => wait(&args.election, limit, global).await?,
        None => now(&args.election, global).await?,
    };
    show(&args.election, &sighting, place.tag(global).as_deref(), output)
}

/// How an election stands where it is.
async fn now(election: &ElectionName, global: &Global) -> Outcome<(Place, Sighting)> {
    let place = place::of(election, global).await?;
    let sighting = look(&place, election, None, global).await?;
    Ok((place, sighting))
}

/// How an election stands at one place; with a limit, once somebody leads or after that long.
async fn look(
    place: &Place,
    election: &ElectionName,
    wait: Option<Option<Duration>>,
    global: &Global,
) -> Outcome<Sighting> {
    let cluster = match place {
        Place::Store(url) => return store::sighting(url, election, wait, global).await,
        Place::Cluster(cluster) => cluster,
    };
    let asker = Asker::connect(cluster, global.patience()).await?;
    match wait {
        Some(limit) => until_led(&asker, election, limit).await,
        None => asker.confirmed_view(election).await,
    }
}

/// Waits at every place where the election may be led soon.
async fn wait(
    election: &ElectionName,
    limit: Option<Duration>,
    global: &Global,
) -> Outcome<(Place, Sighting)> {
    let places = place::all_to_come(global)?;
    let mut waiting = tokio::task::JoinSet::new();
    for place in places {
        let (election, global) = (election.clone(), global.clone());
        waiting.spawn(async move {
            let seen = look(&place, &election, Some(limit), &global).await;
            seen.map(|sighting| (place, sighting))
        });
    }
    let (mut vacant, mut failed) = (None, None);
    while let Some(ended) = waiting.join_next().await {
        match ended {
            Ok(Ok((place, sighting))) if sighting.view.leader().is_some() => {
                place.say(global);
                return Ok((place, sighting));
            }
            Ok(Ok(seen)) => vacant = Some(seen),
            Ok(Err(failure)) => failed = Some(failure),
            Err(_) => {}
        }
    }
    match (vacant, failed) {
        // A vacancy at one place says nothing of the other: it depends on where the election is.
        (Some(_), Some(_)) => now(election, global).await,
        (Some(seen), None) => Ok(seen),
        (None, Some(failure)) => Err(failure),
        (None, None) => Err(ask::no_quorum("nobody was asked")),
    }
}

/// Follows the election until somebody leads.
async fn until_led(
    asker: &Asker,
    election: &ElectionName,
    limit: Option<Duration>,
) -> Outcome<Sighting> {
    let mut watch = asker.watch(vec![election.clone()], None).await?;
    let mut last = None;
    let led = async {
        loop {
            let push = ask::next_push(&mut watch).await?;
            if push.sighting.view.leader().is_some() {
                return Ok(push.sighting);
            }
            last = Some(push.sighting);
        }
    };
    let Some(limit) = limit else { return led.await };
    match tokio::time::timeout(limit, led).await {
        Ok(sighting) => sighting,
        Err(_) => match last {
            Some(sighting) if sighting.view == View::Vacant => Ok(sighting),
            last => {
                let why = last.and_then(|sighting| sighting.reason);
                Err(ask::no_quorum(why.as_deref().unwrap_or("no answer in time")))
            }
        },
    }
}

fn show(
    election: &ElectionName,
    sighting: &Sighting,
    place: Option<&str>,
    output: Output,
) -> Outcome {
    let now = clock::wall();
    if output.json {
        let age = json!({ "age_ms": json::age(sighting) });
        let mut line = json::with(json::election(election, sighting), age);
        json::put_place(&mut line, place);
        output.data(&json::text(&line))?;
    }
    match &sighting.view {
        View::Led(leader) => {
            if output.quiet && !output.json {
                output.data(leader.id.as_str())?;
            } else if !output.json {
                let paint = output.paint();
                output.data(&format!(
                    "{}  token {}  for {}",
                    paint.strong(human::name(leader)),
                    leader.token,
                    time::span(now.since(leader.since)),
                ))?;
            }
            Ok(Exit::Yes)
        }
        View::Vacant => {
            output.talk(&format!("{election} is vacant: nobody leads"));
            Ok(Exit::No)
        }
        View::Unknown => {
            let why = sighting.reason.as_deref().unwrap_or("the node knows of no quorum");
            output.talk(&format!("who leads {election} is not known: {why}"));
            Ok(Exit::Unavailable)
        }
    }
}

/// What one node believes.
#[derive(Debug, Serialize)]
struct NodeBelief {
    node: NodeName,
    #[serde(flatten)]
    belief: Belief,
    age_ms: Option<u64>,
}

async fn everybody(election: &ElectionName, global: &Global, output: Output) -> Outcome {
    let cluster = place::cluster(global)?;
    let asked = election.clone();
    let answers = each_node::ask(&cluster, global, move |asker| {
        let election = asked.clone();
        async move { asker.view(&election).await }
    });
    let (mut words, mut down) = (Vec::new(), Vec::new());
    for (node, answer) in answers.await? {
        match answer {
            Ok(seen) => {
                words.push(NodeBelief {
                    node,
                    belief: Belief::from(&seen),
                    age_ms: json::age(&seen),
                });
            }
            Err(failure) => down.push((node, failure)),
        }
    }
    print_all(election, &words, &down, output)?;
    Ok(verdict(&words))
}

fn print_all(
    election: &ElectionName,
    words: &[NodeBelief],
    down: &[(NodeName, Failure)],
    output: Output,
) -> Outcome<()> {
    if output.json {
        return output.data(&json::text(&words));
    }
    let rows: Vec<_> = words.iter().map(row).collect();
    let head = ["node", "view", "leader", "token", "revision", "age", "reason"];
    output.data(&human::table(&head, &rows, output.paint()))?;
    for (node, failure) in down {
        output.talk(&format!("{node} does not answer: {}", failure.why));
    }
    match verdict(words) {
        Exit::Yes => {}
        Exit::No => output.talk(&format!("{election} is vacant: nobody leads")),
        _ => {
            let what = "the nodes do not agree on who leads";
            output.talk(&format!("{what} {election}, or do not know"));
        }
    }
    Ok(())
}

fn row(word: &NodeBelief) -> Vec<String> {
    let dash = || String::from("-");
    let leader = word.belief.leader.as_ref();
    vec![
        word.node.to_string(),
        word.belief.view.as_str().to_owned(),
        leader.map_or_else(dash, |leader| leader.id.to_string()),
        leader.map_or_else(dash, |leader| leader.token.to_string()),
        word.belief.revision.to_string(),
        word.age_ms.map_or_else(dash, |age| time::span(Duration::from_millis(age))),
        word.belief.reason.clone().unwrap_or_default(),
    ]
}

/// Yes when all agree on one leader, no when all see nobody, not known otherwise.
fn verdict(words: &[NodeBelief]) -> Exit {
    let Some(first) = words.first() else { return Exit::Unavailable };
    let agree = words.iter().all(|word| {
        word.belief.view == first.belief.view && word.belief.leader == first.belief.leader
    });
    match (agree, first.belief.view) {
        (true, ViewKind::Led) => Exit::Yes,
        (true, ViewKind::Vacant) => Exit::No,
        _ => Exit::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::LeaderTag;
    use tenure_core::{CandidateId, Token};

    fn word(node: &str, view: ViewKind, token: Option<u64>) -> NodeBelief {
        let leader = token.map(|token| LeaderTag {
            id: CandidateId::new("b").unwrap(),
            token: Token::new(token),
        });
        let reason = (view == ViewKind::Unknown).then(|| String::from("no quorum: 2 of 5"));
        let belief = Belief { view, leader, revision: 9, reason };
        NodeBelief { node: NodeName::new(node).unwrap(), belief, age_ms: Some(12) }
    }

    #[test]
    fn only_agreement_is_an_answer() {
        let led = |node, token| word(node, ViewKind::Led, Some(token));
        let vacant = |node| word(node, ViewKind::Vacant, None);
        let unknown = |node| word(node, ViewKind::Unknown, None);
        assert_eq!(verdict(&[led("n1", 7), led("n2", 7)]), Exit::Yes);
        assert_eq!(verdict(&[led("n1", 7), led("n2", 8)]), Exit::Unavailable);
        assert_eq!(verdict(&[led("n1", 7), unknown("n2")]), Exit::Unavailable);
        assert_eq!(verdict(&[vacant("n1"), vacant("n2")]), Exit::No);
        assert_eq!(verdict(&[unknown("n1")]), Exit::Unavailable);
        assert_eq!(verdict(&[]), Exit::Unavailable);
    }

    #[test]
    fn the_json_of_one_node_is_flat() {
        assert_eq!(
            json::text(&word("n1", ViewKind::Led, Some(7))),
            concat!(
                r#"{"node":"n1","view":"led","leader":{"id":"b","token":7},"#,
                r#""revision":9,"age_ms":12}"#
            )
        );
        assert_eq!(
            json::text(&word("n1", ViewKind::Unknown, None)),
            concat!(
                r#"{"node":"n1","view":"unknown","leader":null,"revision":9,"#,
                r#""reason":"no quorum: 2 of 5","age_ms":12}"#
            )
        );
    }
}
