//! Control requests whose response waits for a change in the cluster.

use std::time::Duration;

use tenure_command::{
    error::{Exit, Failure},
    output::time::precise_millis,
};
use tenure_core::{NodeName, Token};
use tokio::{sync::oneshot, time::Instant};

use super::{
    messages::{ActionReport, ControlResponse},
    model::{ClusterModel, ProcessState},
};

/// A condition that a pending request waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Condition {
    /// The node's process has exited.
    Exited(NodeName),
    /// The node reports that it is listening.
    Started(NodeName),
    /// The node has a view of the election, and knows the leader if the others do.
    CaughtUp(NodeName),
    /// All live nodes report a leader whose token is higher than the given one.
    Successor(Token),
    /// The quorum has a leader whose term is higher than the given one.
    QuorumLeader(u64),
}

/// A request that is waiting for its effect.
#[derive(Debug)]
pub(super) struct PendingAction {
    /// The response, as far as it is known.
    pub(super) report: ActionReport,
    /// The request is complete when all of these conditions are met.
    pub(super) conditions: Vec<Condition>,
    /// When the request began, by `CLOCK_MONOTONIC` in nanoseconds.
    pub(super) started_at: u64,
    pub(super) deadline: Instant,
    /// Whether a timeout is an error. Otherwise the response carries a note.
    pub(super) fail_on_timeout: bool,
    pub(super) reply: Option<oneshot::Sender<ControlResponse>>,
}

impl PendingAction {
    pub(super) fn is_done(&self, model: &ClusterModel) -> bool {
        self.conditions.iter().all(|condition| is_met(condition, model))
    }

