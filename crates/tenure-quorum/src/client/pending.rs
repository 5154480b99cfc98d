//! A client's pending calls and their deadlines.
//!
//! [`PendingRequests`] handles retries. This module adds timeouts, and errors that say whether a
//! call may have been applied.

use std::time::Duration;

use tenure_core::Moment;
use tenure_protocol::requests::{PendingRequest, PendingRequests, RETRANSMIT_TIMEOUT};
use tokio::{sync::oneshot, time::Instant};

use super::{ClientError, connection::RequestSender, frame_numbers::FIRST_INTERNAL_NUMBER};
use crate::wire::{ClientFrame, ClientRequest, RecordsRequest, Reply};

/// The caller waiting for one response.
#[derive(Debug)]
pub(super) struct Caller {
    timeout: Duration,
    deadline: Instant,
    /// How many times the request was sent.
    send_count: u32,
    /// Why there is no response yet.
    last_error: String,
    responder: oneshot::Sender<Result<Reply, ClientError>>,
}

impl Caller {
    pub(super) fn new(
        timeout: Duration,
        responder: oneshot::Sender<Result<Reply, ClientError>>,
    ) -> Self {
        let last_error = String::from("the node did not respond");
        Self { timeout, deadline: Instant::now() + timeout, send_count: 0, last_error, responder }
    }

    fn respond(self, result: Result<Reply, ClientError>) {
        // The caller may have stopped waiting.
        let _ = self.responder.send(result);
    }
}

/// Whether this is a quorum leadership transfer that was already sent. Resending it would also
/// depose the new quorum leader.
fn cannot_resend(call: &PendingRequest<Caller>) -> bool {
    call.owner.send_count > 0 && matches!(call.request, ClientRequest::TransferQuorum { .. })
}

/// Whether only a node with a quorum can respond to this request.
fn needs_quorum(request: &ClientRequest) -> bool {
    match request {
        ClientRequest::Write { .. } | ClientRequest::Renew { .. } | ClientRequest::Confirm => true,
        ClientRequest::Records(records) => !matches!(
            records,
            RecordsRequest::Follow { .. } | RecordsRequest::Find { linearizable: false, .. }
        ),
        _ => false,
    }
}

#[derive(Debug)]
pub(super) struct PendingCalls {
    calls: PendingRequests<Caller>,
    /// The time origin of `calls`.
    epoch: Instant,
    /// A lower bound on the deadlines of all calls.
    first_deadline: Option<Instant>,
    is_connected: bool,
    /// False for a client with a single address: it reads that node's own view.
    can_read_from_any_node: bool,
    /// When a quorum last responded, or a call was last reported as overdue.
    overdue_timer_started_at: Moment,
}

impl PendingCalls {
    pub(super) fn new(can_read_from_any_node: bool) -> Self {
        Self {
            calls: PendingRequests::of_callers(),
            epoch: Instant::now(),
            first_deadline: None,
            is_connected: false,
            can_read_from_any_node,
            overdue_timer_started_at: Moment::default(),
        }
    }

    /// Whether a call should fail over to another node if the current node does not respond.
    fn may_fail_over(&self, request: &ClientRequest) -> bool {
        match request {
            // A long poll is slow by design, and a transfer must never be sent twice.
            ClientRequest::Records(RecordsRequest::Follow { .. })
            | ClientRequest::TransferQuorum { .. } => false,
            ClientRequest::Confirm => self.can_read_from_any_node,
            request => needs_quorum(request) || self.can_read_from_any_node,
        }
    }

    /// When the oldest call that may fail over becomes overdue. A response from a quorum restarts the wait,
    /// because it shows that the node works.
    fn overdue_at(&self) -> Option<Moment> {
        let (_, oldest) = self.calls.iter().find(|(_, call)| self.may_fail_over(&call.request))?;
        Some(oldest.first_sent()?.max(self.overdue_timer_started_at) + RETRANSMIT_TIMEOUT)
    }

    /// Whether the client should look for another node; true at most once per [`RETRANSMIT_TIMEOUT`].
    pub(super) fn check_overdue(&mut self) -> bool {
        let now = self.now();
        let is_overdue = self.is_connected && self.overdue_at().is_some_and(|due_at| due_at <= now);
        if is_overdue {
            self.overdue_timer_started_at = now;
        }
        is_overdue
    }

    fn now(&self) -> Moment {
        Moment::default() + self.epoch.elapsed()
    }

    pub(super) fn add(
        &mut self,
        request: ClientRequest,
        caller: Caller,
        sender: Option<&RequestSender>,
    ) {
        self.first_deadline = self.first_deadline.into_iter().chain([caller.deadline]).min();
        self.calls.add(request, caller, self.now());
        self.send(sender);
    }

