//! Reserves loopback ports for the servers that tests start.
//!
//! A port that is merely unused can be taken before its server binds it, or while the server is
//! down. So a socket stays bound to it, without listening, until this process exits. The kernel then
//! assigns the port to nobody else and refuses connections to it, but a server that sets
//! `SO_REUSEADDR` can bind it.

use std::{io, net::Ipv4Addr, os::fd::IntoRawFd};

use tokio::net::TcpSocket;

/// Reserves a loopback port until this process exits.
///
/// # Errors
/// When there is none.
pub fn free_port() -> io::Result<u16> {
    reserve(0)
}

/// Reserves a port like [`free_port`], and returns it as `127.0.0.1:PORT`.
///
/// # Panics
/// When there is none.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port().expect("a free port"))
}

/// Reserves `count` consecutive ports like [`free_port`], and returns the first.
///
/// # Errors
/// When there are none.
pub fn free_ports(count: u16) -> io::Result<u16> {
    loop {
        let first = free_port()?;
        let reserve_at =
            |offset| first.checked_add(offset).is_some_and(|port| reserve(port).is_ok());
        if (1..count).all(reserve_at) {
            return Ok(first);
        }
    }
}

fn reserve(port: u16) -> io::Result<u16> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    // Only after binding: otherwise two reservations could share a port.
    socket.set_reuseaddr(true)?;
    let port = socket.local_addr()?.port();
    let _ = socket.into_raw_fd();
    Ok(port)
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        net::{TcpListener, TcpStream},
    };

    use super::*;

    #[test]
    fn reserved_ports_are_not_assigned_again() {
        let ports: BTreeSet<_> = (0..500).map(|_| free_port().unwrap()).collect();
        assert_eq!(ports.len(), 500);
        for _ in 0..500 {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            assert!(!ports.contains(&listener.local_addr().unwrap().port()));
        }
    }

    #[test]
    fn reserved_port_is_open_only_while_its_server_runs() {
        let first = free_ports(3).unwrap();
        for port in first..first + 3 {
            let address = (Ipv4Addr::LOCALHOST, port);
            assert_eq!(reserve(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
            let refused = TcpStream::connect(address).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            let _server = TcpListener::bind(address).unwrap();
            TcpStream::connect(address).unwrap();
        }
    }
}
