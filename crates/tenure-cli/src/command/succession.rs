//! Shared by `resign`, `transfer` and `evict`: sends the request, waits for the tenure to end, and
//! reports the old and new leader.

use std::time::{Duration, Instant};

use serde_json::json;
use tenure_command::{
    cluster_client::LEADER_ACTION_TIMEOUT,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, human, json, time},
};
use tenure_core::{
    CandidateId, ElectionName, Leader, Token, View,
    ledger::{Command, Outcome as LedgerOutcome},
    work::ServiceState,
};

use crate::reader::{Reader, operator::Views};

/// An operator's request to change the leader.
#[derive(Debug)]
pub(super) struct SuccessionRequest {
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
    old_leader: Option<Leader>,
    pub(super) new_leader: Option<Leader>,
    elapsed: Duration,
}

/// Asks the leader with this token to hand over to the next candidate, and describes the result.
pub(crate) async fn step_down(
    election: ElectionName,
    token: Token,
    reader: &Reader,
    global: &GlobalArgs,
) -> CliResult<String> {
    let request = SuccessionRequest::hand_over(election, None, Some(token));
    Ok(request.execute(reader, global).await?.to_text())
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
    pub(super) async fn execute(
        self,
        reader: &Reader,
        global: &GlobalArgs,
    ) -> CliResult<Succession> {
        let before = reader.find(&self.election).await?;
        if !self.is_eviction && before.line.paused {
            return Err(Failure::new(
                Exit::Conflict,
                format!("{} is paused", self.election),
                "its leader would stop without a successor",
                format!("tenure resume {}; then retry", self.election),
            ));
        }
        let (view, mut views) = reader.watch(&self.election).await?;
        let old_leader = view.leader().cloned();
        // An eviction is complete as soon as the election is vacant. A quorum elects the successor in the
        // same step, but on another store it may have to poll first. There, wait up to one lease to report
        // it.
        let has_successor = !before.waiting.is_empty() && !before.line.paused;
        let successor_timeout = old_leader.as_ref().filter(|_| has_successor);
        let successor_timeout = successor_timeout.map(|leader| leader.ttl.get());
        let started_at = Instant::now();
        let interrupt_notice = InterruptNotice { request: &self, output: global.output() };
        let mut new_leader = self.send_and_wait(reader, &mut views, global.timeout).await;
        // The command was not interrupted, so disarm the notice.
        core::mem::forget(interrupt_notice);
        if let (Ok(None), Some(timeout), None) = (&new_leader, successor_timeout, reader.client()) {
            new_leader =
                Ok(tokio::time::timeout(timeout, next_leader(&mut views)).await.ok().flatten());
        }
        let new_leader = new_leader?;
        let elapsed = started_at.elapsed();
        // On an external store the old leader can win again, and then the handover has failed.
        if let Some((old, new)) = old_leader.as_ref().zip(new_leader.as_ref())
            && old.id == new.id
            && !self.is_eviction
            && reader.client().is_none()
        {
            return Err(Failure::new(
                Exit::Negative,
                format!("the leader stopped, but {} was elected again", old.id),
                "no standby took over, unless it has the same id; one that has died stays listed for a minute",
                format!("tenure status {}", self.election),
            ));
        }
        Ok(Succession { election: self.election, old_leader, new_leader, elapsed })
    }

    /// Sends the command and waits for the tenure to end. An explicit `timeout` is final. The default one
    /// starts over for as long as the leader is still stopping its command.
    async fn send_and_wait(
        &self,
        reader: &Reader,
        views: &mut Views<'_>,
        timeout: Option<Duration>,
    ) -> CliResult<Option<Leader>> {
        let token = match reader.command(self.command.clone()).await? {
            LedgerOutcome::Asked { token } => token,
            other => return Err(unexpected_outcome(&other)),
        };
        let wait_interval = timeout.unwrap_or(LEADER_ACTION_TIMEOUT);
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(new_leader) =
                tokio::time::timeout(wait_interval, self.wait_for_change(views, token)).await
            {
                return new_leader;
            }
            waited += wait_interval;
            if timeout.is_some() || !self.is_draining(reader, token).await {
                return self.give_up(reader, token, waited).await;
            }
        }
    }

    /// Whether the leader is stopping its command, which may take as long as its `--drain-timeout`.
    async fn is_draining(&self, reader: &Reader, token: Token) -> bool {
        let work = reader.summary(&self.election).await.ok().and_then(|detail| {
            let leader = detail.line.observation.view.leader()?;
            detail.line.work.filter(|_| leader.token == token)
        });
        let service = work.and_then(|work| work.service);
        service
            .is_some_and(|status| status.token == token && status.state == ServiceState::Stopping)
    }

    /// Returns `None` while the request is incomplete, `Some(Some(leader))` for a successor, and
    /// `Some(None)` if an eviction has left the election vacant.
    fn completion_in(&self, view: &View, token: Token) -> Option<Option<Leader>> {
        match view {
            View::Led(leader) if leader.token > token => Some(Some(leader.clone())),
            View::Vacant if self.is_eviction => Some(None),
            View::Led(_) | View::Vacant | View::Unknown => None,
        }
    }

    async fn wait_for_change(
        &self,
        views: &mut Views<'_>,
        token: Token,
    ) -> CliResult<Option<Leader>> {
        loop {
            if let Some(new_leader) = self.completion_in(&views.next().await?, token) {
                return Ok(new_leader);
            }
        }
    }

    /// Handles a timeout: withdraws a handover request, then checks whether the tenure ended at the
    /// last moment.
    async fn give_up(
        &self,
        reader: &Reader,
        token: Token,
        waited: Duration,
    ) -> CliResult<Option<Leader>> {
        let election = self.election.clone();
        let (reason, advice) = if !self.is_eviction {
            reader.command(Command::CancelReserve { election }).await?;
            let reason = if self.is_draining(reader, token).await {
                "it has begun to stop, and still hands over once its command has ended"
            } else {
                "the request was cancelled; the leader is unchanged"
            };
            (reason, "wait longer with --timeout, or revoke its tenure: tenure evict")
        } else {
            (
                "the eviction remains in effect: the tenure ends when its lease expires",
                "watch it end: tenure watch",
            )
        };
        let view = reader.view(&self.election).await?;
        let waited = time::span(waited);
        self.completion_in(&view, token).ok_or_else(|| {
            if view == View::Vacant {
                return Failure::new(
                    Exit::Unavailable,
                    format!("the leader stopped, but no successor was elected within {waited}"),
                    "its successor died, or the election was paused meanwhile",
                    format!("tenure status {}", self.election),
                );
            }
            let message = format!("the leader did not stop within {waited}");
            Failure::new(Exit::Unavailable, message, reason, format!("{advice} {}", self.election))
        })
    }
}

