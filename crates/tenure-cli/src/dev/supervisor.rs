//! The supervisor of `tenure dev`: a single-task event loop that manages the nodes.

use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    time::{Duration, Instant},
};

use ratatui::crossterm::event::Event as TerminalEvent;
use rustix::process::Signal;
use tenure_command::{
    cluster::LocalNode,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log,
    node::RaftTiming,
    output::Output,
    runtime::StopSignals,
    targets::dev::{dir_hint, insert_dir_hint},
    web::{self, HttpArgs},
};
use tenure_core::{
    ElectionName, NodeName,
    timing::{Drift, Ttl},
};
use tenure_quorum::clock;
use tenure_serve::http::{BoundServer, Leads, StoreAccess};
use tokio::{
    sync::{
        mpsc::{self, UnboundedSender},
        oneshot,
    },
    time::{MissedTickBehavior, interval},
};

use super::{
    DevConfig,
    child::{NodeProcess, NodeSettings, last_failure},
    cluster_dir::ClusterDir,
    control,
    input::Input,
    joins::Joins,
    messages::ControlResponse,
    model::{ClusterModel, NodeState, ProcessState},
    note::Note,
    overload::OverloadDetector,
    pending::{Condition, PendingAction},
    printer::{DevEvent, EventPrinter, ReadyNode},
    screen::Screen,
    view::RenderContext,
};
use crate::events::NodeRecord;

/// Maximum number of nodes that the HTTP server connects to.
const MAX_HTTP_BACKENDS: usize = 16;

/// The Raft election timeout grows by this much for each node: see `Supervisor::new`.
const ELECTION_TIMEOUT_PER_NODE: Duration = Duration::from_millis(2);
/// How often to check request deadlines and redraw the screen.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The state of the event loop.
pub(super) struct Supervisor {
    pub(super) cluster_dir: ClusterDir,
    pub(super) settings: NodeSettings,
    pub(super) model: ClusterModel,
    pub(super) children: BTreeMap<NodeName, NodeProcess>,
    pub(super) inputs: UnboundedSender<Input>,
    pub(super) pending: Vec<PendingAction>,
    joins: Joins,
    /// Nodes to restart as soon as their old process has exited.
    pub(super) restart_queue: Vec<NodeName>,
    pub(super) printer: EventPrinter,
    pub(super) screen: Option<Screen>,
    pub(super) note: Option<Note>,
    overload: OverloadDetector,
    /// The flags that commands in other terminals need to find this cluster.
    pub(super) dir_flag: String,
    /// Set once all nodes have run and agreed on a leader. Until then, a node that exits fails the start.
    is_ready: bool,
    /// Whether `cluster.json` is out of date.
    is_dirty: bool,
    /// Setting this ends the event loop.
    pub(super) exit_result: Option<CliResult>,
    /// The HTTP listener, which is served once the cluster is ready.
    web: BoundServer,
    page_url: Option<String>,
    /// Clients to notify when shutdown is complete.
    pub(super) shutdown_waiters: Vec<oneshot::Sender<ControlResponse>>,
}

