//! Serves a standalone page, that of `tenure lab`, to this host only. It needs no node and no elections.

use std::{io, net::SocketAddr, sync::Arc};

use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{ALLOW, HeaderValue},
};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
};

use crate::{
    accept::{accept_loop, serve_http1},
    http::{
        access::{Caller, authorize},
        api::dashboard,
        wire::{Body, Problem, READ_TIMEOUT, full_response},
    },
};

/// Maximum number of connections; a browser opens six.
const MAX_CONNECTIONS: usize = 64;
/// Maximum number of queries handled at once. Each may keep a processor busy.
const MAX_WORKERS: usize = 2;

/// The files and the query handler of a standalone page.
#[derive(Debug, Clone, Copy)]
pub struct StandalonePage {
    /// Name, content type and content of each file; the page itself is `index.html`. The
    /// dashboard's style sheet and icon are served too.
    pub files: &'static [(&'static str, &'static str, &'static str)],
    /// The query handler, which may block. Returns JSON or an error message, or `None` for an
    /// unknown name.
    pub answer: fn(name: &str, query: &str) -> Option<Result<String, String>>,
}

impl StandalonePage {
    /// Serves the page on this listener until the future is dropped.
    ///
    /// # Errors
    /// If the listener cannot be used.
    pub async fn serve(self, listener: std::net::TcpListener) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let workers = Arc::new(Semaphore::new(MAX_WORKERS));
        let serve = |(stream, peer)| self.serve_connection(stream, peer, Arc::clone(&workers));
        match accept_loop(MAX_CONNECTIONS, || listener.accept(), serve).await {}
    }

    async fn serve_connection(self, stream: TcpStream, peer: SocketAddr, workers: Arc<Semaphore>) {
        let Ok(local) = stream.local_addr() else { return };
        let caller = Caller { peer, local, has_client_cert: false, is_private: false };
        let workers = &workers;
        let respond =
            |request| async move { Ok(self.respond(caller, request, Arc::clone(workers)).await) };
        serve_http1(stream, READ_TIMEOUT, respond).await;
    }

    async fn respond(
        self,
        caller: Caller,
        request: Request<Incoming>,
        workers: Arc<Semaphore>,
    ) -> Response<Body> {
        let (request, _) = request.into_parts();
        // Without an access token, this admits only callers on this host.
        if let Err(problem) = authorize(&request, &caller, None) {
            return problem.response();
        }
        if !matches!(request.method, Method::GET | Method::HEAD) {
            let mut response =
                full_response(StatusCode::METHOD_NOT_ALLOWED, "text/plain", "only GET\n");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return response;
        }
        let name = request.uri.path().trim_start_matches('/').to_owned();
        let name = if name.is_empty() { String::from("index.html") } else { name };
        if let Some((_, content_type, text)) = self.files.iter().find(|(known, ..)| *known == name)
        {
            return dashboard::page(content_type, text);
        }
        if ["dashboard.css", "icon.svg"].contains(&name.as_str()) {
            return dashboard::file(&name).unwrap_or_else(|| Problem::not_found().response());
        }
        let query = request.uri.query().unwrap_or_default().to_owned();
        let Ok(worker) = workers.acquire_owned().await else {
            return Problem::not_found().response();
        };
        let result = tokio::task::spawn_blocking(move || {
            let result = (self.answer)(&name, &query);
            drop(worker);
            result
        });
        match result.await {
            Ok(Some(Ok(text))) => full_response(StatusCode::OK, "application/json", text),
            Ok(Some(Err(reason))) => {
                Problem::bad_request("this cannot be run", reason, "go back to the page").response()
            }
            _ => Problem::not_found().response(),
        }
    }
}
