//! Handles a restart right after the previous `tenure run` was killed. Its supervisor process lives
//! on briefly, and still holds its ports, sockets and data directory.

use std::{
    fmt::{self, Display},
    io,
    net::{SocketAddr, ToSocketAddrs},
    os::fd::AsFd,
    path::PathBuf,
    time::{Duration, Instant},
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use tenure_quorum::{client::is_loopback, storage::is_in_use, transport::is_listening};
use tokio::net::TcpSocket;

use crate::{
    process::signals::SignalReader,
    settings::{Settings, parse::ListenAddress, target::StoreTarget},
};

/// Total timeout. Most supervisors exit in milliseconds. Without a quorum, a supervisor needs 2 s
/// to time out its release, and a moment to flush its events.
const MAX_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };

/// A resource that only one process can hold.
#[derive(Debug)]
enum Resource {
    Port(String),
    Socket(PathBuf),
    Directory(PathBuf),
}

impl Resource {
    /// Whether a process holds it now, as far as can be checked without blocking.
    fn is_in_use(&self) -> bool {
        match self {
            Self::Port(address) => {
                // Do not resolve host names: that can take longer than the whole wait.
                let is_literal = address.parse::<SocketAddr>().is_ok() || is_loopback(address);
                is_literal && address.to_socket_addrs().is_ok_and(|mut all| all.any(is_bound))
            }
            Self::Socket(path) => is_listening(path).unwrap_or(false),
            Self::Directory(path) => is_in_use(path),
        }
    }
}

/// Binds without listening: a listener would accept early clients, and reset them when it closes.
fn is_bound(address: SocketAddr) -> bool {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    let bound = socket.and_then(|socket| socket.set_reuseaddr(true).and(socket.bind(address)));
    bound.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
}

impl Display for Resource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(address) => f.write_str(address),
            Self::Socket(path) | Self::Directory(path) => path.display().fmt(f),
        }
    }
}

/// Waits for an exiting supervisor to free the resources that this process needs. Prints a message,
/// because a port may belong to an unrelated process; binding it then fails as usual.
pub(super) fn wait_for_exit(settings: &Settings, signals: &SignalReader) {
    let timing = &settings.options.timing;
    let timeout =
        if timing.no_wait { Duration::ZERO } else { timing.wait.unwrap_or(MAX_WAIT).min(MAX_WAIT) };
    wait(&resources(settings), timeout, signals, |resource| {
        tracing::info!(%resource, ?timeout, "resource is in use, waiting for its release");
    });
}

fn resources(settings: &Settings) -> Vec<Resource> {
    // The ports belong to the holder's parent.
    if settings.partition.is_some() {
        return Vec::new();
    }
    let monitoring = &settings.options.monitoring;
    let listen = monitoring.listen.iter().map(|listen| match listen {
        ListenAddress::Tcp(address) => Resource::Port(address.clone()),
        ListenAddress::Unix(path) => Resource::Socket(path.clone()),
    });
    let web = [&monitoring.web.http, &monitoring.web.http_probes].into_iter().flatten();
    let web = web.cloned().map(Resource::Port);
    let mut resources: Vec<_> = listen.chain(web).collect();
    if let StoreTarget::Quorum(member) = &settings.store {
        resources.extend(member.ports().cloned().map(Resource::Port));
        resources.push(Resource::Directory(member.data_dir.clone()));
    }
    resources
}

/// Waits until all resources are free, or a signal is pending; the signal is not consumed. Reports
/// the wait once.
fn wait(
    resources: &[Resource],
    timeout: Duration,
    signals: &impl AsFd,
    on_wait: impl FnOnce(&Resource),
) {
    let deadline = Instant::now() + timeout;
    let mut on_wait = Some(on_wait);
    while let Some(busy_resource) = resources.iter().find(|resource| resource.is_in_use()) {
        if Instant::now() >= deadline {
            return;
        }
        if let Some(on_wait) = on_wait.take() {
            on_wait(busy_resource);
        }
        let signal = poll(&mut [PollFd::new(signals, PollFlags::IN)], Some(&POLL_INTERVAL));
        if signal.is_ok_and(|ready| ready > 0) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        any::Any,
        io::Write,
        net::{TcpListener, TcpStream},
        os::unix::net::{UnixListener, UnixStream},
        slice::from_ref,
    };

    use tenure_quorum::storage::DataDir;

    use super::*;

    #[test]
    fn waits_for_port_socket_and_directory() {
        let dir = tempfile::tempdir().unwrap();
        let [socket, data] = ["socket", "data"].map(|name| dir.path().join(name));
        let port = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = port.local_addr().unwrap().to_string();
        let listener = UnixListener::bind(&socket).unwrap();
        let directory = DataDir::open(&data, None).unwrap();
        let held: [(Resource, Box<dyn Any>); 3] = [
            (Resource::Port(address), Box::new(port)),
            (Resource::Socket(socket), Box::new(listener)),
            (Resource::Directory(data), Box::new(directory)),
        ];
        let (signals, _sender) = UnixStream::pair().unwrap();
        for (resource, holder) in held {
            let mut reported = false;
            wait(from_ref(&resource), Duration::from_secs(3600), &signals, |_| {
                drop(holder);
                reported = true;
            });
            assert!(reported && !resource.is_in_use(), "{resource}");
        }
    }

    // Regression: the probe listened for a moment, and reset the clients that came just then.
    #[test]
    fn probe_accepts_no_connection() {
        let address = tenure_test_support::free_address();
        let port = Resource::Port(address.clone());
        std::thread::scope(|scope| {
            let probes = scope.spawn(|| (0..20_000).all(|_| !port.is_in_use()));
            while !probes.is_finished() {
                let timeout = Duration::from_millis(1);
                assert!(TcpStream::connect_timeout(&address.parse().unwrap(), timeout).is_err());
            }
            assert!(probes.join().unwrap());
        });
    }

    #[test]
    fn signal_or_zero_timeout_ends_the_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let resource = Resource::Port(listener.local_addr().unwrap().to_string());
        let (signals, mut sender) = UnixStream::pair().unwrap();
        wait(from_ref(&resource), Duration::ZERO, &signals, |resource| {
            panic!("waits for {resource}")
        });
        sender.write_all(b"!").unwrap();
        wait(from_ref(&resource), Duration::from_secs(3600), &signals, |_| {});
        assert!(resource.is_in_use());
    }
}
