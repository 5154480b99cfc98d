//! Accepts connections. A client that is idle, floods the port or speaks another protocol costs the
//! port little and the quorum nothing.

#[cfg(test)]
mod tests;

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use hyper::{server::conn, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustix::process::{Resource, getrlimit};
use tenure_core::NodeName;
use tenure_quorum::node::Node;
use tenure_quorum::transport::descriptors;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};

use super::{
    caller::Caller, connection::Connection, port::Port, route::route, users::Users, watch,
};
use crate::{accept::next_connection, certificates::Certificates, local_node, revocation};

/// Maximum number of connections, unless the file limit is lower. Further ones are closed on
/// accept.
const MAX_CONNECTIONS: usize = 10_000;
/// Maximum number of streams per connection. Every waiting campaign or lock uses one, and a renewal
/// beyond the limit would queue behind them. Also the limit on streams reset at once: clients use a
/// single connection for everything, and by default h2 closes it after 20 resets.
const MAX_CONCURRENT_STREAMS: u16 = 10_000;
/// Maximum number of frames for already closed streams, over the life of a connection. A client
/// whose call is refused has often sent them already. By default h2 closes the connection after
/// about 1000.
const MAX_LOCAL_RESETS: usize = 1 << 16;
/// The connection's flow-control window, in bytes. h2 closes the connection when small frames,
/// counted as 256 bytes each, fill half of it. A client that renews 10 000 leases at once sends
/// that many.
const CONNECTION_WINDOW_SIZE: u32 = 8 << 20;
/// Time limit for the first bytes or the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval and timeout of HTTP/2 pings.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// An HTTP/1 connection is closed after this much idle time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum size of the request headers, in bytes.
const MAX_HEADER_SIZE: usize = 16 << 10;
/// The start of the HTTP/2 connection preface.
const HTTP2_PREFACE: &[u8] = b"PRI ";

/// The configuration of an etcd port.
#[derive(Debug)]
pub struct EtcdConfig {
    /// The listen address, `host:port`.
    pub address: String,
    /// The client URLs to advertise, if they differ from the listen address: `https://host:port`.
    pub advertised: Vec<String>,
    /// The users who may log in.
    pub users: Users,
    /// If set, all connections use TLS.
    pub certificates: Option<Certificates>,
    /// Whether all callers are trusted, because they must authenticate or because the operator
    /// chose so. If false, only root and this process's user may change anything.
    pub is_trusted: bool,
    /// Whether this process restarts its node when the node stops. Such a process has other work
    /// meanwhile, so liveness probes must not fail because of the node.
    pub is_kept: bool,
}

