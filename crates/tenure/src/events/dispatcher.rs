//! Delivers events to subscribers and to the log, without blocking on either.
//!
//! A `tracing` subscriber blocks when its pipe is full, or while the application holds the stdout
//! lock. On the lease worker's thread that would lose the lease, so a separate thread writes the
//! log.

use core::sync::atomic::{AtomicU64, Ordering};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

use tenure_core::{Token, candidate::Loss};
use tokio::sync::{
    mpsc::{self, Sender, error::TrySendError},
    watch,
};
use tracing::{Level, subscriber::NoSubscriber};

use super::{Event, EventKind, Events, deferred};
use crate::system::lock;

const TARGET: &str = "tenure::elections";
/// Maximum number of queued events, per subscriber and for the log.
const MAX_BACKLOG: usize = 65_536;

/// Distributes one elector's events.
#[derive(Debug)]
pub(crate) struct EventDispatcher {
    /// `None` once the elector has shut down.
    subscribers: Mutex<Option<Vec<Subscriber>>>,
    log: Arc<LogWriter>,
}

#[derive(Debug)]
struct Subscriber {
    events: Sender<Event>,
    missed_count: Arc<AtomicU64>,
}

#[derive(Debug, Default)]
struct LogWriter {
    queue: Mutex<LogQueue>,
    /// Whether the writer thread is running. Only changed while `queue` is locked.
    is_writing: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct LogQueue {
    pending: VecDeque<LogEntry>,
    missed: u64,
}

#[derive(Debug)]
enum LogEntry {
    Campaign(Event),
    Deferred(deferred::Record),
}

impl Default for EventDispatcher {
    fn default() -> Self {
        Self { subscribers: Mutex::new(Some(Vec::new())), log: Arc::default() }
    }
}

impl EventDispatcher {
    pub(crate) fn subscribe(&self) -> Events {
        let (sender, events) = mpsc::channel(MAX_BACKLOG);
        let missed_count = Arc::default();
        if let Some(subscribers) = &mut *lock(&self.subscribers) {
            subscribers.retain(|subscriber| !subscriber.events.is_closed());
            subscribers
                .push(Subscriber { events: sender, missed_count: Arc::clone(&missed_count) });
        }
        Events { events, missed_count }
    }

    /// Sends an event to the subscribers and the log.
    pub(crate) fn emit(&self, event: Event) {
        self.notify_subscribers(&event);
        self.log_event(event);
    }

    pub(crate) fn log_event(&self, event: Event) {
        #[cfg(test)]
        if crate::system::simulation::is_active() {
            return;
        }
        if is_logged(&event.kind) {
            self.log.enqueue(LogEntry::Campaign(event));
        }
    }

    /// Routes everything that the current thread logs from now on through the log thread.
    pub(crate) fn defer_thread_logs(&self) {
        let log = Arc::clone(&self.log);
        deferred::install(Box::new(move |record| log.enqueue(LogEntry::Deferred(record))));
    }

