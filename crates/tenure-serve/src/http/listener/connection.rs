//! Serves one connection, with optional TLS and with timeouts for idle and slow clients.

use std::{convert::Infallible, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use hyper::{
    Request, body::Incoming, header::AUTHORIZATION, server::conn::http1, service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::net::sockopt;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_io_timeout::TimeoutWriter;

use super::connection_limit::ConnectionPermit;
use crate::{
    accept::serve_http1,
    certificates::ClientCertificate,
    http::{
        access::{Caller, CertificateName, ConnectionAccess},
        api::{self, ListenerState},
        wire::{ErrorCode, Problem, READ_TIMEOUT},
    },
};

/// Maximum time between requests. Load balancers keep idle connections for a minute, so a shorter
/// timeout would race with their next request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for sending an overload response. It is short, because other clients are waiting for
/// their overload responses too.
const REJECT_TIMEOUT: Duration = Duration::from_secs(1);
/// A connection is closed when writes make no progress for this long. That outlasts any network outage
/// that a default lease survives, and still frees what a stalled reader holds.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// The kernel's send buffer, in bytes. It is small, because there may be many stalled readers.
const SEND_BUFFER_SIZE: usize = 64 << 10;
/// Idle time before TCP keepalive probes start. A host that crashes does not close its connections,
/// and the kernel would by default wait for two hours.
const TCP_KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE_RECORD: u8 = 22;

/// Serves a connection until it ends or is evicted.
pub(super) async fn serve(
    stream: TcpStream,
    peer: SocketAddr,
    listener_state: Arc<ListenerState>,
    permit: ConnectionPermit,
) {
    // A client that connects and sends nothing gets less time than one that is idle between requests.
    let first_request_timeout = async {
        tokio::time::sleep(READ_TIMEOUT).await;
        if permit.has_requested() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = handle(stream, peer, listener_state, &permit) => {}
        () = first_request_timeout => {}
        () = permit.evicted() => {}
    }
}

async fn handle(
    stream: TcpStream,
    peer: SocketAddr,
    listener_state: Arc<ListenerState>,
    permit: &ConnectionPermit,
) {
    let Ok(local) = stream.local_addr() else { return };
    let _ = stream.set_nodelay(true);
    let _ = set_socket_options(&stream);
    let is_private = listener_state.is_private;
    let caller = Caller { peer, local, has_client_cert: false, is_private };
    let Some(certificates) = &listener_state.certificates else {
        return serve_http(with_write_timeout(stream), caller, None, listener_state, permit).await;
    };
    let mut first_byte = [0];
    match timeout(READ_TIMEOUT, stream.peek(&mut first_byte)).await {
        Ok(Ok(1)) if first_byte == [TLS_HANDSHAKE_RECORD] => {}
        Ok(Ok(1)) => {
            // Tell a plaintext client to use TLS.
            let problem = Problem::bad_request(
                "this port accepts only encrypted connections",
                "it was started with --http-certs",
                "use https:// instead of http://",
            );
            return refuse(stream, &problem).await;
        }
        _ => return,
    }
    let handshake = certificates.accept(with_write_timeout(stream), peer);
    if let Ok(Ok((stream, certificate))) = timeout(READ_TIMEOUT, handshake).await {
        let caller = Caller { has_client_cert: certificate.is_some(), ..caller };
        serve_http(stream, caller, certificate, listener_state, permit).await;
    }
}

/// Serves requests until the client disconnects, or its credential ends.
async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    caller: Caller,
    certificate: Option<ClientCertificate>,
    listener_state: Arc<ListenerState>,
    permit: &ConnectionPermit,
) {
    let name = certificate.as_ref().and_then(ClientCertificate::name).map(CertificateName);
    let tokens = listener_state.token.clone().filter(|_| !listener_state.only_probes);
    let access = &Arc::new(ConnectionAccess::new(certificate, tokens));
    let listener_state = &listener_state;
    let serve = serve_http1(stream, IDLE_TIMEOUT, |mut request| {
        if let Some(name) = &name {
            request.extensions_mut().insert(name.clone());
        }
        // A campaign, a check or a release protects its connection from eviction.
        let is_candidate =
            !request.method().is_safe() && request.uri().path().contains("/candidates/");
        let active = permit.begin_request(is_candidate);
        async move {
            access.begin_request(request.headers().get(AUTHORIZATION)).await;
            let response = api::handle(listener_state, caller, access, request).await;
            if !response.status().is_success() {
                active.mark_refused();
            }
            Ok(response.map(|body| body.holding(active)))
        }
    });
    tokio::select! {
        () = serve => {}
        () = access.ended() => {}
    }
}

/// Responds with 503 when the connection limit is reached.
pub(super) async fn reject_overloaded(stream: TcpStream) {
    let problem = Problem::new(
        ErrorCode::Full,
        "too many open connections",
        "each uses memory and a file descriptor of this process",
        "try again in a moment, or try another node",
    );
    let _ = timeout(REJECT_TIMEOUT, refuse(stream, &problem)).await;
}

/// Responds to any request with this problem.
async fn refuse(stream: TcpStream, problem: &Problem) {
    let service = service_fn(|_: Request<Incoming>| {
        let response = problem.response();
        async move { Ok::<_, Infallible>(response) }
    });
    let mut builder = http1::Builder::new();
    let builder =
        builder.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).keep_alive(false);
    let _ = builder.serve_connection(TokioIo::new(with_write_timeout(stream)), service).await;
}

/// Makes the kernel detect dead peers, and limits its buffer for slow ones.
fn set_socket_options(stream: &TcpStream) -> rustix::io::Result<()> {
    sockopt::set_socket_send_buffer_size(stream, SEND_BUFFER_SIZE)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, TCP_KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, TCP_KEEPALIVE_IDLE / 2)?;
    sockopt::set_tcp_user_timeout(
        stream,
        u32::try_from(WRITE_TIMEOUT.as_millis()).unwrap_or(u32::MAX),
    )
}

/// Makes a write fail when the peer has stopped reading for too long.
fn with_write_timeout(stream: TcpStream) -> Pin<Box<TimeoutWriter<TcpStream>>> {
    let mut stream = TimeoutWriter::new(stream);
    stream.set_timeout(Some(WRITE_TIMEOUT));
    Box::pin(stream)
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt, net::TcpListener, time::Instant};

    use super::*;

    #[tokio::test]
    async fn write_fails_when_the_peer_has_stopped_reading() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = with_write_timeout(listener.accept().await.unwrap().0);
        tokio::time::pause();
        let (started_at, chunk) = (Instant::now(), vec![0; 1 << 20]);
        let fill = async {
            loop {
                if let Err(error) = stream.write_all(&chunk).await {
                    break error;
                }
            }
        };
        let error = timeout(100 * WRITE_TIMEOUT, fill).await.unwrap();
        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
        assert!(started_at.elapsed() >= WRITE_TIMEOUT);
    }
}
