//! Moto, an S3 mock that supports conditional writes, and a minimal client for it.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tenure::fence::{
    ObjectStore,
    object::{Condition, Object, Written},
};

use super::{Server, free_port};
use crate::TEST_TIMEOUT;

/// A local Moto server, killed on drop.
#[derive(Debug)]
pub struct S3Server {
    _server: Server,
    port: u16,
}

/// A bucket on that server. For tests only: no credentials and no TLS.
#[derive(Debug, Clone)]
pub struct Bucket {
    port: u16,
    name: String,
}

/// Where `cargo xtask test` installs Moto if the host does not have it.
fn moto_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/moto")
}

/// A Python interpreter that can import Moto and boto3.
fn interpreter() -> Command {
    let mut command = Command::new("python3");
    // Keep version warnings from installed packages out of a script's output.
    command.env("PYTHONWARNINGS", "ignore");
    if moto_dir().is_dir() {
        command.env("PYTHONPATH", moto_dir());
    }
    command
}

/// Runs a Python script that may import boto3.
///
/// # Errors
/// When Python is not installed.
pub fn python(script: &str) -> io::Result<Output> {
    interpreter().args(["-c", script]).output()
}

impl S3Server {
    /// Starts a server and waits until it accepts connections.
    ///
    /// # Errors
    /// When Moto is not installed or does not become ready.
    pub fn start(dir: &Path) -> io::Result<Self> {
        let port = free_port()?;
        let mut command = interpreter();
        command.args(["-m", "moto.server", "-H", "127.0.0.1", "-p", &port.to_string()]);
        let package = "python3-pip; then pip install 'moto[server]'";
        let mut server = Server::start(&mut command, package, &dir.join("moto.log"))?;
        server.wait_for_port(port)?;
        Ok(Self { _server: server, port })
    }

    /// Creates a bucket.
    ///
    /// # Errors
    /// When the server rejects the request.
    pub fn bucket(&self, name: &str) -> io::Result<Bucket> {
        let bucket = Bucket { port: self.port, name: name.to_owned() };
        let response = bucket.request("PUT", "", "", b"")?;
        match response.status {
            200 => Ok(bucket),
            _ => Err(response.unexpected()),
        }
    }
}

#[derive(Debug)]
struct HttpResponse {
    status: u16,
    etag: Option<String>,
    body: Vec<u8>,
}

impl HttpResponse {
    fn unexpected(&self) -> io::Error {
        let body_text = String::from_utf8_lossy(&self.body).into_owned();
        io::Error::other(format!("the store responded with {}: {body_text}", self.status))
    }
}

impl Bucket {
    /// A dummy `Authorization` header. Moto requires a signature but does not verify it.
    pub const DUMMY_AUTH_HEADER: &str = "Authorization: AWS4-HMAC-SHA256 \
                               Credential=a/20260101/us-east-1/s3/aws4_request, \
                               SignedHeaders=host, Signature=0";

    /// The bucket's location as `PORT/NAME`, to pass to another process.
    #[must_use]
    pub fn location(&self) -> String {
        format!("{}/{}", self.port, self.name)
    }

    /// Parses a location from [`Bucket::location`].
    #[must_use]
    pub fn from_location(location: &str) -> Option<Self> {
        let (port, name) = location.split_once('/')?;
        Some(Self { port: port.parse().ok()?, name: name.to_owned() })
    }

    /// Writes an object unconditionally.
    ///
    /// # Errors
    /// When the write fails.
    pub fn overwrite(&self, key: &str, body: &[u8]) -> io::Result<()> {
        let response = self.request("PUT", key, "", body)?;
        if response.status == 200 { Ok(()) } else { Err(response.unexpected()) }
    }

    fn request(
        &self,
        method: &str,
        key: &str,
        headers: &str,
        body: &[u8],
    ) -> io::Result<HttpResponse> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(TEST_TIMEOUT))?;
        let head = format!(
            "{method} /{}/{key} HTTP/1.1\r\nHost: 127.0.0.1:{}\r\nConnection: close\r\n\
             {}\r\nContent-Length: {}\r\n{headers}\r\n",
            self.name,
            self.port,
            Self::DUMMY_AUTH_HEADER,
            body.len()
        );
        stream.write_all(&[head.as_bytes(), body].concat())?;
        read_response(&mut BufReader::new(stream))
    }
}

fn read_response(reader: &mut impl BufRead) -> io::Result<HttpResponse> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "malformed HTTP response");
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or_else(malformed)?;
    let mut etag = None;
    let mut length = None;
    loop {
        line.clear();
        if reader.read_line(&mut line)? == 0 {
            return Err(malformed());
        }
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "etag" => etag = Some(value.to_owned()),
            "content-length" => length = value.parse::<u64>().ok(),
            _ => {}
        }
    }
    let mut body = Vec::new();
    reader.take(length.unwrap_or(u64::MAX)).read_to_end(&mut body)?;
    Ok(HttpResponse { status, etag, body })
}

impl ObjectStore for Bucket {
    type Error = io::Error;

    async fn read(&self, key: &str) -> io::Result<Option<Object>> {
        let response = self.request("GET", key, "", b"")?;
        match (response.status, &response.etag) {
            (200, Some(version)) => {
                Ok(Some(Object { version: version.clone(), body: response.body }))
            }
            (404, _) => Ok(None),
            _ => Err(response.unexpected()),
        }
    }

    async fn write(&self, key: &str, body: Vec<u8>, condition: Condition) -> io::Result<Written> {
        let header = match condition {
            Condition::Absent => String::from("If-None-Match: *\r\n"),
            Condition::Version(etag) => format!("If-Match: {etag}\r\n"),
        };
        let response = self.request("PUT", key, &header, &body)?;
        match response.status {
            200 => Ok(Written::Done),
            // Another writer has changed the object, is changing it, or has deleted it.
            412 | 409 | 404 => Ok(Written::Conflict),
            _ => Err(response.unexpected()),
        }
    }
}
