//! What watchers have yet to be shown.
//!
//! A process that watches a hundred thousand elections cannot hear of all at once: so much may not
//! wait to be sent, and the node has heartbeats to answer. The backlog keeps only names, and gives
//! them out in small pieces with a pause after each.

use std::collections::{BTreeMap, VecDeque};

use core::time::Duration;
use tenure_core::{ByName, ElectionName, Moment, ledger::MAX_ELECTIONS};

use crate::wire::Reply;

/// Pushes in one piece.
const PUSHES: usize = 256;
/// Elections that are looked at for one piece: a client may watch few of them.
const LOOKS: usize = 32 * PUSHES;
/// The pause after a piece lasts so many times as long as the piece: watchers get a quarter of the
/// node's thread at most, however slow the machine is.
const REST: u32 = 3;
/// The shortest pause. It doubles, up to the longest, while no client reads on.
const PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// Answers that may wait for one client.
const ANSWERS: usize = 1024;

/// What a client hears next.
#[derive(Debug, PartialEq)]
pub(super) enum Entry {
    Election(ElectionName),
    /// An election by its place among all.
    Nth(usize),
    Answer(u64, Reply),
}

/// What waits for one client.
#[derive(Debug, Default)]
struct Queue {
    elections: VecDeque<ElectionName>,
    /// `elections` as a set: each election waits once.
    waiting: ByName<()>,
    /// Of all elections, those before this place wait as well. They leave from the last to the first,
    /// because the last one takes the place of one that is forgotten.
    all_before: usize,
    /// Elections that have left.
    taken: usize,
    /// Each answer with its number, and how many elections must have left before it.
    answers: VecDeque<(usize, u64, Reply)>,
}

impl Queue {
    fn take(&mut self) -> Option<Entry> {
        if self.answers.front().is_some_and(|(after, ..)| *after <= self.taken) {
            return self.answers.pop_front().map(|(_, number, reply)| Entry::Answer(number, reply));
        }
        if let Some(nth) = self.all_before.checked_sub(1) {
            (self.all_before, self.taken) = (nth, self.taken + 1);
            return Some(Entry::Nth(nth));
        }
        let election = self.elections.pop_front()?;
        self.waiting.remove(&election);
        self.taken += 1;
        Some(Entry::Election(election))
    }

    /// How many elections will have left after all that wait now.
    fn end(&self) -> usize {
        self.taken + self.all_before + self.elections.len()
    }

    fn is_empty(&self) -> bool {
        self.end() == self.taken && self.answers.is_empty()
    }
}

/// The work of one piece so far.
#[derive(Debug, Default)]
pub(super) struct Piece {
    pushes: usize,
    looks: usize,
}

impl Piece {
    pub(super) fn has_room(&self) -> bool {
        self.pushes < PUSHES && self.looks < LOOKS
    }

    pub(super) fn count(&mut self, is_pushed: bool) {
        self.looks += 1;
        self.pushes += usize::from(is_pushed);
    }
}

/// What waits, by client.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    queues: BTreeMap<u64, Queue>,
    /// The client that heard last.
    last: u64,
    pause: Duration,
    next_piece: Moment,
    /// When the last piece began, until its frames have left.
    began: Option<Moment>,
}

impl Backlog {
    fn queue(&mut self, client: u64) -> &mut Queue {
        if !self.queues.contains_key(&client) {
            // A client that reads nothing must not keep this one waiting.
            self.next_piece = self.next_piece - self.pause.saturating_sub(PAUSE);
            self.pause = PAUSE;
        }
        self.queues.entry(client).or_default()
    }

    /// Whether more names may wait for a client. Elections are forgotten and others made, so without a
    /// bound a watcher of a prefix that has stopped reading would collect names for ever.
    pub(super) fn has_room(&self, client: u64) -> bool {
        self.queues.get(&client).is_none_or(|queue| queue.elections.len() < MAX_ELECTIONS)
    }

    /// Whether some client has yet to hear how this election stands.
    pub(super) fn holds(&self, election: &ElectionName) -> bool {
        self.queues.values().any(|queue| queue.waiting.contains(election))
    }

    /// The client hears later how this election stands then.
    pub(super) fn add(&mut self, client: u64, election: &ElectionName) {
        let queue = self.queue(client);
        if queue.waiting.insert(election.clone(), ()).is_none() {
            queue.elections.push_back(election.clone());
        }
    }

