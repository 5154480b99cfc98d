//! Where requests come in, on a thread of its own: nothing here can hold up a node, a lease or a
//! command.

use std::{
    io,
    net::{SocketAddr, TcpListener as Listener, ToSocketAddrs},
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tenure_core::backend::saved_text;
use tenure_quorum::{client::is_loopback, secrets};
use tokio::{
    net::TcpListener,
    sync::{Semaphore, oneshot},
};

use super::{
    connection,
    guard::Token,
    pages::Door,
    seats::{Seats, connections},
    state::{Setup, State},
};
use crate::etcd::Certificates;

/// So many more at once are told that there is no place; the rest is closed as it comes.
const TURNED_AWAY: usize = 64;
/// Until the next attempt when no connection could be taken.
const PAUSE: Duration = Duration::from_millis(200);
/// Shortest secret that is taken for one.
const SHORTEST: usize = 16;

/// Where a server is to listen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Places {
    /// For everything.
    pub all: Option<String>,
    /// For `/livez`, `/readyz` and `/leader` alone, from anywhere.
    pub probes: Option<String>,
    /// The file with the secret that lets others in.
    pub token: Option<PathBuf>,
    /// The directory with `tls.crt` and `tls.key`, which encrypt what is not for probes, and with
    /// `ca.crt`: a client that shows a certificate of that CA is let in.
    pub certificates: Option<PathBuf>,
}

/// Why a server cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// The port would be open to others.
    #[error(
        "{address} can be reached from other machines, and the port asks for neither a token nor \
         a certificate"
    )]
    Open {
        /// Where it was to listen.
        address: String,
    },
    /// The address cannot be taken.
    #[error("{address}: {source}")]
    Address {
        /// Where it was to listen.
        address: String,
        /// What the system says.
        source: io::Error,
    },
    /// The file with the token cannot be used.
    #[error("{}: {why}", path.display())]
    Token {
        /// The file.
        path: PathBuf,
        /// In words.
        why: String,
    },
    /// The certificates cannot be used.
    #[error("{0}")]
    Certificates(io::Error),
}

/// A server that listens, and answers nothing yet.
#[derive(Debug, Default)]
pub struct Bound {
    all: Option<Listener>,
    probes: Option<Listener>,
    token: Option<Token>,
    certificates: Option<Arc<Certificates>>,
    address: Option<SocketAddr>,
    is_open: bool,
    /// Set once the server answers, and waits to hear its [`Setup`].
    begun: Option<oneshot::Sender<Setup>>,
    farewell: Farewell,
}

/// What a process says to the candidates of its port before it ends.
#[derive(Debug, Clone, Default)]
pub struct Farewell(Arc<OnceLock<Arc<State>>>);

impl Farewell {
    /// Takes the waiting candidates out of their queues, where they would keep their ids and be elected in vain
    /// for a lease. Leaders stay: their work goes on. The caller limits the wait.
    pub async fn say(&self) {
        if let Some(state) = self.0.get() {
            state.candidates.dismiss().await;
        }
    }
}

impl Bound {
    /// Takes the addresses, so that nothing is started when they are taken.
    ///
    /// # Errors
    /// [`BindError`].
    pub fn bind(places: &Places) -> Result<Self, BindError> {
        let token = places.token.as_ref().map(read).transpose()?;
        // A client that shows no certificate may have the token, or be on this machine.
        let certificates = places.certificates.clone().map(|dir| Certificates::read(dir, true));
        let certificates = certificates.transpose().map_err(BindError::Certificates)?;
        let has_ca = places.certificates.as_ref().is_some_and(|dir| dir.join("ca.crt").exists());
        if let Some(address) = &places.all
            && token.is_none()
            && !has_ca
            && !is_loopback(address)
        {
            return Err(BindError::Open { address: address.clone() });
        }
        let all = places.all.as_deref().map(listen).transpose()?;
        let probes = places.probes.as_deref().map(listen).transpose()?;
        let certificates = certificates.map(Arc::new);
        let address = all.as_ref().and_then(|listener| listener.local_addr().ok());
        let is_open = all.is_some() || probes.is_some();
        Ok(Self { all, probes, token, certificates, address, is_open, ..Self::default() })
    }

    /// For the end of this process.
    #[must_use]
    pub fn farewell(&self) -> Farewell {
        self.farewell.clone()
    }

