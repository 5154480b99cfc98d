//! The `tenure node` process: runs the node and its own candidates, and prints their events.

mod contend;
mod founders;
mod ready;

use std::{env, io, os::unix::process::CommandExt, path::Path, process::Command, time::Duration};

use tenure::Elector;
use tenure_command::{
    args::ttl_bounds,
    cluster_client,
    error::{CliResult, Exit, Failure},
    node::{EtcdArgs, start_failure},
    output::{
        Output,
        queue::{self, Priority, STDOUT},
    },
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
    storage::{Addresses, FoundingPeers, identity},
    tls::Files,
    wire::Push,
};
use tenure_serve::http::{BoundServer, Leads, StoreAccess};
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    task::JoinSet,
};

use crate::events::{ElectionView, EventHeader, NodeEvent, NodeRecord};

/// How long to wait for a leader to resign before its node stops.
const RESIGN_TIMEOUT: Duration = Duration::from_millis(500);

/// Log a warning if startup takes longer than this.
const SLOW_START_THRESHOLD: Duration = Duration::from_secs(3);

/// A failed node cannot process resignations, so its candidates only need time to report their
/// loss. Exiting sooner gives the other nodes proof of death sooner.
const FAILURE_EXIT_TIMEOUT: Duration = Duration::from_millis(20);

/// The configuration of a node process.
#[derive(Debug)]
pub(crate) struct ServeConfig {
    pub(crate) config: NodeConfig,
    /// The node's own candidates.
    pub(crate) candidate_config: CandidateConfig,
    /// The node's HTTP listener.
    pub(crate) web: BoundServer,
    /// The node's etcd listener.
    pub(crate) etcd: EtcdArgs,
}

/// The configuration of a node's own candidates.
#[derive(Debug, Clone)]
pub(crate) struct CandidateConfig {
    /// The elections to contend for.
    pub(crate) elections: Vec<ElectionName>,
    pub(crate) candidate: String,
    /// The value published to observers.
    pub(crate) value: String,
    /// Candidates with a higher priority are elected first.
    pub(crate) priority: i32,
    pub(crate) ttl: TtlRange,
    /// Bound on clock drift.
    pub(crate) drift: Drift,
    /// Whether to print an event for each renewal.
    pub(crate) lease_events: bool,
}

/// An event with its CLOCK_MONOTONIC timestamp in nanoseconds.
type TimedEvent = (u64, NodeEvent);

/// Runs a node until it receives a stop signal or fails.
pub(crate) async fn run(serve_config: ServeConfig, output: Output) -> CliResult {
    let mut signals = StopSignals::listen()?;
    queue::enable();
    let ServeConfig { config, candidate_config, mut web, etcd } = serve_config;
    // Founding a cluster can take a long time. Start HTTP early, so that it can report this.
    web::serve_probes(&mut web)?;
    let certificates = config.certificates.clone();
    let name = config.name.clone();
    let on_thread_start = config.on_thread_start;
    let directory = config.data_dir.clone();
    let is_sole_founder = matches!(&config.start, Start::Found { peers, .. } if peers.len() == 1);
    let founder_count = match &config.start {
        Start::Found { peers, .. } => peers.len(),
        // The node may still be waiting for founders that it was given at an earlier start.
        Start::Join { .. } => FoundingPeers::load(&directory).map_or(0, |entry| entry.peers.len()),
    };
    let Some(mut node) = start_node(config, &mut signals).await? else {
        return Ok(Exit::Interrupted);
    };
    let etcd = etcd.open(&node, &name)?;
    let printer = Printer { name, output };
    printer.print(clock::monotonic_nanos(), &started_event(&node, &web, is_sole_founder));
    if let Some(url) = etcd {
        printer.print(clock::monotonic_nanos(), &NodeEvent::EtcdStarted { url });
    }
    let held_tenures = Leads::default();
    let http_shutdown = web.shutdown_handle();
    web::serve(web, web_setup(&node, certificates, &candidate_config, &held_tenures))?;
    let (events_tx, mut events_rx) = unbounded_channel();
    let (stop_tx, stop_rx) = watch::channel(false);
    let mut candidates = JoinSet::new();
    if !candidate_config.elections.is_empty() {
        let elector = Elector::builder().adaptive_ttl(ttl_bounds(candidate_config.ttl));
        let elector = realtime::with_hook(elector, on_thread_start).drift(candidate_config.drift);
        let elector = elector.on_node(&node).await.map_err(|error| {
            Failure::new(
                Exit::Internal,
                "cannot campaign",
                error,
                "check the user's resource limits",
            )
        })?;
        for election in &candidate_config.elections {
            let task = contend::contend(
                elector.clone(),
                candidate_config.clone(),
                election.clone(),
                (events_tx.clone(), held_tenures.clone()),
                stop_rx.clone(),
            );
            candidates.spawn(task);
        }
    }
    if founder_count > 1 {
        tokio::spawn(founders::report_missing_peers(node.client(), events_tx.clone()));
    }
    tokio::spawn(watch_views(node.client(), candidate_config.elections, events_tx));
    tokio::spawn(ready::notify_when_ready(node.client()));
    let (Some(mut notices), Some(mut commits)) = (node.notices(), node.commits()) else {
        return Ok(Exit::Success);
    };
    let exit = print_events(
        &printer,
        &directory,
        &mut signals,
        &mut notices,
        &mut commits,
        &mut events_rx,
    )
    .await;
    let exit = exit.map_err(|failure| if node.is_outside() { keep_out(failure) } else { failure });
    // Shut down: let the candidates resign while the node still runs, print their last events, then stop it.
    let _ = stop_tx.send(true);
    let shutdown = async {
        http_shutdown.withdraw_waiting().await;
        while candidates.join_next().await.is_some() {}
    };
    let node_stopped =
        async { while !matches!(notices.recv().await, Some(Notice::Stopped { .. }) | None) {} };
    tokio::select! {
        () = shutdown => {}
        // Resigning is impossible once the node has stopped.
        () = node_stopped, if exit.is_ok() => {}
        () = tokio::time::sleep(if exit.is_ok() { RESIGN_TIMEOUT } else { FAILURE_EXIT_TIMEOUT }) => {}
    }
    while let Ok((mono_ns, event)) = events_rx.try_recv() {
        printer.print(mono_ns, &event);
    }
    let needs_restart = exit.is_err() && node.needs_restart();
    node.stop();
    if needs_restart {
        let error = exec_self();
        tracing::warn!("cannot restart this process: {error}");
    }
    exit
}

