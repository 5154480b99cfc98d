//! What resign, transfer and evict have in common: ask, then watch until the tenure has
//! changed, and say what was before and after.

use std::time::{Duration, Instant};

use serde_json::json;
use tenure_command::{
    ask::{self, Asker, LONG_PATIENCE},
    error::{Exit, Failure, Outcome},
    global::Global,
    output::{Output, human, json, time},
    place,
};
use tenure_core::{
    CandidateId, ElectionName, Leader, Token, View,
    ledger::{Command, Outcome as Done},
    work::ServiceState,
};
use tenure_quorum::client::Watch;

/// A change of the leader that an operator asks for.
#[derive(Debug)]
pub(super) struct Request {
    /// The election.
    pub(super) election: ElectionName,
    /// What is asked of the ledger.
    pub(super) command: Command,
    /// An eviction is never taken back, and a vacancy ends it as well as a successor does.
    pub(super) is_eviction: bool,
}

/// What became of it.
#[derive(Debug, PartialEq)]
pub(super) struct Succession {
    election: ElectionName,
    before: Option<Leader>,
    /// Who leads now.
    pub(super) after: Option<Leader>,
    took: Duration,
}

/// Has the leader with this token hand over to the next candidate, and says what came of it.
pub(crate) async fn step_down(
    election: ElectionName,
    token: Token,
    global: &Global,
) -> Outcome<String> {
    Ok(Request::hand_over(election, None, Some(token)).carry_out(global).await?.human())
}

impl Request {
    /// The leader is to hand over, to this candidate or to the next one.
    pub(super) fn hand_over(
        election: ElectionName,
        to: Option<CandidateId>,
        if_token: Option<Token>,
    ) -> Self {
        let command = Command::Reserve { election: election.clone(), to, if_token };
        Self { election, command, is_eviction: false }
    }

    /// Asks, and waits until the tenure has changed.
    pub(super) async fn carry_out(self, global: &Global) -> Outcome<Succession> {
        let asker = place::ask(global).await?;
        asker.confirm().await?;
        if !self.is_eviction && asker.brief(&self.election).await?.line.paused {
            return Err(Failure::new(
                Exit::Conflict,
                format!("{} is paused", self.election),
                "its leader would stop without a successor",
                format!("tenure resume {}; then ask again", self.election),
            ));
        }
        let mut watch = asker.watch(vec![self.election.clone()], None).await?;
        let first = ask::next_push(&mut watch).await?;
        let before = first.sighting.view.leader().cloned();
        let begun = Instant::now();
        let interrupted = InterruptNotice { request: &self, output: global.output() };
        let after = self.ask(&asker, &mut watch, global.timeout).await;
        // The command was not interrupted, so the notice must not speak.
        core::mem::forget(interrupted);
        let (after, took) = (after?, begun.elapsed());
        Ok(Succession { election: self.election, before, after, took })
    }