    /// What a browser opens, with the port that was really taken; none when only probes are
    /// answered.
    #[must_use]
    pub fn url(&self) -> Option<String> {
        let scheme = if self.certificates.is_some() { "https" } else { "http" };
        Some(format!("{scheme}://{}/", self.address?))
    }

    /// Whether the server listens anywhere.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Answers from now on, for as long as this process lives: that it is alive and not ready,
    /// until [`Bound::serve`] says what it is to know.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn begin(&mut self) -> io::Result<()> {
        if !self.is_open || self.begun.is_some() {
            return Ok(());
        }
        let state = Arc::clone(&self.farewell.0);
        let door = |certificates, only_probes| {
            let (token, state) = (self.token.clone(), Arc::clone(&state));
            Arc::new(Door { token, certificates, only_probes, state })
        };
        let doors = [
            (self.all.take(), door(self.certificates.clone(), false)),
            (self.probes.take(), door(None, true)),
        ];
        let (begun, told) = oneshot::channel();
        self.begun = Some(begun);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name(String::from("tenure-http"));
        thread.spawn(move || runtime.block_on(live(doors, told, &state)))?;
        Ok(())
    }

    /// Answers everything from now on.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn serve(mut self, setup: Setup) -> io::Result<()> {
        self.begin()?;
        if let Some(begun) = self.begun.take() {
            // The thread lives as long as this process.
            let _ = begun.send(setup);
        }
        Ok(())
    }
}

async fn live(
    doors: [(Option<Listener>, Arc<Door>); 2],
    told: oneshot::Receiver<Setup>,
    state: &OnceLock<Arc<State>>,
) {
    let know = async {
        if let Ok(setup) = told.await {
            state.get_or_init(|| State::begin(setup));
        }
    };
    let open = |(listener, door): (Option<Listener>, Arc<Door>)| async move {
        match listener.map(TcpListener::from_std) {
            Some(Ok(listener)) => accept(listener, door, Seats::new(connections())).await,
            Some(Err(error)) => tracing::error!(%error, "cannot answer HTTP"),
            None => {}
        }
    };
    let [all, probes] = doors;
    tokio::join!(know, open(all), open(probes));
}

fn listen(address: &str) -> Result<Listener, BindError> {
    let failed = |source| BindError::Address { address: address.to_owned(), source };
    let resolved: Vec<_> = address.to_socket_addrs().map_err(failed)?.collect();
    let listener = Listener::bind(&resolved[..]).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    Ok(listener)
}

fn read(path: &PathBuf) -> Result<Token, BindError> {
    let failed = |why: String| BindError::Token { path: path.clone(), why };
    let bytes = std::fs::read(path).map_err(|error| failed(error.to_string()))?;
    secrets::warn_if_exposed(path);
    let text = saved_text(&bytes).unwrap_or_default();
    let mut lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // A token that stands alone may begin as a comment does.
    if lines.len() > 1 {
        lines.retain(|line| !line.starts_with('#'));
    }
    let secret = if let [secret] = lines[..] { secret } else { "" };
    // Base64 has `=` only at the end.
    let assignment = secret.trim_end_matches('=').split_once('=');
    let is_variable = |name: &str| {
        let is_upper_case = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        (is_upper_case && name.len() > 2) || name.to_ascii_lowercase().ends_with("token")
    };
    if assignment.is_some_and(|(name, _)| is_variable(name)) || crate::is_quoted(secret) {
        return Err(failed(String::from("write only the token, without quotes or NAME=")));
    }
    if secret.starts_with('#') {
        tracing::warn!(path = %path.display(), "the only line begins with #, and is used as the token");
    }
    if secret.len() < SHORTEST || !secret.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(failed(format!(
            "a token is one word of at least {SHORTEST} letters and digits"
        )));
    }
    Ok(Token::new(secret))
}

