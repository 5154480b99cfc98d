//! Places for connections. Whoever asks for nothing gives its place up when another one comes: silent
//! connections keep no probe out, however many there are.

use std::{
    collections::BTreeMap,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};

use hyper::body::{Body as HttpBody, Frame, SizeHint};
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

use super::body::Body;

/// Connections at once, unless this process may open few files.
const CONNECTIONS: usize = 6144;

/// How many seats a port has. Nodes and clients of this process need files, too.
pub(super) fn connections() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 4).unwrap_or(CONNECTIONS).clamp(64, CONNECTIONS)
}

/// All places of a port.
#[derive(Debug)]
pub(super) struct Seats {
    most: usize,
    taken: Mutex<Occupancy>,
}

#[derive(Debug, Default)]
struct Occupancy {
    by: BTreeMap<u64, Guest>,
    /// Goes up with whatever happens.
    turn: u64,
}

/// A connection.
#[derive(Debug)]
struct Guest {
    /// Requests that are being answered.
    asking: usize,
    /// Since when there is none.
    silent_since: u64,
    has_asked: bool,
    leave: Arc<Notify>,
}

impl Occupancy {
    fn next_turn(&mut self) -> u64 {
        self.turn += 1;
        self.turn
    }
}

impl Seats {
    pub(super) fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, taken: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Occupancy> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A place for one more: a free one, or that of the connection on which nobody has asked anything
    /// for longest. None when all are asking.
    pub(super) fn take(self: &Arc<Self>) -> Option<Seat> {
        let mut taken = self.lock();
        if taken.by.len() >= self.most {
            let silent = taken.by.iter().filter(|(_, guest)| guest.asking == 0);
            let longest = silent.min_by_key(|(_, guest)| guest.silent_since);
            let longest = longest.map(|(number, _)| *number)?;
            taken.by.remove(&longest)?.leave.notify_one();
        }
        let (number, leave) = (taken.next_turn(), Arc::new(Notify::new()));
        let guest =
            Guest { asking: 0, silent_since: number, has_asked: false, leave: Arc::clone(&leave) };
        taken.by.insert(number, guest);
        Some(Seat { seats: Arc::clone(self), number, leave })
    }
}

/// The place of one connection, until this is dropped.
#[derive(Debug)]
pub(super) struct Seat {
    seats: Arc<Seats>,
    number: u64,
    leave: Arc<Notify>,
}

impl Seat {
    /// A request is being answered until the answer to this is dropped.
    pub(super) fn ask(&self) -> Asking {
        if let Some(guest) = self.seats.lock().by.get_mut(&self.number) {
            guest.asking += 1;
            guest.has_asked = true;
        }
        Asking { seats: Arc::clone(&self.seats), number: self.number }
    }

    /// Whether anything was asked yet.
    pub(super) fn has_asked(&self) -> bool {
        self.seats.lock().by.get(&self.number).is_some_and(|guest| guest.has_asked)
    }

    /// Returns when another one has the place.
    pub(super) async fn lost(&self) {
        self.leave.notified().await;
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.seats.lock().by.remove(&self.number);
    }
}

/// A request that is being answered.
#[derive(Debug)]
pub(super) struct Asking {
    seats: Arc<Seats>,
    number: u64,
}

impl Drop for Asking {
    fn drop(&mut self) {
        let mut taken = self.seats.lock();
        let turn = taken.next_turn();
        if let Some(guest) = taken.by.get_mut(&self.number) {
            (guest.asking, guest.silent_since) = (guest.asking - 1, turn);
        }
    }
}

/// An answer. It may go on for days, and for as long its request is being answered.
#[derive(Debug)]
pub(super) struct Answer {
    body: Body,
    _asking: Asking,
}

impl Answer {
    pub(super) fn new(body: Body, asking: Asking) -> Self {
        Self { body, _asking: asking }
    }
}

impl HttpBody for Answer {
    type Data = <Body as HttpBody>::Data;
    type Error = <Body as HttpBody>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_been_silent_for_longest_makes_room_and_who_asks_never() {
        let seats = Seats::new(3);
        let mut guests: Vec<_> = (0..3).map(|_| seats.take().unwrap()).collect();
        let first = guests[0].ask();
        drop(guests[1].ask());
        // The second has asked since the third came.
        let fourth = seats.take().unwrap();
        let left = |seat: &Seat| !seats.lock().by.contains_key(&seat.number);
        assert_eq!(guests.iter().map(left).collect::<Vec<_>>(), [false, false, true]);
        let asking = [guests[1].ask(), fourth.ask()];
        assert!(seats.take().is_none());
        // What was lost is not given back twice.
        guests.pop();
        assert!(seats.take().is_none());
        drop((first, asking));
        assert!(seats.take().is_some());
    }
}
