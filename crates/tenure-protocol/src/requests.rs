//! Questions that are sent again until they are answered.
//!
//! A contender's wishes wait here, all that a relay passes on, and the one-off calls of a client.
//! Every question leaves again, unchanged, on the next connection. Of campaigns, and of resignations
//! and their like, only a window is under way: behind ten thousand a renewal would come too late.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use core::time::Duration;
use tenure_core::{Moment, ledger::Command};
use tenure_replica::Wish;

use crate::wire::{ClientFrame, Question};

/// A contender repeats a request on the same connection after this long, or after twice the time
/// that the last answer took. A request that has waited this long without any response from a
/// quorum makes the client look for another node.
pub const REPEAT: Duration = Duration::from_secs(1);
/// The pause doubles up to this: a quorum that is late because it has much to do gets no more to do.
const REPEAT_LATEST: Duration = Duration::from_secs(8);
/// A node that could not answer, or had no room, is asked again after this long.
pub(crate) const RETRY: Duration = Duration::from_millis(100);
/// The widest window of a contender. The ledger remembers the answers to two full windows.
const WINDOW: usize = 64;
/// A contender's window for campaigns at first: a thousand processes may begin together.
const FIRST_WINDOW: usize = 8;
/// A contender's window however late the answers are.
const LEAST_WINDOW: usize = 4;
/// The window of a relay for the campaigns of all its processes.
pub(crate) const RELAY_WINDOW: usize = 1024;

/// A question without an answer.
#[derive(Debug)]
pub struct Request<T> {
    /// What is asked.
    pub question: Question,
    /// Who waits for the answer.
    pub owner: T,
    /// The question was under way when a connection ended, so a node may have carried it out.
    pub(crate) is_doubtful: bool,
    state: State,
    /// When the question left first on this connection, and the last pause before its repetition.
    sent: Option<(Moment, Duration)>,
}

impl<T> Request<T> {
    pub(crate) fn command(&self) -> Option<&Command> {
        match &self.question {
            Question::Wish { wish: Wish::Command(command), .. } => Some(command),
            _ => None,
        }
    }

    /// When the request was first sent on this connection.
    pub fn first_sent(&self) -> Option<Moment> {
        self.sent.map(|(first, _)| first)
    }

    pub(crate) fn is_campaign(&self) -> bool {
        matches!(self.command(), Some(Command::Campaign { .. }))
    }

    /// Whether the request waits for room in its window, and so has never left.
    pub(crate) fn is_held_back(&self) -> bool {
        self.state == State::HeldBack
    }

    /// The window that the request needs room in; none for the session itself, above all its end.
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
enum State {
    HeldBack,
    /// The request leaves at this moment, for the first time or again.
    Due(Moment),
    /// The request leaves again only on the next connection.
    Sent,
}

/// How many requests of one kind may be under way. If a thousand processes used all the room that
/// one may have, renewals would wait for longer than a lease. So the room grows with each round that
/// is answered soon, and halves when answers are late (D.-M. Chiu, R. Jain, 1989).
#[derive(Debug)]
struct Window {
    room: usize,
    bounds: (usize, usize),
    /// Answers that came soon since the room last grew.
    soon: usize,
    /// Answers that still belong to the round that halved the room.
    late: usize,
    under_way: usize,
    /// By their numbers; some may have been removed since.
    held_back: VecDeque<u64>,
}

impl Window {
    fn new(room: usize, bounds: (usize, usize)) -> Self {
        Self { room, bounds, soon: 0, late: 0, under_way: 0, held_back: VecDeque::new() }
    }

    fn adapt(&mut self, took: Duration) {
        let (least, most) = self.bounds;
        self.late = self.late.saturating_sub(1);
        if took < REPEAT / 2 {
            self.soon += 1;
            if self.soon >= self.room / 2 {
                (self.room, self.soon) = (self.room.saturating_add(1).min(most), 0);
            }
        } else if took >= REPEAT && self.late == 0 {
            self.late = self.under_way;
            self.room = (self.room / 2).max(least);
        }
    }
}

/// The open questions of one client.
#[derive(Debug)]
pub struct Requests<T> {
    /// By the numbers of their frames, so the oldest is the first.
    open: BTreeMap<u64, Request<T>>,
    schedule: BTreeSet<(Moment, u64)>,
    /// For campaigns and for endings: neither waits for the other.
    windows: [Window; 2],
    /// Whether a question is also repeated on the same connection.
    repeats: bool,
    /// How long the last answer took.
    took: Duration,
    last_number: u64,
}

impl<T> Requests<T> {
    pub(crate) fn of_contender() -> Self {
        let window = |room| Window::new(room, (LEAST_WINDOW, WINDOW));
        Self::new([window(FIRST_WINDOW), window(WINDOW)], true)
    }

    /// The processes behind a relay repeat for themselves, and each has windows of its own.
    pub(crate) fn of_relay() -> Self {
        Self::new([RELAY_WINDOW, usize::MAX].map(|room| Window::new(room, (room, room))), false)
    }

    /// For one-off calls. Each has a caller that waits, so none is held back.
    #[must_use]
    pub fn of_callers() -> Self {
        Self::new([usize::MAX; 2].map(|room| Window::new(room, (room, room))), false)
    }

    fn new(windows: [Window; 2], repeats: bool) -> Self {
        let (open, schedule) = Default::default();
        Self { open, schedule, windows, repeats, took: Duration::ZERO, last_number: 0 }
    }

    /// A number that no other frame on this connection has.
    pub(crate) fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// The open request whose frame has this number.
    #[must_use]
    pub fn get(&self, number: u64) -> Option<&Request<T>> {
        self.open.get(&number)
    }

