//! A node process: the node, its own candidates, and the line it prints for each thing that
//! happens.

mod contend;
mod others;
mod ready;

use std::{path::Path, time::Duration};

use tenure::Elector;
use tenure_command::{
    args::bounds,
    ask,
    error::{Exit, Failure, Outcome},
    node::{EtcdArgs, cannot_start},
    output::Output,
    realtime,
    runtime::StopSignals,
    web,
};
use tenure_core::{
    ElectionName, NodeName,
    timing::{Drift, adaptive::TtlRange},
};
use tenure_quorum::{
    client::{Client, Endpoint},
    clock,
    node::{Node, NodeConfig, Notice, Start},
    storage::{Peers, identity},
    tls::Files,
    wire::Push,
};
use tenure_serve::http::{Bound, Leads, Reach};
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    task::JoinSet,
};

use crate::events::{Belief, NodeEvent, NodeLine, Stamp};

/// Longest wait for a leader to resign before its node stops.
const FAREWELL: Duration = Duration::from_millis(500);

/// A start that takes longer than this is reported.
const LONG: Duration = Duration::from_secs(3);

/// A node that stopped by itself takes no resignation any more: its candidates only say that
/// they lead no longer. The sooner the process ends, the sooner its death is proved.
const LAST_WORDS: Duration = Duration::from_millis(20);

/// What a node process is to be.
#[derive(Debug)]
pub(crate) struct Setup {
    /// The node.
    pub(crate) config: NodeConfig,
    /// The node's own candidates.
    pub(crate) contest: Contest,
    /// Where the node answers HTTP.
    pub(crate) web: Bound,
    /// The node's port for clients of etcd.
    pub(crate) etcd: EtcdArgs,
}

/// What a node process contends for.
#[derive(Debug, Clone)]
pub(crate) struct Contest {
    /// For which elections.
    pub(crate) elections: Vec<ElectionName>,
    /// Under which name.
    pub(crate) candidate: String,
    /// What observers are told.
    pub(crate) value: String,
    /// Length of the lease.
    pub(crate) ttl: TtlRange,
    /// Bound on clock rates.
    pub(crate) drift: Drift,
    /// Whether renewals are told, too.
    pub(crate) lease_events: bool,
}

/// Something that happened, and when.
type TimedEvent = (u64, NodeEvent);