    /// Sends what is due.
    fn send(&mut self, sender: Option<&RequestSender>) {
        self.is_connected = sender.is_some();
        let (Some(sender), now) = (sender, self.now()) else { return };
        while let Some(ClientFrame { number, request }) = self.calls.next_due(now) {
            let send_result =
                sender.send(ClientFrame { number: FIRST_INTERNAL_NUMBER + number, request });
            let Some(caller) = self.calls.owner(number) else { continue };
            match send_result {
                Ok(()) => caller.send_count = caller.send_count.saturating_add(1),
                // The request is too large for a socket. Fail it only if it was never sent: the
                // in-process node may have accepted it earlier.
                Err(error @ ClientError::Refused { .. }) if caller.send_count == 0 => {
                    if let Some(call) = self.calls.remove(number, now) {
                        call.owner.respond(Err(error));
                    }
                }
                Err(error) => {
                    caller.last_error = error.to_string();
                    self.calls.retry(number, now);
                }
            }
        }
    }

    /// Resends, on a new connection, every call whose caller is still waiting.
    pub(super) fn on_connected(&mut self, sender: &RequestSender) {
        self.calls.forget(|call| call.owner.responder.is_closed(), self.now());
        self.calls.connected(self.now());
        self.send(Some(sender));
    }

    /// Records a disconnect, and fails the calls that must not be resent.
    pub(super) fn on_disconnected(&mut self, reason: &str) {
        self.is_connected = false;
        self.calls.owners().for_each(|caller| reason.clone_into(&mut caller.last_error));
        self.fail_matching(reason, cannot_resend);
    }

    /// Whether switching connections would leave a call's outcome unknown.
    pub(super) fn blocks_failover(&self) -> bool {
        self.calls.iter().any(|(_, call)| cannot_resend(call))
    }

    /// Fails all calls, because there will be no reconnect.
    pub(super) fn fail_all(&mut self, connection_error: &str) {
        self.fail_matching(connection_error, |_| true);
    }

    /// Fails the matching calls. `connection_error` is the last connection error.
    fn fail_matching(
        &mut self,
        connection_error: &str,
        should_fail: impl Fn(&PendingRequest<Caller>) -> bool,
    ) {
        for PendingRequest { request, owner: caller, .. } in
            self.calls.forget(should_fail, self.now())
        {
            let timeout = caller.timeout;
            let reason = caller.last_error.clone();
            let error = match request {
                _ if caller.send_count == 0 => {
                    ClientError::Unreachable { within: timeout, why: connection_error.to_owned() }
                }
                ClientRequest::Write { .. } | ClientRequest::TransferQuorum { .. } => {
                    ClientError::Unknown { within: timeout, why: reason }
                }
                _ => ClientError::Unavailable { why: reason },
            };
            caller.respond(Err(error));
        }
    }

    /// Passes a response to its caller. Returns whether it came from a quorum.
    pub(super) fn on_response(&mut self, number: u64, reply: Reply) -> bool {
        let number = number - FIRST_INTERNAL_NUMBER;
        let is_from_quorum = !matches!(reply, Reply::Unavailable { .. } | Reply::Denied { .. })
            && self.calls.get(number).is_some_and(|call| needs_quorum(&call.request));
        if is_from_quorum {
            self.overdue_timer_started_at = self.now();
        }
        self.complete(number, reply);
        is_from_quorum
    }

    /// Ends a call with this reply. The exception is a write that got `Unavailable`: it may still be applied,
    /// so it is retried under the same id until its outcome is known or it times out.
    fn complete(&mut self, number: u64, reply: Reply) {
        let now = self.now();
        let is_write = self
            .calls
            .get(number)
            .is_some_and(|entry| matches!(entry.request, ClientRequest::Write { .. }));
        if let (true, Reply::Unavailable { why: reason }) = (is_write, &reply) {
            self.calls
                .owner(number)
                .into_iter()
                .for_each(|entry| reason.clone_into(&mut entry.last_error));
            return self.calls.retry(number, now);
        }
        let Some(PendingRequest { owner: caller, .. }) = self.calls.complete(number, now) else {
            return;
        };
        let result = match reply {
            Reply::Unavailable { why: reason } => Err(ClientError::Unavailable { why: reason }),
            // The current node denied the write, but the previous node may have applied it.
            Reply::Denied { why: reason } if is_write && caller.send_count > 1 => {
                Err(ClientError::Unknown { within: caller.timeout, why: reason })
            }
            Reply::Denied { why: reason } => Err(ClientError::Refused { why: reason }),
            reply => Ok(reply),
        };
        caller.respond(result);
    }

    /// Fails expired calls and sends due retries.
    pub(super) fn tick(&mut self, sender: Option<&RequestSender>, connection_error: &str) {
        let now = Instant::now();
        if self.first_deadline.is_some_and(|first| first <= now) {
            self.fail_matching(connection_error, |call| {
                call.owner.deadline <= now || call.owner.responder.is_closed()
            });
            self.first_deadline = self.calls.iter().map(|(_, call)| call.owner.deadline).min();
        }
        self.send(sender);
    }

    /// When [`PendingCalls::tick`] and [`PendingCalls::check_overdue`] must be called at the latest.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let retry_at = self.calls.next_deadline().into_iter().chain(self.overdue_at()).min();
        let retry_at = retry_at.filter(|_| self.is_connected);
        let retry_at = retry_at.map(|due_at| self.epoch + due_at.since(Moment::default()));
        retry_at.into_iter().chain(self.first_deadline).min()
    }
}
