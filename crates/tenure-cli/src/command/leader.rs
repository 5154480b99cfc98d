//! `tenure leader`: shows the leader according to one node, or to every node.

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use serde_json::json;
use tenure_command::{
    args,
    cluster_client::{self, ClusterClient},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{Output, human, json, time},
    store,
    targets::{self, Target},
};
use tenure_core::{ElectionName, NodeName, Observation, View, backend::StoreProfile};
use tenure_quorum::clock;

use super::each_node;
use crate::{
    events::{ElectionView, ViewKind},
    reader::Reader,
};

/// Time limit for `is_unknown_name`. It is short, because the result only improves a message.
const NAME_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Print who leads an election
///
/// Queries one node, which responds only after a quorum has confirmed its view. Without a quorum no
/// node can say who leads, and the exit code is 3. Without --url and --dir, the command looks where
/// `tenure run` elects on this machine, then in a running `tenure dev`, and prints where it looked.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure leader billing", "n2  token 42  for 3m 12s"),
        ("tenure leader billing -q", "n2"),
        ("tenure leader billing --wait 30s", "wait for a leader"),
        ("tenure leader billing --all", "the view of every live node"),
    ],
    &client_exits(&[
        (Exit::Success, "the election has a leader; with --all, all live nodes agree"),
        (Exit::Negative, "the election has no leader"),
        (Exit::Unavailable, "unknown: no quorum, no response, or (with --all) the nodes disagree"),
        (Exit::Interrupted, "interrupted"),
    ]),
))]
pub(crate) struct LeaderArgs {
    /// Name of the election
    election: ElectionName,
    /// Wait for a leader, at most this long if you give a time
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration, conflicts_with = "all")]
    wait: Option<Option<Duration>>,
    /// Show each live node's view; needs no quorum
    #[arg(long)]
    all: bool,
    /// Read from one node, without checking with a quorum
    #[arg(long, conflicts_with = "all")]
    local: bool,
}

pub(crate) async fn run(args: &LeaderArgs, global: &GlobalArgs, output: Output) -> CliResult {
    if (args.all || args.local) && targets::store_url(global).is_some() {
        return Err(Failure::usage(
            "this store cannot be queried per node",
            "--all and --local are for a quorum of Tenure nodes",
            "tenure leader ELECTION --url URL",
        ));
    }
    if args.all {
        return show_all_nodes(&args.election, global, output).await;
    }
    if args.local {
        let observation = targets::connect(global).await?.view(&args.election).await?;
        return show(&args.election, &observation, observation.revision.get() > 0, None, output);
    }
    let (target, observation) = match args.wait {
        Some(time_limit) => wait_for_leader(&args.election, time_limit, global).await?,
        None => read_current(&args.election, global).await?,
    };
    let prints_vacancy = observation.view == View::Vacant && !output.quiet && !output.json;
    let may_exist = observation.revision.get() > 0
        && !(prints_vacancy && is_unknown_name(&target, &args.election, global).await);
    show(&args.election, &observation, may_exist, target.json_label(global).as_deref(), output)
}

/// Whether PostgreSQL or Redis has no trace of this name. They can report a revision for any name.
async fn is_unknown_name(target: &Target, election: &ElectionName, global: &GlobalArgs) -> bool {
    if !matches!(target, Target::Store(url) if StoreProfile::of(url).has_controls) {
        return false;
    }
    let read = async { Reader::open(target, false, global).await?.read_own(election).await };
    matches!(tokio::time::timeout(NAME_CHECK_TIMEOUT, read).await, Ok(Ok((_, None))))
}

/// Locates the election and reads its current state.
async fn read_current(
    election: &ElectionName,
    global: &GlobalArgs,
) -> CliResult<(Target, Observation)> {
    let target = targets::resolve(election, global).await?;
    let observation = read_from(&target, election, None, global).await?;
    Ok((target, observation))
}

/// Reads the election from one target. With `wait`, first waits for a leader: `Some(None)` waits forever,
/// and `Some(Some(limit))` at most that long.
async fn read_from(
    target: &Target,
    election: &ElectionName,
    wait: Option<Option<Duration>>,
    global: &GlobalArgs,
) -> CliResult<Observation> {
    let cluster = match target {
        Target::Store(url) => return store::read_election(url, election, wait, global).await,
        Target::Cluster(cluster) => cluster,
    };
    let client = ClusterClient::connect(cluster, global.request_timeout()).await?;
    match wait {
        Some(time_limit) => watch_until_elected(&client, election, time_limit).await,
        None => client.confirmed_view(election).await,
    }
}

