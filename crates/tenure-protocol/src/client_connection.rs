//! The client side of a contending process: its write requests, renewals and subscriptions.
//!
//! A [`ClientConnection`] survives reconnects. On each new connection it first resubscribes, so
//! that no grant is missed, and then resends all pending requests. The I/O layer (the shell)
//! chooses the node.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    ElectionName, Moment, RequestId, SessionId,
    ledger::{Command, Outcome, Refusal},
};
use tenure_replica::WriteRequest;

use crate::{
    requests::{PendingRequest, PendingRequests, RETRANSMIT_TIMEOUT, RETRY_DELAY},
    wire::{ClientFrame, ClientRequest, Interest, Reply},
};

/// Maximum number of elections per subscribe frame. Names are at most a few hundred bytes.
const MAX_ELECTIONS_PER_FRAME: usize = 256;
/// Maximum number of handovers sent together when the session closes. Each names its token, so a
/// late duplicate has no effect. Together with in-flight requests they must fit in the channel to
/// an in-process node, because the session close follows immediately.
const MAX_TRANSFERS_ON_CLOSE: usize = 512;

/// The connection's send buffer is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SendBufferFull;

/// What a response means for the contender.
#[derive(Debug, Clone, PartialEq)]
pub enum ContenderUpdate {
    /// A write request completed with this outcome.
    Outcome(RequestId, Box<WriteRequest>, Outcome),
    /// The renewal with this number is acknowledged.
    Renewed(SessionId, u64),
    /// The session is not open.
    Gone(SessionId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Renewal {
    session: SessionId,
    /// The contender's number for the renewal.
    number: u64,
    /// When the renewal was first sent. The lease counts from then, regardless of retransmissions.
    sent_at: Moment,
}

/// The latest renewal, until it gets a response.
#[derive(Debug, Clone, Copy)]
struct LatestRenewal {
    renewal: Renewal,
    /// Whether the renewal was sent on the current connection.
    is_sent: bool,
    /// When the response becomes late. `None` once that has been reported.
    late_at: Option<Moment>,
}

/// Tracks renewals and whether their responses are late.
#[derive(Debug, Clone, Default)]
struct Renewals {
    /// Keyed by frame number.
    in_flight: BTreeMap<u64, Renewal>,
    outstanding: Option<LatestRenewal>,
    /// When the last renewal was sent; `interval` is the time since the one before it.
    last_sent_at: Option<Moment>,
    interval: Duration,
    /// When the last acknowledged renewal was sent.
    acked_sent_at: Option<Moment>,
    /// When a quorum last responded to any request on the current connection.
    last_response_at: Option<Moment>,
}

/// The ordered stream to and from whichever node is connected.
///
/// The shell calls [`ClientConnection::send`] after every input, and at
/// [`ClientConnection::next_deadline`]. It delivers pushes to the contender itself, preserving
/// their order relative to responses.
#[derive(Debug, Clone)]
pub struct ClientConnection {
    requests: PendingRequests<()>,
    renewals: Renewals,
    subscriptions: BTreeMap<ElectionName, Interest>,
    /// Subscriptions not yet sent to the current node.
    unsent_subscriptions: BTreeMap<Interest, Vec<ElectionName>>,
    /// Earliest time to retry those subscriptions after the connection was full.
    subscribe_at: Moment,
    /// When a retried request was last reported as late, if no quorum has responded since.
    stalled_at: Option<Moment>,
    /// This process has asked to open a session. False if it has only resumed one from a ticket.
    has_opened_session: bool,
}

impl Default for ClientConnection {
    fn default() -> Self {
        Self {
            requests: PendingRequests::for_contender(),
            renewals: Renewals::default(),
            subscriptions: BTreeMap::new(),
            unsent_subscriptions: BTreeMap::new(),
            subscribe_at: Moment::default(),
            stalled_at: None,
            has_opened_session: false,
        }
    }
}

impl ClientConnection {
    /// Subscribes to an election on this connection and on all later ones.
    pub fn follow(&mut self, election: &ElectionName, interest: Interest) {
        if self.subscriptions.get(election) < Some(&interest) {
            self.subscriptions.insert(election.clone(), interest);
            // A campaign request subscribes to its election implicitly.
            if interest > Interest::Contends {
                self.unsent_subscriptions.entry(interest).or_default().push(election.clone());
            }
        }
    }

    /// Stops resubscribing to this election on later connections.
    pub fn unfollow(&mut self, election: &ElectionName) {
        self.subscriptions.remove(election);
    }

    /// Queues a write request (`Write` on the wire). It is sent at `start`, and retried until it has
    /// an outcome.
    pub fn submit(&mut self, id: RequestId, write: WriteRequest, start: Moment) {
        if let WriteRequest::Command(Command::OpenSession { .. }) = write {
            self.has_opened_session = true;
            // The previous session is lost. Drop its campaigns, or the new session's would queue
            // behind them.
            self.requests.forget(PendingRequest::is_campaign, start);
        }
        self.requests.add(ClientRequest::Write { request: id, write }, (), start);
    }

    /// Queues a renewal. It is sent once per connection, since the next one follows soon.
    pub fn renew(&mut self, session: SessionId, number: u64, now: Moment) {
        let renewals = &mut self.renewals;
        // Timing out after half an interval leaves time to try another node. Use the longer of the
        // last two intervals, since a renewal may be sent early.
        let interval = renewals.last_sent_at.replace(now).map(|previous| now.since(previous));
        let late_at = interval.map(|interval| now + interval.max(renewals.interval) / 2);
        renewals.interval = interval.unwrap_or_default();
        let renewal = Renewal { session, number, sent_at: now };
        renewals.outstanding = Some(LatestRenewal { renewal, is_sent: false, late_at });
    }

    /// Allocates a number for a frame that the shell sends directly.
    pub fn number(&mut self) -> u64 {
        self.requests.next_number()
    }

    /// Sends queued handovers before the session is closed. Closing the session elects the first
    /// candidate in the order of succession, so handovers to another candidate must be sent first.
    pub fn flush_transfers(&mut self, now: Moment) {
        let queued = self.requests.iter().filter(|(_, request)| {
            request.is_queued() && matches!(request.command(), Some(Command::Transfer { .. }))
        });
        let queued: Vec<_> =
            queued.map(|(number, _)| number).take(MAX_TRANSFERS_ON_CLOSE).collect();
        queued.into_iter().for_each(|number| self.requests.send_at(number, now));
    }

    /// Drops the requests that were never sent: closing the session makes them obsolete.
    pub fn drop_queued(&mut self, now: Moment) {
        self.requests.forget(PendingRequest::is_queued, now);
    }

    /// Number of write requests without an outcome.
    #[must_use]
    pub fn open_requests(&self) -> usize {
        self.requests.iter().len()
    }

    /// Whether the latest renewal is still awaiting its response.
    #[must_use]
    pub fn awaits_renewal(&self) -> bool {
        self.renewals.outstanding.is_some()
    }

    /// Whether a renewal, or a request that was reported as late, still waits for a quorum. When this
    /// turns false, the shell can stop looking for another node.
    #[must_use]
    pub fn awaits_quorum(&self) -> bool {
        self.awaits_renewal() || self.stalled_at.is_some()
    }

    /// Handles a new connection: resubscribes and resends everything pending.
    pub fn connected(&mut self, now: Moment) {
        self.requests.connected(now);
        self.renewals.in_flight.clear();
        if let Some(outstanding) = &mut self.renewals.outstanding {
            outstanding.is_sent = false;
        }
        self.unsent_subscriptions.clear();
        self.subscribe_at = Moment::default();
        for (election, interest) in &self.subscriptions {
            self.unsent_subscriptions.entry(*interest).or_default().push(election.clone());
        }
    }

    /// Handles the loss of the connection.
    pub fn disconnected(&mut self) {
        self.requests.disconnected();
        self.renewals.in_flight.clear();
        self.renewals.last_response_at = None;
    }

    /// Passes the frames that are due to the callback, which may drop them while disconnected.
    pub fn send(
        &mut self,
        now: Moment,
        mut send_frame: impl FnMut(ClientFrame) -> Result<(), SendBufferFull>,
    ) {
        if self.subscribe_at <= now && self.subscribe(&mut send_frame).is_err() {
            self.subscribe_at = now + RETRY_DELAY;
        }
        // A session that was resumed from a ticket sends no campaign, so only its subscription can tell it
        // that it was evicted meanwhile. Hold its renewal back until the subscriptions are sent, or the
        // response would confirm a grant that has ended.
        if (self.has_opened_session || self.unsent_subscriptions.is_empty())
            && let Some(outstanding) =
                self.renewals.outstanding.as_mut().filter(|latest| !latest.is_sent)
        {
            outstanding.is_sent = true;
            let number = self.requests.next_number();
            let renewal = outstanding.renewal;
            let request = ClientRequest::Renew { session: renewal.session };
            if send_frame(ClientFrame { number, request }).is_ok() {
                self.renewals.in_flight.insert(number, renewal);
            }
        }
        while let Some(frame) = self.requests.next_due(now) {
            // A request dropped by a full buffer is retransmitted like one without a response.
            let _ = send_frame(frame);
        }
    }

    fn subscribe(
        &mut self,
        mut send_frame: impl FnMut(ClientFrame) -> Result<(), SendBufferFull>,
    ) -> Result<(), SendBufferFull> {
        while let Some(mut unsent) = self.unsent_subscriptions.first_entry() {
            let remaining = unsent.get().len().saturating_sub(MAX_ELECTIONS_PER_FRAME);
            let elections = unsent.get()[remaining..].to_vec();
            let interest = *unsent.key();
            let request = ClientRequest::Subscribe { elections, prefix: None, interest };
            send_frame(ClientFrame { number: self.requests.next_number(), request })?;
            unsent.get_mut().truncate(remaining);
            if remaining == 0 {
                unsent.remove();
            }
        }
        Ok(())
    }

    /// Handles a response. Returns the update to deliver to the contender, if any.
    pub fn on_response(
        &mut self,
        number: u64,
        reply: Reply,
        now: Moment,
    ) -> Option<ContenderUpdate> {
        if matches!(reply, Reply::Outcome(_) | Reply::Renewed) {
            self.renewals.last_response_at = Some(now);
            self.stalled_at = None;
        }
        if let Some(renewal) = self.renewals.in_flight.remove(&number) {
            return self.renewals.on_response(renewal, &reply);
        }
        let request = self.requests.get(number)?;
        let outcome = match reply {
            Reply::Outcome(outcome) => outcome,
            // Report the refusal to the application: no node has accepted the campaign, and this
            // one would deny it again.
            Reply::Denied { why: reason } if request.is_campaign() && !request.maybe_applied => {
                Outcome::Refused(Refusal::Denied { why: reason })
            }
            // Any other denied request stays pending, and is retransmitted after its timeout.
            Reply::Denied { .. } => return None,
            _ => {
                self.requests.retry(number, now);
                return None;
            }
        };
        match self.requests.complete(number, now)?.request {
            ClientRequest::Write { request: id, write } => {
                Some(ContenderUpdate::Outcome(id, write.into(), outcome))
            }
            _ => {
                debug_assert!(false, "`submit` queues only write requests");
                None
            }
        }
    }

    /// Whether the shell should look for another node: true once for each late renewal, and when a
    /// request has to be retried while no quorum responds. Call it before [`ClientConnection::send`].
    pub fn is_late(&mut self, now: Moment) -> bool {
        let last_activity_at = self.renewals.last_response_at.max(self.stalled_at);
        let is_stalled = last_activity_at.is_none_or(|since| since + RETRANSMIT_TIMEOUT <= now)
            && self.requests.is_retry_due(now);
        if is_stalled {
            self.stalled_at = Some(now);
        }
        self.is_renewal_late(now) || is_stalled
    }

    /// Whether the latest renewal has just become late, which is normally after half an interval.
    ///
    /// If the quorum responds to other requests through this node, it is only busy, and a thousand leaders
    /// switching nodes would add to its load. So the deadline moves to one interval after the last such
    /// response (`busy_until`), but at most to 2.5 intervals after the last acknowledged renewal was sent
    /// (`grace_until`).
    fn is_renewal_late(&mut self, now: Moment) -> bool {
        let Renewals {
            outstanding: Some(outstanding),
            interval,
            last_response_at,
            acked_sent_at,
            ..
        } = &mut self.renewals
        else {
            return false;
        };
        if outstanding.late_at.is_none_or(|late_at| now < late_at) {
            return false;
        }
        let busy_until = last_response_at.map(|at| at + *interval);
        let grace_until = acked_sent_at.map(|sent_at| sent_at + *interval * 5 / 2);
        outstanding.late_at = busy_until.zip(grace_until).map(|(a, b)| a.min(b));
        outstanding.late_at = outstanding.late_at.filter(|until| now < *until);
        outstanding.late_at.is_none()
    }

    /// When [`ClientConnection::is_late`] and [`ClientConnection::send`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let late_at = self.renewals.outstanding.and_then(|outstanding| outstanding.late_at);
        let subscribe_at = (!self.unsent_subscriptions.is_empty()).then_some(self.subscribe_at);
        [self.requests.next_deadline(), late_at, subscribe_at].into_iter().flatten().min()
    }
}

impl Renewals {
    /// A renewal that the node fails to confirm stays pending, and eventually becomes late.
    fn on_response(&mut self, renewal: Renewal, reply: &Reply) -> Option<ContenderUpdate> {
        let update = match reply {
            Reply::Renewed => {
                self.acked_sent_at = self.acked_sent_at.max(Some(renewal.sent_at));
                ContenderUpdate::Renewed(renewal.session, renewal.number)
            }
            Reply::Gone => ContenderUpdate::Gone(renewal.session),
            _ => return None,
        };
        self.outstanding.take_if(|outstanding| outstanding.renewal == renewal);
        Some(update)
    }
}
