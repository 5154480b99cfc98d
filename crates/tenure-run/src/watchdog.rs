//! The safeguards that kill the command if the supervisor's main loop cannot: the deadman thread if
//! that loop is stuck, the kernel's kill timer if no process runs, and the backstop process if the
//! supervisor has died. The front process is a fourth. `supervisor::safeguards` arms them all.

pub(crate) mod backstop;
pub(crate) mod deadman;