/// Opens an etcd port for a node, and serves it on its own thread until the process exits. Returns
/// its URL.
///
/// # Errors
/// If the address cannot be bound.
pub fn open(settings: EtcdConfig, node: &Node, name: &NodeName) -> io::Result<String> {
    let EtcdConfig { address, advertised, users, certificates, is_trusted, is_kept: restarts_node } =
        settings;
    let socket = std::net::TcpListener::bind(&address)?;
    socket.set_nonblocking(true)?;
    let local = socket.local_addr()?;
    let host = match local.ip().is_unspecified() {
        // Advertise the host at which other nodes reach this one.
        true => node.address().rsplit_once(':').map_or(node.address(), |(host, _)| host).to_owned(),
        false if local.is_ipv6() => format!("[{}]", local.ip()),
        false => local.ip().to_string(),
    };
    let scheme = if certificates.is_some() { "https" } else { "http" };
    let url = format!("{scheme}://{host}:{}", local.port());
    let local_client = node.local_end();
    let cluster = node.cluster();
    let identity = (node.id(), name.clone());
    let socket_path = node.socket().map(PathBuf::from);
    let urls = if advertised.is_empty() { vec![url.clone()] } else { advertised };
    let serve = async move {
        match TcpListener::from_std(socket) {
            Ok(socket) => {
                let client = local_node::client(local_client, socket_path, cluster);
                let port =
                    Arc::new(Port::new(client, cluster, identity, urls, users, restarts_node));
                serve(socket, port, certificates.map(Arc::new), is_trusted).await;
            }
            Err(error) => tracing::error!("cannot serve the etcd port: {error}"),
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let thread = std::thread::Builder::new().name(String::from("tenure-etcd"));
    thread.spawn(move || runtime.block_on(serve))?;
    Ok(url)
}

async fn serve(
    socket: TcpListener,
    port: Arc<Port>,
    certificates: Option<Arc<Certificates>>,
    is_trusted: bool,
) {
    if certificates.is_some() || port.users.requires_login() {
        tokio::spawn(reload_credentials(port.clone(), certificates.clone()));
    }
    let watch_port = port.clone();
    tokio::spawn(async move { watch::follow(&watch_port).await });
    let publish_port = port.clone();
    tokio::spawn(async move { publish_port.publish_address().await });
    let permits = Arc::new(Semaphore::new(max_connections()));
    let mut refused = 0_u64;
    loop {
        let (socket, _) = next_connection(|| socket.accept()).await;
        let permit = permits.clone().try_acquire_owned().ok();
        let Some(permit) = permit.filter(|_| !descriptors::is_reserved(&socket)) else {
            refused += 1;
            // Log ever more rarely, so that a flood of connections does not flood the log.
            if refused.is_power_of_two() {
                tracing::warn!(refused, "the etcd port has too many connections; check ulimit -n");
            }
            continue;
        };
        let port = port.clone();
        let tls = certificates.clone();
        tokio::spawn(async move {
            if let Err(error) = handle_connection(socket, port, tls, is_trusted).await {
                tracing::debug!("a connection ended: {error}");
            }
            drop(permit);
        });
    }
}

async fn reload_credentials(port: Arc<Port>, certificates: Option<Arc<Certificates>>) {
    let reload = || async {
        port.users.reload().await;
        if let Some(certificates) = &certificates {
            certificates.reload().await;
        }
    };
    revocation::keep_reloading(reload).await;
}

/// Leaves half of the file descriptors to the node and its clients.
fn max_connections() -> usize {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files / 2).map_or(MAX_CONNECTIONS, |files| files.min(MAX_CONNECTIONS))
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn handle_connection(
    socket: TcpStream,
    port: Arc<Port>,
    tls: Option<Arc<Certificates>>,
    is_trusted: bool,
) -> Result<(), BoxError> {
    socket.set_nodelay(true)?;
    let caller = Caller::from_socket(&socket, is_trusted)?;
    let Some(tls) = tls else {
        let is_http2 = timeout(HANDSHAKE_TIMEOUT, has_http2_preface(&socket)).await??;
        return serve_connection(socket, is_http2, port, Connection::new(caller, None)).await;
    };
    let peer = socket.peer_addr()?;
    let (socket, certificate) = timeout(HANDSHAKE_TIMEOUT, tls.accept(socket, peer)).await??;
    let is_http2 = socket.get_ref().1.alpn_protocol() == Some(b"h2");
    serve_connection(socket, is_http2, port, Connection::new(caller, certificate)).await
}

/// Serves calls until the client disconnects, or its credential ends.
pub(super) async fn serve_connection<S>(
    socket: S,
    is_http2: bool,
    port: Arc<Port>,
    connection: Connection,
) -> Result<(), BoxError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let connection = Arc::new(connection);
    tokio::select! {
        result = serve_calls(socket, is_http2, port.clone(), connection.clone()) => result,
        () = connection.ended(&port.users) => Err("its credential is no longer valid".into()),
    }
}

async fn serve_calls<S>(
    socket: S,
    is_http2: bool,
    port: Arc<Port>,
    connection: Arc<Connection>,
) -> Result<(), BoxError>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |request| {
        let (port, connection) = (port.clone(), connection.clone());
        async move { Ok::<_, std::convert::Infallible>(route(port, &connection, request).await) }
    });
    let io = TokioIo::new(socket);
    if is_http2 {
        conn::http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(u32::from(MAX_CONCURRENT_STREAMS))
            .max_pending_accept_reset_streams(usize::from(MAX_CONCURRENT_STREAMS))
            .max_local_error_reset_streams(MAX_LOCAL_RESETS)
            .initial_connection_window_size(CONNECTION_WINDOW_SIZE)
            .keep_alive_interval(KEEPALIVE_TIMEOUT)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .max_header_list_size(u32::try_from(MAX_HEADER_SIZE).unwrap_or(u32::MAX))
            .serve_connection(io, service)
            .await?;
    } else {
        conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(MAX_HEADER_SIZE)
            // Some clients match header names case-sensitively.
            .title_case_headers(true)
            .serve_connection(io, service)
            .await?;
    }
    Ok(())
}

/// Peeks at the first bytes without consuming them.
async fn has_http2_preface(socket: &TcpStream) -> io::Result<bool> {
    let mut prefix = [0; HTTP2_PREFACE.len()];
    loop {
        let length = socket.peek(&mut prefix).await?;
        if length == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if length == prefix.len() || !HTTP2_PREFACE.starts_with(&prefix[..length]) {
            return Ok(prefix == HTTP2_PREFACE);
        }
        // Poll for the rest: the socket is already readable, so there is no event to wait for.
        sleep(Duration::from_millis(5)).await;
    }
}
