//! Host names that resolve to loopback on their own host.
//!
//! Debian and Ubuntu map a host's name to 127.0.1.1 in `/etc/hosts`. A node that listened only on
//! what its name resolves to could never be reached by the others.

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
};

use tokio::task::JoinSet;

use super::{NodeConfig, NodeError, Start};
use crate::{
    client::is_loopback,
    storage::FoundingPeers,
    transport::{BindError, Listener, handshake::resolve},
};

/// If the node's name resolved to loopback but its peers are remote, also listens on the interface
/// that routes to them.
///
/// # Errors
/// When there is no such interface, or its port is in use.
pub(super) async fn listen_towards_peers(
    listener: &mut Listener,
    config: &NodeConfig,
) -> Result<(), NodeError> {
    let listen = &config.listen;
    // `localhost` or a loopback address is what the operator asked for.
    if is_loopback(listen) || !listener.is_loopback_only() {
        return Ok(());
    }
    let loopback = listener.address();
    let mut remote_addresses = Vec::new();
    // No timeout: a node that gave up on slow lookups would stay unreachable.
    let lookups = peers(config).into_iter().map(|peer| async move { resolve(&peer).await });
    for resolved in lookups.collect::<JoinSet<_>>().join_all().await {
        remote_addresses
            .extend(resolved.into_iter().flatten().filter(|address| !address.ip().is_loopback()));
    }
    remote_addresses.sort();
    let cause = format!("{listen} resolves to {} on this host (see /etc/hosts)", loopback.ip());
    if remote_addresses.is_empty() {
        tracing::warn!(
            "{cause}: other hosts cannot reach this node unless --listen names its address"
        );
        return Ok(());
    }
    let Some(ip) = remote_addresses.into_iter().find_map(source_address) else {
        let reason = format!("{cause}, and there is no route to the other nodes");
        let source = io::Error::new(io::ErrorKind::AddrNotAvailable, reason);
        return Err(BindError::Tcp { address: listen.clone(), source }.into());
    };
    let address = SocketAddr::new(ip, loopback.port());
    tracing::info!("{cause}: also listening on {address}");
    Ok(listener.add(address)?)
}

/// The addresses of the other nodes, as far as they are known before the log is read.
fn peers(config: &NodeConfig) -> Vec<String> {
    let (mut addresses, mut founders) = match &config.start {
        Start::Found { peers, .. } => (Vec::new(), peers.clone()),
        Start::Join { contacts } => (contacts.clone(), Vec::new()),
    };
    if addresses.is_empty() && founders.is_empty() {
        founders.extend(
            FoundingPeers::load(&config.data_dir).into_iter().flat_map(|stored| stored.peers),
        );
    }
    let other_founders = founders.into_iter().filter(|(name, _)| *name != config.name);
    addresses.extend(
        other_founders.map(|(name, address)| config.dial.get(&name).cloned().unwrap_or(address)),
    );
    addresses
}

/// The local address from which packets to `peer` would leave. Nothing is sent.
fn source_address(peer: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
