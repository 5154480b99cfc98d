//! The way to a quorum: a client's connection around the pure [`Line`].

use core::time::Duration;
use tenure_core::{
    ElectionName, Moment, RequestId, Revision, SessionId,
    backend::{News, Slot, StoreError, Word},
    ledger::{
        Command, Outcome,
        records::{Bound, Condition, Operation, Put, Transaction},
    },
};
use tenure_protocol::line::{Full, Line, Verdict};
use tenure_quorum::{
    client::{Client, ClientError, ClientEvent},
    wire::{Interest, NodeFrame, Reply},
};
use tenure_replica::Wish;
use tokio::sync::{mpsc::Receiver, oneshot};

use super::{Publication, input::Input};
use crate::system;

/// The pause before a reader that was too slow subscribes again.
const CATCH_BREATH: Duration = Duration::from_millis(100);

/// The ordered stream to and from whichever node is connected.
#[derive(Debug)]
pub(super) struct QuorumLine {
    client: Client,
    events: Receiver<ClientEvent>,
    line: Line,
    /// Why no node takes this process, as it was said last.
    refused: String,
}

impl QuorumLine {
    pub(super) fn new(client: Client) -> Self {
        let events = client.subscribe_raw();
        Self { client, events, line: Line::default(), refused: String::new() }
    }

