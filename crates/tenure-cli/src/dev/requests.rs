//! The supervisor's handlers for control requests.
//!
//! A handler returns `Some(pending)` if the response has to wait for a change in the cluster. It returns
//! `None` if it has taken the reply channel itself, to respond at once or after a write to the cluster.

use std::time::Duration;

use rustix::process::Signal;
use tenure_command::log::EVENTS_TARGET;
use tenure_command::{
    cluster::Cluster,
    cluster_client::{ClusterClient, MemberRequest, WriteRequest},
    error::{CliResult, Exit, Failure},
    global::DEFAULT_TIMEOUT,
    output::time::precise_millis,
};
use tenure_core::{CandidateId, ElectionName, NodeName, Token, ledger::Command};
use tenure_quorum::{client::Endpoint, clock};
use tokio::{sync::oneshot, time::Instant};
use tracing::info;

use super::{
    input::{FollowUp, Input},
    messages::{
        ActionReport, ControlRequest, ControlResponse, DevStatus, HandoverReport, NodeReport,
        Target,
    },
    model::{ClusterModel, NodeState, ProcessState},
    pending::{Condition, PendingAction, action_timeout},
    printer::DevEvent,
    supervisor::Supervisor,
};
use crate::events::role_name;

/// The channel for the response. `None` once it has been used or handed on.
type ReplySender = Option<oneshot::Sender<ControlResponse>>;

impl Supervisor {
    /// Handles a request. Responds at once, or when it has taken effect.
    pub(super) fn on_request(
        &mut self,
        request: ControlRequest,
        reply: oneshot::Sender<ControlResponse>,
    ) {
        let mut reply = Some(reply);
        let result = match request {
            ControlRequest::Status => {
                let status = serde_json::to_value(self.status()).unwrap_or_default();
                respond(&mut reply, Ok(status));
                return;
            }
            ControlRequest::Down => {
                self.shutdown_waiters.extend(reply);
                self.exit_result = Some(Ok(Exit::Success));
                return;
            }
            ControlRequest::Add => self.add(),
            ControlRequest::Kill { target } => self.kill(&target),
            ControlRequest::Pause { target } => self.pause(&target),
            ControlRequest::Resume { node } => self.resume(&node),
            ControlRequest::Restart { node: Some(node) } => self.restart(&node),
            ControlRequest::Restart { node: None } => self.restart_all(),
            ControlRequest::Remove { node } => self.remove(&node, &mut reply),
            ControlRequest::Resign => self.hand_over(None, "resigned", &mut reply),
            ControlRequest::Transfer { to } => {
                let to = to.or_else(|| next_in_line(&self.model));
                match to {
                    Some(to) => self.hand_over(Some(to), "transferred", &mut reply),
                    None => Err(no_target_error("no other node is running")),
                }
            }
        };
        match result {
            Ok(Some(mut pending)) => {
                pending.reply = reply;
                self.pending.push(pending);
            }
            Ok(None) => {}
            Err(failure) => respond(&mut reply, Err(failure)),
        }
    }

    /// Handles the cluster's response to a write sent for a pending request.
    pub(super) fn on_cluster_response(
        &mut self,
        pending: PendingAction,
        result: CliResult<FollowUp>,
    ) {
        match result {
            Err(failure) => {
                let PendingAction { mut reply, .. } = pending;
                respond(&mut reply, Err(failure));
            }
            Ok(FollowUp::Wait) => self.pending.push(pending),
            Ok(FollowUp::StopNode(name)) => {
                self.signal(&name, Signal::TERM);
                self.cluster_dir.file.nodes.retain(|node| node.node != name);
                self.model.nodes.retain(|node| node.name != name);
                self.save();
                self.pending.push(pending);
            }
        }
    }

    fn new_pending(
        &self,
        action: &str,
        node: Option<&NodeState>,
        conditions: Vec<Condition>,
    ) -> PendingAction {
        let report = ActionReport {
            did: action.to_owned(),
            node: node.map(|node| node.name.clone()),
            pid: node.and_then(|node| node.pid),
            ..ActionReport::default()
        };
        PendingAction {
            report,
            conditions,
            started_at: clock::monotonic_nanos(),
            deadline: Instant::now() + action_timeout(self.settings.ttl.get()),
            fail_on_timeout: true,
            reply: None,
        }
    }