/// Runs a node until it is asked to stop, or cannot go on.
pub(crate) async fn run(setup: Setup, output: Output) -> Outcome {
    let mut stop = StopSignals::listen()?;
    let Setup { config, contest, mut web, etcd } = setup;
    // A cluster may take long to be founded: the port says so meanwhile.
    web::begin(&mut web)?;
    let certificates = config.certificates.clone();
    let (name, first) = (config.name.clone(), config.on_thread_start);
    let directory = config.data_dir.clone();
    let alone = matches!(&config.start, Start::Found { peers, .. } if peers.len() == 1);
    let founders = match &config.start {
        Start::Found { peers, .. } => peers.len(),
        // The node may have been told of founders at an earlier start, and wait for them still.
        Start::Join { .. } => Peers::remembered(&directory).map_or(0, |it| it.peers.len()),
    };
    let awaited = awaited(&config);
    let starting = Node::start(config);
    tokio::pin!(starting);
    let mut patience = LONG;
    let mut node = loop {
        tokio::select! {
            started = &mut starting => break started.map_err(|error| cannot_start(&error))?,
            _ = stop.name() => return Ok(Exit::Interrupted),
            () = tokio::time::sleep(patience) => {
                patience *= 4;
                tracing::warn!("{name} is not ready yet: {awaited}");
            }
        }
    };
    let etcd = etcd.open(&node, &name)?;
    let printer = Printer { name, output };
    printer.print(clock::monotonic_nanos(), &started(&node, &web, alone));
    if let Some(url) = etcd {
        printer.print(clock::monotonic_nanos(), &NodeEvent::EtcdStarted { url });
    }
    let leads = Leads::default();
    let last_word = web.farewell();
    web::serve(web, for_browsers(&node, certificates, &contest, &leads))?;
    let (tell, mut told) = unbounded_channel();
    let (stopping, stopped) = watch::channel(false);
    let mut candidates = JoinSet::new();
    if !contest.elections.is_empty() {
        let elector = Elector::builder().adaptive_ttl(bounds(contest.ttl));
        let elector = realtime::elector(elector, first).drift(contest.drift);
        let elector = elector.on_node(&node).await.map_err(|error| {
            Failure::new(Exit::Tool, "cannot contend", error, "check the user's resource limits")
        })?;
        for election in &contest.elections {
            let task = contend::contend(
                elector.clone(),
                contest.clone(),
                election.clone(),
                (tell.clone(), leads.clone()),
                stopped.clone(),
            );
            candidates.spawn(task);
        }
    }
    if founders > 1 {
        tokio::spawn(others::follow(node.client(), tell.clone()));
    }
    tokio::spawn(follow(node.client(), contest.elections, tell));
    tokio::spawn(ready::tell(node.client()));
    let (Some(mut notices), Some(mut commits)) = (node.notices(), node.commits()) else {
        return Ok(Exit::Yes);
    };
    let exit =
        watch_over(&printer, &directory, &mut stop, &mut notices, &mut commits, &mut told).await;
    let exit = exit.map_err(|failure| match node.is_outside() {
        true => Failure {
            exit: Exit::NoCluster,
            next: format!("{}. To keep it out: systemctl disable --now tenure-node", failure.next),
            ..failure
        },
        false => failure,
    });
    let _ = stopping.send(true);
    let farewell = async {
        last_word.say().await;
        while candidates.join_next().await.is_some() {}
    };
    let node_stopped =
        async { while !matches!(notices.recv().await, Some(Notice::Stopped { .. }) | None) {} };
    tokio::select! {
        () = farewell => {}
        // Without the node, nobody can be told of a resignation.
        () = node_stopped, if exit.is_ok() => {}
        () = tokio::time::sleep(if exit.is_ok() { FAREWELL } else { LAST_WORDS }) => {}
    }
    while let Ok((at, event)) = told.try_recv() {
        printer.print(at, &event);
    }
    node.stop();
    exit
}

/// What a node waits for that does not start at once. A member asks nobody to let it in.
fn awaited(config: &NodeConfig) -> String {
    match &config.start {
        Start::Join { contacts } if identity(&config.data_dir).is_err() => format!(
            "the cluster at {} has not let it in, which takes a majority of its voters; it goes on \
             trying",
            contacts.join(", ")
        ),
        _ => String::from("its data directory or its address takes long"),
    }
}

fn started(node: &Node, web: &Bound, alone: bool) -> NodeEvent {
    NodeEvent::NodeStarted {
        id: node.id().get(),
        addr: node.address().to_owned(),
        socket: node.socket().map(str::to_owned),
        cluster: node.cluster().to_string(),
        http: web.url(),
        alone,
    }
}

/// What the port for HTTP is to know. Candidates there must outlive this process, so they come over
/// its socket like those of any other process.
fn for_browsers(
    node: &Node,
    certificates: Option<Files>,
    contest: &Contest,
    leads: &Leads,
) -> web::Setup {
    let endpoint = match node.socket() {
        Some(path) => Endpoint::Unix(path.into()),
        None => Endpoint::Tcp(node.address().to_owned()),
    };
    web::Setup {
        reach: Reach::Node {
            end: node.local_end(),
            endpoint,
            certificates,
            cluster: node.cluster(),
            is_kept: false,
        },
        drift: contest.drift,
        leads: leads.clone(),
        contends: contest
            .elections
            .iter()
            .map(|it| (it.clone(), contest.candidate.clone()))
            .collect(),
    }
}

