//! Reading a running etcd, for users that move from there. Every version has gRPC; older ones have JSON
//! elsewhere, or not at all.

use std::{error::Error, path::PathBuf, time::Duration};

use http_body_util::{BodyExt, Full};
use hyper::{
    HeaderMap, Request, StatusCode,
    body::Bytes,
    client::conn::http2::{self, SendRequest},
    header::{CONTENT_TYPE, TE},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::{
    messages::{AuthenticateRequest, AuthenticateResponse, RangeRequest, RangeResponse},
    speech::{Message, framed},
    stream::GRPC,
    tls,
};

/// Keys that are asked for at once.
const PAGE: i64 = 500;
/// Longest wait for one answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// Where an etcd is, and how one gets in.
#[derive(Clone, Default)]
pub struct Source {
    /// `host:port`
    pub address: String,
    /// For an encrypted one: where `ca.crt` is, and `tls.crt` and `tls.key` if it wants to see a
    /// certificate.
    pub certificates: Option<PathBuf>,
    /// Name and password.
    pub user: Option<(String, String)>,
}

/// A key of another etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kept {
    /// The key.
    pub key: Vec<u8>,
    /// The key's value.
    pub value: Vec<u8>,
    /// Whether the key ends with a lease.
    pub lease: bool,
}

/// All keys that begin with a prefix, in their order.
///
/// # Errors
/// In words, when there is no etcd, or when it refuses.
pub async fn read_all(source: &Source, prefix: &[u8]) -> Result<Vec<Kept>, String> {
    let mut reader = in_time(Reader::connect(source)).await?;
    if let Some((name, password)) = &source.user {
        let request = AuthenticateRequest { name: name.clone(), password: password.clone() };
        let answer: AuthenticateResponse = reader.ask("Auth/Authenticate", &request).await?;
        reader.token = Some(answer.token);
    }
    let mut all = Vec::new();
    let mut from = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
    // Everything from the first key on is asked for, and what does not begin alike ends it.
    loop {
        let request =
            RangeRequest { key: from, range_end: vec![0], limit: PAGE, ..RangeRequest::default() };
        let page: RangeResponse = reader.ask("KV/Range", &request).await?;
        let Some(last) = page.kvs.last().map(|kv| kv.key.clone()) else { return Ok(all) };
        let before = all.len();
        let found = page.kvs.into_iter().take_while(|kv| kv.key.starts_with(prefix));
        all.extend(found.map(|kv| Kept { key: kv.key, value: kv.value, lease: kv.lease != 0 }));
        if !page.more || all.len() == before || !last.starts_with(prefix) {
            return Ok(all);
        }
        // The next key there can be.
        from = [&last[..], &[0]].concat();
    }
}

type AnyError = Box<dyn Error + Send + Sync>;

struct Reader {
    /// Scheme, host and port.
    url: String,
    etcd: SendRequest<Full<Bytes>>,
    token: Option<String>,
}

impl Reader {
    async fn connect(source: &Source) -> Result<Self, AnyError> {
        let address = &source.address;
        let (scheme, etcd) = match &source.certificates {
            None => ("http", begin(TcpStream::connect(address).await?).await?),
            Some(dir) => {
                let tls = TlsConnector::from(tls::client(dir)?);
                let host = address.rsplit_once(':').map_or(&**address, |(host, _)| host);
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let name = name.map_err(|error| format!("{host}: {error}"))?;
                let socket = TcpStream::connect(address).await?;
                ("https", begin(tls.connect(name, socket).await?).await?)
            }
        };
        Ok(Self { url: format!("{scheme}://{address}"), etcd, token: None })
    }

    async fn ask<T: Message>(&mut self, call: &str, request: &impl Message) -> Result<T, String> {
        in_time(self.exchange(call, request)).await
    }

    async fn exchange<T: Message>(
        &mut self,
        call: &str,
        request: &impl Message,
    ) -> Result<T, AnyError> {
        let mut asked = Request::post(format!("{}/etcdserverpb.{call}", self.url))
            .header(CONTENT_TYPE, GRPC)
            .header(TE, "trailers");
        if let Some(token) = &self.token {
            asked = asked.header("token", token);
        }
        let asked = asked.body(Full::new(framed(request)))?;
        let (head, body) = self.etcd.send_request(asked).await?.into_parts();
        if head.status != StatusCode::OK {
            return Err(format!("that is no etcd: it says {}", head.status).into());
        }
        let body = body.collect().await?;
        let said = |headers: &HeaderMap, name| {
            let text = headers.get(name)?.to_str().ok()?;
            Some(percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned())
        };
        // A call that fails at once says so in its head.
        let said = |name| said(&head.headers, name).or_else(|| said(body.trailers()?, name));
        if said("grpc-status").as_deref() != Some("0") {
            let why = said("grpc-message").filter(|why| !why.is_empty());
            return Err(why.unwrap_or_else(|| String::from("that is no etcd")).into());
        }
        // A flag and the message's length stand before the message.
        let message = body.to_bytes();
        Ok(T::decode(message.get(5..).unwrap_or_default())?)
    }
}

async fn begin(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<SendRequest<Full<Bytes>>, AnyError> {
    let (etcd, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await?;
    // The connection ends with the reader, and what goes wrong there is told to whoever asks.
    tokio::spawn(connection);
    Ok(etcd)
}

async fn in_time<T>(asked: impl Future<Output = Result<T, AnyError>>) -> Result<T, String> {
    match timeout(PATIENCE, asked).await {
        Ok(answer) => answer.map_err(|error| in_full(&*error)),
        Err(_) => Err(format!("no answer within {PATIENCE:?}")),
    }
}

/// What went wrong, with what lies behind it.
fn in_full(error: &(dyn Error + 'static)) -> String {
    let (mut text, mut cause) = (error.to_string(), error.source());
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}
