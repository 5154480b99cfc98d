//! Shared by `resign`, `transfer` and `evict`: sends the request, waits for the tenure to end, and
//! reports the old and new leader.

use std::time::{Duration, Instant};

use serde_json::json;
use tenure_command::{
    cluster_client::{self, ClusterClient, LEADER_ACTION_TIMEOUT},
    error::{Exit, Failure, Outcome},
    global::Global,
    output::{Output, human, json, time},
    targets,
};
use tenure_core::{
    CandidateId, ElectionName, Leader, Token, View,
    ledger::{Command, Outcome as Done},
    work::ServiceState,
};
use tenure_quorum::client::Watch;

/// An operator's request to change the leader.
#[derive(Debug)]
pub(super) struct SuccessionRequest {
    /// The election.
    pub(super) election: ElectionName,
    /// The ledger command to send.
    pub(super) command: Command,
    /// An eviction is never withdrawn, and either a vacancy or a successor completes it.
    pub(super) is_eviction: bool,
}

/// The result of a leader change.
#[derive(Debug, PartialEq)]
pub(super) struct Succession {
    election: ElectionName,
    before: Option<Leader>,
    /// The new leader.
    pub(super) after: Option<Leader>,
    took: Duration,
}

/// Asks the leader with this token to hand over to the next candidate, and describes the result.
pub(crate) async fn step_down(
    election: ElectionName,
    token: Token,
    global: &Global,
) -> Outcome<String> {
    Ok(SuccessionRequest::hand_over(election, None, Some(token)).execute(global).await?.to_text())
}

impl SuccessionRequest {
    /// A handover to `to`, or else to the next candidate.
    pub(super) fn hand_over(
        election: ElectionName,
        to: Option<CandidateId>,
        if_token: Option<Token>,
    ) -> Self {
        let command = Command::Reserve { election: election.clone(), to, if_token };
        Self { election, command, is_eviction: false }
    }

    /// Sends the request and waits until the tenure has ended.
    pub(super) async fn execute(self, global: &Global) -> Outcome<Succession> {
        let client = targets::connect(global).await?;
        client.confirm().await?;
        if !self.is_eviction && client.summary(&self.election).await?.line.paused {
            return Err(Failure::new(
                Exit::Conflict,
                format!("{} is paused", self.election),
                "its leader would stop without a successor",
                format!("tenure resume {}; then ask again", self.election),
            ));
        }
        let mut watch = client.watch(vec![self.election.clone()], None).await?;
        let first = cluster_client::next_push(&mut watch).await?;
        let before = first.sighting.view.leader().cloned();
        let start = Instant::now();
        let interrupted = InterruptNotice { request: &self, output: global.output() };
        let after = self.send_and_wait(&client, &mut watch, global.timeout).await;
        // The command was not interrupted, so disarm the notice.
        core::mem::forget(interrupted);
        let after = after?;
        let took = start.elapsed();
        Ok(Succession { election: self.election, before, after, took })
    }

    async fn send_and_wait(
        &self,
        client: &ClusterClient,
        watch: &mut Watch,
        timeout: Option<Duration>,
    ) -> Outcome<Option<Leader>> {
        let token = match client.command(self.command.clone()).await? {
            Done::Asked { token } => token,
            other => return Err(unexpected_outcome(&other)),
        };
        let step = timeout.unwrap_or(LEADER_ACTION_TIMEOUT);
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(after) = tokio::time::timeout(step, self.wait_for_change(watch, token)).await
            {
                return after;
            }
            waited += step;
            if timeout.is_some() || !self.is_draining(client, token).await {
                return self.give_up(client, token, waited).await;
            }
        }
    }

    /// Whether the leader is stopping its command, which may take as long as its `--drain-timeout`.
    async fn is_draining(&self, client: &ClusterClient, token: Token) -> bool {
        let work = client.summary(&self.election).await.ok().and_then(|detail| {
            let leader = detail.line.sighting.view.leader()?;
            detail.line.work.filter(|_| leader.token == token)
        });
        let service = work.and_then(|work| work.service);
        service
            .is_some_and(|status| status.token == token && status.state == ServiceState::Stopping)
    }

    /// Returns `None` while the request is incomplete, otherwise the new leader, if any.
    fn ended_with(&self, view: &View, token: Token) -> Option<Option<Leader>> {
        match view {
            View::Led(leader) if leader.token > token => Some(Some(leader.clone())),
            View::Vacant if self.is_eviction => Some(None),
            View::Led(_) | View::Vacant | View::Unknown => None,
        }
    }

    async fn wait_for_change(&self, watch: &mut Watch, token: Token) -> Outcome<Option<Leader>> {
        loop {
            let push = cluster_client::next_push(watch).await?;
            if let Some(after) = self.ended_with(&push.sighting.view, token) {
                return Ok(after);
            }
        }
    }

    /// Handles a timeout: withdraws a handover request, then checks whether the tenure ended at the
    /// last moment.
    async fn give_up(
        &self,
        client: &ClusterClient,
        token: Token,
        waited: Duration,
    ) -> Outcome<Option<Leader>> {
        let election = self.election.clone();
        let (why, next) = if !self.is_eviction {
            client.command(Command::CancelReserve { election }).await?;
            (
                "tenure withdrew the request; the leader stays",
                "wait longer with --timeout, or revoke its tenure: tenure evict",
            )
        } else {
            (
                "the eviction stays in force: the tenure ends when its lease runs out",
                "watch it end: tenure watch",
            )
        };
        let view = client.confirmed_view(&self.election).await?.view;
        let waited = time::span(waited);
        self.ended_with(&view, token).ok_or_else(|| {
            if view == View::Vacant {
                return Failure::new(
                    Exit::Unavailable,
                    format!("the leader stopped, and no successor followed within {waited}"),
                    "its successor died, or the election was paused meanwhile",
                    format!("tenure status {}", self.election),
                );
            }
            let what = format!("the leader did not stop within {waited}");
            Failure::new(Exit::Unavailable, what, why, format!("{next} {}", self.election))
        })
    }
}

