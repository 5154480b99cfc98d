//! What `tenure run` knows of `tenure cron`: the tick that it was started for, and the pipe through
//! which it reports back. The pipe is its standard input, which a job's command never gets.

use std::{io, os::fd::AsFd, process::Stdio};

use rustix::fs::{OFlags, fcntl_setfl};
use tenure_command::output::queue::{self, STDERR};
use tenure_core::{
    Token, WallTime,
    job::{SlotRequest, scheduler::Progress},
};
use tokio::net::unix::pipe::Receiver;

/// A report is a little-endian `u64`: its low byte indexes this list, and the rest is the start's id.
const REPORTS: [Progress; 3] = [Progress::Waiting, Progress::Running, Progress::Settled];
/// With this low byte, the rest is the number of dropped log lines.
const LOST_LINES: u8 = u8::MAX;

/// What `tenure cron` has started this process for.
#[derive(Debug, Clone)]
pub(crate) struct ScheduledTick {
    pub(crate) request: SlotRequest,
    /// Whether to wait behind another leader. Otherwise the scheduler waits.
    pub(crate) stays_queued: bool,
    /// When the next tick comes.
    pub(crate) next: WallTime,
    /// An earlier start of this tick has failed on this replica, and has reported that.
    pub(crate) has_failed_to_start: bool,
    /// See [`tenure_core::job::RunOptions::final_attempt`].
    pub(crate) final_attempt: Option<Token>,
    pub(crate) id: u64,
}

impl ScheduledTick {
    /// Never blocks. Without the report, the scheduler reads the records again.
    pub(crate) fn report(&self, pipe: impl AsFd, progress: Progress) {
        let index = REPORTS.iter().position(|report| *report == progress).unwrap_or_default();
        let _ = rustix::io::write(pipe, &(self.id << 8 | index as u64).to_le_bytes());
    }

    /// Flushes the log, and sends the number of dropped lines to the scheduler, which logs it later.
    pub(crate) fn flush_log(pipe: impl AsFd) {
        if let lost @ 1.. = queue::flush() {
            let _ = rustix::io::write(pipe, &(lost << 8 | u64::from(LOST_LINES)).to_le_bytes());
        }
    }
}

pub(crate) struct ProgressPipe {
    reader: Receiver,
    writer: io::PipeWriter,
}

impl ProgressPipe {
    pub(crate) fn new() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        fcntl_setfl(&writer, OFlags::NONBLOCK)?;
        Ok(Self { reader: Receiver::from_owned_fd(reader.into())?, writer })
    }

    pub(crate) fn stdin(&self) -> io::Result<Stdio> {
        self.writer.try_clone().map(Stdio::from)
    }

    /// Waits until there may be a report. Afterwards, call [`Self::next`] until it returns `None`.
    pub(crate) async fn wait(&self) {
        let _ = self.reader.readable().await;
        let _ = self.reader.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
    }

    /// Reads directly, because Tokio's cached readiness may miss the last reports of an exited child.
    pub(crate) fn next(&self) -> Option<(u64, Progress)> {
        let mut bytes = [0; 8];
        while rustix::io::read(&self.reader, &mut bytes).ok()? > 0 && bytes[0] == LOST_LINES {
            STDERR.add_dropped(u64::from_le_bytes(bytes) >> 8);
        }
        Some((u64::from_le_bytes(bytes) >> 8, *REPORTS.get(usize::from(bytes[0]))?))
    }
}