    async fn ask(
        &self,
        asker: &Asker,
        watch: &mut Watch,
        timeout: Option<Duration>,
    ) -> Outcome<Option<Leader>> {
        let token = match asker.command(self.command.clone()).await? {
            Done::Asked { token } => token,
            other => return Err(odd(&other)),
        };
        let step = timeout.unwrap_or(LONG_PATIENCE);
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(after) = tokio::time::timeout(step, self.changed(watch, token)).await {
                return after;
            }
            waited += step;
            if timeout.is_some() || !self.is_draining(asker, token).await {
                return self.give_up(asker, token, waited).await;
            }
        }
    }

    /// Whether the leader is stopping its command, which may take as long as its `--drain-timeout`.
    async fn is_draining(&self, asker: &Asker, token: Token) -> bool {
        let work = asker.brief(&self.election).await.ok().and_then(|detail| {
            let leader = detail.line.sighting.view.leader()?;
            detail.line.work.filter(|_| leader.token == token)
        });
        let service = work.and_then(|work| work.service);
        service
            .is_some_and(|status| status.token == token && status.state == ServiceState::Stopping)
    }

    /// Whether the tenure is over, and who leads now.
    fn end(&self, view: &View, token: Token) -> Option<Option<Leader>> {
        match view {
            View::Led(leader) if leader.token > token => Some(Some(leader.clone())),
            View::Vacant if self.is_eviction => Some(None),
            View::Led(_) | View::Vacant | View::Unknown => None,
        }
    }

    async fn changed(&self, watch: &mut Watch, token: Token) -> Outcome<Option<Leader>> {
        loop {
            let push = ask::next_push(watch).await?;
            if let Some(after) = self.end(&push.sighting.view, token) {
                return Ok(after);
            }
        }
    }

    /// Takes the request back, unless it was followed in the last moment.
    async fn give_up(
        &self,
        asker: &Asker,
        token: Token,
        patience: Duration,
    ) -> Outcome<Option<Leader>> {
        let election = self.election.clone();
        let (why, next) = if !self.is_eviction {
            asker.command(Command::CancelReserve { election }).await?;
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
        let view = asker.confirmed_view(&self.election).await?.view;
        let patience = time::span(patience);
        self.end(&view, token).ok_or_else(|| {
            if view == View::Vacant {
                return Failure::new(
                    Exit::Unavailable,
                    format!("the leader stopped, and no successor followed within {patience}"),
                    "its successor died, or the election was paused meanwhile",
                    format!("tenure status {}", self.election),
                );
            }
            let what = format!("the leader did not stop within {patience}");
            Failure::new(Exit::Unavailable, what, why, format!("{next} {}", self.election))
        })
    }
}

/// Whoever presses ctrl-C ends the command, and not what it has asked for. Dropped, this says so.
struct InterruptNotice<'a> {
    request: &'a Request,
    output: Output,
}

impl Drop for InterruptNotice<'_> {
    fn drop(&mut self) {
        let election = &self.request.election;
        self.output.talk(&match !self.request.is_eviction {
            true => format!(
                "interrupted, and the request stays in force: the leader of {election} may still \
                 hand over (tenure status {election})"
            ),
            false => format!(
                "interrupted, and the eviction stays in force: the leader of {election} may still \
                 have to stop (tenure status {election})"
            ),
        });
    }
}

fn odd(outcome: &Done) -> Failure {
    Failure::new(
        Exit::Tool,
        "the ledger gave an answer that does not fit",
        format!("{outcome:?}"),
        "use the same version of tenure everywhere: tenure version",
    )
}

impl Succession {
    /// Nothing had to change.
    pub(super) fn none(election: ElectionName, leader: Leader) -> Self {
        Self { election, before: Some(leader.clone()), after: Some(leader), took: Duration::ZERO }
    }

    /// Prints what was before and what is now.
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
        output.data(&self.human())
    }

    fn human(&self) -> String {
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

    fn request(is_eviction: bool) -> Request {
        let election = ElectionName::new("billing").unwrap();
        let command = Command::Reserve { election: election.clone(), to: None, if_token: None };
        Request { election, command, is_eviction }
    }

    #[test]
    fn before_and_after_fit_on_one_line() {
        let succession = Succession {
            election: ElectionName::new("billing").unwrap(),
            before: Some(leader("b", 42)),
            after: Some(leader("c", 47)),
            took: Duration::from_millis(12),
        };
        assert_eq!(succession.human(), "billing: b (token 42) -> c (token 47), after 12 ms");
        let vacant = Succession { after: None, ..succession };
        assert_eq!(vacant.human(), "billing: b (token 42) -> vacant, after 12 ms");
    }

    #[test]
    fn only_a_higher_token_is_a_successor() {
        let token = Token::new(42);
        let end = |view, vacancy| request(vacancy).end(&view, token).is_some();
        assert!(end(View::Led(leader("c", 43)), false));
        assert!(!end(View::Led(leader("b", 42)), false));
        assert!(!end(View::Vacant, false));
        assert!(end(View::Vacant, true));
        assert!(!end(View::Unknown, true));
    }
}