    pub(crate) fn notify_subscribers(&self, event: &Event) {
        for subscriber in lock(&self.subscribers).iter().flatten() {
            if let Err(TrySendError::Full(_)) = subscriber.events.try_send(event.clone()) {
                subscriber.missed_count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Waits until all queued events have been logged.
    pub(crate) async fn flushed(&self) {
        // The sender lives as long as `self`.
        let _ = self.log.is_writing.subscribe().wait_for(|is_writing| !is_writing).await;
    }

    /// Ends the subscribers' streams after their last event.
    pub(crate) fn close(&self) {
        lock(&self.subscribers).take();
    }
}

impl LogWriter {
    fn enqueue(self: &Arc<Self>, entry: LogEntry) {
        let mut queue = lock(&self.queue);
        if queue.pending.len() < MAX_BACKLOG {
            queue.pending.push_back(entry);
        } else {
            queue.missed += 1;
        }
        if self.is_writing.send_replace(true) {
            return;
        }
        let log = Arc::clone(self);
        let thread = std::thread::Builder::new().name(String::from("tenure-log"));
        // If spawning fails, the event stays queued until the next attempt.
        if thread.spawn(move || log.write_all()).is_err() {
            self.is_writing.send_replace(false);
        }
    }

    fn write_all(&self) {
        loop {
            let mut queue = lock(&self.queue);
            if queue.pending.is_empty() {
                self.is_writing.send_replace(false);
                return;
            }
            let LogQueue { pending, missed } = core::mem::take(&mut *queue);
            drop(queue);
            for entry in pending {
                match entry {
                    LogEntry::Campaign(event) => write_event(&event),
                    LogEntry::Deferred(record) => record.write(),
                }
            }
            if missed > 0 {
                tracing::warn!(target: TARGET, missed, "the log cannot keep up: events were dropped");
            }
        }
    }
}

fn level(kind: &EventKind) -> Level {
    match kind {
        EventKind::Refused(_) | EventKind::Left => Level::DEBUG,
        EventKind::Waiting
        | EventKind::Elected
        | EventKind::HandoverAsked
        | EventKind::HandedOver { .. }
        | EventKind::Resigned
        | EventKind::Answered => Level::INFO,
        EventKind::Lost(_)
        | EventKind::Stalled
        | EventKind::ErrorDropped { .. }
        | EventKind::Replaced { .. }
        | EventKind::Unanswered { .. } => Level::WARN,
    }
}

/// Invokes a `tracing` macro with a level that is only known at run time. Those macros accept only
/// a constant level.
macro_rules! at_level {
    ($level:expr, $macro:ident!($($rest:tt)*)) => {
        match $level {
            Level::WARN => tracing::$macro!(target: TARGET, Level::WARN, $($rest)*),
            Level::INFO => tracing::$macro!(target: TARGET, Level::INFO, $($rest)*),
            _ => tracing::$macro!(target: TARGET, Level::DEBUG, $($rest)*),
        }
    };
}

fn is_logged(kind: &EventKind) -> bool {
    // Without a subscriber, `tracing` may forward the event to the `log` crate.
    at_level!(level(kind), enabled!(event))
        || tracing::dispatcher::get_default(|dispatch| dispatch.is::<NoSubscriber>())
}

fn write_event(Event { kind, election, candidate, token }: &Event) {
    let event = kind.as_str();
    let token = token.map(Token::get);
    let loss = if let EventKind::Lost(loss) = kind { Some(loss.as_str()) } else { None };
    at_level!(level(kind), event!(event, %election, %candidate, token, loss, "{}", message(kind)));
}

fn message(kind: &EventKind) -> String {
    match kind {
        EventKind::Waiting => "waiting for leadership".into(),
        EventKind::Elected => "acquired leadership".into(),
        EventKind::HandoverAsked => "handover requested".into(),
        EventKind::HandedOver { to: None } => "handing over leadership".into(),
        EventKind::HandedOver { to: Some(to) } => format!("handing over leadership to {to}"),
        EventKind::Resigned => "released leadership".into(),
        EventKind::Lost(loss) => format!("lost leadership: {}", describe_loss(*loss)),
        EventKind::Stalled => {
            "lost leadership: the work froze, and made no check within stall_after or hang_ms"
                .into()
        }
        EventKind::ErrorDropped { of_type } => format!(
            "the work ended with an error ({of_type}) after its leadership had ended; the error is \
             dropped, unless Candidate::on_lost takes it"
        ),
        EventKind::Replaced { by } => format!(
            "replaced by {by}: an elector runs one campaign per election, so each candidate needs its own \
             elector"
        ),
        EventKind::Refused(refusal) => format!("campaign refused: {refusal}"),
        EventKind::Unanswered { why } => format!("store is unavailable, retrying: {why}"),
        EventKind::Answered => "store is available again".into(),
        EventKind::Left => "left the election".into(),
    }
}

fn describe_loss(loss: Loss) -> &'static str {
    match loss {
        Loss::Expired => "the lease expired before a renewal was acknowledged",
        Loss::SessionGone => "the store has ended the session",
        Loss::Evicted => "an operator has evicted the leader",
        Loss::Ended => "the store reports that the tenure has ended",
        Loss::Resigned => "the leader resigned",
    }
}