    /// Who waits for the request with this number.
    pub fn owner(&mut self, number: u64) -> Option<&mut T> {
        self.open.get_mut(&number).map(|request| &mut request.owner)
    }

    /// All who wait.
    pub fn owners(&mut self) -> impl Iterator<Item = &mut T> {
        self.open.values_mut().map(|request| &mut request.owner)
    }

    /// All open requests with their numbers, the oldest first.
    #[must_use]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &Request<T>)> {
        self.open.iter().map(|(number, request)| (*number, request))
    }

    pub(crate) fn into_open(self) -> impl Iterator<Item = Request<T>> {
        self.open.into_values()
    }

    /// A question leaves from this moment on, as soon as its window has room.
    pub fn add(&mut self, question: Question, owner: T, now: Moment) {
        let state = State::HeldBack;
        let request = Request { question, owner, is_doubtful: false, state, sent: None };
        let (number, window) = (self.number(), request.window());
        self.open.insert(number, request);
        match window {
            Some(window) => {
                self.windows[window].held_back.push_back(number);
                self.fill(window, now);
            }
            None => self.send_at(number, now),
        }
    }

    /// Lets requests leave while their window has room.
    fn fill(&mut self, window: usize, now: Moment) {
        while self.windows[window].under_way < self.windows[window].room
            && let Some(number) = self.windows[window].held_back.pop_front()
        {
            if self.get(number).is_some_and(Request::is_held_back) {
                self.send_at(number, now);
            }
        }
    }

    /// A request leaves at this moment, whether its window has room or not.
    pub(crate) fn send_at(&mut self, number: u64, at: Moment) {
        let Some(request) = self.open.get_mut(&number) else { return };
        match (std::mem::replace(&mut request.state, State::Due(at)), request.window()) {
            (State::Due(before), _) => _ = self.schedule.remove(&(before, number)),
            (State::HeldBack, Some(window)) => self.windows[window].under_way += 1,
            _ => {}
        }
        self.schedule.insert((at, number));
    }

    /// The node could not answer a request, or take it: the request leaves again after a pause.
    pub fn retry(&mut self, number: u64, now: Moment) {
        self.send_at(number, now + RETRY);
    }

    /// The next frame that must leave now.
    pub fn next_due(&mut self, now: Moment) -> Option<ClientFrame> {
        self.next_deadline().filter(|due| *due <= now)?;
        let (_, number) = self.schedule.pop_first()?;
        let request = self.open.get_mut(&number)?;
        let (first, pause) = match request.sent {
            Some((first, pause)) => (first, pause * 2),
            // Without a session there are no renewals: only this retry reveals a node without a quorum.
            None if matches!(request.command(), Some(Command::OpenSession { .. })) => (now, REPEAT),
            None => (now, REPEAT.max(self.took * 2)),
        };
        let pause = pause.min(REPEAT_LATEST);
        (request.state, request.sent) = (State::Sent, Some((first, pause)));
        let frame = ClientFrame { number, question: request.question.clone() };
        if self.repeats {
            self.send_at(number, now + pause);
        }
        Some(frame)
    }

    /// Whether a request that has waited for [`REPEAT`] or longer is due to be retried.
    pub(crate) fn is_retry_due(&self, now: Moment) -> bool {
        let due = self.schedule.iter().take_while(|(at, _)| *at <= now);
        let mut sent = due.filter_map(|(_, number)| self.get(*number)?.first_sent());
        sent.any(|first| first + REPEAT <= now)
    }

    /// When the next frame must leave.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.schedule.first().map(|(at, _)| *at)
    }

    /// The node has answered. Gives the request, unless a copy of it was answered before.
    pub fn answered(&mut self, number: u64, now: Moment) -> Option<Request<T>> {
        let request = self.open.get(&number)?;
        self.took = request.sent.map_or(Duration::ZERO, |(first, _)| now.since(first));
        if let Some(window) = request.window() {
            self.windows[window].adapt(self.took);
        }
        self.remove(number, now)
    }

    /// Nobody waits for this answer any more.
    pub fn remove(&mut self, number: u64, now: Moment) -> Option<Request<T>> {
        let request = self.open.remove(&number)?;
        if let State::Due(at) = request.state {
            self.schedule.remove(&(at, number));
        }
        if let Some(window) = request.window().filter(|_| !request.is_held_back()) {
            self.windows[window].under_way -= 1;
            self.fill(window, now);
        }
        Some(request)
    }

    /// Removes all requests that are over, and gives them.
    pub fn forget(
        &mut self,
        is_over: impl Fn(&Request<T>) -> bool,
        now: Moment,
    ) -> Vec<Request<T>> {
        let over = self.iter().filter(|(_, request)| is_over(request)).map(|(number, _)| number);
        let over: Vec<_> = over.collect();
        over.into_iter().filter_map(|number| self.remove(number, now)).collect()
    }

    /// A connection has ended, and with it the answers to what was under way.
    pub(crate) fn disconnected(&mut self) {
        for request in self.open.values_mut() {
            request.is_doubtful |= !request.is_held_back();
        }
    }

    /// Another node is connected: all that was under way leaves again. Each request gets a new number,
    /// because a copy may have reached that node ahead of the subscriptions that it must follow.
    pub fn connected(&mut self, now: Moment) {
        self.schedule.clear();
        self.windows.iter_mut().for_each(|window| window.held_back.clear());
        for mut request in std::mem::take(&mut self.open).into_values() {
            let number = self.number();
            if let Some(window) = request.window().filter(|_| request.is_held_back()) {
                self.windows[window].held_back.push_back(number);
            } else {
                (request.state, request.sent) = (State::Due(now), None);
                self.schedule.insert((now, number));
            }
            self.open.insert(number, request);
        }
    }
}