    /// The next news. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Input> {
        match self.events.recv().await {
            Some(event) => self.on_event(event),
            None => {
                // The client has let go of this reader; the line asks again for what it missed.
                tokio::time::sleep(CATCH_BREATH).await;
                self.events = self.client.subscribe_raw();
                self.line.disconnected();
                self.begin_again();
                None
            }
        }
    }

    /// What has arrived already, if anything has.
    pub(super) fn next_now(&mut self) -> Option<Option<Input>> {
        let event = self.events.try_recv().ok()?;
        Some(self.on_event(event))
    }

    fn on_event(&mut self, event: ClientEvent) -> Option<Input> {
        match event {
            ClientEvent::Frame(frame) => return self.on_frame(frame),
            ClientEvent::Connected(_) => self.begin_again(),
            ClientEvent::Disconnected { why } => {
                tracing::debug!(%why, "connection lost");
                self.line.disconnected();
            }
            // A refusal is repeated with every attempt, and logged only once.
            ClientEvent::Refused { why, .. } if why == self.refused => {}
            ClientEvent::Refused { why, .. } => {
                tracing::warn!(
                    %why,
                    "no node takes this process, which stays with its cluster until it is started again"
                );
                self.refused = why;
            }
        }
        None
    }

    fn on_frame(&mut self, frame: NodeFrame) -> Option<Input> {
        match frame {
            NodeFrame::Push(push) => {
                let seen = push.seen();
                let word = Word { election: push.election, sighting: push.sighting, seen };
                Some(Input::News(News::Seen(word.into())))
            }
            NodeFrame::Contests(contests) => Some(Input::Contests(contests)),
            NodeFrame::Board { .. } => None,
            NodeFrame::Answer { number, reply } => self.on_answer(number, reply).map(Input::News),
        }
    }

    fn on_answer(&mut self, number: u64, reply: Reply) -> Option<News> {
        let awaited = self.line.awaits_quorum();
        let verdict = self.line.answered(number, reply, system::moment());
        if awaited && !self.line.awaits_quorum() {
            self.client.set_late(false);
        }
        Some(match verdict? {
            Verdict::Outcome(request, _, outcome) => News::Outcome(request, outcome),
            Verdict::Renewed(session, renewal) => News::Renewed(session, renewal),
            Verdict::Gone(session) => News::Gone(session),
        })
    }

    pub(super) fn begin_again(&mut self) {
        let now = system::moment();
        self.line.connected(now);
        self.send(now);
    }

    fn send(&mut self, now: Moment) {
        self.line.send(now, |frame| match self.client.post(frame) {
            Err(ClientError::Busy) => Err(Full),
            Err(error) => {
                // The line sends it again on the next connection.
                tracing::debug!(%error, "not sent");
                Ok(())
            }
            Ok(()) => Ok(()),
        });
    }

    pub(super) fn take(&self, slot: Slot, reply: oneshot::Sender<Result<Slot, StoreError>>) {
        let client = self.client.clone();
        tokio::spawn(async move {
            let Slot { election, name, token } = slot;
            let command = Command::Take { election: election.clone(), token, slot: name };
            let taken = match client.wish(Wish::Command(command)).await {
                Ok(Outcome::Taken { slot, token }) => Ok(Slot { election, name: slot, token }),
                Ok(Outcome::Refused(refusal)) => {
                    Err(StoreError::Refused { why: refusal.to_string() })
                }
                Ok(other) => Err(StoreError::Refused { why: format!("it answered {other:?}") }),
                Err(error) => Err(StoreError::Unavailable { why: error.to_string() }),
            };
            // The caller may have gone.
            let _ = reply.send(taken);
        });
    }

    pub(super) fn publish(
        &self,
        setting: Publication,
        reply: oneshot::Sender<Result<Revision, StoreError>>,
    ) {
        let client = self.client.clone();
        tokio::spawn(async move {
            let Publication { name: key, value, by: (election, token) } = setting;
            let put = Put { key, value: Some(value), session: Bound::Nothing, tell: false };
            let transaction = Transaction {
                conditions: vec![Condition::Leads { election: election.clone(), token }],
                then: vec![Operation::Put(put)],
                otherwise: Vec::new(),
            };
            let refused = |why| Err(StoreError::Refused { why });
            let published = match client.command(Command::Transact(transaction)).await {
                Ok(Outcome::Transacted(it)) if it.done.as_ref().is_some_and(|done| !done.held) => {
                    refused(format!("token {token} does not lead {election} any more"))
                }
                Ok(Outcome::Transacted(it)) => Ok(it.revision),
                Ok(Outcome::NotTransacted(refusal)) => refused(refusal.to_string()),
                Ok(Outcome::Refused(refusal)) => refused(refusal.to_string()),
                Ok(other) => refused(format!("it answered {other:?}")),
                Err(error) => Err(StoreError::Unavailable { why: error.to_string() }),
            };
            // The caller may have gone.
            let _ = reply.send(published);
        });
    }

    pub(super) fn follow(&mut self, election: &ElectionName, observed: bool) {
        self.line.follow(election, if observed { Interest::Observes } else { Interest::Contends });
    }

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        self.line.unfollow(election);
    }

    pub(super) fn ask(&mut self, request: RequestId, command: Command, now: Moment) {
        self.line.ask(request, Wish::Command(command), now);
    }

    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) {
        self.line.renew(session, renewal, system::moment());
    }

    /// Sends what is due, and looks for another node if a response is late.
    pub(super) fn tick(&mut self, now: Moment, leads: impl FnOnce() -> bool) {
        if self.line.is_late(now) {
            match leads() {
                true => self.client.set_late(true),
                false => self.client.set_late_in_calm(),
            }
        }
        self.send(now);
    }

    pub(super) fn let_transfers_leave(&mut self, now: Moment) {
        self.line.let_transfers_leave(now);
    }

    pub(super) fn forget_waiting(&mut self) {
        self.line.forget_waiting(system::moment());
    }

    pub(super) fn has_open_requests(&self) -> bool {
        self.line.open_requests() > 0
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.line.next_deadline()
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{CandidateId, Incarnation, Token};
    use tenure_quorum::{
        transport::local_pair,
        wire::{ClientFrame, Question},
    };

    use super::*;

    /// Regression: behind a thousand hand-overs it found no room, and the rest waited for the lease.
    #[tokio::test]
    async fn the_end_of_a_session_has_room_behind_the_last_hand_overs() {
        let process = Incarnation::from_random(1);
        // The node does not come to read anything.
        let (end, _node) = local_pair(process);
        let mut line = QuorumLine::new(Client::local(end));
        let (session, now) = (SessionId { process, number: 1 }, system::moment());
        for number in 1..=2000 {
            let election = ElectionName::new(format!("e{number}")).unwrap();
            let (token, to) = (Token::new(number), CandidateId::new("other").unwrap());
            let request = RequestId { process, number };
            line.ask(request, Command::Transfer { session, election, token, to }, now);
        }
        line.tick(now, || true);
        line.let_transfers_leave(now);
        line.tick(now, || true);
        assert_eq!(line.client.post(ClientFrame { number: 0, question: Question::Ping }), Ok(()));
    }
}
