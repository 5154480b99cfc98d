//! A minimal HTTP client.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    time::Instant,
};

use serde_json::Value;

use super::{Cluster, POLL_INTERVAL, TIMEOUT};

/// Sends a request as it is, and returns the connection.
pub(crate) fn send_raw(address: &str, request: &str) -> std::io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

/// Formats a request, after which the server closes the connection.
pub(crate) fn format_request(method_and_path: &str, body: &str) -> String {
    let headers = format!("Host: x\r\nContent-Length: {}\r\nConnection: close", body.len());
    format!("{method_and_path} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
}

/// Reads the head of a request or response, in lower case.
pub(crate) fn read_head(reader: &mut impl BufRead) -> Option<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|length| *length > 0)?;
    }
    Some(head.to_lowercase())
}

/// Reads one chunk of a body. The last one is empty.
pub(crate) fn read_chunk(reader: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let length = usize::from_str_radix(line.trim(), 16).ok()?;
    let mut chunk = vec![0; length + "\r\n".len()];
    reader.read_exact(&mut chunk).ok()?;
    chunk.truncate(length);
    Some(chunk)
}

/// Reads the body that follows `head`. Returns `None` if it is truncated.
pub(crate) fn read_body(reader: &mut impl BufRead, head: &str) -> Option<String> {
    let mut body = Vec::new();
    if head.contains("transfer-encoding: chunked") {
        while let chunk @ [_, ..] = read_chunk(reader)?.as_slice() {
            body.extend_from_slice(chunk);
        }
    } else if let Some(length) = head.lines().find_map(|it| it.strip_prefix("content-length:")) {
        body.resize(length.trim().parse().ok()?, 0);
        reader.read_exact(&mut body).ok()?;
    } else if head.starts_with("http/") {
        // Only a response can end with its connection.
        reader.read_to_end(&mut body).ok()?;
    }
    String::from_utf8(body).ok()
}

/// A client for one HTTP address.
#[derive(Debug, Clone)]
pub(crate) struct HttpClient(pub(crate) String);

/// A complete response.
#[derive(Debug)]
pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) text: String,
}

impl HttpResponse {
    /// Returns `None` if the response is missing or truncated. Skips `100 Continue`.
    pub(crate) fn read(stream: impl Read) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        loop {
            let head = read_head(&mut reader)?;
            let status = head.split(' ').nth(1)?.parse().ok()?;
            if status != 100 {
                return Some(Self { status, text: read_body(&mut reader, &head)?, head });
            }
        }
    }

    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Asserts status 200 and returns the JSON body.
    #[track_caller]
    pub(crate) fn ok(&self) -> Value {
        assert_eq!(self.status, 200, "{self:?}");
        self.json()
    }

    /// Asserts that this is a complete problem response with `status`. Returns its error code.
    #[track_caller]
    pub(crate) fn problem(&self, status: u16) -> String {
        let body = self.json();
        assert_eq!((self.status, &body["status"]), (status, &Value::from(status)), "{self:?}");
        assert!(self.head.contains("application/problem+json"), "{self:?}");
        for part in ["title", "detail", "next"] {
            assert!(!body[part].as_str().unwrap().is_empty(), "{part}: {self:?}");
        }
        body["code"].as_str().unwrap().to_owned()
    }
}

impl HttpClient {
    /// A client for a node's HTTP listener.
    #[track_caller]
    pub(crate) fn of(cluster: &Cluster, node: &str) -> Self {
        let started = cluster.journal.wait_until("HTTP listener address", |lines| {
            let mut lines = lines.iter().rev();
            lines.find(|line| line.event == "node_started" && line.node == node).cloned()
        });
        Self::at(started.text("http"))
    }

    pub(crate) fn at(url: &str) -> Self {
        Self(url.trim_start_matches("http://").trim_end_matches('/').to_owned())
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.0)
    }

    /// Sends a raw request and returns the connection.
    #[track_caller]
    pub(crate) fn send(&self, request_line: &str, headers: &str, body: &str) -> TcpStream {
        let length = body.len();
        // An HTTP/1.0 response is not chunked, and ends when the connection closes.
        let request =
            format!("{request_line} HTTP/1.0\r\nContent-Length: {length}\r\n{headers}\r\n{body}");
        send_raw(&self.0, &request).unwrap()
    }

    #[track_caller]
    pub(crate) fn request(&self, request_line: &str, headers: &str, body: &str) -> HttpResponse {
        HttpResponse::read(self.send(request_line, headers, body)).expect(request_line)
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> HttpResponse {
        self.request(&format!("GET {path}"), "", "")
    }

    /// Polls until the response has this status.
    #[track_caller]
    pub(crate) fn wait_for_status(&self, path: &str, status: u16) {
        let start = Instant::now();
        while self.get(path).status != status {
            assert!(start.elapsed() < TIMEOUT, "{path} never returned {status}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    #[track_caller]
    pub(crate) fn post(&self, path: &str, body: &str) -> HttpResponse {
        self.request(&format!("POST {path}"), "Content-Type: application/json\r\n", body)
    }

    /// Opens an event stream, resuming after event `last_id` unless that is empty.
    #[track_caller]
    pub(crate) fn subscribe(&self, path: &str, last_id: &str) -> EventStream {
        let last_id = match last_id {
            "" => String::new(),
            last_id => format!("Last-Event-ID: {last_id}\r\n"),
        };
        EventStream {
            lines: BufReader::new(self.send(&format!("GET {path}"), &last_id, "")),
            id: last_id,
        }
    }
}

/// Server-sent events.
#[derive(Debug)]
pub(crate) struct EventStream {
    lines: BufReader<TcpStream>,
    /// The ID of the last event.
    pub(crate) id: String,
}

impl EventStream {
    /// The next event.
    #[track_caller]
    pub(crate) fn next(&mut self) -> Value {
        loop {
            let mut line = String::new();
            assert!(self.lines.read_line(&mut line).unwrap() > 0, "the event stream ended");
            if let Some(id) = line.strip_prefix("id: ") {
                id.trim_end().clone_into(&mut self.id);
            }
            if let Some(data) = line.strip_prefix("data: ") {
                return serde_json::from_str(data).unwrap();
            }
        }
    }

    /// Skips to the next `event` for `election`.
    #[track_caller]
    pub(crate) fn wait(&mut self, event: &str, election: &str) -> Value {
        loop {
            let next = self.next();
            if next["event"] == event && next["election"] == election {
                return next;
            }
        }
    }
}
