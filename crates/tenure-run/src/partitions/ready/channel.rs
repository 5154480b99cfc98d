//! Keeps an instance and a partition's process from running that partition's ready check at the same time.
//!
//! The process waits for a check that the instance has begun. The instance then begins another only when
//! the process reports that its own has failed. Both use abstract unix sockets, which leave nothing behind.
//! Where those are forbidden, both run their checks independently.

use std::{
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

use crate::settings::Settings;

/// The name of the instance's socket. Not passed on to the command.
pub(crate) const CHANNEL_VAR: &str = "TENURE_RUN_READY";

/// The instance's end.
pub(super) struct Channel {
    pub(super) name: String,
    socket: tokio::net::UnixDatagram,
}

impl Channel {
    pub(super) fn open(name: String) -> io::Result<Self> {
        let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
        socket.set_nonblocking(true)?;
        Ok(Self { name, socket: socket.try_into()? })
    }

    /// Makes the partition's process wait until the result is dropped. The socket carries no data:
    /// `is_checking` only tests whether its address is bound.
    pub(super) fn begin_check(&self, partition: u32) -> io::Result<UnixDatagram> {
        UnixDatagram::bind_addr(&check_address(&self.name, partition)?)
    }

    /// Waits for a partition whose own check has failed. Any local process can send any number.
    ///
    /// Cancel safety: safe.
    pub(super) async fn next_failure(&self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        self.socket.recv(&mut bytes).await?;
        Ok(u32::from_le_bytes(bytes))
    }
}

fn check_address(name: &str, partition: u32) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("{name}/{partition}"))
}

/// The end of a partition's process.
pub(crate) struct Instance {
    name: String,
    partition: u32,
}

impl Instance {
    pub(crate) fn of(settings: &Settings) -> Option<Self> {
        Some(Self { partition: settings.partition?.0, name: std::env::var(CHANNEL_VAR).ok()? })
    }

    pub(crate) fn is_checking(&self) -> bool {
        check_address(&self.name, self.partition)
            .and_then(|address| UnixDatagram::unbound()?.connect_addr(&address))
            .is_ok()
    }

    pub(crate) fn report_failure(&self) -> io::Result<()> {
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        let address = SocketAddr::from_abstract_name(&self.name)?;
        socket.send_to_addr(&self.partition.to_le_bytes(), &address).map(drop)
    }
}