    fn find(&self, target: &Target) -> CliResult<&NodeState> {
        match target {
            Target::Leader => self
                .model
                .leader_node()
                .ok_or_else(|| no_target_error("the election has no leader")),
            Target::QuorumLeader => {
                let leader = self.model.quorum_leader().map(|(node, _)| node);
                leader.ok_or_else(|| no_target_error("the quorum has no leader"))
            }
            Target::Node(name) => self.model.node(name).ok_or_else(|| {
                let names: Vec<_> = self.model.nodes.iter().map(|n| n.name.to_string()).collect();
                Failure::new(
                    Exit::NotFound,
                    format!("node {name} not found"),
                    format!("the nodes are {}", names.join(", ")),
                    "tenure dev status",
                )
            }),
        }
    }

    fn find_running(&self, target: &Target) -> CliResult<&NodeState> {
        let node = self.find(target)?;
        if node.pid.is_some() {
            return Ok(node);
        }
        Err(Failure::new(
            Exit::Conflict,
            format!("{} is not running", node.name),
            "it is already down",
            format!("tenure dev restart {}", node.name),
        ))
    }

    /// The leader changes to wait for when this node stops responding.
    fn failover_conditions(&self, node: &NodeState) -> Vec<Condition> {
        let mut conditions = Vec::new();
        if self.model.leader_node().is_some_and(|leader| leader.name == node.name) {
            conditions.push(Condition::Successor(self.model.token()));
        }
        if let Some((leader, term)) = self.model.quorum_leader()
            && leader.name == node.name
        {
            conditions.push(Condition::QuorumLeader(term));
        }
        conditions
    }

    fn kill(&mut self, target: &Target) -> CliResult<Option<PendingAction>> {
        let node = self.find_running(target)?;
        let name = node.name.clone();
        let mut conditions = self.failover_conditions(node);
        conditions.push(Condition::Exited(name.clone()));
        let pending = PendingAction {
            fail_on_timeout: false,
            ..self.new_pending("killed", Some(node), conditions)
        };
        self.model.record_cause(&name, "killed", pending.started_at);
        self.signal(&name, Signal::KILL);
        Ok(Some(pending))
    }

    fn pause(&mut self, target: &Target) -> CliResult<Option<PendingAction>> {
        let node = self.find_running(target)?;
        let name = node.name.clone();
        let pid = node.pid.unwrap_or_default();
        let conditions = self.failover_conditions(node);
        let pending = PendingAction {
            fail_on_timeout: false,
            ..self.new_pending("paused", Some(node), conditions)
        };
        self.model.on_paused(&name, pending.started_at);
        self.signal(&name, Signal::STOP);
        self.printer.emit(
            &DevEvent::NodePaused { node: &name, pid },
            || info!(target: EVENTS_TARGET, node = %name, "node paused"),
        );
        Ok(Some(pending))
    }

    fn resume(&mut self, name: &NodeName) -> CliResult<Option<PendingAction>> {
        let node = self.find_running(&Target::Node(name.clone()))?;
        let pid = node.pid.unwrap_or_default();
        let pending =
            self.new_pending("resumed", Some(node), vec![Condition::CaughtUp(name.clone())]);
        self.signal(name, Signal::CONT);
        self.model.on_resumed(name);
        self.printer.emit(
            &DevEvent::NodeResumed { node: name, pid },
            || info!(target: EVENTS_TARGET, node = %name, "node resumed"),
        );
        Ok(Some(pending))
    }

    /// A running node is killed first, and started again once its process has exited.
    fn restart(&mut self, name: &NodeName) -> CliResult<Option<PendingAction>> {
        let node = self.find(&Target::Node(name.clone()))?;
        let is_running = node.pid.is_some();
        let conditions = vec![Condition::Started(name.clone()), Condition::CaughtUp(name.clone())];
        let mut pending = self.new_pending("restarted", Some(node), conditions);
        pending.report.pid = None;
        if is_running {
            self.model.record_cause(name, "killed", pending.started_at);
            // Do not mistake the old process's view for that of the new one.
            self.model.on_restarting(name);
            // Queue the node only once, or it would also be restarted after the next kill.
            if !self.restart_queue.contains(name) {
                self.restart_queue.push(name.clone());
            }
            self.signal(name, Signal::KILL);
        } else {
            self.start(name)?;
        }
        Ok(Some(pending))
    }