/// Ctrl-C ends the command but does not withdraw its request. This guard says so when it is
/// dropped.
struct InterruptNotice<'a> {
    request: &'a SuccessionRequest,
    output: Output,
}

impl Drop for InterruptNotice<'_> {
    fn drop(&mut self) {
        let election = &self.request.election;
        self.output.info(&if !self.request.is_eviction {
            format!(
                "interrupted, and the request stays in force: the leader of {election} may still \
                 hand over (tenure status {election})"
            )
        } else {
            format!(
                "interrupted, and the eviction stays in force: the leader of {election} may still \
                 have to stop (tenure status {election})"
            )
        });
    }
}

fn unexpected_outcome(outcome: &Done) -> Failure {
    Failure::new(
        Exit::Tool,
        "the cluster sent an unexpected response",
        format!("{outcome:?}"),
        "use the same version of tenure everywhere: tenure version",
    )
}

impl Succession {
    pub(super) fn new(
        election: ElectionName,
        before: Leader,
        after: Leader,
        took: Duration,
    ) -> Self {
        Self { election, before: Some(before), after: Some(after), took }
    }

    /// The result when the requested candidate already leads.
    pub(super) fn unchanged(election: ElectionName, leader: Leader) -> Self {
        Self { election, before: Some(leader.clone()), after: Some(leader), took: Duration::ZERO }
    }

    /// Prints the old and the new leader.
    pub(super) fn show(&self, output: Output) -> Outcome<()> {
        if output.json {
            let line = json!({
                "election": self.election,
                "before": self.before.as_ref().map(json::leader),
                "after": self.after.as_ref().map(json::leader),
                "took_ms": time::millis(self.took),
            });
            return output.data(&json::text(&line));
        }
        output.data(&self.to_text())
    }

    fn to_text(&self) -> String {
        let side = |leader: Option<&Leader>| match leader {
            Some(leader) => format!("{} (token {})", human::name(leader), leader.token),
            None => String::from("vacant"),
        };
        format!(
            "{}: {} -> {}, after {}",
            self.election,
            side(self.before.as_ref()),
            side(self.after.as_ref()),
            time::span(self.took)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Value, WallTime, timing::Ttl};

    fn leader(id: &str, token: u64) -> Leader {
        Leader {
            id: CandidateId::new(id).unwrap(),
            value: Value::default(),
            token: Token::new(token),
            ttl: Ttl::new(Duration::from_secs(1)).unwrap(),
            since: WallTime::default(),
        }
    }

    fn request(is_eviction: bool) -> SuccessionRequest {
        let election = ElectionName::new("billing").unwrap();
        let command = Command::Reserve { election: election.clone(), to: None, if_token: None };
        SuccessionRequest { election, command, is_eviction }
    }

    #[test]
    fn before_and_after_fit_on_one_line() {
        let succession = Succession {
            election: ElectionName::new("billing").unwrap(),
            before: Some(leader("b", 42)),
            after: Some(leader("c", 47)),
            took: Duration::from_millis(12),
        };
        assert_eq!(succession.to_text(), "billing: b (token 42) -> c (token 47), after 12 ms");
        let vacant = Succession { after: None, ..succession };
        assert_eq!(vacant.to_text(), "billing: b (token 42) -> vacant, after 12 ms");
    }

    #[test]
    fn only_a_higher_token_is_a_successor() {
        let token = Token::new(42);
        let has_ended = |view, vacancy| request(vacancy).ended_with(&view, token).is_some();
        assert!(has_ended(View::Led(leader("c", 43)), false));
        assert!(!has_ended(View::Led(leader("b", 42)), false));
        assert!(!has_ended(View::Vacant, false));
        assert!(has_ended(View::Vacant, true));
        assert!(!has_ended(View::Unknown, true));
    }
}
