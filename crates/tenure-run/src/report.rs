//! The supervisor's output: ordered JSON events, and log lines for some of them.
//!
//! Other threads write them, so that a slow or stopped reader cannot block the supervisor.

mod messages;

use std::{
    fs::{File, Metadata},
    io::{self, Write},
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::Serialize;
use tenure_command::{
    error::{CliResult, Failure},
    output::{
        Output, json,
        queue::{Priority, Queue, STDERR},
        time,
    },
};
use tenure_core::{CandidateId, ElectionName, Token, job::SkipReason};

use crate::{
    machine::{End, StopCause},
    settings::options::MonitoringArgs,
};

/// Lines beyond this backlog are dropped and counted.
const QUEUE_CAPACITY: usize = 1024;
/// How long to wait for the reader at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

/// An event of `tenure run`. Variant and field names are the JSON event names and keys.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event {
    /// This instance has started a campaign.
    Campaigning,
    /// The store has not responded for a while. Includes the reason, if known.
    Unanswered {
        store: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// This instance is waiting to lead.
    Standby {
        position: u32,
        /// Whether the store has a queue.
        #[serde(skip)]
        has_queue: bool,
        /// False with `--no-wait`: such an instance reports only at exit.
        #[serde(skip)]
        will_wait: bool,
        /// Whether another leader was observed. The store may not be electing anyone yet.
        #[serde(skip)]
        saw_other_leader: bool,
        /// When this store temporarily elects no leader, as text for the message.
        #[serde(skip)]
        idle_reason: Option<&'static str>,
    },
    /// This instance may not campaign or lead for now.
    Refused { reason: String },
    /// `--eligible-check` fails for exactly these partitions.
    Ineligible { partitions: Vec<u32> },
    /// The embedded node is not voting.
    VoteMissing { reason: String },
    /// The embedded node is voting again.
    VoteBack,
    /// This instance leads.
    Elected { token: Token },
    /// The tenure with the token `slot_token` already took the slot, so nothing runs.
    SlotTaken {
        slot: String,
        slot_token: Token,
        /// This instance took the slot itself, and lost that tenure.
        #[serde(skip)]
        taken_by_self: bool,
        /// The slot is a name that never changes.
        #[serde(skip)]
        is_constant: bool,
        /// The requested name, if it is older than `slot` and has succeeded.
        #[serde(skip_serializing_if = "Option::is_none")]
        own_slot: Option<String>,
        /// The description of the earlier run, for the message.
        #[serde(skip)]
        description: String,
        /// The flag that reruns the slot.
        #[serde(skip)]
        rerun: String,
    },
    /// The tenure with the token `slot_token` already took the slot and did not succeed. Nothing
    /// runs.
    SlotUndone {
        slot: String,
        slot_token: Token,
        /// The advice for replicas that share a command line.
        #[serde(skip)]
        next: Option<String>,
        /// The description of the earlier run, for the message.
        #[serde(skip)]
        description: String,
        /// The flag that reruns the slot.
        #[serde(skip)]
        rerun: String,
    },
    /// The tenure with the token `slot_token` already took the slot, but `--again` runs the command
    /// anyway.
    SlotAgain {
        slot: String,
        slot_token: Token,
        /// The requested slot; the recorded one may be later.
        #[serde(skip)]
        requested_slot: String,
    },
    /// The tenure with the token `slot_token` already took the slot `later`. The requested `slot`
    /// does not run, and may never have run.
    SlotPassed {
        slot: String,
        later: String,
        slot_token: Token,
        #[serde(skip)]
        reason: SkipReason,
        /// The flag that reruns the slot.
        #[serde(skip)]
        rerun: String,
        /// How to replace `later`, if it blocks the job.
        #[serde(skip)]
        unblock: String,
    },
    /// A later slot has begun, while `leader` or else a pause has blocked this one.
    SlotOvertaken {
        slot: String,
        leader: Option<CandidateId>,
        /// The flag that reruns the slot.
        #[serde(skip)]
        rerun: String,
    },
    /// A remark of `tenure cron` on its file or its store.
    Notice { message: String },
    /// `tenure cron` has given up a tick, which no replica is known to have taken.
    TickSkipped { reason: &'static str, description: String },
    /// `--again` has taken a new slot, although the one before it failed.
    SlotAdvanced {
        slot: String,
        failed: String,
        /// The flag that reruns the failed slot.
        #[serde(skip)]
        rerun: String,
    },
    /// The previous run had another period or time zone.
    SlotMismatch { slot: String, previous: String },
    /// `--rerun` runs this slot. A backfill is older than the newest slot.
    Rerun {
        slot: String,
        backfill: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        warning: Option<&'static str>,
    },
    /// The last attempt failed, and the next is not due yet.
    AttemptDelayed {
        pause_ms: u64,
        #[serde(skip)]
        will_wait: bool,
    },
    /// An unused slot was released. `reason` is set if the release failed.
    SlotGivenBack {
        slot: String,
        reason: Option<String>,
        /// The flag that reruns the slot, if no attempt is left.
        #[serde(skip)]
        rerun: Option<String>,
    },
    /// A renewal was acknowledged. Emitted only with `-v`.
    Renewed { token: Token, remaining_ms: u64 },
    /// A renewal is overdue.
    RenewFailed { token: Token, remaining_ms: u64 },
    /// The host was suspended, or its wall clock was stepped.
    ClockJump { suspended_ms: u64, wall_ms: i64 },
    /// The observed leader has changed.
    Changed {
        leader: Option<CandidateId>,
        leader_token: Option<Token>,
        /// This instance waits behind that leader.
        #[serde(skip)]
        is_awaited: bool,
    },
    /// These addresses were assigned to this host.
    AddressTaken { token: Token, addresses: Vec<String> },
    /// The command is about to start, and its hook has succeeded.
    Promoted { token: Token },
    /// The command runs.
    ChildStarted { token: Token, child: u32 },
    /// The command has exited.
    ChildExited {
        token: Option<Token>,
        code: Option<u8>,
        signal: Option<u8>,
        /// It was told to stop, so even code 0 is no success.
        #[serde(skip)]
        was_stopped: bool,
    },
    /// The command has exited, but some of its descendants have not.
    LeftBehind {
        token: Option<Token>,
        processes: Vec<String>,
        #[serde(skip)]
        is_job: bool,
    },
    /// The command will be restarted after a delay.
    Restarts {
        token: Option<Token>,
        restarts: u32,
        pause_ms: u64,
        code: u8,
        #[serde(skip)]
        needs_check: bool,
    },
    /// Renewals are not acknowledged, and the lease is about to expire.
    AtRisk { token: Token, remaining_ms: u64 },
    /// The stop signal is being sent to all children.
    Demoting { token: Option<Token>, reason: StopCause },
    /// Processes were killed.
    ChildKilled {
        token: Option<Token>,
        #[serde(skip)]
        cause: Option<StopCause>,
    },
    /// The kernel does not permit signals to these processes.
    KillRefused { token: Option<Token>, processes: Vec<String> },
    /// The work failed here. This instance resigns, backs off, and contends again.
    SteppingAside { token: Token, reason: StopCause, code: Option<u8>, pause_ms: u64 },
    /// An earlier run of the slot did not succeed, and this instance runs it again.
    Retrying { attempt: u16, max_attempts: u16 },
    /// The start or the result of a run is missing from the job's record.
    RunNotRecorded { reason: String },
    /// Nothing runs any more.
    Demoted { token: Option<Token> },
    /// A process may have outlived the lease.
    SafetyAlarm { token: Option<Token> },
    /// This instance is asked to hand over.
    HandoverAsked { token: Token },
    /// This instance hands over: nothing runs any more.
    Handover { token: Token },
    /// This instance releases leadership: nothing runs any more.
    Resigned {
        token: Token,
        #[serde(skip)]
        cause: Option<StopCause>,
        #[serde(skip)]
        exit: Option<End>,
    },
    /// This instance has lost leadership.
    Lost { token: Token, reason: &'static str },
    /// A hook has exited.
    HookEnded { hook: &'static str, code: Option<u8>, signal: Option<u8> },
    /// A hook was not run.
    HookSkipped { hook: &'static str, reason: &'static str },
    /// The health check has failed this many times in a row.
    CheckFailed {
        failures: u32,
        #[serde(skip)]
        error: String,
    },
    /// This instance is exiting.
    Exiting {
        code: u8,
        reason: StopCause,
        /// The message for an exit that was not requested, and what to do next.
        #[serde(skip)]
        exit_message: Option<(String, Option<String>)>,
    },
}

impl Serialize for StopCause {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// The fields that every event has.
#[derive(Debug, Serialize)]
struct CommonFields<'a> {
    #[serde(flatten)]
    when: time::LineTimestamp,
    election: &'a ElectionName,
    id: &'a CandidateId,
    #[serde(skip_serializing_if = "Option::is_none")]
    tick: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    entry: Option<&'a str>,
    /// The PID of the front process, which the user started.
    pid: u32,
    /// The PID of the supervisor.
    #[serde(rename = "warden")]
    supervisor: u32,
    /// How many events were dropped just before this one.
    #[serde(skip_serializing_if = "is_zero")]
    dropped: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // the shape that serde asks for
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Writes each event to the events file, and to the log or as `--json`.
#[derive(Debug)]
pub(crate) struct EventLog {
    pub(crate) election: ElectionName,
    /// The scope of the election, if it is narrower than the user may expect.
    pub(crate) scope: Option<&'static str>,
    /// The tick, under `tenure cron`.
    pub(crate) tick: Option<String>,
    /// The file and line of the job, under `tenure cron`.
    pub(crate) entry: Option<String>,
    /// The current attempt, if the job may have several.
    pub(crate) attempt: Option<u16>,
    /// What would have tolerated a longer outage, if `--ttl` is worse than the default.
    pub(crate) ttl_advice: Option<String>,
    /// Events are logged: `--json` is not set.
    pub(crate) prints_text: bool,

    id: CandidateId,
    front_pid: u32,
    queue: Option<Queue<String>>,
    dropped: u64,
}

impl EventLog {
    /// Opens the event outputs and starts the writer thread.
    pub(crate) fn start(
        election: ElectionName,
        id: CandidateId,
        front_pid: u32,
        monitoring: &MonitoringArgs,
        output: Output,
    ) -> CliResult<Self> {
        let events = match (&monitoring.events_fd, &monitoring.events_file) {
            (Some(number), _) => Some(EventFile { file: inherited_fd(*number)?, path: None }),
            (None, Some(path)) => Some(EventFile { file: open(path)?, path: Some(path.clone()) }),
            (None, None) => None,
        };
        // If the reader is gone, keep supervising the command.
        let start = |mut file: EventFile| {
            Queue::start("report", move |line: String, _| _ = file.write(&line))
        };
        // Start the log's thread before the command can use up the process limit.
        STDERR.print(b"", Priority::Normal);
        let queue = events
            .map(start)
            .transpose()
            .map_err(|error| Failure::io("cannot start a thread", &error, "free some memory"))?;
        Ok(Self {
            election,
            scope: None,
            tick: None,
            entry: None,
            attempt: None,
            ttl_advice: None,
            prints_text: !output.json,
            id,
            front_pid,
            queue,
            dropped: 0,
        })
    }

    /// Emits each event.
    pub(crate) fn emit_all(&mut self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.emit(&event);
        }
    }

    /// Queues an event, or drops it if the queue is full.
    pub(crate) fn emit(&mut self, event: &Event) {
        let common = CommonFields {
            when: time::LineTimestamp::now(),
            election: &self.election,
            id: &self.id,
            tick: self.tick.as_deref(),
            entry: self.entry.as_deref(),
            pid: self.front_pid,
            supervisor: std::process::id(),
            dropped: self.dropped,
        };
        let line = json::line(event, &common) + "\n";
        let is_printed = self.prints_text || STDERR.print(line.as_bytes(), Priority::Normal);
        let is_queued = self.queue.as_ref().is_none_or(|queue| queue.push(line, QUEUE_CAPACITY));
        self.dropped = if is_printed && is_queued { 0 } else { self.dropped + 1 };
        if self.prints_text {
            event.log(self);
        }
    }

    /// Waits for the queue to drain, with a timeout.
    pub(crate) fn finish(&mut self) {
        self.queue.as_ref().map(|queue| queue.flush(Instant::now() + FLUSH_TIMEOUT));
    }
}

/// Where events are written.
struct EventFile {
    file: File,
    /// Set if the file was opened by path.
    path: Option<PathBuf>,
}

impl EventFile {
    /// Writes a line. Reopens a regular file that was renamed, for example by logrotate. A pipe is
    /// never reopened.
    fn write(&mut self, line: &str) -> io::Result<()> {
        if let Some(path) = &self.path
            && self.file.metadata().is_ok_and(|metadata| metadata.is_file())
            && !is_same_file(&self.file, path)
            && let Ok(file) = open(path)
        {
            self.file = file;
        }
        self.file.write_all(line.as_bytes())
    }
}

fn is_same_file(file: &File, path: &Path) -> bool {
    let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
    file.metadata().map(identity).ok() == std::fs::metadata(path).map(identity).ok()
}

/// Duplicates an inherited descriptor. A socket or another user's file cannot be reopened through
/// `/proc`.
fn inherited_fd(number: u32) -> CliResult<File> {
    use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
    let fd = match number {
        1 => io::stdout().as_fd().try_clone_to_owned().ok(),
        2 => io::stderr().as_fd().try_clone_to_owned().ok(),
        _ => pidfd_open(getpid(), PidfdFlags::empty())
            .and_then(|pidfd| {
                let number = i32::try_from(number).map_err(|_| rustix::io::Errno::BADF)?;
                pidfd_getfd(pidfd, number, PidfdGetfdFlags::empty())
            })
            .ok(),
    };
    match fd {
        Some(fd) => Ok(File::from(fd)),
        // `pidfd_getfd` is not permitted everywhere.
        None => open(Path::new(&format!("/proc/self/fd/{number}"))),
    }
}

/// A FIFO is opened read-write, so that the open does not block waiting for a reader.
fn open(path: &Path) -> CliResult<File> {
    use std::os::unix::fs::FileTypeExt;
    let mut options = File::options();
    let is_fifo = std::fs::metadata(path).is_ok_and(|metadata| metadata.file_type().is_fifo());
    if is_fifo && !path.starts_with("/proc/self/fd") {
        options.read(true).write(true);
    } else {
        options.append(true).create(!is_fifo);
    }
    options.open(path).map_err(|error| {
        let advice = "name a writable file descriptor, file or named pipe";
        Failure::io(format!("cannot write events to {}", path.display()), &error, advice)
    })
}