    pub(super) fn is_expired(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// Sends the response, if a client is waiting for it.
    pub(super) fn respond(mut self, model: &ClusterModel) {
        let is_done = self.is_done(model);
        let response = if is_done || !self.fail_on_timeout {
            let no_leader_possible =
                model.unknown_leader_reason().is_some() || model.live_nodes().next().is_none();
            if (!is_done || no_leader_possible) && self.report.note.is_none() {
                self.report.note = Some(describe_progress(model));
            }
            self.fill_report(model);
            Ok(serde_json::to_value(&self.report).unwrap_or_default())
        } else {
            Err(Failure::new(
                Exit::Unavailable,
                format!("not {} in time", self.report.did),
                describe_progress(model),
                "tenure dev status; the logs of the nodes are in the directory of the cluster",
            ))
        };
        if let Some(reply) = self.reply {
            let _ = reply.send(response);
        }
    }

    fn fill_report(&mut self, model: &ClusterModel) {
        self.report.leader = model.leader().cloned();
        self.report.quorum_leader = model.quorum_leader().map(|(node, _)| node.name.clone());
        for condition in &self.conditions {
            let elapsed_ms = |at: Option<u64>, started_at| {
                Some(precise_millis(Duration::from_nanos(at?.checked_sub(started_at)?)))
            };
            match condition {
                Condition::Successor(old_token) => {
                    let next = model.handovers.iter().find(|handover| handover.token > *old_token);
                    let Some(next) = next else { continue };
                    // A requested handover is timed from when the leader starts it.
                    let started_at = next
                        .started_at
                        .map_or(self.started_at, |started_at| started_at.max(self.started_at));
                    self.report.took_ms = elapsed_ms(next.first_seen_at, started_at);
                    self.report.all_ms = elapsed_ms(next.all_seen_at, started_at);
                }
                Condition::QuorumLeader(term) if is_met(condition, model) => {
                    self.report.quorum_ms =
                        elapsed_ms(model.quorum_confirmed_at(*term), self.started_at);
                }
                _ => {}
            }
        }
    }
}

fn is_met(condition: &Condition, model: &ClusterModel) -> bool {
    match condition {
        Condition::Exited(name) => {
            model.node(name).is_none_or(|node| matches!(node.process_state, ProcessState::Down(_)))
        }
        Condition::Started(name) => model
            .node(name)
            .is_some_and(|node| node.process_state == ProcessState::Running && node.id.is_some()),
        Condition::CaughtUp(name) => model.is_caught_up(name),
        Condition::Successor(old_token) => {
            model.settled_leader().is_some_and(|leader| leader.token > *old_token)
        }
        Condition::QuorumLeader(term) => model.quorum_confirmed_at(*term).is_some(),
    }
}

fn describe_progress(model: &ClusterModel) -> String {
    match (model.unknown_leader_reason(), model.agreed_leader()) {
        (Some(reason), _) => format!("no new leader: {reason}"),
        (None, None) if model.live_nodes().next().is_none() => {
            String::from("no new leader: no node is running")
        }
        (None, None) => String::from("the live nodes do not agree on the leader yet"),
        (None, Some(leader)) => {
            format!("{} is the leader with token {}", leader.id, leader.token)
        }
    }
}

/// How long a request waits for its effect.
pub(super) fn action_timeout(ttl: Duration) -> Duration {
    (ttl * 3).max(Duration::from_secs(5))
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{emit, emit_view, name, three_nodes};
    use super::*;

    const MS: u64 = 1_000_000;

    fn pending(
        conditions: Vec<Condition>,
        fail_on_timeout: bool,
    ) -> (PendingAction, oneshot::Receiver<ControlResponse>) {
        let (reply, reply_rx) = oneshot::channel();
        let report = ActionReport { did: "killed".into(), ..ActionReport::default() };
        let deadline = Instant::now();
        (
            PendingAction {
                report,
                conditions,
                started_at: 100 * MS,
                deadline,
                fail_on_timeout,
                reply: Some(reply),
            },
            reply_rx,
        )
    }

    #[test]
    fn kill_response_reports_successor_and_timing() {
        let mut model = three_nodes();
        let conditions = vec![Condition::Exited(name("n1")), Condition::Successor(Token::new(5))];
        let (pending, mut reply_rx) = pending(conditions, false);
        assert!(!pending.is_done(&model));
        model.record_cause(&name("n1"), "killed", 100 * MS);
        model.on_exited(&name("n1"), "killed".into(), 101 * MS);
        emit_view(&mut model, "n2", 104 * MS, "n2", 9);
        emit_view(&mut model, "n3", 106 * MS, "n2", 9);
        assert!(!pending.is_done(&model), "n2 does not know yet that it leads");
        emit(&mut model, "n2", 105 * MS, r#""event":"elected","election":"demo","token":9"#);
        assert!(pending.is_done(&model));
        pending.respond(&model);
        let response = reply_rx.try_recv().unwrap().unwrap();
        assert_eq!(response["leader"]["id"], "n2");
        assert_eq!(response["took_ms"], 4.0);
        assert_eq!(response["all_ms"], 6.0);
        assert_eq!(response["note"], serde_json::Value::Null);
    }

    #[test]
    fn response_reports_missing_quorum() {
        let mut model = three_nodes();
        model.on_exited(&name("n1"), "killed".into(), 101 * MS);
        for node in ["n2", "n3"] {
            emit(
                &mut model,
                node,
                700 * MS,
                r#""event":"view","election":"demo","view":"unknown","leader":null,"revision":5,"reason":"no quorum""#,
            );
        }
        let (expired, mut reply_rx) = pending(vec![Condition::Successor(Token::new(5))], false);
        assert!(expired.is_expired());
        expired.respond(&model);
        let response = reply_rx.try_recv().unwrap().unwrap();
        assert_eq!(response["note"], "no new leader: no quorum");
        let (fail_on_timeout, mut reply_rx) =
            pending(vec![Condition::Successor(Token::new(5))], true);
        fail_on_timeout.respond(&model);
        assert_eq!(reply_rx.try_recv().unwrap().unwrap_err().exit, Exit::Unavailable);
    }
}