/// Waits on every target where the election may get a leader.
async fn wait_for_leader(
    election: &ElectionName,
    time_limit: Option<Duration>,
    global: &GlobalArgs,
) -> CliResult<(Target, Observation)> {
    let targets = targets::all_creating_dir(global)?;
    let mut tasks = tokio::task::JoinSet::new();
    for target in targets {
        let election = election.clone();
        let global = global.clone();
        tasks.spawn(async move {
            let observed = read_from(&target, &election, Some(time_limit), &global).await;
            observed.map(|observation| (target, observation))
        });
    }
    let mut vacant_result = None;
    let mut last_failure = None;
    while let Some(joined) = tasks.join_next().await {
        match joined {
            Ok(Ok((target, observation))) if observation.view.leader().is_some() => {
                target.announce(global);
                return Ok((target, observation));
            }
            Ok(Ok(observed)) => vacant_result = Some(observed),
            Ok(Err(failure)) => last_failure = Some(failure),
            Err(_) => {}
        }
    }
    match (vacant_result, last_failure) {
        // A vacancy on one target says nothing about the target that failed, so locate the election
        // again.
        (Some(_), Some(_)) => read_current(election, global).await,
        (Some(observed), None) => Ok(observed),
        (None, Some(failure)) => Err(failure),
        (None, None) => Err(cluster_client::no_quorum_failure("no request was sent")),
    }
}

/// Watches the election until it has a leader.
async fn watch_until_elected(
    client: &ClusterClient,
    election: &ElectionName,
    time_limit: Option<Duration>,
) -> CliResult<Observation> {
    let mut watch = client.watch(vec![election.clone()], None).await?;
    let mut last_seen = None;
    let elected = async {
        loop {
            let push = cluster_client::next_push(&mut watch).await?;
            if push.observation.view.leader().is_some() {
                return Ok(push.observation);
            }
            last_seen = Some(push.observation);
        }
    };
    let Some(time_limit) = time_limit else { return elected.await };
    match tokio::time::timeout(time_limit, elected).await {
        Ok(observation) => observation,
        Err(_) => match last_seen {
            Some(observation) if observation.view == View::Vacant => Ok(observation),
            last_seen => {
                let reason = last_seen.and_then(|observation| observation.reason);
                Err(cluster_client::no_quorum_failure(
                    reason.as_deref().unwrap_or("the request timed out"),
                ))
            }
        },
    }
}

fn show(
    election: &ElectionName,
    observation: &Observation,
    may_exist: bool,
    target: Option<&str>,
    output: Output,
) -> CliResult {
    let now = clock::wall_time();
    if output.json {
        let age = json!({ "age_ms": json::age(observation) });
        let mut line = json::with(json::election(election, observation), age);
        json::insert_target(&mut line, target);
        output.data(&json::text(&line))?;
    }
    match &observation.view {
        View::Led(leader) => {
            if output.quiet && !output.json {
                output.data(leader.id.as_str())?;
            } else if !output.json {
                let styler = output.styler();
                output.data(&format!(
                    "{}  token {}  for {}",
                    styler.strong(human::leader_name(leader)),
                    leader.token,
                    time::span(now.since(leader.since)),
                ))?;
            }
            Ok(Exit::Success)
        }
        View::Vacant => {
            output.info(&vacancy_note(election, may_exist));
            Ok(Exit::Negative)
        }
        View::Unknown => {
            let reason = observation.reason.as_deref().unwrap_or("the node has no quorum");
            output.info(&format!("leader of {election} is unknown: {reason}"));
            Ok(Exit::Unavailable)
        }
    }
}

/// The message for a vacant election. `may_exist` is false if the store has no trace of the name, which
/// suggests a typo. Not every store can tell.
fn vacancy_note(election: &ElectionName, may_exist: bool) -> String {
    if may_exist {
        return format!("{election} is vacant: it has no leader");
    }
    format!(
        "{election} has no leader, and no earlier one is recorded; \
         check the name, or look for its partitions, with: tenure ls --all"
    )
}

/// One node's view of the election.
#[derive(Debug, Serialize)]
struct NodeView {
    node: NodeName,
    #[serde(flatten)]
    belief: ElectionView,
    age_ms: Option<u64>,
}

