//! Pid conversions and the parent death signal.

use std::io;

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

/// Converts a `std` process id to a [`Pid`]. `None` if it is out of range.
pub fn to_pid(number: u32) -> Option<Pid> {
    i32::try_from(number).ok().and_then(Pid::from_raw)
}

/// Converts a [`Pid`] to a `std` process id.
pub fn from_pid(pid: Pid) -> u32 {
    pid.as_raw_nonzero().get().unsigned_abs()
}

/// Asks the kernel to send `signal` to this process when its parent exits.
///
/// # Errors
/// [`io::ErrorKind::NotFound`] if `parent` is not, or no longer, the parent; otherwise the error of
/// `prctl`.
pub fn die_with_parent(parent: u32, signal: Signal) -> io::Result<()> {
    set_parent_process_death_signal(Some(signal))?;
    // The parent may have exited before the `prctl` call.
    if getppid().map_or(0, from_pid) == parent {
        Ok(())
    } else {
        Err(io::Error::new(io::ErrorKind::NotFound, "it has just exited"))
    }
}
