//! The value of `TENURE_LOGIN`, and the abstract socket at which it is exchanged for a URL.
//!
//! Variables end up in logs, so a ticket alone is not enough: the caller must also descend from the
//! command, or be a user who can read the URL from the serving process anyway.

use std::{
    fmt,
    fs::{self, File},
    io::{self, Read, Write},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener, UnixStream},
    },
    thread,
    time::Duration,
};

use nix::sys::{
    signal::{SigSet, SigmaskHow},
    socket::{getsockopt, sockopt::PeerCredentials},
};
use rustix::process::geteuid;
use tenure_core::backend::StoreUrl;

/// How long either side waits for the other.
const TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Limits the search for an ancestor, which a reused PID could lead into a loop.
const MAX_ANCESTORS: usize = 1024;
const MAX_RESPONSE_LEN: u64 = 1 << 20;

pub(super) struct Ticket {
    /// Names the socket. Every local user can list it, and bind it once it is free.
    socket_id: u128,
    /// Proves that the client has the ticket, since a PID can be reused while it is checked.
    client_key: u128,
    /// Proves that the server has issued it.
    server_key: u128,
    /// The store's URL without secrets.
    location: String,
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { socket_id, client_key, server_key, location } = self;
        write!(f, "{socket_id:x}-{client_key:x}-{server_key:x}-{location}")
    }
}

fn read_key(mut source: impl Read) -> io::Result<u128> {
    let mut bytes = [0; size_of::<u128>()];
    source.read_exact(&mut bytes)?;
    Ok(u128::from_be_bytes(bytes))
}

impl Ticket {
    /// Returns a new ticket, and the socket to [serve](Self::serve) it at.
    pub(super) fn issue(location: String) -> io::Result<(Self, UnixListener)> {
        let random = File::open("/dev/urandom")?;
        let (socket_id, client_key, server_key) =
            (read_key(&random)?, read_key(&random)?, read_key(&random)?);
        let ticket = Self { socket_id, client_key, server_key, location };
        let listener = UnixListener::bind_addr(&ticket.address()?)?;
        Ok((ticket, listener))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '-');
        let mut key = || u128::from_str_radix(parts.next()?, 16).ok();
        let (socket_id, client_key, server_key) = (key()?, key()?, key()?);
        Some(Self { socket_id, client_key, server_key, location: parts.next()?.to_owned() })
    }

    pub(super) fn location(&self) -> &str {
        &self.location
    }

    fn address(&self) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(format!("tenure-login-{:x}", self.socket_id))
    }

    /// Returns the full URL.
    pub(super) fn redeem(&self) -> io::Result<String> {
        let mut stream = UnixStream::connect_addr(&self.address()?)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(&self.client_key.to_be_bytes())?;
        if read_key(&stream)? != self.server_key {
            return Err(io::Error::other("another process has taken its socket"));
        }
        io::read_to_string(stream.take(MAX_RESPONSE_LEN))
    }

    /// Starts a thread that gives `url` to callers with this ticket. `ancestor` is the PID of the command,
    /// or of the process that starts it.
    pub(super) fn serve(
        self,
        listener: UnixListener,
        url: StoreUrl,
        ancestor: u32,
    ) -> io::Result<()> {
        // The thread inherits this mask, and so takes no signal that another one waits for.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let spawned = thread::Builder::new().name("login".into()).spawn(move || {
            for stream in listener.incoming() {
                match stream {
                    Ok(stream) => _ = self.respond(&stream, &url, ancestor),
                    Err(_) => thread::sleep(ACCEPT_RETRY_DELAY),
                }
            }
        });
        mask.thread_set_mask()?;
        spawned.map(drop)
    }

    /// Checks the peer before it reads, so that a stranger cannot make the others wait.
    fn respond(&self, mut stream: &UnixStream, url: &StoreUrl, ancestor: u32) -> io::Result<()> {
        let peer = getsockopt(stream, PeerCredentials)?;
        let is_trusted = [0, geteuid().as_raw()].contains(&peer.uid())
            || descends_from(peer.pid().unsigned_abs(), ancestor);
        stream.set_read_timeout(Some(TIMEOUT))?;
        if !is_trusted || read_key(stream)? != self.client_key {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        stream.write_all(&[&self.server_key.to_be_bytes(), url.expose().as_bytes()].concat())
    }
}

fn descends_from(pid: u32, ancestor: u32) -> bool {
    let parent = |pid: &u32| {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        // The state and the parent follow the name, which may contain anything.
        String::from_utf8_lossy(&stat).rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
    };
    std::iter::successors(Some(pid), parent).take(MAX_ANCESTORS).any(|pid| pid == ancestor)
}