    /// The client hears later of all elections, of which there are so many.
    pub(super) fn add_all(&mut self, client: u64, elections: usize) {
        let queue = self.queue(client);
        queue.all_before = elections;
        let end = queue.end();
        queue.answers.iter_mut().for_each(|(after, ..)| *after = end);
    }

    /// Keeps an answer until the client has heard all that waits for it. Gives what to answer now.
    pub(super) fn hold(&mut self, client: u64, number: u64, reply: Reply) -> Option<Reply> {
        let Some(queue) = self.queues.get_mut(&client) else { return Some(reply) };
        if queue.answers.len() >= ANSWERS {
            let why = String::from("this client has not read what it was told before");
            return Some(Reply::Unavailable { why });
        }
        queue.answers.push_back((queue.end(), number, reply));
        None
    }

    pub(super) fn forget(&mut self, client: u64) {
        self.queues.remove(&client);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        (!self.queues.is_empty()).then_some(self.next_piece)
    }

    pub(super) fn begin_piece(&self, now: Moment) -> Option<Piece> {
        self.next_deadline().filter(|due| *due <= now).map(|_| Piece::default())
    }

    /// The clients for which something waits; the one that heard last comes last.
    pub(super) fn in_turn(&self) -> Vec<u64> {
        let others = self.queues.range(self.last + 1..);
        others.chain(self.queues.range(..=self.last)).map(|(client, _)| *client).collect()
    }

    pub(super) fn take(&mut self, client: u64) -> Option<Entry> {
        let queue = self.queues.get_mut(&client)?;
        let entry = queue.take();
        if queue.is_empty() {
            self.queues.remove(&client);
        }
        self.last = client;
        entry
    }

    pub(super) fn end_piece(&mut self, piece: &Piece, now: Moment) {
        self.pause = if piece.looks > 0 { PAUSE } else { (self.pause * 2).min(LONGEST_PAUSE) };
        (self.next_piece, self.began) = (now + self.pause, Some(now));
    }

    /// The frames of the last piece have left.
    pub(super) fn rest(&mut self, now: Moment) {
        if let Some(began) = self.began.take() {
            self.next_piece = now + self.pause.max((now.since(began) * REST).min(LONGEST_PAUSE));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_waits_until_all_elections_were_shown_however_often_that_begins_anew() {
        let mut backlog = Backlog::default();
        let name = |text: &str| ElectionName::new(text).unwrap();
        backlog.add(1, &name("a"));
        backlog.add_all(1, 2);
        assert_eq!(backlog.hold(1, 7, Reply::Confirmed), None);
        assert_eq!(backlog.take(1), Some(Entry::Nth(1)));
        backlog.add_all(1, 2);
        // Election b has changed since the question came.
        backlog.add(1, &name("b"));
        let expected = [
            Entry::Nth(1),
            Entry::Nth(0),
            Entry::Election(name("a")),
            Entry::Answer(7, Reply::Confirmed),
            Entry::Election(name("b")),
        ];
        assert_eq!(std::iter::from_fn(|| backlog.take(1)).collect::<Vec<_>>(), expected);
        assert_eq!(backlog.next_deadline(), None);
    }

    /// Regression: on a busy machine a piece took longer than the pause, and the node never rested.
    #[test]
    fn the_pause_begins_when_a_piece_has_left_and_grows_with_its_length() {
        let (mut backlog, began) = (Backlog::default(), Moment::from_nanos(1 << 40));
        backlog.add_all(1, 9);
        let (mut piece, took) = (backlog.begin_piece(began).unwrap(), PAUSE * 5);
        piece.count(true);
        backlog.end_piece(&piece, began);
        backlog.rest(began + took);
        backlog.rest(began + took * 2);
        assert_eq!(backlog.next_deadline(), Some(began + took * 4));
    }

    #[test]
    fn a_client_that_reads_nothing_is_looked_at_seldom_and_delays_no_other() {
        let (mut backlog, mut now) = (Backlog::default(), Moment::from_nanos(1 << 40));
        backlog.add_all(1, 9);
        for _ in 0..10 {
            let piece = backlog.begin_piece(now).unwrap();
            backlog.end_piece(&piece, now);
            assert!(backlog.begin_piece(now).is_none());
            now = backlog.next_deadline().unwrap();
        }
        backlog.end_piece(&Piece::default(), now);
        assert_eq!(backlog.next_deadline(), Some(now + LONGEST_PAUSE));
        backlog.add_all(2, 9);
        assert_eq!(backlog.next_deadline(), Some(now + PAUSE));
    }
}