async fn accept(listener: TcpListener, door: Arc<Door>, seats: Arc<Seats>) {
    let outside = Arc::new(Semaphore::new(TURNED_AWAY));
    loop {
        let Ok((stream, other)) = listener.accept().await else {
            // Out of files, for example: no reason to spin.
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        if let Some(seat) = seats.take() {
            tokio::spawn(connection::serve(stream, other, Arc::clone(&door), seat));
        } else if door.certificates.is_none()
            // A handshake only to say no would cost more than most answers.
            && let Ok(place) = Arc::clone(&outside).try_acquire_owned()
        {
            tokio::spawn(async move {
                connection::turn_away(stream).await;
                drop(place);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpStream,
    };

    use tenure_core::{ClusterId, Incarnation, timing::Drift};
    use tenure_quorum::{client::Endpoint, transport::local_pair};

    use super::*;
    use crate::http::{Leads, Reach};

    fn status(address: SocketAddr, path: &str) -> [u8; 3] {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n").unwrap();
        let mut head = [0; 12];
        stream.read_exact(&mut head).unwrap();
        [head[9], head[10], head[11]]
    }

    /// A kubelet would kill a healthy command for a node that comes back by itself.
    #[test]
    fn a_node_that_has_stopped_ends_no_process_that_starts_it_again() {
        for (is_kept, alive) in [(true, *b"200"), (false, *b"503")] {
            let places = Places { all: Some(String::from("127.0.0.1:0")), ..Places::default() };
            let bound = Bound::bind(&places).unwrap();
            let address = bound.address.unwrap();
            let (end, node) = local_pair(Incarnation::from_random(1));
            drop(node);
            let reach = Reach::Node {
                end,
                endpoint: Endpoint::Tcp(String::from("127.0.0.1:1")),
                certificates: None,
                cluster: ClusterId::new(1),
                is_kept,
            };
            let (drift, leads, contends) = (Drift::default(), Leads::default(), Vec::new());
            bound.serve(Setup { reach, drift, leads, contends }).unwrap();
            // The page comes once it is known how to reach the node.
            while status(address, "/") != *b"200" {}
            assert_eq!(status(address, "/livez"), alive, "{is_kept}");
            assert_eq!(status(address, "/readyz"), *b"503");
        }
    }

    #[tokio::test]
    async fn whoever_finds_no_place_is_told_at_once() {
        let listener = listen("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (token, certificates, state) = (None, None, Arc::default());
        let door = Arc::new(Door { token, certificates, only_probes: true, state });
        tokio::spawn(accept(TcpListener::from_std(listener).unwrap(), door, Seats::new(0)));
        let told = tokio::task::spawn_blocking(move || status(address, "/livez")).await;
        assert_eq!(told.unwrap(), *b"503");
    }

    /// Regression: a probe was told that there is no place, and a kubelet ended a healthy node.
    #[test]
    fn silent_connections_keep_no_probe_out() {
        let places = Places { probes: Some(String::from("127.0.0.1:0")), ..Places::default() };
        let mut bound = Bound::bind(&places).unwrap();
        let address = bound.probes.as_ref().unwrap().local_addr().unwrap();
        bound.begin().unwrap();
        let connect = |_| TcpStream::connect(address).unwrap();
        let silent: Vec<_> = (0..connections() + TURNED_AWAY).map(connect).collect();
        assert_eq!(status(address, "/livez"), *b"200");
        drop(silent);
    }

    #[test]
    fn a_port_for_other_machines_asks_who_they_are() {
        let dir = std::env::temp_dir().join(format!("tenure-http-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let token = dir.join("token");
        let bind = |all: &str, token: Option<&PathBuf>| {
            let (all, token) = (Some(all.to_owned()), token.cloned());
            Bound::bind(&Places { all, token, ..Places::default() })
        };
        assert!(matches!(bind("0.0.0.0:0", None), Err(BindError::Open { .. })));
        for (text, is_good) in [("", false), ("short", false), ("two words of it", false)]
            .into_iter()
            .chain([("0123456789abcdef", true), ("\u{feff}0123456789abcdef\r\n", true)])
        {
            std::fs::write(&token, text).unwrap();
            assert_eq!(bind("127.0.0.1:0", Some(&token)).is_ok(), is_good, "{text:?}");
        }
        let wide =
            "\u{feff}0123456789abcdef\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, is_good) in [
            // As PowerShell saves it.
            (wide, true),
            (b"TOKEN=0123456789abcdef\n".to_vec(), false),
            (b"\"0123456789abcdef\"\n".to_vec(), false),
            (b"0123456789abcdef # for the monitor\n".to_vec(), false),
            (b"MDEYMZQNJCOWFIYRLZGA==\n".to_vec(), true),
            (b"# for the monitor\n\n0123456789abcdef\n".to_vec(), true),
            (b"0123456789abcdef\n0123456789abcdeg\n".to_vec(), false),
        ] {
            std::fs::write(&token, &bytes).unwrap();
            assert_eq!(bind("127.0.0.1:0", Some(&token)).is_ok(), is_good, "{bytes:?}");
        }
        std::fs::remove_dir_all(dir).unwrap();
    }
}