async fn show_all_nodes(election: &ElectionName, global: &GlobalArgs, output: Output) -> CliResult {
    let cluster = targets::cluster(global)?;
    let name = election.clone();
    let responses = each_node::query_all(&cluster, global, move |client| {
        let election = name.clone();
        async move { client.view(&election).await }
    });
    let mut views = Vec::new();
    let mut failed_nodes = Vec::new();
    for (node, response) in responses.await? {
        match response {
            Ok(observed) => {
                views.push(NodeView {
                    node,
                    belief: ElectionView::from(&observed),
                    age_ms: json::age(&observed),
                });
            }
            Err(failure) => failed_nodes.push((node, failure)),
        }
    }
    print_all(election, &views, &failed_nodes, output)?;
    Ok(agreement_exit(&views))
}

fn print_all(
    election: &ElectionName,
    views: &[NodeView],
    failed_nodes: &[(NodeName, Failure)],
    output: Output,
) -> CliResult<()> {
    if output.json {
        return output.data(&json::text(&views));
    }
    let rows: Vec<_> = views.iter().map(row).collect();
    let head = ["node", "view", "leader", "token", "revision", "age", "reason"];
    output.data(&human::table(&head, &rows, output.styler()))?;
    for (node, failure) in failed_nodes {
        output.info(&format!("{node} is not responding: {}", failure.reason));
    }
    match agreement_exit(views) {
        Exit::Success => {}
        Exit::Negative => {
            output.info(&vacancy_note(election, views.iter().any(|it| it.belief.revision > 0)));
        }
        _ => {
            let message = "the nodes disagree on the leader of";
            output.info(&format!("{message} {election}, or do not know"));
        }
    }
    Ok(())
}

fn row(view: &NodeView) -> Vec<String> {
    let dash = || String::from("-");
    let leader = view.belief.leader.as_ref();
    vec![
        view.node.to_string(),
        view.belief.view.as_str().to_owned(),
        leader.map_or_else(dash, |leader| leader.id.to_string()),
        leader.map_or_else(dash, |leader| leader.token.to_string()),
        view.belief.revision.to_string(),
        view.age_ms.map_or_else(dash, |age| time::span(Duration::from_millis(age))),
        view.belief.reason.clone().unwrap_or_default(),
    ]
}

/// `Success` if all nodes agree on a leader, `Negative` if all see a vacancy, otherwise `Unavailable`.
fn agreement_exit(views: &[NodeView]) -> Exit {
    let Some(first) = views.first() else { return Exit::Unavailable };
    let all_agree = views.iter().all(|view| {
        view.belief.view == first.belief.view && view.belief.leader == first.belief.leader
    });
    match (all_agree, first.belief.view) {
        (true, ViewKind::Led) => Exit::Success,
        (true, ViewKind::Vacant) => Exit::Negative,
        _ => Exit::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::LeaderIdentity;
    use tenure_core::{CandidateId, Token};

    fn node_view(node: &str, view: ViewKind, token: Option<u64>) -> NodeView {
        let leader = token.map(|token| LeaderIdentity {
            id: CandidateId::new("b").unwrap(),
            token: Token::new(token),
        });
        let reason = (view == ViewKind::Unknown).then(|| String::from("no quorum: 2 of 5"));
        let belief = ElectionView { view, leader, revision: 9, reason };
        NodeView { node: NodeName::new(node).unwrap(), belief, age_ms: Some(12) }
    }

    #[test]
    fn exit_code_requires_all_nodes_to_agree() {
        let led = |node, token| node_view(node, ViewKind::Led, Some(token));
        let vacant = |node| node_view(node, ViewKind::Vacant, None);
        let unknown = |node| node_view(node, ViewKind::Unknown, None);
        assert_eq!(agreement_exit(&[led("n1", 7), led("n2", 7)]), Exit::Success);
        assert_eq!(agreement_exit(&[led("n1", 7), led("n2", 8)]), Exit::Unavailable);
        assert_eq!(agreement_exit(&[led("n1", 7), unknown("n2")]), Exit::Unavailable);
        assert_eq!(agreement_exit(&[vacant("n1"), vacant("n2")]), Exit::Negative);
        assert_eq!(agreement_exit(&[unknown("n1")]), Exit::Unavailable);
        assert_eq!(agreement_exit(&[]), Exit::Unavailable);
    }

    #[test]
    fn the_json_of_one_node_is_flat() {
        assert_eq!(
            json::text(&node_view("n1", ViewKind::Led, Some(7))),
            concat!(
                r#"{"node":"n1","view":"led","leader":{"id":"b","token":7},"#,
                r#""revision":9,"age_ms":12}"#
            )
        );
        assert_eq!(
            json::text(&node_view("n1", ViewKind::Unknown, None)),
            concat!(
                r#"{"node":"n1","view":"unknown","leader":null,"revision":9,"#,
                r#""reason":"no quorum: 2 of 5","age_ms":12}"#
            )
        );
    }
}