/// Prints what happens, until the end.
async fn watch_over(
    printer: &Printer,
    directory: &Path,
    stop: &mut StopSignals,
    notices: &mut UnboundedReceiver<Notice>,
    commits: &mut UnboundedReceiver<u64>,
    told: &mut UnboundedReceiver<TimedEvent>,
) -> Outcome {
    loop {
        tokio::select! {
            Some((at, event)) = told.recv() => printer.print(at, &event),
            Some(term) = commits.recv() => {
                printer.print(clock::monotonic_nanos(), &NodeEvent::QuorumLeader { term });
            }
            notice = notices.recv() => match notice {
                Some(Notice::Role { role, term, leader }) => {
                    let leader = leader.map(tenure_core::NodeId::get);
                    let event = NodeEvent::Role { role, term, leader };
                    printer.print(clock::monotonic_nanos(), &event);
                }
                Some(Notice::Stopped { why: Some(why) }) => {
                    // People are told by the error that follows.
                    if printer.output.json {
                        let event = NodeEvent::Stopping { reason: why.clone() };
                        printer.print(clock::monotonic_nanos(), &event);
                    }
                    return Err(stopped_itself(&why, directory));
                }
                // Later versions may say more.
                #[allow(unreachable_patterns)]
                Some(Notice::Stopped { why: None }) | None => return Ok(Exit::Yes),
            },
            signal = stop.name() => {
                let reason = signal.to_owned();
                printer.print(clock::monotonic_nanos(), &NodeEvent::Stopping { reason });
                return Ok(Exit::of_signal(signal));
            }
        }
    }
}

/// Tells each change of this node's own view.
async fn follow(client: Client, elections: Vec<ElectionName>, tell: UnboundedSender<TimedEvent>) {
    if elections.is_empty() {
        return;
    }
    let Ok(mut watch) = client.watch(elections, None).await else { return };
    let mut last = std::collections::BTreeMap::new();
    while let Ok(push) = ask::next_push(&mut watch).await {
        let Push { election, sighting, mono_ns, .. } = push;
        let belief = Belief::from(&sighting);
        let same = last.insert(election.clone(), (belief.view, belief.leader.clone()));
        if same.as_ref() != last.get(&election) {
            let _ = tell.send((mono_ns, NodeEvent::View { election, belief }));
        }
    }
}

/// Prints lines of one node.
#[derive(Debug)]
struct Printer {
    name: NodeName,
    output: Output,
}

impl Printer {
    fn print(&self, at: u64, event: &NodeEvent) {
        let stamp = Stamp::at(&self.name, at);
        let line = if self.output.json {
            Some(NodeLine::print(&stamp, event))
        } else {
            NodeLine::human(&stamp, event)
        };
        // A node goes on when nobody reads what it says.
        let _ = line.map(|line| self.output.data(&line));
    }
}

fn stopped_itself(why: &str, directory: &Path) -> Failure {
    let next = format!(
        "fix that cause, then start the node again; its data directory is {}",
        directory.display()
    );
    Failure::new(Exit::Tool, "the node stopped", why, next)
}

#[cfg(test)]
mod tests {
    use tenure_core::{ClusterId, NodeId};
    use tenure_quorum::storage::DataDir;

    use super::*;

    /// Members were said to wait for a majority that was to let them in.
    #[test]
    fn only_a_new_node_waits_to_be_let_in() {
        let (root, name) = (tempfile::tempdir().unwrap(), NodeName::new("n4").unwrap());
        let start = Start::Join { contacts: vec![String::from("n1:7400")] };
        let config = NodeConfig::new(name.clone(), root.path().to_owned(), String::new(), start);
        assert!(awaited(&config).contains("n1:7400 has not let it in"));
        let (cluster, id) = (ClusterId::new(1), NodeId::new(4).unwrap());
        DataDir::open(root.path(), None).unwrap().create_identity(cluster, id, name, 7).unwrap();
        assert!(!awaited(&config).contains("let it in"));
    }
}
