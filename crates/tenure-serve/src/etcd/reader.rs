//! Reads the keys of a running etcd, for migration. It uses gRPC, which every version has; older
//! versions serve JSON under other paths or not at all.

use std::{error::Error, path::PathBuf, time::Duration};

use http_body_util::{BodyExt, Full};
use hyper::{
    HeaderMap, Request, StatusCode,
    body::Bytes,
    client::conn::http2::{self, SendRequest},
    header::{CONTENT_TYPE, TE},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tenure_quorum::tls::Files;
use tenure_tls::{TlsClient, TlsFiles};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};

use super::{
    encoding::{Message, encode_grpc_frame},
    messages::{AuthenticateRequest, AuthenticateResponse, RangeRequest, RangeResponse},
    stream::GRPC,
};

/// Keys per range request.
const PAGE_SIZE: i64 = 500;
/// Timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The address and credentials of an etcd.
#[derive(Clone, Default)]
pub struct EtcdSource {
    /// `host:port`
    pub address: String,
    /// For TLS: the directory with `ca.crt`, plus `tls.crt` and `tls.key` if the server requires a
    /// client certificate.
    pub certificates: Option<PathBuf>,
    /// Name and password.
    pub user: Option<(String, String)>,
}

/// A key read from etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EtcdEntry {
    /// The key.
    pub key: Vec<u8>,
    /// The key's value.
    pub value: Vec<u8>,
    /// Whether the key is attached to a lease.
    pub lease: bool,
}

/// Reads all keys with a prefix, in key order.
///
/// # Errors
/// A message, if etcd cannot be reached or refuses the request.
pub async fn read_all(source: &EtcdSource, prefix: &[u8]) -> Result<Vec<EtcdEntry>, String> {
    let mut client = with_timeout(EtcdClient::connect(source)).await?;
    if let Some((name, password)) = &source.user {
        let request = AuthenticateRequest { name: name.clone(), password: password.clone() };
        let response: AuthenticateResponse = client.request("Auth/Authenticate", &request).await?;
        client.token = Some(response.token);
    }
    let mut entries = Vec::new();
    let mut start_key = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
    // A `range_end` of one zero byte means all keys from `key` on. Stop at the first without the prefix.
    loop {
        let request = RangeRequest {
            key: start_key,
            range_end: vec![0],
            limit: PAGE_SIZE,
            ..RangeRequest::default()
        };
        let page: RangeResponse = client.request("KV/Range", &request).await?;
        let Some(last_key) = page.kvs.last().map(|kv| kv.key.clone()) else { return Ok(entries) };
        let previous_len = entries.len();
        let found = page.kvs.into_iter().take_while(|kv| kv.key.starts_with(prefix));
        entries.extend(found.map(|kv| EtcdEntry {
            key: kv.key,
            value: kv.value,
            lease: kv.lease != 0,
        }));
        if !page.more || entries.len() == previous_len || !last_key.starts_with(prefix) {
            return Ok(entries);
        }
        // The smallest key after `last_key`.
        start_key = [&last_key[..], &[0]].concat();
    }
}

type BoxError = Box<dyn Error + Send + Sync>;

struct EtcdClient {
    /// Scheme, host and port.
    url: String,
    sender: SendRequest<Full<Bytes>>,
    token: Option<String>,
}

impl EtcdClient {
    async fn connect(source: &EtcdSource) -> Result<Self, BoxError> {
        let address = &source.address;
        let (scheme, sender) = match &source.certificates {
            None => ("http", handshake(TcpStream::connect(address).await?).await?),
            Some(dir) => {
                let Files { ca, cert, key } = Files::within(dir);
                let identity = cert.exists().then_some((cert, key));
                let tls = TlsClient::new(TlsFiles { ca: Some(ca), identity })?;
                let (host, port) = address.rsplit_once(':').ok_or("the address has no port")?;
                let socket = tls.connect(host.trim_matches(['[', ']']), port.parse()?, Some("h2"));
                ("https", handshake(socket.await?).await?)
            }
        };
        Ok(Self { url: format!("{scheme}://{address}"), sender, token: None })
    }

    async fn request<T: Message>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<T, String> {
        with_timeout(self.exchange(method, request)).await
    }

    async fn exchange<T: Message>(
        &mut self,
        method: &str,
        request: &impl Message,
    ) -> Result<T, BoxError> {
        let mut http_request = Request::post(format!("{}/etcdserverpb.{method}", self.url))
            .header(CONTENT_TYPE, GRPC)
            .header(TE, "trailers");
        if let Some(token) = &self.token {
            http_request = http_request.header("token", token);
        }
        let http_request = http_request.body(Full::new(encode_grpc_frame(request)))?;
        let (head, body) = self.sender.send_request(http_request).await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(
                format!("that is not an etcd server: it responded with {}", head.status).into()
            );
        }
        let body = body.collect().await?;
        let header = |headers: &HeaderMap, name| {
            let text = headers.get(name)?.to_str().ok()?;
            Some(percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned())
        };
        // A call that fails immediately has its status in the headers instead of the trailers.
        let header = |name| header(&head.headers, name).or_else(|| header(body.trailers()?, name));
        if header("grpc-status").as_deref() != Some("0") {
            let message = header("grpc-message").filter(|message| !message.is_empty());
            return Err(message
                .unwrap_or_else(|| String::from("that is not an etcd server"))
                .into());
        }
        // Skip the gRPC prefix: compression flag and length.
        let message = body.to_bytes();
        Ok(T::decode(message.get(5..).unwrap_or_default())?)
    }
}

async fn handshake(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<SendRequest<Full<Bytes>>, BoxError> {
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
    // The task ends when the sender is dropped, and its errors surface in requests.
    tokio::spawn(connection);
    Ok(sender)
}

async fn with_timeout<T>(future: impl Future<Output = Result<T, BoxError>>) -> Result<T, String> {
    match timeout(REQUEST_TIMEOUT, future).await {
        Ok(result) => result.map_err(|error| error_chain(&*error)),
        Err(_) => Err(format!("no response within {REQUEST_TIMEOUT:?}")),
    }
}

/// Formats an error with its chain of sources.
fn error_chain(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