/// Runs a local cluster until it is stopped.
pub(super) async fn run(config: DevConfig, global: &GlobalArgs, output: Output) -> CliResult {
    let mut signals = StopSignals::listen()?;
    let is_interactive = io::stdout().is_terminal() && !output.json;

    let cluster_dir = ClusterDir::open(&config)?;
    let (inputs, mut inputs_rx) = mpsc::unbounded_channel();
    let mut supervisor = Supervisor::new(&config, cluster_dir, inputs, output, is_interactive)?;
    supervisor.dir_flag = dir_hint(global);
    log::set_context(&[]);
    supervisor.listen()?;
    supervisor.start_all()?;
    if is_interactive {
        supervisor.screen = Some(Screen::open(&supervisor.inputs, global.color)?);
    } else {
        let dir = supervisor.cluster_dir.dir.display();
        tracing::info!(nodes = supervisor.model.nodes.len(), %dir, "starting cluster");
        let (election, dir_flag) = (&supervisor.model.election, &supervisor.dir_flag);
        tracing::info!("to show the leader, run: tenure leader {election} --all{dir_flag}");
        tracing::info!("to trigger a failover, run: tenure dev{dir_flag} kill leader");
    }
    let mut tick = interval(TICK_INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while supervisor.exit_result.is_none() {
        tokio::select! {
            Some(input) = inputs_rx.recv() => {
                supervisor.handle_input(input);
                while let Ok(input) = inputs_rx.try_recv() {
                    supervisor.handle_input(input);
                }
            }
            scheduled_at = tick.tick() => {
                supervisor.save_if_dirty();
                supervisor.check_overload(scheduled_at.elapsed());
            }
            signal = signals.recv() => supervisor.exit_result = Some(Ok(Exit::from_signal(signal))),
        }
        supervisor.after_input();
    }
    supervisor.shut_down(inputs_rx, &mut signals).await
}

/// Binds the requested address. Without one, tries the default port and then any free port.
fn bind(web: &HttpArgs) -> CliResult<BoundServer> {
    if web.http.is_some() {
        return web.bind();
    }
    let bind_to = |address: &str| HttpArgs { http: Some(address.to_owned()), ..web.clone() }.bind();
    bind_to("127.0.0.1:7480").or_else(|_| bind_to("127.0.0.1:0"))
}

impl Supervisor {
    fn new(
        config: &DevConfig,
        cluster_dir: ClusterDir,
        inputs: UnboundedSender<Input>,
        output: Output,
        is_interactive: bool,
    ) -> CliResult<Self> {
        let invalid_file = |reason: String| {
            Failure::new(
                Exit::Internal,
                format!("cannot use {}", cluster_dir.dir.join("cluster.json").display()),
                reason,
                "start over in another directory: tenure dev --dir DIR",
            )
        };
        let to_ttl = |ms: u64| Ttl::try_from(ms).map_err(|error| invalid_file(error.to_string()));
        let ttl = to_ttl(cluster_dir.file.ttl_ms)?;
        let leader_ttl = to_ttl(cluster_dir.leader_ttl_ms())?;
        let election = ElectionName::new(cluster_dir.file.election.as_str());
        let election = election.map_err(|error| invalid_file(error.to_string()))?;
        let mut timing = RaftTiming::choose(Some(leader_ttl), None, None)?;
        // All nodes share this host's CPUs, so in a large cluster the voters are delayed by the relays.
        // Raise the election timeout with the node count, as far as both leases allow. That also slows the
        // relays' keepalives and timeouts, which are derived from it.
        let node_count = u32::try_from(cluster_dir.file.nodes.len()).unwrap_or(u32::MAX);
        let timeout = (ELECTION_TIMEOUT_PER_NODE * node_count).min(ttl.get() / 4);
        let timeout = timeout.min(leader_ttl.get() / RaftTiming::TIMEOUTS_PER_LEASE);
        timing.election_timeout = timing.election_timeout.max(timeout);
        timing.heartbeat = timing.heartbeat.max(timeout / 8);
        let voters = config.voters();
        let settings =
            NodeSettings { ttl, timing, voters, lease_events: is_interactive, etcd: config.etcd };
        let nodes = cluster_dir.file.nodes.iter();
        let nodes = nodes.map(|node| NodeState::down(node.node.clone(), node.addr.clone()));
        let model = ClusterModel::new(election, leader_ttl.get(), nodes.collect());
        Ok(Self {
            cluster_dir,
            settings,
            model,
            children: BTreeMap::new(),
            inputs,
            pending: Vec::new(),
            joins: Joins::default(),
            restart_queue: Vec::new(),
            printer: EventPrinter { output, is_interactive },
            screen: None,
            note: None,
            overload: OverloadDetector::default(),
            dir_flag: String::new(),
            is_ready: false,
            is_dirty: false,
            exit_result: None,
            web: bind(&config.web)?,
            page_url: None,
            shutdown_waiters: Vec::new(),
        })
    }

    fn listen(&self) -> CliResult<()> {
        let path = self.cluster_dir.control_socket();
        control::serve(&path, self.inputs.clone()).map_err(|error| {
            let summary = format!("cannot listen on {}", path.display());
            Failure::io(summary, &error, "use another directory: tenure dev --dir DIR")
        })
    }

    /// Starts the founders and existing members at once, and queues the other nodes to join.
    fn start_all(&mut self) -> CliResult<()> {
        self.cluster_dir.file.pid = Some(std::process::id());
        // Save first: data directories without a `cluster.json` would prevent the next start here.
        self.cluster_dir.save()?;
        let names: Vec<_> =
            self.cluster_dir.file.nodes.iter().map(|node| node.node.clone()).collect();
        for name in names {
            let is_founder =
                self.cluster_dir.file.founders.iter().any(|founder| founder.node == name);
            if is_founder || self.cluster_dir.data_dir(&name).join("identity.json").exists() {
                self.start(&name)?;
            } else {
                self.joins.enqueue(name);
            }
        }
        Ok(())
    }

    pub(super) fn start(&mut self, name: &NodeName) -> CliResult<()> {
        let Some(node) = self.cluster_dir.file.nodes.iter().find(|node| node.node == *name) else {
            return Ok(());
        };
        let child = NodeProcess::start(&self.cluster_dir, node, &self.settings, &self.inputs);
        let child = child.map_err(|error| {
            let summary = format!("cannot start {name}");
            Failure::io(summary, &error, "check the user's resource limits and free memory")
        })?;
        self.model.on_started(name, child.pid);
        self.children.insert(name.clone(), child);
        Ok(())
    }

    pub(super) fn signal(&self, name: &NodeName, signal: Signal) {
        if let Some(child) = self.children.get(name) {
            // The process may just have exited, in which case its exit event is about to arrive.
            let _ = child.signal(signal);
        }
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::NodeOutput(line) => self.on_line(&line),
            Input::Exited { name, pid, status } => self.on_exit(&name, pid, &status),
            Input::Request { request, reply } => self.on_request(request, reply),
            Input::ClusterResponse { pending, result } => {
                self.on_cluster_response(*pending, result);
            }
            Input::KeyResult(response) => self.on_key_result(response),
            Input::RetryJoin(name) => self.joins.enqueue(name),
            Input::Terminal(event) => self.on_terminal(&event),
        }
    }

    pub(super) fn on_line(&mut self, line: &str) {
        let Some(parsed) = NodeRecord::parse(line) else { return };
        let is_lease_event = matches!(parsed.event, crate::events::NodeEvent::Lease { .. });
        self.model.on_event(&parsed);
        if matches!(parsed.event, crate::events::NodeEvent::NodeStarted { .. }) {
            self.is_dirty = true;
            self.joins.on_joined(&parsed.stamp.node, Instant::now());
        }
        if is_lease_event || self.printer.is_interactive {
            return;
        }
        if self.printer.output.json {
            self.printer.print(line);
        } else {
            parsed.event.log(&parsed.stamp.node);
        }
    }

    /// Handles the exit of a node's current process. A node that was killed for a restart starts again. Before
    /// the cluster is ready, any other exit fails the start, unless it is a join that timed out and may be
    /// retried. Afterwards, it fails only the requests that wait for this node to start.
    pub(super) fn on_exit(&mut self, name: &NodeName, pid: u32, status: &str) {
        if self.children.get(name).is_none_or(|child| child.pid != pid) {
            return;
        }
        self.children.remove(name);
        self.model.on_exited(name, status.to_owned(), clock::monotonic_nanos());
        // Save later: the survivors need the disk to elect the next leader.
        self.is_dirty = true;
        self.printer.emit(&DevEvent::NodeExited { node: name, pid, status }, || {
            if status == "exit code 0" {
                tracing::info!(target: log::EVENTS_TARGET, node = %name, "node stopped");
            } else {
                tracing::warn!(target: log::EVENTS_TARGET, node = %name, status, "node exited");
            }
        });
        if let Some(index) = self.restart_queue.iter().position(|queued| queued == name) {
            self.restart_queue.remove(index);
            if let Err(failure) = self.start(name) {
                self.exit_result = Some(Err(failure));
            }
        } else if !self.is_ready && self.exit_result.is_none() {
            let failure = self.startup_failure(name, status);
            if failure.exit == Exit::Unavailable && self.joins.on_timeout(name) {
                tracing::info!(node = %name, "join timed out, retrying");
                self.retry_join(name.clone());
            } else {
                self.exit_result = Some(Err(failure));
            }
        } else {
            self.fail_pending_starts(name, status);
        }
    }

    /// Fails the requests that are waiting for this node to start.
    fn fail_pending_starts(&mut self, name: &NodeName, status: &str) {
        let start = Condition::Started(name.clone());
        let waits_for_start = |pending: &mut PendingAction| pending.conditions.contains(&start);
        let failed: Vec<_> = self.pending.extract_if(.., waits_for_start).collect();
        for reply in failed.into_iter().filter_map(|pending| pending.reply) {
            let _ = reply.send(Err(self.startup_failure(name, status)));
        }
    }

    /// Builds the error for a node that exited during startup.
    fn startup_failure(&self, name: &NodeName, status: &str) -> Failure {
        const CONFLICT_ADVICE: &str =
            "stop what uses it, or start another cluster: tenure dev --dir DIR";
        let log = self.cluster_dir.log_file(name);
        match last_failure(&self.cluster_dir, name) {
            Some(failure) => {
                let advice = match failure.exit {
                    // The node's advice to pick another port does not apply, because its peers know
                    // its current port. The etcd port, however, can be changed.
                    Exit::Conflict if self.settings.etcd.is_some() => format!(
                        "{CONFLICT_ADVICE}; if it is an etcd port, use another one with --etcd"
                    ),
                    Exit::Conflict => CONFLICT_ADVICE.into(),
                    _ => failure.advice,
                };
                Failure { message: format!("{name}: {}", failure.message), advice, ..failure }
            }
            None => Failure::new(
                Exit::Internal,
                format!("{name} exited before the cluster was ready"),
                status,
                format!("see {}", log.display()),
            ),
        }
    }

    fn on_terminal(&mut self, event: &TerminalEvent) {
        let Some(mut screen) = self.screen.take() else { return };
        let requests = screen.on_event(event, &self.model);
        self.screen = Some(screen);
        for request in requests {
            let (reply, reply_rx) = oneshot::channel();
            let inputs = self.inputs.clone();
            tokio::spawn(async move {
                if let Ok(response) = reply_rx.await {
                    let _ = inputs.send(Input::KeyResult(response));
                }
            });
            self.note = None;
            self.on_request(request, reply);
        }
    }

    /// Shows errors and notes from a key press. Success is visible in the view anyway.
    fn on_key_result(&mut self, response: ControlResponse) {
        let text = match response {
            Err(failure) => Some(format!("{}: {}", failure.message, failure.reason)),
            Ok(report) => report.get("note").and_then(|note| note.as_str()).map(str::to_owned),
        };
        self.note = text.map(|text| Note::new(text, &self.model));
    }

    /// Runs after each input: completes pending requests, checks readiness and redraws.
    fn after_input(&mut self) {
        self.start_queued_joins();
        let is_finished = |pending: &mut PendingAction, model: &ClusterModel| {
            pending.is_done(model) || pending.is_expired()
        };
        let model = &self.model;
        let finished: Vec<_> =
            self.pending.extract_if(.., |pending| is_finished(pending, model)).collect();
        if !finished.is_empty() {
            // Save before responding, because the client may read the file next.
            self.save_if_dirty();
        }
        for pending in finished {
            pending.respond(&self.model);
        }
        self.check_ready();
        if let Some(mut screen) = self.screen.take() {
            self.note.take_if(|note| note.is_stale(&self.model));
            let note = self.note.as_ref().map(|note| note.text.as_str());
            let now = clock::monotonic_nanos();
            let http = self.page_url.as_deref();
            let context = RenderContext {
                dir: &self.cluster_dir.dir,
                dir_flag: &self.dir_flag,
                now,
                note,
                http,
            };
            screen.draw(&self.model, context);
            self.screen = Some(screen);
        }
    }

    /// Starts the next queued nodes, once the cluster is up.
    fn start_queued_joins(&mut self) {
        while let Some(name) =
            self.joins.next(|| self.model.agreed_leader().is_some(), Instant::now())
        {
            if let Err(failure) = self.start(&name) {
                self.exit_result = Some(Err(failure));
            }
        }
    }

    fn check_ready(&mut self) {
        if self.is_ready || !self.joins.is_done() {
            return;
        }
        let all_running =
            self.model.nodes.iter().all(|node| node.process_state == ProcessState::Running);
        if !all_running {
            return;
        }
        let Some(leader) = self.model.settled_leader().cloned() else { return };
        self.is_ready = true;
        self.save_if_dirty();
        self.start_http();
        let nodes = self.model.nodes.iter().filter_map(|node| {
            let socket = node.socket.as_deref();
            Some(ReadyNode { node: &node.name, pid: node.pid?, addr: &node.addr, socket })
        });
        let http = self.page_url.as_deref();
        self.printer.emit(&DevEvent::Ready { nodes: nodes.collect(), http }, || {
            let (token, leader) = (leader.token.get(), &leader.id);
            tracing::info!(target: log::EVENTS_TARGET, %leader, token, http, "cluster is ready");
        });
    }

    /// Starts the HTTP server, which uses any running node.
    fn start_http(&mut self) {
        let nodes = self.cluster_dir.file.nodes.iter().take(MAX_HTTP_BACKENDS);
        let setup = web::ServerSetup {
            reach: StoreAccess::Nodes {
                endpoints: nodes.flat_map(LocalNode::endpoints).collect(),
                certificates: None,
                cluster: None,
                for_all: true,
            },
            drift: Drift::default(),
            leads: Leads::default(),
            contends: Vec::new(),
        };
        let web = std::mem::take(&mut self.web);
        self.page_url = web.url();
        if let Err(failure) = web::serve(web, setup) {
            self.exit_result = Some(Err(failure));
        }
    }

    /// Called on each tick with the tick's lag.
    fn check_overload(&mut self, timer_lag: Duration) {
        if let Some((event, advice)) = self.overload.check(&self.model, timer_lag) {
            let text = insert_dir_hint(&advice, &self.dir_flag);
            self.note = Some(Note::advice(text.clone()));
            self.printer.emit(&event, || tracing::warn!(target: log::EVENTS_TARGET, "{text}"));
        }
    }

    fn save_if_dirty(&mut self) {
        if std::mem::take(&mut self.is_dirty) {
            self.save();
        }
    }

    /// Updates `cluster.json`, which other processes read.
    pub(super) fn save(&mut self) {
        let nodes: BTreeMap<_, _> =
            self.model.nodes.iter().map(|node| (&node.name, node)).collect();
        for entry in &mut self.cluster_dir.file.nodes {
            let node = nodes.get(&entry.node);
            entry.pid = node.and_then(|node| node.pid);
            entry.socket = node.and_then(|node| node.socket.clone());
        }
        if let Err(failure) = self.cluster_dir.save() {
            tracing::warn!(why = %failure.reason, "cannot write cluster.json");
        }
    }
}
