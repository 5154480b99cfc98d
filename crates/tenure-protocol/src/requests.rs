//! Pending requests, which are retried until they get a response.
//!
//! Used for a contender's writes, everything that a relay forwards, and a client's one-off calls.
//! Every request is resent unchanged on the next connection. Campaigns and releases (resignations
//! and the like) are each limited to a window: a renewal queued behind ten thousand of them would
//! arrive too late.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{Moment, ledger::Command};
use tenure_replica::WriteRequest;

use crate::wire::{ClientFrame, ClientRequest};

/// A contender retransmits a request on the same connection after this long, or after twice the
/// last response latency. If a request waits this long without any response from a quorum, the
/// client looks for another node.
pub const RETRANSMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout doubles up to this limit, to avoid adding load to an overloaded quorum.
const MAX_RETRANSMIT_TIMEOUT: Duration = Duration::from_secs(8);
/// Delay before a retry when the node was unavailable or the connection was full.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A contender's maximum window. The ledger caches the outcomes of two full windows.
const MAX_WINDOW: usize = 64;
/// A contender's initial campaign window. It is small because a thousand processes may start
/// together.
const INITIAL_WINDOW: usize = 8;
/// A contender's minimum window.
const MIN_WINDOW: usize = 4;
/// A relay's window for the campaigns of all its processes.
pub(crate) const RELAY_WINDOW: usize = 1024;

/// A request that is awaiting its response.
#[derive(Debug, Clone)]
pub struct PendingRequest<T> {
    /// The request message.
    pub request: ClientRequest,
    /// The caller that waits for the response.
    pub owner: T,
    /// The request was in flight when a connection closed, so a node may have applied it.
    pub(crate) maybe_applied: bool,
    state: SendState,
    /// When the request was first sent on this connection, and its current retransmit timeout.
    send_timing: Option<(Moment, Duration)>,
}

impl<T> PendingRequest<T> {
    pub(crate) fn command(&self) -> Option<&Command> {
        match &self.request {
            ClientRequest::Write { write: WriteRequest::Command(command), .. } => Some(command),
            _ => None,
        }
    }

    /// When the request was first sent on this connection.
    pub fn first_sent(&self) -> Option<Moment> {
        self.send_timing.map(|(first_sent_at, _)| first_sent_at)
    }

    pub(crate) fn is_campaign(&self) -> bool {
        matches!(self.command(), Some(Command::Campaign { .. }))
    }

    /// Whether the request is waiting for its window, and so has never been sent.
    pub(crate) fn is_queued(&self) -> bool {
        self.state == SendState::Queued
    }

