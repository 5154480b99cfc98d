//! A minimal HTTP server for local load balancers, probes and Prometheus.

use std::{convert::Infallible, sync::Arc, time::Duration};

use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, UnixListener},
    sync::{OwnedSemaphorePermit, Semaphore},
};

/// Maximum number of concurrent connections. Further ones wait.
const MAX_CONNECTIONS: usize = 64;
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Content type for JSON.
pub const JSON: &str = "application/json";
/// Content type for plain text and Prometheus metrics.
pub const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The response for one path.
#[derive(Debug)]
pub struct Page {
    /// The status code.
    pub code: StatusCode,
    /// The content type.
    pub content_type: &'static str,
    /// The body.
    pub text: String,
}

/// A socket that accepts HTTP connections.
#[derive(Debug)]
pub enum HttpListener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A unix socket.
    Unix(UnixListener),
}

impl HttpListener {
    /// Serves `page(path)` for every request, until the future is dropped.
    pub async fn serve(self, page: impl Fn(&str) -> Page + Send + Sync + 'static) {
        let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        let page = Arc::new(page);
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let page = Arc::clone(&page);
            let accepted = match &self {
                Self::Tcp(listener) => {
                    let accepted = listener.accept().await;
                    accepted.map(|(stream, _)| {
                        drop(tokio::spawn(serve_connection(stream, page, permit)));
                    })
                }
                Self::Unix(listener) => {
                    let accepted = listener.accept().await;
                    accepted.map(|(stream, _)| {
                        drop(tokio::spawn(serve_connection(stream, page, permit)));
                    })
                }
            };
            if accepted.is_err() {
                // Do not spin on errors such as EMFILE.
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// Serves one connection, holding its permit.
async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    page: Arc<impl Fn(&str) -> Page>,
    _permit: OwnedSemaphorePermit,
) {
    let service = service_fn(move |request: Request<Incoming>| {
        let page = match *request.method() {
            // HAProxy checks with OPTIONS by default.
            Method::GET | Method::HEAD | Method::OPTIONS => page(request.uri().path()),
            _ => {
                let text = String::from("only GET and HEAD\n");
                Page { code: StatusCode::METHOD_NOT_ALLOWED, content_type: TEXT, text }
            }
        };
        async move { Ok::<_, Infallible>(response(page)) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    // An error means that the client disconnected or timed out.
    let _ = connection.await;
}

fn response(page: Page) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(page.text)));
    *response.status_mut() = page.code;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(page.content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
