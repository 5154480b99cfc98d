//! What the operating system offers for processes: starting them, signals, the terminal, cgroups and
//! the service manager. Nothing here knows about elections.

pub(crate) mod cgroup;
pub(crate) mod launch;
pub(crate) mod notify;
pub(crate) mod probe;
pub(crate) mod signals;
pub(crate) mod systemd;
pub(crate) mod terminal;
pub(crate) mod tree;
