//! The node in this process.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use tenure_core::ClusterId;
use tenure_quorum::{
    client::Client,
    transport::LocalClient,
    wire::{Question, Reply},
};
use tokio::time::timeout;

/// A probe is answered by then, with no if need be: probes do not wait for long.
pub(crate) const PROBE: Duration = Duration::from_millis(900);

/// The way to it, for a port that stays open: when it has stopped, it may be started again with the
/// same socket file. Needs a runtime.
pub(crate) fn client(end: LocalClient, file: Option<PathBuf>, cluster: ClusterId) -> Client {
    match file {
        Some(file) => Client::local_again(end, file, cluster),
        None => Client::local(end),
    }
}

/// Whether a request for this host means this machine. Web sites can give their own names any address, also
/// that of this machine.
pub(crate) fn is_called(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let address = name.trim_matches(['[', ']']).parse::<IpAddr>();
    address.is_ok() || name.eq_ignore_ascii_case("localhost")
}

/// Whether the node behind this client works, whatever other nodes do.
pub(crate) async fn is_alive(client: &Client) -> bool {
    matches!(timeout(PROBE, client.ask(Question::Ping)).await, Ok(Ok(Reply::Pong)))
}