    /// Starts all stopped nodes at once, because a quorum may need several of them.
    fn restart_all(&mut self) -> CliResult<Option<PendingAction>> {
        let nodes = self.model.nodes.iter();
        let down_nodes = nodes.filter(|node| matches!(node.process_state, ProcessState::Down(_)));
        let down_nodes: Vec<_> = down_nodes.map(|node| node.name.clone()).collect();
        if down_nodes.is_empty() {
            let advice = "to restart a running node: tenure dev restart NODE";
            return Err(Failure::new(
                Exit::Conflict,
                "nothing to start",
                "no node is down",
                advice,
            ));
        }
        let conditions =
            |name: &NodeName| [Condition::Started(name.clone()), Condition::CaughtUp(name.clone())];
        let mut pending =
            self.new_pending("restarted", None, down_nodes.iter().flat_map(conditions).collect());
        let names: Vec<_> = down_nodes.iter().map(ToString::to_string).collect();
        let verb = if names.len() == 1 { "is running" } else { "are running" };
        pending.report.note = Some(format!("{} {verb} again", names.join(", ")));
        for name in &down_nodes {
            self.start(name)?;
        }
        Ok(Some(pending))
    }

    fn add(&mut self) -> CliResult<Option<PendingAction>> {
        let node = self.cluster_dir.add_node()?;
        self.cluster_dir.save()?;
        self.model.nodes.push(NodeState::down(node.node.clone(), node.addr));
        self.start(&node.node)?;
        let conditions =
            vec![Condition::Started(node.node.clone()), Condition::CaughtUp(node.node.clone())];
        Ok(Some(self.new_pending("added", self.model.node(&node.node), conditions)))
    }

    fn remove(
        &mut self,
        name: &NodeName,
        reply: &mut ReplySender,
    ) -> CliResult<Option<PendingAction>> {
        let node = self.find(&Target::Node(name.clone()))?;
        let mut conditions: Vec<_> = self.failover_conditions(node);
        conditions.push(Condition::Exited(name.clone()));
        let mut pending = self.new_pending("removed", Some(node), conditions);
        pending.reply = reply.take();
        let write = WriteRequest::Member(MemberRequest::Remove { name: name.clone() });
        let leader = self.model.leader().filter(|leader| leader.id.as_str() == name.as_str());
        let current_tenure = leader.map(|leader| (self.model.election.clone(), leader.token));
        self.model.record_cause(name, "removed", pending.started_at);
        self.send_write(pending, current_tenure, write, FollowUp::StopNode(name.clone()));
        Ok(None)
    }

    fn hand_over(
        &self,
        to: Option<CandidateId>,
        action: &str,
        reply: &mut ReplySender,
    ) -> CliResult<Option<PendingAction>> {
        let Some(leader) = self.model.leader() else {
            return Err(no_target_error("the election has no leader"));
        };
        if to.as_ref() == Some(&leader.id) {
            let report = self.new_pending(action, None, Vec::new()).report;
            let note = Some(format!("{} is already the leader", leader.id));
            let report = ActionReport { leader: Some(leader.clone()), note, ..report };
            respond(reply, Ok(serde_json::to_value(report).unwrap_or_default()));
            return Ok(None);
        }
        let conditions = vec![Condition::Successor(leader.token)];
        let mut pending = self.new_pending(action, self.model.leader_node(), conditions);
        pending.reply = reply.take();
        let election: ElectionName = self.model.election.clone();
        let command = Command::Reserve { election, to, if_token: Some(leader.token) };
        self.send_write(pending, None, WriteRequest::Command(command), FollowUp::Wait);
        Ok(None)
    }

    /// Sends a write to the cluster. If `current_tenure` is set, first asks that leader to hand
    /// over. The response arrives as an input.
    fn send_write(
        &self,
        pending: PendingAction,
        current_tenure: Option<(ElectionName, Token)>,
        write: WriteRequest,
        follow_up: FollowUp,
    ) {
        let cluster = Cluster::new(live_endpoints(&self.model), None);
        let inputs = self.inputs.clone();
        tokio::spawn(async move {
            let send = async {
                let client = ClusterClient::connect(&cluster, DEFAULT_TIMEOUT).await?;
                if let Some((election, token)) = current_tenure {
                    hand_over_first(&client, &election, token).await;
                }
                client.write(write).await.map(|_| follow_up)
            };
            let result = send.await;
            let _ = inputs.send(Input::ClusterResponse { pending: Box::new(pending), result });
        });
    }

