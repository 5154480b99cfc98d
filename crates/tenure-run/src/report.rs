//! What a supervisor says: lines for machines, in order, and a few for people.
//!
//! A thread of its own writes them: a reader that is slow, or has stopped, cannot hold up the
//! supervision.

mod messages;

use std::{
    fs::{File, Metadata},
    io::{self, Write},
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    time::Duration,
};

use serde::Serialize;
use tenure_command::{
    error::{Failure, Outcome},
    output::{Output, json, time},
};
use tenure_core::{CandidateId, ElectionName, Token};

use crate::options::Outside;

/// Lines that wait for their reader; what comes after is dropped and counted.
const QUEUE: usize = 1024;
/// How long the end waits for a reader.
const LAST_WORDS: Duration = Duration::from_millis(300);

/// What happened.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum Event {
    /// This instance contends.
    Campaigning,
    /// The store has not said anything of use for a while, and why if that is known.
    Unanswered {
        store: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    /// Somebody else leads.
    Standby {
        position: u32,
        /// Whether the store has a queue.
        #[serde(skip)]
        queue: bool,
        /// An instance that does not wait says so once, at its end.
        #[serde(skip)]
        waits: bool,
        /// Whether somebody was seen to lead: a store may let nobody lead yet.
        #[serde(skip)]
        rival: bool,
        /// When the store lets nobody lead, in words.
        #[serde(skip)]
        rests: Option<&'static str>,
    },
    /// This instance may not contend, or not lead, for now.
    Refused { reason: String },
    /// The quorum lacks the vote of this process.
    VoteMissing { reason: String },
    /// The quorum has the vote of this process again.
    VoteBack,
    /// This instance leads.
    Elected { token: Token },
    /// The slot was taken before, by that tenure: nothing is run.
    SlotTaken {
        slot: String,
        slot_token: Token,
        /// This instance took it itself, and lost that tenure.
        #[serde(skip)]
        own: bool,
        /// The slot is a name that never changes.
        #[serde(skip)]
        is_constant: bool,
        #[serde(skip)]
        told: String,
    },
    /// The slot was taken before, by that tenure, and its work is not done: nothing is run.
    SlotUndone {
        slot: String,
        slot_token: Token,
        #[serde(skip)]
        told: String,
    },
    /// This instance leads, the slot was taken before, by that tenure, and `--again` runs the
    /// command all the same.
    SlotAgain {
        slot: String,
        slot_token: Token,
        /// For which slot: what was taken may be a later one.
        #[serde(skip)]
        asked: String,
    },
    /// This instance leads, and a later slot was taken before, by that tenure: nothing is run, and
    /// perhaps never was.
    SlotPassed {
        slot: String,
        later: String,
        slot_token: Token,
        /// The slot that was taken is later than now, or is no slot of this kind.
        #[serde(skip)]
        is_stuck: bool,
    },
    /// Nothing was started for the slot that was taken: it is free again, unless there is a reason.
    SlotGivenBack { slot: String, reason: Option<String> },
    /// A renewal was acknowledged; told with -v.
    Renewed { token: Token, remaining_ms: u64 },
    /// A renewal is overdue.
    RenewFailed { token: Token, remaining_ms: u64 },
    /// The machine was suspended for so long, or its wall clock was set by so much.
    ClockJump { suspended_ms: u64, wall_ms: i64 },
    /// Another leader was seen, or none.
    Changed {
        leader: Option<CandidateId>,
        leader_token: Option<Token>,
        /// This instance waits for that leader, and has named none before.
        #[serde(skip)]
        is_awaited: bool,
    },
    /// This host has these addresses from now on.
    AddressTaken { token: Token, addresses: Vec<String> },
    /// The command is about to start, and its hook has succeeded.
    Promoted { token: Token },
    /// The command runs.
    ChildStarted { token: Token, child: u32 },
    /// The command has ended.
    ChildExited { token: Option<Token>, code: Option<u8>, signal: Option<u8> },
    /// The command has ended, and processes that it had started have not.
    LeftBehind { token: Option<Token>, processes: Vec<String> },
    /// The command is started again after a pause, so often by now.
    Restarts { token: Option<Token>, restarts: u32, pause_ms: u64, code: u8 },
    /// Renewals are not acknowledged, and the lease is nearly over.
    AtRisk { token: Token, remaining_ms: u64 },
    /// Everything is asked to stop.
    Demoting { token: Option<Token>, reason: &'static str },
    /// Processes were killed.
    ChildKilled {
        token: Option<Token>,
        /// The stop was an orderly one.
        #[serde(skip)]
        is_drain: bool,
    },
    /// The kernel does not permit signals to these processes.
    KillRefused { token: Option<Token>, processes: Vec<String> },
    /// The work failed here. This instance resigns, backs off, and contends again.
    SteppingAside { token: Token, reason: &'static str, code: Option<u8>, pause_ms: u64 },
    /// An earlier run of the slot did not succeed, and this instance runs it again.
    Retrying { attempt: u16, max_attempts: u16 },
    /// The start or the result of a run is missing from the job's record.
    RunNotRecorded { reason: String },
    /// Nothing runs any more.
    Demoted { token: Option<Token> },
    /// Something may still act although the lease is over.
    SafetyAlarm { token: Option<Token> },
    /// This instance is asked to hand over.
    HandoverAsked { token: Token },
    /// This instance hands over: nothing runs any more.
    Handover { token: Token },
    /// This instance gives leadership up: nothing runs any more.
    Resigned { token: Token },
    /// This instance does not lead any more, against its will.
    Lost { token: Token, reason: &'static str },
    /// A hook has ended.
    HookEnded { hook: &'static str, code: Option<u8>, signal: Option<u8> },
    /// A hook was not run.
    HookSkipped { hook: &'static str, reason: &'static str },
    /// The health check failed, so often in a row.
    CheckFailed { failures: u32 },
    /// This instance ends.
    Exiting {
        code: u8,
        reason: &'static str,
        /// What people are told of an end that nobody has asked for.
        #[serde(skip)]
        early: Option<String>,
    },
}

/// What every line has.
#[derive(Debug, Serialize)]
struct Common<'a> {
    #[serde(flatten)]
    when: time::Stamp,
    election: &'a ElectionName,
    id: &'a CandidateId,
    /// The process that the user started.
    pid: u32,
    /// The one that holds the lease.
    #[serde(rename = "warden")]
    supervisor: u32,
    #[serde(skip_serializing_if = "is_zero")]
    dropped: u64,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // the shape that serde asks for
fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[derive(Debug)]
struct Line {
    json: String,
    human: Option<String>,
    is_error: bool,
}

/// Where it is said.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) election: ElectionName,
    /// The processes that have one leader, when people may expect others.
    pub(crate) among: Option<&'static str>,
    id: CandidateId,
    front: u32,
    queue: Option<SyncSender<Line>>,
    written: Receiver<()>,
    dropped: u64,
}

impl Report {
    /// Opens what the command line names.
    pub(crate) fn start(
        election: ElectionName,
        id: CandidateId,
        front: u32,
        outside: &Outside,
        output: Output,
    ) -> Outcome<Self> {
        let events = match (&outside.events_fd, &outside.events_file) {
            (Some(number), _) => Some(Journal { file: inherited(*number)?, path: None }),
            (None, Some(path)) => Some(Journal { file: open(path)?, path: Some(path.clone()) }),
            (None, None) => None,
        };
        let (queue, lines) = sync_channel::<Line>(QUEUE);
        let (done, written) = sync_channel(1);
        let name = election.clone();
        let write = move || {
            let mut events = events;
            for line in lines {
                if let Some(journal) = &mut events
                    && journal.write(&(line.json.clone() + "\n")).is_err()
                {
                    // Nobody reads any more; the command matters more.
                    events = None;
                }
                if output.json {
                    let _ = writeln!(io::stderr().lock(), "{}", line.json);
                } else if let Some(human) = line.human {
                    let output = Output { quiet: output.quiet && !line.is_error, ..output };
                    output.talk(&format!("tenure: {name}: {human}"));
                }
            }
            let _ = done.send(());
        };
        let spawned = std::thread::Builder::new().name("report".into()).spawn(write);
        spawned
            .map_err(|error| Failure::io("cannot start a thread", &error, "free some memory"))?;
        Ok(Self { election, among: None, id, front, queue: Some(queue), written, dropped: 0 })
    }

    /// Tells what there is to tell, which may be nothing.
    pub(crate) fn tell_each(&mut self, events: impl IntoIterator<Item = Event>) {
        for event in events {
            self.tell(&event);
        }
    }

    /// Says it.
    pub(crate) fn tell(&mut self, event: &Event) {
        let common = Common {
            when: time::Stamp::now(),
            election: &self.election,
            id: &self.id,
            pid: self.front,
            supervisor: std::process::id(),
            dropped: self.dropped,
        };
        let mut human = event.human();
        if let (Event::Standby { .. } | Event::Elected { .. }, Some(among)) = (event, self.among) {
            human = human.map(|text| format!("{text} (among {among})"));
        }
        let line = Line { json: json::line(event, &common), human, is_error: event.is_error() };
        match self.queue.as_ref().map(|queue| queue.try_send(line)) {
            Some(Ok(())) => self.dropped = 0,
            Some(Err(TrySendError::Full(_))) => self.dropped += 1,
            _ => {}
        }
    }

    /// Waits for the last line to be written, but not for ever.
    pub(crate) fn finish(&mut self) {
        self.queue = None;
        let _ = self.written.recv_timeout(LAST_WORDS);
    }
}

/// Where events are written.
struct Journal {
    file: File,
    /// Of one that was given by its name.
    path: Option<PathBuf>,
}

impl Journal {
    /// Also after the file was renamed, as logrotate does every night: what has the name now is the
    /// one that people read. A pipe stays the one that was opened.
    fn write(&mut self, line: &str) -> io::Result<()> {
        if let Some(path) = &self.path
            && self.file.metadata().is_ok_and(|about| about.is_file())
            && !is_same(&self.file, path)
            && let Ok(file) = open(path)
        {
            self.file = file;
        }
        self.file.write_all(line.as_bytes())
    }
}

fn is_same(file: &File, path: &Path) -> bool {
    let place = |about: Metadata| (about.dev(), about.ino());
    file.metadata().map(place).ok() == std::fs::metadata(path).map(place).ok()
}

/// A descriptor that this process was started with: itself, because a file that belongs to
/// another user, or a socket, cannot be opened anew.
fn inherited(number: u32) -> Outcome<File> {
    use rustix::process::{PidfdFlags, PidfdGetfdFlags, getpid, pidfd_getfd, pidfd_open};
    let own = match number {
        1 => io::stdout().as_fd().try_clone_to_owned().ok(),
        2 => io::stderr().as_fd().try_clone_to_owned().ok(),
        _ => pidfd_open(getpid(), PidfdFlags::empty())
            .and_then(|own| {
                let number = i32::try_from(number).map_err(|_| rustix::io::Errno::BADF)?;
                pidfd_getfd(own, number, PidfdGetfdFlags::empty())
            })
            .ok(),
    };
    match own {
        Some(own) => Ok(File::from(own)),
        // Not everywhere is the kernel allowed to do that.
        None => open(Path::new(&format!("/proc/self/fd/{number}"))),
    }
}

/// For a pipe, reading as well keeps this from waiting for a reader.
fn open(path: &Path) -> Outcome<File> {
    use std::os::unix::fs::FileTypeExt;
    let mut how = File::options();
    let pipe = std::fs::metadata(path).is_ok_and(|about| about.file_type().is_fifo());
    if pipe && !path.starts_with("/proc/self/fd") {
        how.read(true).write(true);
    } else {
        how.append(true).create(!pipe);
    }
    how.open(path).map_err(|error| {
        let next = "name a writable file descriptor, file or named pipe";
        Failure::io(format!("cannot write events to {}", path.display()), &error, next)
    })
}