    /// Index of the request's window: 0 for campaigns, 1 for releases. Other requests have none: closing a
    /// session, for example, must never wait.
    fn window(&self) -> Option<usize> {
        match self.command()? {
            Command::Campaign { .. } => Some(0),
            Command::Withdraw { .. }
            | Command::Resign { .. }
            | Command::Transfer { .. }
            | Command::Yield { .. } => Some(1),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SendState {
    Queued,
    /// The request is sent or resent at this time.
    Due(Moment),
    /// The request is resent only on the next connection.
    Sent,
}

/// Limits the in-flight requests of one kind. If a thousand processes each used the maximum window,
/// renewals would queue for longer than a lease. So the window grows while responses are fast, and
/// halves when they are late (AIMD: D.-M. Chiu, R. Jain, 1989).
#[derive(Debug, Clone)]
struct Window {
    size: usize,
    bounds: (usize, usize),
    /// Fast responses since the window last grew.
    fast_responses: usize,
    /// Responses still expected to the requests that were in flight when the window was halved. They are
    /// probably late too, and must not halve it again.
    recovery_remaining: usize,
    in_flight: usize,
    /// Numbers of the requests that wait for room; some may have been cancelled since.
    queued: VecDeque<u64>,
}

impl Window {
    fn new(size: usize, bounds: (usize, usize)) -> Self {
        Self {
            size,
            bounds,
            fast_responses: 0,
            recovery_remaining: 0,
            in_flight: 0,
            queued: VecDeque::new(),
        }
    }

    /// Adjusts the size after a response. Half a window of fast responses adds one, and a response that
    /// takes a whole `RETRANSMIT_TIMEOUT` halves it. Latencies in between change nothing.
    fn adapt(&mut self, latency: Duration) {
        let (min, max) = self.bounds;
        self.recovery_remaining = self.recovery_remaining.saturating_sub(1);
        if latency < RETRANSMIT_TIMEOUT / 2 {
            self.fast_responses += 1;
            if self.fast_responses >= self.size / 2 {
                (self.size, self.fast_responses) = (self.size.saturating_add(1).min(max), 0);
            }
        } else if latency >= RETRANSMIT_TIMEOUT && self.recovery_remaining == 0 {
            self.recovery_remaining = self.in_flight;
            self.size = (self.size / 2).max(min);
        }
    }
}

/// The pending requests of one client.
#[derive(Debug, Clone)]
pub struct PendingRequests<T> {
    /// Keyed by frame number, so the oldest comes first.
    pending: BTreeMap<u64, PendingRequest<T>>,
    schedule: BTreeSet<(Moment, u64)>,
    /// One window for campaigns and one for releases, so that neither kind blocks the other.
    windows: [Window; 2],
    /// Whether requests are also retransmitted on the same connection.
    retransmit_enabled: bool,
    /// Latency of the last response.
    latency: Duration,
    last_number: u64,
}

impl<T> PendingRequests<T> {
    pub(crate) fn for_contender() -> Self {
        let window = |size| Window::new(size, (MIN_WINDOW, MAX_WINDOW));
        Self::new([window(INITIAL_WINDOW), window(MAX_WINDOW)], true)
    }

    /// The processes behind a relay do their own retransmission, and each has its own windows.
    pub(crate) fn for_relay() -> Self {
        Self::new([RELAY_WINDOW, usize::MAX].map(|size| Window::new(size, (size, size))), false)
    }

    /// Creates a queue for one-off calls. Each call has a waiting caller, so the windows are
    /// unlimited.
    #[must_use]
    pub fn of_callers() -> Self {
        Self::new([usize::MAX; 2].map(|size| Window::new(size, (size, size))), false)
    }

    fn new(windows: [Window; 2], retransmit_enabled: bool) -> Self {
        let (pending, schedule) = Default::default();
        Self {
            pending,
            schedule,
            windows,
            retransmit_enabled,
            latency: Duration::ZERO,
            last_number: 0,
        }
    }

    /// Allocates a frame number that is unique on this connection.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The pending request with this frame number.
    #[must_use]
    pub fn get(&self, number: u64) -> Option<&PendingRequest<T>> {
        self.pending.get(&number)
    }

    /// The owner of the request with this number.
    pub fn owner(&mut self, number: u64) -> Option<&mut T> {
        self.pending.get_mut(&number).map(|request| &mut request.owner)
    }

    /// The owners of all pending requests.
    pub fn owners(&mut self) -> impl Iterator<Item = &mut T> {
        self.pending.values_mut().map(|request| &mut request.owner)
    }

    /// All pending requests with their numbers, oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &PendingRequest<T>)> {
        self.pending.iter().map(|(number, request)| (*number, request))
    }

    pub(crate) fn into_pending(self) -> impl Iterator<Item = PendingRequest<T>> {
        self.pending.into_values()
    }

    /// Queues a request. It is sent as soon as its window has room.
    pub fn add(&mut self, message: ClientRequest, owner: T, now: Moment) {
        let state = SendState::Queued;
        let request = PendingRequest {
            request: message,
            owner,
            maybe_applied: false,
            state,
            send_timing: None,
        };
        let number = self.next_number();
        let window = request.window();
        self.pending.insert(number, request);
        match window {
            Some(window) => {
                self.windows[window].queued.push_back(number);
                self.fill_window(window, now);
            }
            None => self.send_at(number, now),
        }
    }

    /// Schedules queued requests while their window has room.
    fn fill_window(&mut self, window: usize, now: Moment) {
        while self.windows[window].in_flight < self.windows[window].size
            && let Some(number) = self.windows[window].queued.pop_front()
        {
            if self.get(number).is_some_and(PendingRequest::is_queued) {
                self.send_at(number, now);
            }
        }
    }

    /// Schedules a request for this time, even if its window is full.
    pub(crate) fn send_at(&mut self, number: u64, at: Moment) {
        let Some(request) = self.pending.get_mut(&number) else { return };
        match (std::mem::replace(&mut request.state, SendState::Due(at)), request.window()) {
            (SendState::Due(previous), _) => _ = self.schedule.remove(&(previous, number)),
            (SendState::Queued, Some(window)) => self.windows[window].in_flight += 1,
            _ => {}
        }
        self.schedule.insert((at, number));
    }

    /// Schedules a retry, after the node was unavailable or could not accept the request.
    pub fn retry(&mut self, number: u64, now: Moment) {
        self.send_at(number, now + RETRY_DELAY);
    }

    /// Takes the next frame that is due.
    pub fn next_due(&mut self, now: Moment) -> Option<ClientFrame> {
        self.next_deadline().filter(|due| *due <= now)?;
        let (due_at, number) = self.schedule.pop_first()?;
        debug_assert!(
            self.get(number).is_some_and(|request| request.state == SendState::Due(due_at)),
            "the schedule holds only pending requests, each at its due time"
        );
        let request = self.pending.get_mut(&number)?;
        let (first_sent_at, timeout) = match request.send_timing {
            Some((first_sent_at, timeout)) => (first_sent_at, timeout * 2),
            // Do not lengthen this timeout after slow responses. Until a session is open there are no
            // renewals, so only this retry can reveal a node without a quorum.
            None if matches!(request.command(), Some(Command::OpenSession { .. })) => {
                (now, RETRANSMIT_TIMEOUT)
            }
            None => (now, RETRANSMIT_TIMEOUT.max(self.latency * 2)),
        };
        let timeout = timeout.min(MAX_RETRANSMIT_TIMEOUT);
        (request.state, request.send_timing) = (SendState::Sent, Some((first_sent_at, timeout)));
        let frame = ClientFrame { number, request: request.request.clone() };
        if self.retransmit_enabled {
            self.send_at(number, now + timeout);
        }
        Some(frame)
    }

    /// Whether a request that has waited for [`RETRANSMIT_TIMEOUT`] or longer is due to be retried.
    pub(crate) fn is_retry_due(&self, now: Moment) -> bool {
        let due = self.schedule.iter().take_while(|(at, _)| *at <= now);
        let mut first_send_times = due.filter_map(|(_, number)| self.get(*number)?.first_sent());
        first_send_times.any(|first_sent_at| first_sent_at + RETRANSMIT_TIMEOUT <= now)
    }

    /// When the next frame is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.schedule.first().map(|(at, _)| *at)
    }

    /// Handles a response. Returns the request, or `None` for a duplicate response.
    pub fn complete(&mut self, number: u64, now: Moment) -> Option<PendingRequest<T>> {
        let request = self.pending.get(&number)?;
        self.latency = request
            .send_timing
            .map_or(Duration::ZERO, |(first_sent_at, _)| now.since(first_sent_at));
        if let Some(window) = request.window() {
            self.windows[window].adapt(self.latency);
        }
        self.remove(number, now)
    }

    /// Cancels a request.
    pub fn remove(&mut self, number: u64, now: Moment) -> Option<PendingRequest<T>> {
        let request = self.pending.remove(&number)?;
        if let SendState::Due(at) = request.state {
            let was_scheduled = self.schedule.remove(&(at, number));
            debug_assert!(was_scheduled, "every request that is due is in the schedule");
        }
        if let Some(window) = request.window().filter(|_| !request.is_queued()) {
            self.windows[window].in_flight -= 1;
            self.fill_window(window, now);
        }
        Some(request)
    }

    /// Removes and returns all requests that match the predicate.
    pub fn forget(
        &mut self,
        is_obsolete: impl Fn(&PendingRequest<T>) -> bool,
        now: Moment,
    ) -> Vec<PendingRequest<T>> {
        let obsolete =
            self.iter().filter(|(_, request)| is_obsolete(request)).map(|(number, _)| number);
        let obsolete: Vec<_> = obsolete.collect();
        obsolete.into_iter().filter_map(|number| self.remove(number, now)).collect()
    }

    /// Handles the loss of the connection: the outcome of every in-flight request is now unknown.
    pub(crate) fn disconnected(&mut self) {
        for request in self.pending.values_mut() {
            request.maybe_applied |= !request.is_queued();
        }
    }

    /// Handles a new connection by resending all in-flight requests. Each request gets a new
    /// number, because an earlier copy may have reached the node before the subscriptions that must
    /// precede it.
    pub fn connected(&mut self, now: Moment) {
        self.schedule.clear();
        self.windows.iter_mut().for_each(|window| window.queued.clear());
        for mut request in std::mem::take(&mut self.pending).into_values() {
            let number = self.next_number();
            if let Some(window) = request.window().filter(|_| request.is_queued()) {
                self.windows[window].queued.push_back(number);
            } else {
                (request.state, request.send_timing) = (SendState::Due(now), None);
                self.schedule.insert((now, number));
            }
            self.pending.insert(number, request);
        }
    }
}
