//! Helpers for starting an embedded node, shared by `tenure node` and `tenure run --peers`.

mod etcd;
mod timing;

use std::{
    io::ErrorKind,
    net::{IpAddr, ToSocketAddrs, UdpSocket},
};

use tenure_core::NodeName;
use tenure_quorum::{node::NodeError, storage::StorageError, transport::BindError};

use crate::{
    args::host,
    cluster_client,
    error::{CliResult, Exit, Failure},
    name::host_name,
};
pub use etcd::EtcdArgs;
pub use timing::RaftTiming;

/// Without certificates, a node must be reachable only from this host.
pub fn require_loopback(address: &str, name: &NodeName) -> CliResult<()> {
    if tenure_quorum::client::is_loopback(address) {
        return Ok(());
    }
    Err(Failure::usage(
        format!("{address} is reachable from other machines"),
        "without certificates, connections are neither encrypted nor authenticated: every machine \
         that reaches this node could take over every election",
        format!(
            "tenure certs init; tenure certs issue {name}; then add --certs certs/{name}\nor, on \
             a trusted network, add --insecure-listen"
        ),
    ))
}

/// Finds this process in the peer list, so that all hosts can use the same command line.
pub fn local_peer(peers: &[(NodeName, String)], flag: &str) -> CliResult<NodeName> {
    let host_name = host_name();
    if let Some((name, _)) = peers.iter().find(|(name, _)| name.as_str() == host_name) {
        return Ok(name.clone());
    }
    // In parallel, because each lookup may wait for a name server that is down.
    let is_local: Vec<_> = std::thread::scope(|scope| {
        let lookups: Vec<_> =
            peers.iter().map(|(_, address)| scope.spawn(|| is_local_address(address))).collect();
        lookups.into_iter().map(|lookup| lookup.join().unwrap_or(false)).collect()
    });
    let mut local_peers =
        peers.iter().zip(is_local).filter_map(|(peer, is_local)| is_local.then_some(peer));
    match (local_peers.next(), local_peers.next()) {
        (Some((name, _)), None) => Ok(name.clone()),
        (first, _) => Err(Failure::usage(
            "cannot identify this node in --peers",
            match first {
                Some(_) => String::from("several of their addresses are on this machine"),
                None => format!("none is called {host_name}, and no address is on this machine"),
            },
            if first.is_none() && peers.iter().any(|(_, address)| is_host_name(address)) {
                format!(
                    "make its host name resolve to this machine, in DNS or /etc/hosts; or give its \
                     name with {flag}"
                )
            } else {
                format!("give its name with {flag}")
            },
        )),
    }
}

fn is_local_address(address: &str) -> bool {
    let can_bind = |ip: IpAddr| UdpSocket::bind((ip, 0)).is_ok();
    let resolved = (host(address), 0).to_socket_addrs();
    resolved.is_ok_and(|mut addresses| addresses.any(|address| can_bind(address.ip())))
}

/// Converts a node startup error into a failure.
pub fn start_failure(error: &NodeError) -> Failure {
    let message = "cannot start the node";
    let failure = |exit, advice: &str| Failure::new(exit, message, error, advice);
    match error {
        NodeError::Config(_) => failure(Exit::Usage, "tenure node --help"),
        NodeError::NotInPeers { .. } => failure(
            Exit::Usage,
            "to join an existing cluster: --join HOST:PORT of one of its nodes. --peers creates \
             a new cluster, and lists all its initial voters",
        ),
        NodeError::Certificates { .. } | NodeError::Bearer { .. } => failure(
            Exit::Denied,
            "issue the right certificates: tenure certs issue NAME; then --certs DIR",
        ),
        NodeError::Moved { .. } => {
            failure(Exit::Conflict, "give its new address: --advertise HOST:PORT")
        }
        NodeError::Storage(source) => storage_failure(source),
        NodeError::Bind(source) => failure(bind_exit(source), &bind_advice(source)),
        NodeError::Join { source, .. }
            if cluster_client::client_failure(source).exit == Exit::Denied =>
        {
            failure(Exit::Denied, &cluster_client::client_failure(source).advice)
        }
        NodeError::Join { .. } => failure(
            Exit::Unavailable,
            "check that those nodes run and have a quorum, then try again; a new cluster needs \
             --peers instead of --join",
        ),
        NodeError::Refused { .. } => {
            failure(Exit::Conflict, "list the nodes with: tenure cluster status")
        }
        _ => failure(Exit::Internal, "see the log lines above"),
    }
}

fn bind_exit(error: &BindError) -> Exit {
    match error {
        BindError::InUse { .. } => Exit::Conflict,
        BindError::Tcp { source, .. } | BindError::Unix { source, .. } => {
            Exit::from_bind_error(source)
        }
    }
}

fn bind_advice(error: &BindError) -> String {
    let advice = match (error, bind_exit(error)) {
        (BindError::Tcp { .. }, Exit::Conflict) => {
            "stop the process that uses that port, or use another one with --listen"
        }
        (BindError::Tcp { .. }, Exit::Denied) => "give a port above 1023 with --listen",
        (BindError::Tcp { address, .. }, _) if is_host_name(address) => {
            return format!(
                "make {} resolve to this machine, in DNS or /etc/hosts, and start the node again; or \
                 give an address of this machine with --listen",
                host(address)
            );
        }
        (BindError::Tcp { .. }, _) => "give an address of this machine with --listen",
        (_, Exit::Conflict) => "stop that process first",
        (_, _) => "use another data directory with --data-dir",
    };
    advice.to_owned()
}

/// Whether this is `NAME:PORT`, rather than an IP address or a malformed one.
fn is_host_name(address: &str) -> bool {
    address.split_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && host.parse::<IpAddr>().is_err() && port.parse::<u16>().is_ok()
    })
}

fn storage_failure(error: &StorageError) -> Failure {
    let exit = match error {
        StorageError::NotADirectory { .. } => Exit::Usage,
        StorageError::Locked { .. }
        | StorageError::OtherCluster { .. }
        | StorageError::OtherNode { .. } => Exit::Conflict,
        StorageError::Io { cause, .. } if cause.kind() == ErrorKind::PermissionDenied => {
            Exit::Denied
        }
        _ => Exit::Internal,
    };
    let (reason, advice) = error.reason_and_advice();
    Failure::new(exit, "cannot use the data directory", reason, advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn non_loopback_address_is_refused() {
        let name = NodeName::new("n1").unwrap();
        assert!(require_loopback("127.0.0.1:1", &name).is_ok());
        assert_eq!(require_loopback("0.0.0.0:1", &name).unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn local_peer_is_found_by_address() {
        let peer = |name: &str, address: &str| (NodeName::new(name).unwrap(), address.to_owned());
        // No host has a TEST-NET-2 address.
        let peers =
            [peer("a", "198.51.100.1:1"), peer("b", "127.0.0.1:1"), peer("c", "198.51.100.2:1")];
        assert_eq!(local_peer(&peers, "--node-id").unwrap().as_str(), "b");
        let error =
            local_peer(&[peer("a", "127.0.0.1:1"), peer("b", "127.0.0.1:2")], "--id").unwrap_err();
        assert!(error.reason.contains("several"), "{error:?}");
        assert!(
            local_peer(&[peer("a", "198.51.100.1:1")], "--node-id")
                .unwrap_err()
                .advice
                .contains("--node-id")
        );
    }
}
