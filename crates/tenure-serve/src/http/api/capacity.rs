//! How many connections a port has, and how many of them may stay open for candidates and for event
//! streams. The two limits can add up to more than the total, because a full port closes streams to make room.
//! Candidates cannot be closed, so their share always leaves room for a probe.

use rustix::process::{Resource, getrlimit};

/// Maximum number of connections, unless the file limit is lower. This leaves room for over 2000
/// candidates, which is about what the port's one thread can serve.
const MAX_CONNECTIONS: usize = 6144;
/// Even with a very low file limit, a browser and a few clients must be able to connect.
const MIN_CONNECTIONS: usize = 64;

pub(crate) fn max_connections() -> usize {
    connections_for(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX))
}

/// A listener takes a quarter of the file limit. The rest is for electors, pidfds and this process's node.
pub(crate) fn connections_for(files: u64) -> usize {
    usize::try_from(files / 4).unwrap_or(MAX_CONNECTIONS).clamp(MIN_CONNECTIONS, MAX_CONNECTIONS)
}

/// Each candidate needs two connections: one for its response, and one for its checks. Candidates may use
/// five sixths of all connections, or two thirds if each also needs descriptors for its own elector.
pub(crate) fn max_candidates(connections: usize, shares_electors: bool) -> usize {
    let sixths = if shares_electors { 5 } else { 4 };
    connections * sixths / 6 / 2
}

/// Event streams may use three quarters of the connections. Every event wakes all of them, so their number
/// also has a fixed limit.
pub(crate) fn max_streams(connections: usize) -> usize {
    (connections * 3 / 4).min(MAX_CONNECTIONS / 4)
}
