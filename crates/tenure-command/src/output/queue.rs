//! Output that never waits for its reader.
//!
//! **Invariant:** nothing that renews or votes waits for a log line. Such a process calls [`enable`],
//! after which a thread writes its lines. That thread starts with the first line, so a silent
//! command does not pay for it.

use std::{
    io::{self, Write},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc::{Sender, channel},
    },
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex};

/// How long an exit waits for the readers.
pub const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// How often dropped lines are reported to a reader that never catches up.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The target of lines about the log itself, which no filter hides.
pub(crate) const DROPS_TARGET: &str = "tenure::log";

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
/// Standard output, for a node's events. A command's results are never queued.
pub static STDOUT: Stream = Stream::new("standard output", |line| io::stdout().write_all(line));
/// Standard error, for the log.
pub static STDERR: Stream = Stream::new("standard error", |line| io::stderr().write_all(line));

/// Queues all further lines. Until then, a command holds no lease, and waits for a slow reader like any
/// program. Call this after blocking signals, because threads inherit the mask.
pub fn enable() {
    IS_ENABLED.store(true, Relaxed);
}

pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

/// Waits up to [`FLUSH_TIMEOUT`] for the queued lines. Call it before an exit or exec. Returns the
/// number of lines that the exit loses. Only a job of `tenure cron` has a parent that reports them.
pub fn flush() -> u64 {
    static DEADLINE: OnceLock<Instant> = OnceLock::new();
    let deadline = *DEADLINE.get_or_init(|| Instant::now() + FLUSH_TIMEOUT);
    let lost = |stream: &Stream| {
        Some(stream.queue.get()?.as_ref()?.flush(deadline) as u64 + stream.dropped.load(Relaxed))
    };
    [&STDOUT, &STDERR].into_iter().filter_map(lost).sum()
}

/// The priority of a line. Its value is the backlog at which the line is dropped.
#[derive(Debug, Clone, Copy)]
pub enum Priority {
    /// An ordinary line.
    Normal = 4096,
    /// An operator action.
    Audit = 8192,
    /// The reason for an exit, or the number of dropped lines.
    Essential = 8256,
}

/// Standard output or standard error.
#[derive(Debug)]
pub struct Stream {
    name: &'static str,
    write: fn(&[u8]) -> io::Result<()>,
    /// `None` if the thread could not start. Lines are then written directly.
    queue: OnceLock<Option<Queue<Vec<u8>>>>,
    dropped: AtomicU64,
}

impl Stream {
    const fn new(name: &'static str, write: fn(&[u8]) -> io::Result<()>) -> Self {
        Self { name, write, queue: OnceLock::new(), dropped: AtomicU64::new(0) }
    }

    /// Writes, queues or drops a line, which includes its newline. Ignores a closed stream.
    /// Returns false if the line was dropped.
    pub fn print(&'static self, line: &[u8], priority: Priority) -> bool {
        let queue = is_enabled().then(|| self.queue.get_or_init(|| self.start().ok()));
        let Some(Some(queue)) = queue else {
            let _ = (self.write)(line);
            return true;
        };
        let is_queued = queue.push(line.to_vec(), priority as usize);
        self.dropped.fetch_add(u64::from(!is_queued), Relaxed);
        is_queued
    }

    /// Reports the lines that a child process has lost, once the stream is read again.
    pub fn add_dropped(&'static self, count: u64) {
        self.dropped.fetch_add(count, Relaxed);
        self.print(b"", Priority::Essential);
    }

    fn start(&'static self) -> io::Result<Queue<Vec<u8>>> {
        let mut reported_at = Instant::now();
        Queue::start("log", move |line: Vec<u8>, is_last| {
            let _ = (self.write)(&line);
            if (is_last || reported_at.elapsed() >= REPORT_INTERVAL)
                && let dropped @ 1.. = self.dropped.swap(0, Relaxed)
            {
                reported_at = Instant::now();
                let name = self.name;
                tracing::warn!(target: DROPS_TARGET, dropped, "dropped lines: {name} was not read");
            }
        })
    }
}

/// A bounded queue of lines, and the thread that writes them.
#[derive(Debug)]
pub struct Queue<T> {
    sender: Sender<T>,
    /// The number of unwritten lines, and the signal that it has fallen.
    backlog: Arc<(Mutex<usize>, Condvar)>,
}

impl<T: Send + 'static> Queue<T> {
    /// Starts the thread. `write` receives each line, and whether it is the last in the queue.
    pub fn start(name: &str, mut write: impl FnMut(T, bool) + Send + 'static) -> io::Result<Self> {
        let (sender, lines) = channel();
        let queue = Self { sender, backlog: Arc::default() };
        let backlog = Arc::clone(&queue.backlog);
        std::thread::Builder::new().name(name.into()).spawn(move || {
            let (count, written) = &*backlog;
            for line in lines {
                let is_last = *count.lock() == 1;
                write(line, is_last);
                *count.lock() -= 1;
                written.notify_all();
            }
        })?;
        Ok(queue)
    }

    /// Queues a line, unless `capacity` lines are unwritten. Returns whether it did.
    pub fn push(&self, line: T, capacity: usize) -> bool {
        let mut count = self.backlog.0.lock();
        let is_queued = *count < capacity && self.sender.send(line).is_ok();
        *count += usize::from(is_queued);
        is_queued
    }

    /// Waits until all lines are written, or until the deadline. Returns how many are left.
    pub fn flush(&self, deadline: Instant) -> usize {
        let (count, written) = &*self.backlog;
        written.wait_while_until(&mut count.lock(), |count| *count > 0, deadline);
        *count.lock()
    }
}
