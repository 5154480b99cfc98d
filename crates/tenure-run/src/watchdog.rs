//! What kills the command if the supervisor's main loop cannot: a thread if that loop is stuck, and
//! a process if the supervisor has died.

pub(crate) mod backstop;
pub(crate) mod deadman;
