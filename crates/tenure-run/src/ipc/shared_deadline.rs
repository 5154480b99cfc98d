//! Shared memory that holds the command's kill deadline and process group, and the token of the
//! tenure that took the job's `--once-per` slot.
//!
//! The socket between the front process and the supervisor has a bounded buffer. A front process
//! that was stopped for minutes (Ctrl-Z) would read a stale deadline from it and kill a healthy
//! command. This memory is always current, and survives the supervisor's death.
//!
//! Each field is a `u64`, in which 0 means none.

use std::{
    fs::File,
    io,
    os::{fd::OwnedFd, unix::fs::FileExt},
};

use rustix::{
    fs::{MemfdFlags, memfd_create},
    process::{Pid, Signal, kill_process_group},
};
use tenure_command::process::from_pid;
use tenure_core::{Moment, Token};
use tenure_quorum::clock;

/// Offset of the token that took a slot. The deadline is at offset 0.
const SLOT_OFFSET: u64 = 8;
/// Offset of the last token that finished its slot's work.
const DONE_OFFSET: u64 = 16;
/// Offset of the command's process group.
const GROUP_OFFSET: u64 = 24;
/// Offset of the last group that was killed, so that a late kill is logged only once.
const KILLED_GROUP_OFFSET: u64 = 32;
/// Offset of a flag: Tenure has begun to kill the current command.
const WAS_KILLED_OFFSET: u64 = 40;

/// A handle to the shared memory.
#[derive(Debug)]
pub(crate) struct SharedDeadline(File);

impl SharedDeadline {
    pub(crate) fn new() -> io::Result<Self> {
        // Some hosts refuse an executable memfd, but older kernels reject `MFD_NOEXEC_SEAL`.
        let fd = memfd_create("tenure", MemfdFlags::CLOEXEC | MemfdFlags::NOEXEC_SEAL)
            .or_else(|_| memfd_create("tenure", MemfdFlags::CLOEXEC))?;
        let shm = Self(File::from(fd));
        shm.write(None)?;
        Ok(shm)
    }

    pub(crate) fn from_file(file: OwnedFd) -> Self {
        Self(File::from(file))
    }

    pub(crate) fn file(&self) -> &File {
        &self.0
    }

    /// Duplicates the handle for another thread.
    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        self.0.try_clone().map(Self)
    }

    /// Sets the time by which all descendants must be dead. `None` means that nothing runs.
    pub(crate) fn write(&self, deadline: Option<Moment>) -> io::Result<()> {
        self.0.write_all_at(&deadline.map_or(0, Moment::as_nanos).to_ne_bytes(), 0)
    }

    pub(crate) fn read(&self) -> io::Result<Option<Moment>> {
        let nanos = self.read_u64(0)?;
        Ok((nanos > 0).then(|| Moment::from_nanos(nanos)))
    }

    pub(crate) fn set_group(&self, group: Option<u32>) {
        self.write_at(GROUP_OFFSET, group.unwrap_or(0).into());
    }

    /// The command's process group, if it has its own.
    pub(crate) fn group(&self) -> Option<Pid> {
        Pid::from_raw(self.read_u64(GROUP_OFFSET).ok()?.try_into().ok()?)
    }

    pub(crate) fn set_killed(&self, was_killed: bool) {
        self.write_at(WAS_KILLED_OFFSET, was_killed.into());
    }

    pub(crate) fn was_killed(&self) -> bool {
        self.read_u64(WAS_KILLED_OFFSET).is_ok_and(|flag| flag != 0)
    }

    /// Begins a kill: signals the command's process group, and returns its id if it exists. Do this
    /// before scanning `/proc`: under a CPU quota, a scan takes seconds while the command is busy.
    pub(crate) fn signal_group(&self, signal: Signal) -> Option<u64> {
        self.set_killed(true);
        let group = self.group()?;
        kill_process_group(group, signal).ok().map(|()| from_pid(group).into())
    }

    /// Kills the command's process group, and reports if the first kill comes after the deadline.
    /// Returns whether the group exists.
    pub(crate) fn kill_group(&self, deadline: Option<Moment>) -> bool {
        let now = clock::moment();
        let Some(group) = self.signal_group(Signal::KILL) else { return false };
        if self.read_u64(KILLED_GROUP_OFFSET).ok() != Some(group) {
            self.write_at(KILLED_GROUP_OFFSET, group);
            if let Some(deadline) = deadline.filter(|deadline| now > *deadline) {
                tracing::error!(
                    "killed the command {:.1?} after its lease expired: it may have overlapped with the next leader",
                    now.since(deadline)
                );
            }
        }
        true
    }

    /// Records that this tenure has taken the last attempt at a slot, so that a restarted supervisor can tell
    /// its own slot from one that another instance took.
    pub(crate) fn record_slot_taken(&self, token: Token) {
        self.write_at(SLOT_OFFSET, token.get());
    }

    /// Records that the slot's work is done.
    pub(crate) fn record_slot_done(&self, token: Token) {
        self.write_at(DONE_OFFSET, token.get());
        self.write_at(SLOT_OFFSET, 0);
    }

    fn write_at(&self, offset: u64, value: u64) {
        if let Err(error) = self.0.write_all_at(&value.to_ne_bytes(), offset) {
            tracing::error!(%error, "cannot write to shared memory");
        }
    }

    /// The last tenure in which this instance took a slot, unless its work is done.
    pub(crate) fn slot_taken_by(&self) -> Option<Token> {
        self.token_at(SLOT_OFFSET)
    }

    /// The last tenure in which this instance finished a slot's work.
    pub(crate) fn slot_done_by(&self) -> Option<Token> {
        self.token_at(DONE_OFFSET)
    }

    fn token_at(&self, offset: u64) -> Option<Token> {
        // Reading an offset that was never written fails with EOF.
        self.read_u64(offset).ok().filter(|token| *token > 0).map(Token::new)
    }

    fn read_u64(&self, offset: u64) -> io::Result<u64> {
        let mut bytes = [0; 8];
        self.0.read_exact_at(&mut bytes, offset)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_return_the_last_write() {
        let front = SharedDeadline::new().unwrap();
        let supervisor = SharedDeadline::from_file(front.file().try_clone().unwrap().into());
        assert_eq!(front.read().unwrap(), None);
        for nanos in [7, u64::MAX, 9] {
            supervisor.write(Some(Moment::from_nanos(nanos))).unwrap();
            assert_eq!(front.read().unwrap(), Some(Moment::from_nanos(nanos)));
        }
        assert_eq!(front.slot_taken_by(), None);
        supervisor.try_clone().unwrap().record_slot_taken(Token::new(5));
        supervisor.write(None).unwrap();
        assert_eq!((front.read().unwrap(), front.slot_taken_by()), (None, Some(Token::new(5))));
        assert_eq!(front.slot_done_by(), None);
        supervisor.record_slot_done(Token::new(5));
        assert_eq!((front.slot_taken_by(), front.slot_done_by()), (None, Some(Token::new(5))));
    }
}
