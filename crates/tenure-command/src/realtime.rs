//! Real-time scheduling for latency-critical threads.
//!
//! The threads that renew leases and detect a leader's death need little CPU, but need it promptly,
//! even on an overloaded host. Never use this for user workloads: their children would inherit the
//! policy, and a busy loop would starve the host.

use std::io;

use tenure::ElectorBuilder;
use thread_priority::{
    Error, RealtimeThreadSchedulePolicy::Fifo, ThreadPriority, ThreadPriorityValue,
    ThreadSchedulePolicy, set_thread_priority_and_policy, thread_native_id,
};

use crate::error::{CliResult, Exit, Failure};

/// A function that runs when a thread starts.
pub type ThreadHook = fn() -> io::Result<()>;

/// On the scale of 1 to 99: above all normal threads, below the kernel's network and disk threads.
const PRIORITY: u8 = 10;

/// Schedules this thread, and those that it starts, in real time.
pub(crate) fn enable_for_current_thread() -> io::Result<()> {
    let priority = ThreadPriorityValue::try_from(PRIORITY).map_err(io::Error::other)?;
    let policy = ThreadSchedulePolicy::Realtime(Fifo);
    let result = set_thread_priority_and_policy(
        thread_native_id(),
        ThreadPriority::Crossplatform(priority),
        policy,
    );
    result.map_err(|error| match error {
        Error::OS(errno) => io::Error::from_raw_os_error(errno),
        other => io::Error::other(other),
    })
}

/// Checks on a throwaway thread whether the kernel permits real-time scheduling.
pub fn check_allowed() -> io::Result<()> {
    let probe = std::thread::Builder::new().spawn(enable_for_current_thread)?;
    probe.join().unwrap_or_else(|_| Err(io::Error::other("a thread ended")))
}

/// Returns the thread hook if real-time scheduling is requested. Fails before anything starts if it
/// is not permitted, because the user relies on it.
pub fn hook_if_enabled(is_enabled: bool) -> CliResult<Option<ThreadHook>> {
    if !is_enabled {
        return Ok(None);
    }
    check_allowed().map_err(|error| {
        Failure::new(
            Exit::Denied,
            "--realtime is not allowed here",
            format!("the kernel refused to schedule a thread in real time: {error}"),
            format!("allow it: {PERMISSION_HINT}; or omit --realtime"),
        )
    })?;
    Ok(Some(enable_for_current_thread))
}

/// Sets the hook that runs when the elector's thread starts.
pub fn with_hook(builder: ElectorBuilder, hook: Option<ThreadHook>) -> ElectorBuilder {
    match hook {
        Some(hook) => builder.on_thread_start(hook),
        None => builder,
    }
}

/// How to grant the permission.
pub const PERMISSION_HINT: &str = "LimitRTPRIO=10 in a systemd unit, rtprio 10 in limits.conf, or the capability CAP_SYS_NICE \
     (a container: --cap-add SYS_NICE)";
