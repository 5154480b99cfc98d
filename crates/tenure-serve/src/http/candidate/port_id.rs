//! Tells apart the ports behind one address.
//!
//! A check or a release must reach the port that holds the candidate, but a load balancer may send it
//! elsewhere. So the first line of a response has the port's id, and the client sends it back.

use std::{
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, RandomState},
    net::SocketAddr,
    sync::OnceLock,
};

use tenure_quorum::transport::this_host;

use crate::http::wire::{ErrorCode, Problem, RequestTarget};

/// Six hexadecimal digits that depend on where the port listens, and ten random ones. A restart changes
/// only the random ones. A process has one port for candidates, so the id is global.
static PORT_ID: OnceLock<String> = OnceLock::new();
const STABLE_DIGITS: usize = 6;

pub(crate) fn init(address: Option<SocketAddr>) {
    let host = this_host();
    let location = (&host.boot, &host.pid_namespace, address);
    // These keep 24 and 40 bits of a hash, which are the six and the ten digits.
    let stable = BuildHasherDefault::<DefaultHasher>::default().hash_one(location) >> 40;
    let random = RandomState::new().hash_one(std::process::id()) >> 24;
    PORT_ID.get_or_init(|| format!("{stable:06x}{random:010x}"));
}

pub(super) fn get() -> Option<&'static String> {
    PORT_ID.get()
}

/// Fails if the request is meant for another port, or for this one before a restart.
pub(crate) fn ensure_addressed_here(target: &RequestTarget) -> Result<(), Problem> {
    let (Some(own_id), Some(wanted_id)) = (get(), target.text("port")) else { return Ok(()) };
    if wanted_id == own_id {
        return Ok(());
    }
    let (title, detail, hint) = if wanted_id.starts_with(&own_id[..STABLE_DIGITS]) {
        (
            "the agent or node has restarted",
            "it no longer holds the candidate",
            "contend again; a former tenure ends with its lease",
        )
    } else {
        (
            "the request reached another port than the one that holds the candidate",
            "the port has restarted, or a load balancer spreads this address over several ports",
            "retry on a new connection. If retries never reach the right port, balance by round \
             robin or by source address, or give the client the ports' own addresses",
        )
    };
    Err(Problem::new(ErrorCode::WrongPort, title, detail, hint))
}
