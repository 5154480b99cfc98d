//! The connection to a quorum: a client that drives the sans-I/O [`ClientConnection`].

use core::time::Duration;
use tenure_core::{
    ElectionName, Moment, RequestId, Revision, SessionId,
    backend::{ElectionUpdate, Slot, StoreError, StoreEvent},
    ledger::{
        Command, Outcome,
        records::{Condition, Operation, Put, SessionBinding, Transaction},
    },
};
use tenure_protocol::client_connection::{ClientConnection, ContenderUpdate, SendBufferFull};
use tenure_quorum::{
    client::{Client, ClientError, ClientEvent},
    wire::{Interest, NodeFrame, Reply},
};
use tenure_replica::WriteRequest;
use tokio::sync::{mpsc::Receiver, oneshot};

use super::{SettingWrite, input::StoreInput};
use crate::system;

/// Delay before resubscribing after falling behind the client's event stream.
const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(100);

/// The ordered stream to and from the currently connected node.
#[derive(Debug)]
pub(super) struct QuorumConnection {
    client: Client,
    events: Receiver<ClientEvent>,
    connection: ClientConnection,
    /// The last logged reason for which the nodes rejected this process.
    last_refusal: String,
}

impl QuorumConnection {
    pub(super) fn new(client: Client) -> Self {
        let events = client.subscribe_raw();
        Self {
            client,
            events,
            connection: ClientConnection::default(),
            last_refusal: String::new(),
        }
    }

    /// Waits for the next client event. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<StoreInput> {
        match self.events.recv().await {
            Some(event) => self.on_event(event),
            None => {
                // The client dropped this subscriber for being slow. Resubscribe, and request what
                // was missed.
                tokio::time::sleep(RESUBSCRIBE_DELAY).await;
                self.events = self.client.subscribe_raw();
                self.connection.disconnected();
                self.resubscribe();
                None
            }
        }
    }

    /// Handles a client event that has already arrived, if any.
    pub(super) fn try_next(&mut self) -> Option<Option<StoreInput>> {
        let event = self.events.try_recv().ok()?;
        Some(self.on_event(event))
    }

    fn on_event(&mut self, event: ClientEvent) -> Option<StoreInput> {
        match event {
            ClientEvent::Frame(frame) => return self.on_frame(frame),
            ClientEvent::Connected(_) => self.resubscribe(),
            ClientEvent::Disconnected { why } => {
                tracing::debug!(%why, "connection lost");
                self.connection.disconnected();
            }
            // A refusal is repeated with every attempt, and logged only once.
            ClientEvent::Refused { why, .. } if why == self.last_refusal => {}
            ClientEvent::Refused { why, .. } => {
                tracing::warn!(
                    %why,
                    "rejected by all nodes; restart this process to use another cluster"
                );
                self.last_refusal = why;
            }
        }
        None
    }

    fn on_frame(&mut self, frame: NodeFrame) -> Option<StoreInput> {
        match frame {
            NodeFrame::Push(push) => {
                let seen = push.seen();
                let update =
                    ElectionUpdate { election: push.election, observation: push.observation, seen };
                Some(StoreInput::Event(StoreEvent::Seen(update.into())))
            }
            NodeFrame::Contests(updates) => Some(StoreInput::ElectionBatch(updates)),
            NodeFrame::Answer { number, reply } => {
                self.on_response(number, reply).map(StoreInput::Event)
            }
        }
    }

    fn on_response(&mut self, number: u64, reply: Reply) -> Option<StoreEvent> {
        let was_waiting = self.connection.awaits_quorum();
        let response = self.connection.on_response(number, reply, system::moment());
        if was_waiting && !self.connection.awaits_quorum() {
            self.client.set_late(false);
        }
        Some(match response? {
            ContenderUpdate::Outcome(request, _, outcome) => StoreEvent::Outcome(request, outcome),
            ContenderUpdate::Renewed(session, renewal) => StoreEvent::Renewed(session, renewal),
            ContenderUpdate::Gone(session) => StoreEvent::Gone(session),
        })
    }

    pub(super) fn resubscribe(&mut self) {
        let now = system::moment();
        self.connection.connected(now);
        self.send(now);
    }

    fn send(&mut self, now: Moment) {
        self.connection.send(now, |frame| match self.client.post(frame) {
            Err(ClientError::Busy) => Err(SendBufferFull),
            Err(error) => {
                // The frame is resent after reconnecting.
                tracing::debug!(%error, "not sent");
                Ok(())
            }
            Ok(()) => Ok(()),
        });
    }

    pub(super) fn take_slot(&self, slot: Slot, reply: oneshot::Sender<Result<Slot, StoreError>>) {
        let client = self.client.clone();
        spawn_request(reply, async move {
            let Slot { election, name, token } = slot;
            let command = Command::Take { election: election.clone(), token, slot: name };
            match client.write(WriteRequest::Command(command)).await {
                Ok(Outcome::Taken { slot, token }) => Ok(Slot { election, name: slot, token }),
                Ok(Outcome::Refused(refusal)) => {
                    Err(StoreError::Refused { why: refusal.to_string() })
                }
                Ok(other) => {
                    Err(StoreError::Refused { why: format!("unexpected response: {other:?}") })
                }
                Err(error) => Err(StoreError::Unavailable { why: error.to_string() }),
            }
        });
    }

    pub(super) fn publish(
        &self,
        setting: SettingWrite,
        reply: oneshot::Sender<Result<Revision, StoreError>>,
    ) {
        let client = self.client.clone();
        spawn_request(reply, async move {
            let SettingWrite { name: key, value, tenure: (election, token) } = setting;
            let put =
                Put { key, value: Some(value), session: SessionBinding::Nothing, prev_kv: false };
            let transaction = Transaction {
                conditions: vec![Condition::Leads { election: election.clone(), token }],
                then: vec![Operation::Put(put)],
                otherwise: Vec::new(),
            };
            let refused_error = |why| Err(StoreError::Refused { why });
            match client.command(Command::Transact(transaction)).await {
                Ok(Outcome::Transacted(result))
                    if result.done.as_ref().is_some_and(|done| !done.held) =>
                {
                    refused_error(format!(
                        "token {token} is no longer the current token of {election}"
                    ))
                }
                Ok(Outcome::Transacted(result)) => Ok(result.revision),
                Ok(Outcome::NotTransacted(refusal)) => refused_error(refusal.to_string()),
                Ok(Outcome::Refused(refusal)) => refused_error(refusal.to_string()),
                Ok(other) => refused_error(format!("unexpected response: {other:?}")),
                Err(error) => Err(StoreError::Unavailable { why: error.to_string() }),
            }
        });
    }

    pub(super) fn follow(&mut self, election: &ElectionName, is_observer: bool) {
        self.connection
            .follow(election, if is_observer { Interest::Observes } else { Interest::Contends });
    }

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        self.connection.unfollow(election);
    }

    pub(super) fn submit(&mut self, request: RequestId, command: Command, now: Moment) {
        self.connection.submit(request, WriteRequest::Command(command), now);
    }

    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) {
        self.connection.renew(session, renewal, system::moment());
    }

    /// Sends the requests that are due, and looks for another node if a response is late.
    pub(super) fn tick(&mut self, now: Moment, is_leader: impl FnOnce() -> bool) {
        if self.connection.is_late(now) {
            if is_leader() { self.client.set_late(true) } else { self.client.set_late_in_calm() }
        }
        self.send(now);
    }

    pub(super) fn flush_transfers(&mut self, now: Moment) {
        self.connection.flush_transfers(now);
    }

    pub(super) fn discard_unsent(&mut self) {
        self.connection.drop_queued(system::moment());
    }

    pub(super) fn has_pending_requests(&self) -> bool {
        self.connection.open_requests() > 0
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.connection.next_deadline()
    }
}