async fn next_leader(views: &mut Views<'_>) -> Option<Leader> {
    loop {
        if let View::Led(leader) = views.next().await.ok()? {
            return Some(leader);
        }
    }
}

/// Ctrl-C ends the command but does not withdraw its request. When dropped, this guard prints a
/// notice about that.
struct InterruptNotice<'a> {
    request: &'a SuccessionRequest,
    output: Output,
}

impl Drop for InterruptNotice<'_> {
    fn drop(&mut self) {
        let election = &self.request.election;
        self.output.info(&if !self.request.is_eviction {
            format!(
                "interrupted, and the request remains in effect: the leader of {election} may still hand \
                 over (tenure status {election})"
            )
        } else {
            format!(
                "interrupted, and the eviction remains in effect: the leader of {election} may still have \
                 to stop (tenure status {election})"
            )
        });
    }
}

fn unexpected_outcome(outcome: &LedgerOutcome) -> Failure {
    Failure::new(
        Exit::Internal,
        "the cluster sent an unexpected response",
        format!("{outcome:?}"),
        "use the same version of tenure everywhere: tenure version",
    )
}

impl Succession {
    pub(super) fn new(
        election: ElectionName,
        old_leader: Leader,
        new_leader: Leader,
        elapsed: Duration,
    ) -> Self {
        Self { election, old_leader: Some(old_leader), new_leader: Some(new_leader), elapsed }
    }

    /// The result when the requested candidate already leads.
    pub(super) fn unchanged(election: ElectionName, leader: Leader) -> Self {
        Self {
            election,
            old_leader: Some(leader.clone()),
            new_leader: Some(leader),
            elapsed: Duration::ZERO,
        }
    }

    /// Prints the old and the new leader.
    pub(super) fn show(&self, output: Output) -> CliResult<()> {
        if output.json {
            let line = json!({
                "election": self.election,
                "before": self.old_leader.as_ref().map(json::leader),
                "after": self.new_leader.as_ref().map(json::leader),
                "took_ms": time::millis(self.elapsed),
            });
            return output.data(&json::text(&line));
        }
        output.data(&self.to_text())
    }

    fn to_text(&self) -> String {
        let describe = |leader: Option<&Leader>| match leader {
            Some(leader) => format!("{} (token {})", human::leader_name(leader), leader.token),
            None => String::from("vacant"),
        };
        format!(
            "{}: {} -> {}, after {}",
            self.election,
            describe(self.old_leader.as_ref()),
            describe(self.new_leader.as_ref()),
            time::span(self.elapsed)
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
    fn old_and_new_leader_are_printed_on_one_line() {
        let succession = Succession {
            election: ElectionName::new("billing").unwrap(),
            old_leader: Some(leader("b", 42)),
            new_leader: Some(leader("c", 47)),
            elapsed: Duration::from_millis(12),
        };
        assert_eq!(succession.to_text(), "billing: b (token 42) -> c (token 47), after 12 ms");
        let vacant = Succession { new_leader: None, ..succession };
        assert_eq!(vacant.to_text(), "billing: b (token 42) -> vacant, after 12 ms");
    }

    #[test]
    fn only_a_higher_token_is_a_successor() {
        let token = Token::new(42);
        let has_ended =
            |view, is_eviction| request(is_eviction).completion_in(&view, token).is_some();
        assert!(has_ended(View::Led(leader("c", 43)), false));
        assert!(!has_ended(View::Led(leader("b", 42)), false));
        assert!(!has_ended(View::Vacant, false));
        assert!(has_ended(View::Vacant, true));
        assert!(!has_ended(View::Unknown, true));
    }
}
