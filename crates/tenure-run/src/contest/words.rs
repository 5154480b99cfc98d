//! What the supervisor and the store's side say to each other.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{Arc, mpsc},
    time::Duration,
};

use rustix::event::{EventfdFlags, eventfd};
use tenure_command::error::Failure;
use tenure_core::{ElectionName, Sighting, Token, work::RunResult};
use tokio::{sync::mpsc::UnboundedSender, task::JoinHandle};

use crate::slots::{SlotHolder, SlotState};

/// After this long without a word from the store, people are told what is waited for.
pub(super) const SILENCE: Duration = Duration::from_secs(1);

/// What the store's side says.
#[derive(Debug)]
pub(crate) enum News {
    /// This process is connected to the store.
    Connected,
    /// A store that answers would have done so by now: to a campaign, or to the first connection.
    Late { contends: bool },
    /// A store that answers would know by now that this process does not contend any more.
    Unheard,
    /// The store was not reached, and is tried again.
    Unreached(Failure),
    /// Somebody else leads; the place in the queue, and whether there is any.
    Waiting(u32, bool),
    /// This process leads. Whatever keeps the hold alive beyond its death comes along.
    Elected(ElectionName, Token, Option<OwnedFd>),
    /// The run of the tenure that follows is this attempt at its slot.
    Attempt(u16),
    /// The start or the result of a run could not be recorded, for this reason.
    NotRecorded(String),
    /// There is nothing to do: the slot was taken before, or a later one. Whether this very instance took
    /// it, in a tenure that it lost.
    Slot(SlotState, bool),
    /// The slot was taken before, but its work is to be done again.
    TakenBefore(SlotHolder),
    /// Nothing was started for the slot that this process took; whether it is free again, or why
    /// not.
    GivenBack(Result<(), String>),
    /// The quorum has the vote of this process again, or lacks it, and why.
    Vote(Result<(), String>),
    /// This process does not lead any more.
    Lost(&'static str),
    /// This process is asked to hand over.
    HandoverAsked,
    /// This process may not contend for now: why, and whether another process has its id.
    Refused(String, bool),
    /// This process waits, and nobody leads, because the election is paused.
    Paused,
    /// The store refuses to let this process contend, and is asked again and again.
    ShutOut(String),
    /// The campaign cannot go on.
    Failed(Failure),
    /// What was held is given up.
    Released,
    /// Somebody leads, or nobody.
    Seen(Box<Sighting>),
}

/// What the supervisor wants.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Order {
    Contend,
    /// The command of a job has exited by itself.
    Finished(RunResult),
    /// The work has stopped. Keep the place in the queue if `stay`. When nothing was started, the
    /// slot that was taken is for somebody else.
    Release {
        stay: bool,
        idle: bool,
        result: RunResult,
    },
}

/// Orders to the store's side.
pub(crate) type Orders = UnboundedSender<Order>;

/// Wakes a loop that waits for files.
#[derive(Debug, Clone)]
pub(crate) struct Bell(Arc<OwnedFd>);

impl Bell {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(Arc::new(eventfd(0, EventfdFlags::NONBLOCK | EventfdFlags::CLOEXEC)?)))
    }

    pub(crate) fn ring(&self) {
        // The write can only fail when the bell rings already.
        let _ = rustix::io::write(&*self.0, &1u64.to_ne_bytes());
    }

    pub(crate) fn silence(&self) {
        let _ = rustix::io::read(&*self.0, &mut [0u8; 8]);
    }
}

impl AsFd for Bell {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// The way back to the supervisor.
#[derive(Debug, Clone)]
pub(crate) struct Voice {
    pub(crate) news: mpsc::Sender<News>,
    pub(crate) bell: Bell,
}

impl Voice {
    pub(crate) fn tell(&self, news: News) {
        let _ = self.news.send(news);
        self.bell.ring();
    }

    /// Tells this when a store that answers would have done so.
    pub(crate) fn tell_when_late(&self, news: News) -> JoinHandle<()> {
        let voice = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(SILENCE).await;
            voice.tell(news);
        })
    }
}