/// Runs a request until its caller is cancelled. A later retry could overwrite the caller's next
/// write.
fn spawn_request<T: Send + 'static>(
    mut reply: oneshot::Sender<T>,
    request: impl Future<Output = T> + Send + 'static,
) {
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = reply.closed() => {}
            response = request => drop(reply.send(response)),
        }
    });
}

#[cfg(test)]
mod tests {
    use tenure_core::{CandidateId, Incarnation, Token};
    use tenure_quorum::{
        transport::local_pair,
        wire::{ClientFrame, ClientRequest},
    };

    use super::*;

    /// Regression: after a thousand transfers the queue had no room to close the session, so the
    /// remaining elections waited for the lease to expire.
    #[tokio::test]
    async fn session_close_fits_in_queue_after_many_transfers() {
        let process = Incarnation::from_random(1);
        // The node never reads.
        let (local_client, _node) = local_pair(process);
        let mut connection = QuorumConnection::new(Client::local(local_client));
        let session = SessionId { process, number: 1 };
        let now = system::moment();
        for number in 1..=2000 {
            let election = ElectionName::new(format!("e{number}")).unwrap();
            let token = Token::new(number);
            let to = CandidateId::new("other").unwrap();
            let request = RequestId { process, number };
            connection.submit(request, Command::Transfer { session, election, token, to }, now);
        }
        connection.tick(now, || true);
        connection.flush_transfers(now);
        connection.tick(now, || true);
        assert_eq!(
            connection.client.post(ClientFrame { number: 0, request: ClientRequest::Ping }),
            Ok(())
        );
    }
}