/// Starts the node, and says why if that takes long. `None` after a stop signal.
async fn start_node(config: NodeConfig, signals: &mut StopSignals) -> CliResult<Option<Node>> {
    let delay_reason = slow_start_reason(&config);
    let start_future = Node::start(config);
    tokio::pin!(start_future);
    let mut warning_delay = SLOW_START_THRESHOLD;
    loop {
        tokio::select! {
            started = &mut start_future => return started.map(Some).map_err(|error| start_failure(&error)),
            _ = signals.recv() => return Ok(None),
            () = tokio::time::sleep(warning_delay) => {
                warning_delay *= 4;
                tracing::warn!(reason = delay_reason, "node is not ready yet");
            }
        }
    }
}

/// The failure of a node that is no longer a member, and that a restart would not help.
fn keep_out(failure: Failure) -> Failure {
    let advice = format!("{}. To keep it out, disable its service or container", failure.advice);
    Failure { exit: Exit::NoCluster, advice, ..failure }
}

/// Restarts this process in place, since its servers and candidates are bound to the stopped node.
/// Returns only on failure.
fn exec_self() -> io::Error {
    queue::flush();
    match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Explains a slow start. Only a new node has to be admitted to the cluster.
fn slow_start_reason(config: &NodeConfig) -> String {
    match &config.start {
        Start::Join { contacts } if identity(&config.data_dir).is_err() => format!(
            "the cluster at {} has not admitted it yet, which needs a majority of the voters; \
             retrying",
            contacts.join(", ")
        ),
        Start::Found { peers, .. }
            if peers.len() > 1 && Addresses::load(&config.data_dir).is_none() =>
        {
            String::from("it has no data, and is waiting for its peers")
        }
        _ => String::from("opening its data directory or address is slow"),
    }
}

fn started_event(node: &Node, web: &BoundServer, is_sole_founder: bool) -> NodeEvent {
    NodeEvent::NodeStarted {
        id: node.id().get(),
        addr: node.address().to_owned(),
        socket: node.socket().map(str::to_owned),
        cluster: node.cluster().to_string(),
        http: web.url(),
        alone: is_sole_founder,
    }
}

/// Builds the HTTP server's configuration. HTTP candidates must outlive this process, so they
/// connect through the node's socket like any other client.
fn web_setup(
    node: &Node,
    certificates: Option<Files>,
    candidate_config: &CandidateConfig,
    held_tenures: &Leads,
) -> web::ServerSetup {
    let endpoint = match node.socket() {
        Some(path) => Endpoint::Unix(path.into()),
        None => Endpoint::Tcp(node.address().to_owned()),
    };
    web::ServerSetup {
        reach: StoreAccess::Node {
            end: node.local_end(),
            endpoint,
            certificates,
            cluster: node.cluster(),
            is_kept: false,
        },
        drift: candidate_config.drift,
        leads: held_tenures.clone(),
        contends: candidate_config
            .elections
            .iter()
            .map(|election| (election.clone(), candidate_config.candidate.clone()))
            .collect(),
    }
}

/// Prints events until the node stops.
async fn print_events(
    printer: &Printer,
    directory: &Path,
    signals: &mut StopSignals,
    notices: &mut UnboundedReceiver<Notice>,
    commits: &mut UnboundedReceiver<u64>,
    events_rx: &mut UnboundedReceiver<TimedEvent>,
) -> CliResult {
    loop {
        tokio::select! {
            Some((mono_ns, event)) = events_rx.recv() => printer.print(mono_ns, &event),
            Some(term) = commits.recv() => {
                printer.print(clock::monotonic_nanos(), &NodeEvent::QuorumLeader { term });
            }
            notice = notices.recv() => match notice {
                Some(Notice::Role { role, term, leader }) => {
                    let leader = leader.map(tenure_core::NodeId::get);
                    let event = NodeEvent::Role { role, term, leader };
                    printer.print(clock::monotonic_nanos(), &event);
                }
                Some(Notice::Stopped { why: Some(reason) }) => {
                    // In text mode, the returned error reports this.
                    if printer.output.json {
                        let event = NodeEvent::Stopping { reason: reason.clone() };
                        printer.print(clock::monotonic_nanos(), &event);
                    }
                    return Err(node_failure(&reason, directory));
                }
                // Later versions may add variants.
                #[allow(unreachable_patterns)]
                Some(Notice::Stopped { why: None }) | None => return Ok(Exit::Success),
            },
            signal = signals.recv() => {
                let reason = signal.to_owned();
                printer.print(clock::monotonic_nanos(), &NodeEvent::Stopping { reason });
                return Ok(Exit::from_signal(signal));
            }
        }
    }
}

/// Emits an event whenever this node's view of an election changes.
async fn watch_views(
    client: Client,
    elections: Vec<ElectionName>,
    events_tx: UnboundedSender<TimedEvent>,
) {
    if elections.is_empty() {
        return;
    }
    let Ok(mut watch) = client.watch(elections, None).await else { return };
    let mut last_views = std::collections::BTreeMap::new();
    while let Ok(push) = cluster_client::next_push(&mut watch).await {
        let Push { election, observation, mono_ns, .. } = push;
        let view = ElectionView::from(&observation);
        let previous = last_views.insert(election.clone(), (view.view, view.leader.clone()));
        if previous.as_ref() != last_views.get(&election) {
            let _ = events_tx.send((mono_ns, NodeEvent::View { election, belief: view }));
        }
    }
}

#[derive(Debug)]
struct Printer {
    name: NodeName,
    output: Output,
}

impl Printer {
    fn print(&self, mono_ns: u64, event: &NodeEvent) {
        if !self.output.json {
            return event.log(&self.name);
        }
        let line = NodeRecord::format_json(&EventHeader::at(&self.name, mono_ns), event) + "\n";
        STDOUT.print(line.as_bytes(), Priority::Normal);
    }
}

fn node_failure(reason: &str, directory: &Path) -> Failure {
    let advice = format!(
        "fix that cause, then start the node again; its data directory is {}",
        directory.display()
    );
    Failure::new(Exit::Internal, "the node stopped", reason, advice)
}

#[cfg(test)]
mod tests {
    use tenure_core::{ClusterId, NodeId};
    use tenure_quorum::storage::DataDir;

    use super::*;

    /// Regression: existing members were reported as waiting for a majority to admit them.
    #[test]
    fn only_a_new_node_reports_waiting_to_join() {
        let root = tempfile::tempdir().unwrap();
        let name = NodeName::new("n4").unwrap();
        let start = Start::Join { contacts: vec![String::from("n1:7400")] };
        let config = NodeConfig::new(name.clone(), root.path().to_owned(), String::new(), start);
        assert!(slow_start_reason(&config).contains("n1:7400 has not admitted it"));
        let cluster = ClusterId::new(1);
        let id = NodeId::new(4).unwrap();
        DataDir::open(root.path(), None).unwrap().create_identity(cluster, id, name, 7).unwrap();
        assert!(!slow_start_reason(&config).contains("admitted it"));
    }
}