    /// A join that timed out may still have taken the node's name, so this removes it first.
    pub(super) fn retry_join(&self, name: NodeName) {
        let cluster = Cluster::new(live_endpoints(&self.model), None);
        let inputs = self.inputs.clone();
        tokio::spawn(async move {
            let remove = WriteRequest::Member(MemberRequest::Remove { name: name.clone() });
            // If the name stays taken, the next join reports that.
            if let Ok(client) = ClusterClient::connect(&cluster, Duration::from_secs(60)).await {
                let _ = client.write(remove).await;
            }
            let _ = inputs.send(Input::RetryJoin(name));
        });
    }

    fn status(&self) -> DevStatus {
        let model = &self.model;
        let nodes = model.nodes.iter().map(|node| {
            let view = node.view.as_ref().filter(|_| node.is_live()).map(|(_, view)| view);
            NodeReport {
                node: node.name.clone(),
                pid: node.pid,
                state: state_name(&node.process_state).to_owned(),
                status: match &node.process_state {
                    ProcessState::Down(status) => Some(status.clone()),
                    _ => None,
                },
                addr: node.addr.clone(),
                socket: node.socket.clone(),
                role: node.role.map(|role| role_name(role).to_owned()),
                view: view.map(|view| view.view.as_str().to_owned()),
                leader: view.and_then(|view| view.leader.clone()),
            }
        });
        let handovers = model.handovers.iter().map(|handover| HandoverReport {
            from: handover.from.clone(),
            to: handover.to.clone(),
            token: handover.token,
            cause: handover.cause.to_owned(),
            took_ms: handover.first_seen_after().map(precise_millis),
            all_ms: handover.all_seen_after().map(precise_millis),
        });
        DevStatus {
            pid: std::process::id(),
            dir: self.cluster_dir.dir.display().to_string(),
            election: model.election.to_string(),
            ttl_ms: self.cluster_dir.leader_ttl_ms(),
            leader: model.leader().cloned(),
            quorum_leader: model.quorum_leader().map(|(node, _)| node.name.clone()),
            nodes: nodes.collect(),
            handovers: handovers.collect(),
        }
    }
}

/// How long to wait for a leader to hand over before its node is removed anyway.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the leader to hand over, and waits briefly. Best effort: there may be no successor.
async fn hand_over_first(client: &ClusterClient, election: &ElectionName, token: Token) {
    let command = Command::Reserve { election: election.clone(), to: None, if_token: Some(token) };
    if client.command(command).await.is_err() {
        return;
    }
    let changed = async {
        while let Ok(observation) = client.view(election).await {
            if observation.view.leader().is_none_or(|leader| leader.token > token) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    let _ = tokio::time::timeout(HANDOVER_TIMEOUT, changed).await;
}

pub(super) fn state_name(state: &ProcessState) -> &'static str {
    match state {
        ProcessState::Starting => "starting",
        ProcessState::Running => "running",
        ProcessState::Paused => "paused",
        ProcessState::Down(_) => "down",
    }
}

/// The first running node after the leader.
fn next_in_line(model: &ClusterModel) -> Option<CandidateId> {
    let leader = model.leader_node()?;
    let index = model.nodes.iter().position(|node| node.name == leader.name)?;
    let (nodes_before, nodes_from_leader) = model.nodes.split_at(index);
    let mut other_nodes = nodes_from_leader.iter().skip(1).chain(nodes_before);
    let next = other_nodes.find(|node| node.is_live())?;
    CandidateId::new(next.name.as_str()).ok()
}

/// The endpoints of the running nodes. The quorum leader comes first, which saves a hop.
fn live_endpoints(model: &ClusterModel) -> Vec<Endpoint> {
    let quorum_leader = model.quorum_leader().map(|(node, _)| &node.name);
    let mut live_nodes: Vec<_> = model.live_nodes().collect();
    live_nodes.sort_by_key(|node| Some(&node.name) != quorum_leader);
    let endpoints = live_nodes.into_iter().flat_map(|node| {
        let socket = node.socket.iter().map(|path| Endpoint::Unix(path.into()));
        socket.chain([Endpoint::Tcp(node.addr.clone())])
    });
    endpoints.collect()
}

fn no_target_error(reason: &str) -> Failure {
    let advice = "check tenure dev status, and start stopped nodes with tenure dev restart";
    Failure::new(Exit::Negative, "there is no node to act on", reason, advice)
}

fn respond(reply: &mut ReplySender, response: ControlResponse) {
    if let Some(reply) = reply.take() {
        let _ = reply.send(response);
    }
}
